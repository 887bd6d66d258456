//! Tests of `rescue` on intact and on damaged directories.
//!
//! The test cluster has members 1, 2 and 3. Each directory has a range of log entries and a
//! database that ends at some entry. An entry's contents depend only on its index and term.

mod evidence;
mod previous_commit;
mod with_backup;

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use base::{ClusterId, LogIndex, MemberId, Moment, Revision, Term};
use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb::{
    AlarmRequest, AlarmType, InternalRaftRequest, LeaseGrantRequest, Metadata, PutRequest,
    RequestHeader,
};
use proto::raftpb::{ConfState, Entry, HardState};
use proto::walpb;
use serde_json::Value;
use storage::disk::{Disk, Open};
use storage::wal::{self, Wal};
use store::identity::first_entries;
use store::{Member, Store, StoreOptions, history};

use super::*;
use crate::tests::{contents, parsed, refused, set_version};

const CLUSTER: ClusterId = ClusterId(0xc1);

fn members() -> Vec<Member> {
    let member = |id: u64| Member {
        id: MemberId(id),
        peer_urls: vec![format!("http://10.0.0.{id}:2380")],
        name: format!("m{id}"),
        ..Member::default()
    };
    (1..=3).map(member).collect()
}

/// The test entry at an index. Entries 1 to 3 add the members, 4 grants a lease, 5 and 6 raise and
/// clear an alarm, and the rest are puts.
fn entry(index: u64, term: u64) -> Entry {
    if index <= 3 {
        return first_entries(&members())[index as usize - 1].clone();
    }
    let mut request = InternalRaftRequest {
        header: Some(RequestHeader { id: index, ..RequestHeader::default() }),
        ..InternalRaftRequest::default()
    };
    match index {
        4 => request.lease_grant = Some(LeaseGrantRequest { id: 77, ttl: 1000 }),
        5 => {
            let alarm = AlarmType::Nospace.into();
            request.alarm = Some(AlarmRequest { action: 1, member_id: 2, alarm });
        }
        6 => {
            let alarm = AlarmType::Nospace.into();
            request.alarm = Some(AlarmRequest { action: 2, member_id: 2, alarm });
        }
        _ => {
            request.put = Some(PutRequest {
                key: Bytes::from(format!("key{}", index % 7)),
                value: Bytes::from(format!("value {index} of term {term}").repeat(20)),
                lease: if index == 7 { 77 } else { 0 },
                ..PutRequest::default()
            });
        }
    }
    let data = Some(request.encode_to_vec().into());
    Entry { term: Some(term), index: Some(index), data, ..Entry::default() }
}

/// The revision after the entry at `index` is applied.
fn revision(index: u64) -> i64 {
    (index as i64 - 5).max(1)
}

/// The term of an entry. The leader changes every hundred entries.
fn term(index: u64) -> u64 {
    if index <= 3 { 1 } else { 2 + index / 100 }
}

/// The description of a member's data directory, from which [`Remains::make`] creates it.
#[derive(Clone)]
pub(crate) struct Remains {
    pub(crate) member: u64,
    pub(crate) cluster: ClusterId,
    /// The index of the last log entry.
    pub(crate) log: u64,
    pub(crate) commit: u64,
    /// The index of the last entry in the database; 0 means that there is no database.
    pub(crate) database: u64,
    /// The index of the snapshot after which the log starts.
    pub(crate) snapshot: u64,
    /// An index and a term: the entries from that index onward have that term instead of the usual
    /// one.
    pub(crate) other_term: Option<(u64, u64)>,
}

/// An intact directory with the entire log.
pub(crate) const COMPLETE: Remains = Remains {
    member: 1,
    cluster: CLUSTER,
    log: 250,
    commit: 240,
    database: 200,
    snapshot: 0,
    other_term: None,
};

impl Remains {
    fn entry(&self, index: u64) -> Entry {
        match self.other_term {
            Some((from, term)) if index >= from => entry(index, term),
            _ => entry(index, term(index)),
        }
    }

