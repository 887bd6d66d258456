//! Tests of `rescue` with a backup that the real uploader has written to a directory.

use std::time::Duration;

use backup::record::Record;
use backup::{
    Backup, Destination, Event, Mark, Settings, Setup, TimelineId, Upkeep, Uploader, record,
};
use base::Clock;
use bucket::{Access, Location};

use super::*;

/// The database of the backed-up member has this entry when the base is taken.
const BASE: u64 = 100;

/// A directory with no database, whose log does not hold the entire history.
const LOG_ONLY: Remains = Remains { database: 0, snapshot: 90, ..COMPLETE };

/// A leader without raft. Its clock advances by a second with each entry.
struct Leader {
    shared: Arc<store::Shared>,
    applied: std::sync::atomic::AtomicU64,
}

impl Leader {
    fn applied(&self) -> u64 {
        self.applied.load(std::sync::atomic::Ordering::Relaxed)
    }
}

impl Clock for Leader {
    fn now(&self) -> Moment {
        Moment::from_nanos(self.unix_ms() * 1_000_000)
    }

    fn unix_ms(&self) -> u64 {
        self.applied() * 1000
    }
}

impl backup::Source for Leader {
    fn identity(&self) -> (MemberId, ClusterId) {
        (MemberId(1), CLUSTER)
    }

    fn leader(&self) -> MemberId {
        MemberId(1)
    }

    fn committed(&self) -> Option<LogIndex> {
        Some(LogIndex(self.applied()))
    }

    fn view(&self) -> Option<Arc<store::View>> {
        Some(self.shared.view())
    }

    fn inode(&self) -> Option<u64> {
        Some(1)
    }

    fn free_bytes(&self) -> Option<u64> {
        None
    }

    fn event(&self, event: Event) {
        assert!(!matches!(event, Event::Failed(..)), "{event:?}");
    }
}

/// Backs up the history of [`COMPLETE`] up to entry `last`, in segments of ten entries. Returns the
/// flag that names the backup, and its timeline.
fn back_up(fixture: &Fixture, last: u64) -> (String, TimelineId) {
    let member = Remains { database: 0, log: last, commit: last, ..COMPLETE };
    let dir = member.make(&fixture.0.path().join("gone"));
    let options = bolt::Options { sync: false, ..bolt::Options::default() };
    let mut database = Database::open(&Real, &dir.database(), options).unwrap();
    let options = StoreOptions { quota_bytes: None, ..StoreOptions::default() };
    let mut store = Store::open(database.view(), options, Moment::default()).unwrap();
    let leader = Arc::new(Leader { shared: store.handle(), applied: 0.into() });
    let (interval, base_interval) = (Duration::from_secs(1), Duration::from_secs(86_400));
    let settings = Settings {
        interval,
        base_interval,
        base_bytes_per_interval: u64::MAX,
        retention: None,
        verify_interval: None,
        max_learners: 1,
    };
    let setup = Setup { settings, disk: Arc::new(Real), dir, clock: leader.clone(), seed: 1 };
    let backup = Arc::new(Backup::new(setup));
    backup.set_reports(Vec::new());
    let path = fixture.0.path().join("bucket");
    std::fs::create_dir(&path).unwrap();
    let url = format!("file://{}", path.display());
    let bucket = bucket::open(&Location::parse(&url).unwrap(), Access::Tool).unwrap();
    let to = Destination { bucket, recipients: Vec::new() };
    let mut uploader = Uploader::new(backup.clone(), leader.clone(), to.clone());
    let mut upkeep = Upkeep::new(backup.clone(), leader.clone(), to);
    for index in 1..=last {
        store.apply(&member.entry(index), Moment::default()).unwrap();
        let frozen = store.freeze().unwrap();
        store.committed(database.commit(frozen.batch()).unwrap());
        leader.applied.store(index, std::sync::atomic::Ordering::Relaxed);
        let (revision, time_ms) = (store.handle().revision(), leader.unix_ms());
        backup.applied(Mark { index: LogIndex(index), term: Term(term(index)), revision, time_ms });
        if index >= BASE && index % 10 == 0 {
            uploader.turn();
        }
        if index == BASE {
            upkeep.turn();
        }
    }
    (format!("--backup-from={url}"), backup.status().timeline.unwrap())
}

fn parent(fixture: &Fixture) -> Option<(TimelineId, String)> {
    let record = record::read(&Real, &fixture.new_dir().join("member")).unwrap();
    assert_eq!(record.timeline, None);
    record.parent.map(|parent| (parent.timeline, parent.reason))
}

#[test]
fn a_log_without_a_database_is_replayed_on_the_backup() {
    let fixture = Fixture::new();
    let (flag, timeline) = back_up(&fixture, 150);
    let dirs = [fixture.make("m1", &LOG_ONLY)];
    assert!(fixture.refused(&dirs, &[]).contains("nothing can be rescued"));
    let report = fixture.rescue(&dirs, &[&flag]);
    assert_eq!(report["backup"]["used"], true);
    assert_eq!(report["backup"]["revision"], revision(150));
    fixture.check(250, &COMPLETE);
    assert_eq!(parent(&fixture), Some((timeline, "rescued".to_owned())));
}