    /// Creates the data directory at `root`.
    pub(crate) fn make(&self, root: &Path) -> DataDir {
        let disk: Arc<dyn Disk> = Arc::new(Real);
        let dir = DataDir::new(root);
        dir.create(&Real).unwrap();
        if self.database > 0 {
            let options = bolt::Options { sync: false, ..bolt::Options::default() };
            let mut database = Database::open(&Real, &dir.database(), options).unwrap();
            let options = StoreOptions { quota_bytes: None, ..StoreOptions::default() };
            let now = Moment::from_nanos(0);
            let mut store = Store::open(database.view(), options, now).unwrap();
            for index in 1..=self.database {
                store.apply(&self.entry(index), now).unwrap();
            }
            database.commit(store.freeze().unwrap().batch()).unwrap();
        }
        let metadata =
            Metadata { node_id: Some(self.member), cluster_id: Some(self.cluster.get()) };
        let options = wal::Options { segment_bytes: 1 << 14, sync: false };
        let metadata = Bytes::from(metadata.encode_to_vec());
        let mut wal = Wal::create(disk, dir.wal(), metadata, options).unwrap();
        let state = |commit: u64, last: u64| HardState {
            term: Some(self.entry(last).term()),
            vote: Some(self.member),
            commit: Some(commit.min(last)),
        };
        if self.snapshot > 0 {
            let record = walpb::Snapshot {
                index: Some(self.snapshot),
                term: self.entry(self.snapshot).term,
                conf_state: Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() }),
            };
            wal.save_snapshot(&record).unwrap();
            wal.append(&[], Some(&state(self.snapshot, self.snapshot))).unwrap();
        }
        for index in self.snapshot + 1..=self.log {
            wal.append(&[self.entry(index)], Some(&state(self.commit, index))).unwrap();
        }
        wal.close().unwrap();
        dir
    }
}

/// Flips one bit of a file.
fn flip(path: &Path, at: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[at] ^= 0x40;
    std::fs::write(path, bytes).unwrap();
}

/// The paths of the log segments in a data directory.
pub(crate) fn segments(dir: &DataDir) -> Vec<PathBuf> {
    let mut names = Real.list(dir.wal()).unwrap();
    names.retain(|name| name.extension().is_some_and(|end| end == "wal"));
    names.iter().map(|name| dir.wal().join(name)).collect()
}

/// A file's path, contents and modification time, for checking that it was not written.
pub(crate) type FileState = (PathBuf, Vec<u8>, i64, i64);

/// The state of every file and directory below `dir`.
pub(crate) fn file_states(dir: &Path) -> Vec<FileState> {
    let all = contents(dir).into_iter();
    all.map(|(path, bytes)| {
        let found = std::fs::metadata(&path).unwrap();
        (path, bytes, found.mtime(), found.mtime_nsec())
    })
    .collect()
}

struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn make(&self, name: &str, left: &Remains) -> DataDir {
        left.make(&self.0.path().join("old").join(name))
    }

    fn new_dir(&self) -> PathBuf {
        self.0.path().join("new")
    }

    fn words<'a>(&'a self, dirs: &'a [DataDir], flags: &[&'a str]) -> Vec<String> {
        let dirs = dirs.iter().map(|dir| dir.root().to_str().unwrap().to_owned());
        let output = format!("--output-dir={}", self.new_dir().display());
        let flags = flags.iter().map(|flag| (*flag).to_owned());
        std::iter::once("rescue".to_owned()).chain(dirs).chain(flags).chain([output]).collect()
    }

    /// Runs a rescue, checks that the old directories are unchanged, and returns the JSON report.
    fn rescue(&self, dirs: &[DataDir], flags: &[&str]) -> Value {
        let call = parsed(&self.words(dirs, flags));
        let before = file_states(&self.0.path().join("old"));
        let (report, ended) = rescue(&call).unwrap();
        ended.unwrap();
        assert!(file_states(&self.0.path().join("old")) == before, "a source has changed");
        assert!(report.to_string().lines().all(|line| line.len() < 1000));
        serde_json::to_value(&report).unwrap()
    }

    /// Runs a rescue that must fail without changing anything, and returns the error.
    fn refused(&self, dirs: &[DataDir], flags: &[&str]) -> String {
        let words = self.words(dirs, flags);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let before = file_states(&self.0.path().join("old"));
        let error = refused(&words);
        assert!(file_states(&self.0.path().join("old")) == before, "a source has changed");
        assert!(!self.new_dir().exists(), "{error}: something was left");
        assert_eq!(error.lines().count(), 1, "{error}");
        error
    }

    /// Checks that the new directory holds the state after the entry at `index`.
    fn check(&self, index: u64, left: &Remains) {
        let view = View::open(&Real, &self.new_dir().join("member/snap/db"), 1 << 20).unwrap();
        let Fixture(dir) = Fixture::new();
        let complete =
            Remains { database: index, log: index, commit: index, snapshot: 0, ..left.clone() };
        let expected = complete.make(&dir.path().join("expected")).database();
        let expected = View::open(&Real, &expected, 1 << 20).unwrap();
        for bucket in [schema::KEY, schema::LEASE, schema::ALARM, schema::AUTH] {
            let rows = |view: &View| view.scan(bucket, &[]).map(Result::unwrap).collect::<Vec<_>>();
            let mut found = rows(&view);
            if bucket == schema::KEY {
                assert!(found.pop().unwrap().1.is_empty(), "the last row marks the bump");
            }
            assert!(found == rows(&expected), "bucket {}", bucket.escape_ascii());
        }
        let keys = history(view.clone()).unwrap();
        let bumped = Revision(revision(index) + 1_000_000_000);
        assert_eq!((keys.revision(), keys.compact_revision()), (bumped, bumped));
        assert_eq!(Store::consistent_index(&view).unwrap(), LogIndex(1));
        assert_eq!(view.scan(schema::MEMBERS, &[]).count(), 1);
    }
}

#[test]
fn one_directory_is_rescued_up_to_the_end_of_its_log() {
    let fixture = Fixture::new();
    let dirs = [fixture.make("a", &COMPLETE)];
    let report = fixture.rescue(&dirs, &["--name=n"]);
    fixture.check(250, &COMPLETE);
    let chosen = &report["chosen"];
    assert_eq!((&chosen["entry"], &chosen["term"]), (&250.into(), &4.into()));
    assert_eq!(chosen["revision"], revision(250));
    assert_eq!(chosen["certainRevision"], revision(240));
    assert_eq!((&chosen["voters"], &chosen["wholeVoters"]), (&3.into(), &1.into()));
    assert_eq!(chosen["mayLackAcknowledged"], true);
    assert_eq!(report["made"]["name"], "n");
    assert_ne!(report["made"]["cluster"], CLUSTER.to_string());
    // The new log and database describe a one-member cluster.
    let wal = fixture.new_dir().join("member/wal");
    let at = wal::snapshots(&Real, &wal).unwrap().pop().unwrap();
    assert_eq!((at.index(), at.term()), (1, 1));
    let view = View::open(&Real, &fixture.new_dir().join("member/snap/db"), 1 << 20).unwrap();
    let conf_state = view.get(schema::META, schema::CONF_STATE).unwrap().unwrap();
    let row: ConfStateRow = serde_json::from_slice(&conf_state).unwrap();
    assert_eq!(format!("{:x}", row.voters[0]), report["made"]["member"].as_str().unwrap());
}

#[test]
fn a_dry_run_reports_the_same_and_writes_nothing() {
    let fixture = Fixture::new();
    let dirs = [fixture.make("a", &COMPLETE)];
    let dry = fixture.rescue(&dirs, &["--dry-run"]);
    assert!(!fixture.new_dir().exists() && dry["made"].is_null());
    let made = fixture.rescue(&dirs, &[]);
    assert_eq!((&dry["chosen"], &dry["directories"]), (&made["chosen"], &made["directories"]));
}

#[test]
fn the_highest_term_wins_and_then_the_longest_log() {
    let longer = Remains { member: 2, log: 260, ..COMPLETE };
    // This member led a later term and has fewer entries. The longer log's extra entries were never
    // committed.
    let later = Remains { member: 3, log: 245, other_term: Some((242, 9)), ..COMPLETE };
    for (others, entry, term, expected) in [
        (vec![&longer], 260, 4, &longer),
        (vec![&longer, &later], 245, 9, &later),
        (vec![&later, &longer], 245, 9, &later),
    ] {
        let fixture = Fixture::new();
        let mut dirs = vec![fixture.make("a", &COMPLETE)];
        for (at, left) in others.iter().enumerate() {
            dirs.push(fixture.make(&format!("b{at}"), left));
        }
        let report = fixture.rescue(&dirs, &[]);
        fixture.check(entry, expected);
        assert_eq!(
            (&report["chosen"]["entry"], &report["chosen"]["term"]),
            (&entry.into(), &term.into())
        );
        assert_eq!(report["chosen"]["certainRevision"], revision(240));
        // At least two of the three members left a complete log.
        assert_eq!(report["chosen"]["mayLackAcknowledged"], false);
    }
}