#[test]
fn a_backup_that_is_ahead_wins_and_later_writes_are_reported_as_missing() {
    let fixture = Fixture::new();
    let (flag, _) = back_up(&fixture, 280);
    let dirs = [fixture.make("m1", &COMPLETE)];
    let (report, _) = rescue(&parsed(&fixture.words(&dirs, &[&flag, "--dry-run"]))).unwrap();
    let line = "from the backup: revisions up to 275, the state at 1970-01-01T00:04:40.000Z; \
                writes after that time may be missing\n";
    assert!(report.to_string().contains(line), "{report}");
    assert_eq!(fixture.rescue(&dirs, &[&flag])["chosen"]["mayLackAcknowledged"], true);
    fixture.check(280, &COMPLETE);
}

/// Complete directories of all members, which prove that nothing is lost unless a backup objects.
fn all_members(fixture: &Fixture) -> [DataDir; 3] {
    let make = |member| fixture.make(&format!("m{member}"), &Remains { member, ..COMPLETE });
    let dirs = [1, 2, 3].map(make);
    assert_eq!(fixture.rescue(&dirs, &["--dry-run"])["chosen"]["mayLackAcknowledged"], false);
    dirs
}

#[test]
fn a_backup_that_is_ahead_of_all_members_shows_that_they_are_outdated() {
    let fixture = Fixture::new();
    let (flag, _) = back_up(&fixture, 280);
    let report = fixture.rescue(&all_members(&fixture), &[&flag]);
    assert_eq!(report["chosen"]["revision"], report["backup"]["highestRevision"]);
    assert_eq!(report["chosen"]["mayLackAcknowledged"], true);
}

/// The object of a timeline whose name starts with `prefix`, in its directory `kind`.
fn object(fixture: &Fixture, timeline: TimelineId, kind: &str, prefix: &str) -> PathBuf {
    let dir = fixture.0.path().join(format!("bucket/{timeline}/{kind}"));
    let mut names = Real.list(&dir).unwrap().into_iter();
    dir.join(names.find(|name| name.to_str().unwrap().starts_with(prefix)).unwrap())
}

fn segment(fixture: &Fixture, timeline: TimelineId, first: u64) -> PathBuf {
    object(fixture, timeline, "log", &format!("{first:012}-"))
}

fn text(fixture: &Fixture, dirs: &[DataDir], flags: &[&str]) -> String {
    rescue(&parsed(&fixture.words(dirs, flags))).unwrap().0.to_string()
}

#[test]
fn revisions_after_a_gap_that_no_directory_fills_are_reported_as_lost() {
    let fixture = Fixture::new();
    let (flag, timeline) = back_up(&fixture, 280);
    std::fs::remove_file(segment(&fixture, timeline, 251)).unwrap();
    let report = text(&fixture, &all_members(&fixture), &[&flag]);
    assert!(report.contains("\nlost: revisions 246 to 275,"), "{report}");
    let verdict = "\nmay be lost: writes acknowledged after revision 245: the directories are \
                   older than the backup; the backup names later revisions\n";
    assert!(report.contains(verdict), "{report}");
    fixture.check(250, &COMPLETE);
}

#[test]
fn the_log_after_a_gap_continues_the_directory() {
    let cases = [
        // Only the backup proves that the entries up to the end of its gap were committed.
        (COMPLETE, 241, 280),
        (Remains { log: 255, commit: 255, database: 255, ..COMPLETE }, 201, 280),
        (LOG_ONLY, 201, 280),
        // A new leader has overwritten the end of this log.
        (
            Remains {
                log: 290,
                commit: 195,
                database: 150,
                other_term: Some((200, 3)),
                ..COMPLETE
            },
            151,
            280,
        ),
        // The overwritten entries are in the gap, so nothing continues them.
        (Remains { other_term: Some((245, 5)), ..COMPLETE }, 241, 250),
    ];
    for (left, lost, end) in cases {
        let fixture = Fixture::new();
        let (flag, timeline) = back_up(&fixture, 280);
        std::fs::remove_file(segment(&fixture, timeline, lost)).unwrap();
        let report = fixture.rescue(&[fixture.make("m1", &left)], &[&flag]);
        assert_eq!(report["chosen"]["entry"], end, "{report}");
        fixture.check(end, if end == 280 { &COMPLETE } else { &left });
    }
}

#[test]
fn the_log_continues_the_directory_if_the_base_is_damaged_or_missing() {
    for is_missing in [false, true] {
        let fixture = Fixture::new();
        let (flag, timeline) = back_up(&fixture, 280);
        let base = object(&fixture, timeline, "base", "");
        if is_missing {
            std::fs::remove_file(base).unwrap()
        } else {
            flip(&base, 60)
        }
        flip(&segment(&fixture, timeline, 271), 60);
        let report = fixture.rescue(&[fixture.make("m1", &COMPLETE)], &[&flag]);
        assert_eq!(report["backup"]["damage"].as_array().unwrap().len(), 2, "{report}");
        assert_eq!(report["chosen"]["certainRevision"], revision(270));
        fixture.check(270, &COMPLETE);
    }
}