#[test]
fn a_database_that_is_broken_does_not_win_but_its_log_does() {
    let fixture = Fixture::new();
    let (best, old) = (
        Remains { log: 300, ..COMPLETE },
        Remains { member: 2, log: 150, commit: 140, database: 120, ..COMPLETE },
    );
    let dirs = [fixture.make("a", &best), fixture.make("b", &old)];
    flip(&dirs[0].database(), 3 * 4096 + 8);
    let report = fixture.rescue(&dirs, &[]);
    fixture.check(300, &best);
    let chosen = &report["chosen"];
    assert!(chosen["database"].as_str().unwrap().contains("/b/"), "{chosen}");
    assert!(chosen["log"].as_str().unwrap().contains("/a/"), "{chosen}");
    assert!(report["directories"][0]["damage"][0].as_str().unwrap().contains("damaged at byte"));
    // The log holds the entire history, so it also works without any database.
    std::fs::remove_dir_all(fixture.new_dir()).unwrap();
    let report = fixture.rescue(&dirs[..1], &[]);
    fixture.check(300, &best);
    assert!(report["chosen"]["database"].is_null());
}

#[test]
fn a_log_that_is_damaged_loses_but_its_database_may_win() {
    let fixture = Fixture::new();
    let ahead = Remains { database: 230, ..COMPLETE };
    let behind = Remains { member: 2, log: 180, commit: 180, database: 150, ..COMPLETE };
    let dirs = [fixture.make("a", &ahead), fixture.make("b", &behind)];
    let log = segments(&dirs[0]);
    assert!(log.len() > 3);
    flip(&log[1], 300);
    std::fs::remove_file(log.last().unwrap()).unwrap();
    for path in &log[2..log.len() - 1] {
        flip(path, 20);
    }
    let report = fixture.rescue(&dirs, &[]);
    fixture.check(230, &ahead);
    let chosen = &report["chosen"];
    assert!(chosen["log"].is_null() && chosen["database"].as_str().unwrap().contains("/a/"));
    assert_eq!(chosen["certainRevision"], revision(230));
    assert_eq!(chosen["mayLackAcknowledged"], true);
}

#[test]
fn a_log_that_was_cut_is_used_as_far_as_it_goes() {
    let fixture = Fixture::new();
    let dirs = [fixture.make("a", &COMPLETE)];
    let last = segments(&dirs[0]).pop().unwrap();
    let file = std::fs::File::options().write(true).open(&last).unwrap();
    file.set_len(900).unwrap();
    drop(file);
    let report = fixture.rescue(&dirs, &[]);
    let entry = report["chosen"]["entry"].as_u64().unwrap();
    assert!((200..250).contains(&entry), "{entry}");
    fixture.check(entry, &COMPLETE);
    assert!(report["directories"][0]["damage"].to_string().contains("torn at byte"));
}

#[test]
fn missing_committed_entries_are_reported_as_lost() {
    let fixture = Fixture::new();
    let dirs = [fixture.make("a", &COMPLETE)];
    let log = segments(&dirs[0]);
    // Damage a segment in the middle. The hard states after it prove that the lost entries were
    // committed.
    flip(&log[log.len() - 2], 400);
    std::fs::remove_file(dirs[0].database()).unwrap();
    let report = fixture.rescue(&dirs, &[]);
    let chosen = &report["chosen"];
    let entry = chosen["entry"].as_u64().unwrap();
    assert!(entry < 240, "{chosen}");
    fixture.check(entry, &COMPLETE);
    assert_eq!(chosen["lostEntries"], serde_json::json!([entry + 1, 240]));
    assert_eq!(chosen["certainRevision"], chosen["revision"]);
}

#[test]
fn a_compacted_log_continues_the_database_of_another_member() {
    let fixture = Fixture::new();
    let after = Remains { snapshot: 150, database: 0, ..COMPLETE };
    let other = Remains { member: 2, log: 160, commit: 155, database: 152, ..COMPLETE };
    let dirs = [fixture.make("a", &after), fixture.make("b", &other)];
    fixture.rescue(&dirs, &[]);
    fixture.check(250, &COMPLETE);
    // Without the other member's database, the log has no state to continue from.
    std::fs::remove_dir_all(fixture.new_dir()).unwrap();
    let error = fixture.refused(&dirs[..1], &[]);
    assert!(error.starts_with("nothing can be rescued: no database is intact"), "{error}");
}

#[test]
fn a_database_that_was_received_and_not_installed_counts() {
    let fixture = Fixture::new();
    let (before, after) =
        (Remains { database: 100, ..COMPLETE }, Remains { database: 220, ..COMPLETE });
    let dirs = [fixture.make("a", &Remains { snapshot: 220, log: 220, commit: 220, ..before })];
    let received = after.make(&fixture.0.path().join("leader")).database();
    std::fs::rename(received, dirs[0].received(LogIndex(220))).unwrap();
    let report = fixture.rescue(&dirs, &[]);
    fixture.check(220, &COMPLETE);
    assert!(report["chosen"]["database"].as_str().unwrap().ends_with(".snap.db"));
}

#[test]
fn directories_that_do_not_belong_together_are_refused() {
    let fixture = Fixture::new();
    let a = fixture.make("a", &COMPLETE);
    let other = fixture.make("b", &Remains { cluster: ClusterId(0xc2), member: 2, ..COMPLETE });
    let error = fixture.refused(&[a.clone(), other], &[]);
    assert!(
        error.contains("/b belongs to cluster c2, but ") && error.contains("to cluster c1, so"),
        "{error}"
    );
    // The directories belong to the same cluster but disagree about committed entries.
    let apart = fixture.make("c", &Remains { member: 3, other_term: Some((230, 8)), ..COMPLETE });
    let error = fixture.refused(&[a.clone(), apart], &[]);
    assert!(error.contains("have different committed entries at index 230"), "{error}");
    // A directory without a log has no cluster ID, so its database must list a known member.
    let foreign = fixture.make("d", &Remains { member: 2, ..COMPLETE });
    std::fs::remove_dir_all(foreign.wal()).unwrap();
    let mut database =
        Database::open(&Real, &foreign.database(), bolt::Options::default()).unwrap();
    let report = fixture.rescue(std::slice::from_ref(&a), &["--dry-run"]);
    assert_eq!(report["directories"][0]["member"], "1");
    let mut batch = bolt::Batch::default();
    for member in members() {
        batch.delete(schema::MEMBERS, schema::member(member.id));
    }
    database.commit(batch).unwrap();
    drop(database);
    let error = fixture.refused(&[a, foreign], &[]);
    assert!(
        error.starts_with("cannot verify") && error.contains("/d belongs to cluster c1"),
        "{error}"
    );
}

#[test]
fn invalid_arguments_are_refused_in_one_line() {
    let fixture = Fixture::new();
    let a = fixture.make("a", &COMPLETE);
    let root = fixture.0.path();
    let (nothing, text) = (root.join("old/nothing"), root.join("old/text"));
    std::fs::create_dir(&nothing).unwrap();
    std::fs::write(&text, "text").unwrap();
    let dir = |path: &Path| DataDir::new(path);
    for (dirs, flags, reason) in [
        (vec![dir(&nothing)], &[][..], "nothing: not a data directory: no `member` subdirectory"),
        (vec![dir(&text)], &[], "text: not a data directory"),
        (vec![dir(&root.join("none"))], &[], "none: no such file or directory"),
        (vec![a.clone(), a.clone()], &[], "is given twice"),
        (vec![], &[], "rescue requires at least one data directory"),
        (vec![a.clone()], &["--mark-compacted=false"], "omit --mark-compacted"),
        (vec![a.clone()], &["--initial-advertise-peer-urls=x"], "URL scheme must be"),
        (vec![a.clone()], &["--source-wal-dirs=a,b"], "has more items than"),
        (
            vec![a.clone()],
            &["--bump-revision=9223372036854775800", "--mark-compacted"],
            "--bump-revision is too large",
        ),
    ] {
        let error = fixture.refused(&dirs, flags);
        assert!(error.contains(reason), "{error}");
    }
    // An output directory inside an old directory would modify the old one.
    for target in ["new", "member/new", "member/wal/new"] {
        let inside = format!("--output-dir={}", a.root().join(target).display());
        let before = file_states(root);
        let error = refused(&["rescue", a.root().to_str().unwrap(), &inside]);
        assert!(error.contains("is inside the old data directory"), "{error}");
        assert!(file_states(root) == before);
    }
}