#[test]
fn the_log_after_a_gap_never_continues_another_history() {
    let fixture = Fixture::new();
    let (flag, timeline) = back_up(&fixture, 280);
    std::fs::remove_file(segment(&fixture, timeline, 201)).unwrap();
    let left = Remains { log: 255, commit: 255, other_term: Some((253, 9)), ..COMPLETE };
    let error = fixture.refused(&[fixture.make("m1", &left)], &[&flag]);
    assert!(error.contains("their logs differ at or before entry 255"), "{error}");
}

#[test]
fn descendant_timelines_with_later_writes_are_named() {
    let fixture = Fixture::new();
    let (flag, timeline) = back_up(&fixture, 150);
    let base = object(&fixture, timeline, "base", "");
    let name = base.file_name().unwrap().to_str().unwrap();
    let (position, rest) = name.split_once("-r").unwrap();
    let (_, time) = rest.split_once('-').unwrap();
    // A child without later writes, a child and a grandchild with some, and an orphan.
    let others = [(1, timeline.0, 245), (2, timeline.0, 246), (3, 1, 300), (4, 9, 300)];
    for (id, parent, revision) in others {
        let dir = fixture.0.path().join(format!("bucket/{}", TimelineId(id)));
        std::fs::create_dir_all(dir.join("base")).unwrap();
        std::fs::copy(&base, dir.join(format!("base/{position}-r{revision}-{time}"))).unwrap();
        let parent = serde_json::json!({ "timeline": TimelineId(parent), "reason": "copied" });
        let descriptor = serde_json::json!({ "format": 1, "cluster": "c1", "parent": parent });
        std::fs::write(dir.join("timeline.json"), descriptor.to_string()).unwrap();
    }
    let report =
        text(&fixture, &all_members(&fixture), &[&flag, &format!("--timeline={timeline}")]);
    let is_named = |id| report.contains(&format!("restore --timeline {}", TimelineId(id)));
    assert_eq!([1, 2, 3, 4].map(is_named), [false, true, true, true], "{report}");
    assert!(report.contains("revision 245: another timeline has later writes"), "{report}");
    assert!(!report.contains("nothing that was acknowledged is lost"), "{report}");
}

#[test]
fn an_empty_location_is_refused() {
    let fixture = Fixture::new();
    let error = fixture.refused(&[fixture.make("m1", &COMPLETE)], &["--backup-from="]);
    assert!(error.contains("--backup-from is empty"), "{error}");
}

#[test]
fn a_backup_that_is_behind_is_not_used() {
    let fixture = Fixture::new();
    let (flag, _) = back_up(&fixture, 150);
    let report = fixture.rescue(&all_members(&fixture), &[&flag]);
    assert_eq!(report["backup"]["used"], false);
    assert_eq!(report["chosen"]["mayLackAcknowledged"], false);
    fixture.check(250, &COMPLETE);
}

#[test]
fn a_damaged_end_gives_the_state_before_it() {
    let fixture = Fixture::new();
    let (flag, timeline) = back_up(&fixture, 280);
    let log = fixture.0.path().join(format!("bucket/{timeline}/log"));
    let last = Real.list(&log).unwrap().into_iter().max().unwrap();
    flip(&log.join(&last), 60);
    let report = fixture.rescue(&[fixture.make("m1", &COMPLETE)], &[&flag]);
    let damage = report["backup"]["damage"][0].as_str().unwrap();
    assert!(damage.contains(last.to_str().unwrap()), "{damage}");
    fixture.check(270, &COMPLETE);
}

#[test]
fn a_backup_of_another_cluster_or_history_is_refused() {
    let fixture = Fixture::new();
    let (flag, _) = back_up(&fixture, 280);
    let other = fixture.make("other", &Remains { cluster: ClusterId(0xc2), ..COMPLETE });
    assert!(fixture.refused(&[other], &[&flag]).contains("the directory of cluster c2"));
    // This log has the same cluster ID, and ends before the backup does.
    let forked = fixture.make("forked", &Remains { other_term: Some((140, 9)), ..COMPLETE });
    assert!(fixture.refused(&[forked], &[&flag]).contains("their logs differ"));
}

#[test]
fn the_record_of_a_directory_chooses_the_timeline_and_becomes_the_parent() {
    let fixture = Fixture::new();
    let (flag, _) = back_up(&fixture, 150);
    let dirs = [fixture.make("m1", &COMPLETE)];
    let own: TimelineId = "0123456789abcdef".parse().unwrap();
    let named = Record { timeline: Some(own), ..Record::default() };
    record::write(&Real, &dirs[0].member(), &named).unwrap();
    assert!(fixture.refused(&dirs, &[&flag]).contains(&format!("belong to timeline {own}")));
    assert!(fixture.refused(&dirs, &["--timeline=01"]).contains("--backup-from"));
    fixture.rescue(&dirs, &[]);
    assert_eq!(parent(&fixture), Some((own, "rescued".to_owned())));
}