#[test]
fn a_directory_in_use_is_refused() {
    let fixture = Fixture::new();
    let dirs = [fixture.make("a", &COMPLETE)];
    let database = Real.open(&dirs[0].database(), Open::Write).unwrap();
    database.try_lock(storage::disk::Lock::Flock).unwrap();
    let error = fixture.refused(&dirs, &["--timeout=1ms"]);
    assert!(error.ends_with("the database is in use by another process"), "{error}");
    drop(database);
    // A locked log is rejected even if the directory has no database.
    std::fs::remove_file(dirs[0].database()).unwrap();
    let segment = Real.open(segments(&dirs[0]).last().unwrap(), Open::Write).unwrap();
    segment.try_lock(storage::disk::Lock::Ofd).unwrap();
    let error = fixture.refused(&dirs, &["--timeout=1ms"]);
    assert!(error.ends_with("locked: another process uses this data directory"), "{error}");
    drop(segment);
    fixture.rescue(&dirs, &[]);
}

#[test]
fn newer_storage_and_cluster_versions_are_refused() {
    let fixture = Fixture::new();
    let dirs =
        [fixture.make("a", &COMPLETE), fixture.make("b", &Remains { member: 2, ..COMPLETE })];
    let open = || Database::open(&Real, &dirs[1].database(), bolt::Options::default()).unwrap();
    let mut batch = bolt::Batch::default();
    set_version(&mut batch, "3.8.0");
    open().commit(batch).unwrap();
    let error = fixture.refused(&dirs, &[]);
    assert!(error.contains("/b/member/snap/db: storage version 3.8.0 is not"), "{error}");
    let mut batch = bolt::Batch::default();
    set_version(&mut batch, "3.7.0");
    batch.put(schema::CLUSTER, schema::name(schema::CLUSTER_VERSION), Bytes::from("4.7.0"));
    open().commit(batch).unwrap();
    let error = fixture.refused(&dirs, &[]);
    assert!(error.contains("cluster version 4.7.0 is not supported"), "{error}");
}

#[test]
fn the_new_cluster_has_ids_of_its_own() {
    let fixture = Fixture::new();
    // The old cluster began as one member, with the peer URL that the new member will have.
    let urls = vec!["http://10.0.0.1:2380".to_owned()];
    let own = store::identity::member_id(&urls, "tok");
    let cluster = store::identity::cluster_id(&[own]);
    let dirs = [fixture.make("a", &Remains { member: own.get(), cluster, ..COMPLETE })];
    let url = "--initial-advertise-peer-urls=http://10.0.0.1:2380";
    let error = fixture.refused(&dirs, &[url, "--initial-cluster-token=tok"]);
    assert!(error.contains("\"tok\" would reuse an ID of the old cluster"), "{error}");
    let report = fixture.rescue(&dirs, &[url]);
    assert_ne!(report["made"]["cluster"], cluster.to_string());
    assert_ne!(report["made"]["member"], own.to_string());
}

#[test]
fn revisions_may_jump() {
    let fixture = Fixture::new();
    let dirs = [fixture.make("a", &COMPLETE)];
    let report = fixture.rescue(&dirs, &["--bump-revision=1000", "--mark-compacted"]);
    assert_eq!(report["made"]["revision"], revision(250) + 1000);
    let view = View::open(&Real, &fixture.new_dir().join("member/snap/db"), 1 << 20).unwrap();
    let keys = history(view).unwrap();
    assert_eq!((keys.revision(), keys.compact_revision()), (Revision(1245), Revision(1245)));

    std::fs::remove_dir_all(fixture.new_dir()).unwrap();
    assert_eq!(fixture.rescue(&dirs, &["--bump-revision=0"])["made"]["revision"], revision(250));
    let view = View::open(&Real, &fixture.new_dir().join("member/snap/db"), 1 << 20).unwrap();
    assert!(history(view).unwrap().compact_revision() < Revision(revision(250)));
}

#[test]
fn a_rescue_that_fails_late_leaves_nothing() {
    let fixture = Fixture::new();
    let dir = fixture.make("a", &Remains { log: 200, commit: 200, ..COMPLETE });
    // Append an entry that this version cannot apply.
    let at = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
    let options = wal::Options { segment_bytes: 1 << 14, sync: false };
    let mut wal = Wal::open(Arc::new(Real), dir.wal(), &at, options).unwrap().wal;
    let strange = Entry {
        term: Some(Term(5).0),
        index: Some(201),
        data: Some(Bytes::from_static(b"\xff\xff")),
        ..Entry::default()
    };
    wal.append(&[strange], None).unwrap();
    wal.close().unwrap();
    let error = fixture.refused(&[dir], &[]);
    assert!(error.contains("/old/a/member/wal: log entry 201: not a request"), "{error}");
}
