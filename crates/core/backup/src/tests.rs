//! Runs the workers on a member without raft, and restores what they have written. The simulator
//! covers clusters and faults; these tests cover copies of a member, retention and damage.

mod clocks;
mod continuity;
mod surveyor;
mod times;
mod verifier;
mod writers;

use std::io::Read as _;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use base::{Clock, ClusterId, LogIndex, MemberId, Moment, Revision, Term};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use proto::etcdserverpb::{InternalRaftRequest, PutRequest};
use proto::raftpb::Entry;
use storage::bolt::{self, Database};
use storage::datadir::DataDir;
use storage::disk::{Disk, SimDisk};
use storage::wal::{self, Wal};
use store::{Shared, Store, StoreOptions};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// The true time, and the error of the wall clock, in milliseconds.
#[derive(Default)]
struct Time(AtomicU64, AtomicI64);

impl Clock for Time {
    fn now(&self) -> Moment {
        Moment::from_nanos(self.0.load(Ordering::Relaxed) * 1_000_000)
    }

    fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed).saturating_add_signed(self.1.load(Ordering::Relaxed))
    }
}

fn seal(number: u64) -> Option<bolt::Seal> {
    std::num::NonZeroU64::new(number).map(bolt::Seal)
}

struct Alone {
    shared: Arc<Shared>,
    applied: AtomicU64,
    inode: u64,
    id: MemberId,
    may_fail: bool,
    events: Mutex<Vec<Event>>,
}

impl Source for Alone {
    fn identity(&self) -> (MemberId, ClusterId) {
        (self.id, ClusterId(1))
    }

    fn leader(&self) -> MemberId {
        MemberId(1)
    }

    fn committed(&self) -> Option<LogIndex> {
        Some(LogIndex(self.applied.load(Ordering::Relaxed)))
    }

    fn view(&self) -> Option<Arc<store::View>> {
        Some(self.shared.view())
    }

    fn inode(&self) -> Option<u64> {
        Some(self.inode)
    }

    fn free_bytes(&self) -> Option<u64> {
        None
    }

    fn event(&self, event: Event) {
        assert!(self.may_fail || !matches!(event, Event::Failed(..)), "{event:?}");
        self.events.lock().push(event);
    }
}

/// A store, its clock, and the settings of the next member.
struct Site {
    time: Arc<Time>,
    archive: Archive,
    base_interval: Duration,
    base_bytes_per_interval: u64,
    destination: Destination,
    /// Member 1 is the leader.
    id: MemberId,
    may_fail: bool,
}

struct Member {
    time: Arc<Time>,
    disk: Arc<dyn Disk>,
    wal: Wal,
    database: Database,
    store: Store,
    source: Arc<Alone>,
    backup: Arc<Backup>,
    workers: (Uploader, Upkeep),
}

impl Site {
    fn new() -> Self {
        let time = Arc::new(Time::default());
        let bucket = Arc::new(MemoryBucket::new(time.clone()));
        let identities = vec![encryption::Identity::generate()];
        let recipients = vec![identities[0].recipient()];
        let destination = Destination { bucket: bucket.clone(), recipients };
        let archive = Archive { bucket, identities, excluded: Vec::new(), clock: time.clone() };
        let (id, may_fail) = (MemberId(1), false);
        let (base_interval, base_bytes_per_interval) = (10 * SECOND, u64::MAX);
        Self { time, archive, base_interval, base_bytes_per_interval, destination, id, may_fail }
    }

    /// Creates a member whose log has one put for each of `values`.
    fn member(&self, seed: u64, inode: u64, values: &[&str]) -> Member {
        let (disk, dir): (Arc<dyn Disk>, _) = (Arc::new(SimDisk::new(0)), DataDir::new("/m"));
        dir.create(&*disk).unwrap();
        let options = wal::Options { segment_bytes: 4096, sync: true };
        let wal = Wal::create(Arc::clone(&disk), dir.wal(), Bytes::new(), options).unwrap();
        let mut database =
            Database::open(&*disk, &dir.database(), bolt::Options::default()).unwrap();
        database.set_seal(seal(1));
        let store = Store::open(database.view(), StoreOptions::default(), Moment::default());
        let store = store.unwrap();
        let (shared, (applied, events)) = (store.handle(), Default::default());
        let Self { id, may_fail, .. } = *self;
        let source = Arc::new(Alone { shared, applied, inode, id, may_fail, events });
        let settings = Settings {
            interval: SECOND,
            base_interval: self.base_interval,
            base_bytes_per_interval: self.base_bytes_per_interval,
            retention: Some(20 * SECOND),
            verify_interval: Some(SECOND),
            max_learners: 1,
        };
        let (clock, seed) = (self.time.clone(), seed << 32);
        let backup =
            Arc::new(Backup::new(Setup { settings, disk: disk.clone(), dir, clock, seed }));
        backup.set_reports(Vec::new());
        let to = self.destination.clone();
        let uploader = Uploader::new(backup.clone(), source.clone(), to.clone());
        let workers = (uploader, Upkeep::new(backup.clone(), source.clone(), to));
        let time = self.time.clone();
        let mut member = Member { time, disk, wal, database, store, source, backup, workers };
        values.iter().for_each(|value| member.put(value));
        member
    }

    /// Creates a member with the record of `original`, as a copy of its directory would have.
    fn copy(&self, original: &Member, inode: u64, values: &[&str]) -> Member {
        self.copy_as(2, original, inode, values)
    }

    fn copy_as(&self, seed: u64, original: &Member, inode: u64, values: &[&str]) -> Member {
        let (copy, dir) = (self.member(seed, inode, values), Path::new("/m/member"));
        record::write(&*copy.disk, dir, &record::read(&*original.disk, dir).unwrap()).unwrap();
        copy
    }

    fn wait(&self, seconds: u64) {
        self.time.0.fetch_add(1000 * seconds, Ordering::Relaxed);
    }

    /// Restores a state, and returns the value of its last put.
    fn value(&self, id: TimelineId, target: Target) -> Result<String, RestoreError> {
        self.value_while(id, target, &mut || ())
    }

    fn value_while(
        &self,
        id: TimelineId,
        target: Target,
        meanwhile: &mut dyn FnMut(),
    ) -> Result<String, RestoreError> {
        let scratch = Scratch { disk: &SimDisk::new(0), path: Path::new("/db") };
        let mut progress = |_| {
            meanwhile();
            ControlFlow::Continue(())
        };
        let timeline = self.archive.timeline(id)?;
        let restored = self.archive.restore(&timeline, target, scratch, &mut progress)?;
        let view = restored.store.handle().view();
        let put = view.put_before(b"k", restored.revision.next()).unwrap();
        let row = view.existing_row(put.unwrap());
        let row: proto::mvccpb::KeyValue = proto::decode(row.unwrap()).unwrap();
        Ok(String::from_utf8(row.value.to_vec()).unwrap())
    }

    fn verify(&self, id: TimelineId) -> Result<Verified, RestoreError> {
        let scratch = Scratch { disk: &SimDisk::new(0), path: Path::new("/db") };
        let timeline = self.archive.timeline(id)?;
        self.archive.verify(&timeline, scratch, &mut |_| ControlFlow::Continue(()))
    }
}

impl Member {
    fn put(&mut self, value: &str) {
        let put =
            PutRequest { key: "k".into(), value: value.to_owned().into(), ..Default::default() };
        self.apply(InternalRaftRequest { put: Some(put), ..Default::default() });
    }

    fn apply(&mut self, request: InternalRaftRequest) {
        let index = self.source.applied.fetch_add(1, Ordering::Relaxed) + 1;
        let request = InternalRaftRequest { id: index, ..request };
        let data = Some(request.encode_to_vec().into());
        let entry = Entry { index: Some(index), term: Some(1), r#type: None, data };
        self.wal.append(std::slice::from_ref(&entry), None).unwrap();
        self.wal.sync().unwrap();
        self.store.apply(&entry, Moment::default()).unwrap();
        let frozen = self.store.freeze().unwrap();
        self.store.committed(self.database.commit(frozen.batch()).unwrap());
        let (revision, time_ms) = (self.store.handle().revision(), self.time.unix_ms());
        self.backup.applied(Mark { index: LogIndex(index), term: Term(1), revision, time_ms });
    }

    /// Lets a second pass, and gives each worker a turn.
    fn work(&mut self) {
        self.time.0.fetch_add(1000, Ordering::Relaxed);
        self.workers.0.turn();
        self.workers.1.turn();
    }

    /// Writes and uploads each value.
    fn run(&mut self, values: impl IntoIterator<Item = impl ToString>) {
        for value in values {
            self.put(&value.to_string());
            self.work();
        }
    }

    fn timeline(&self) -> TimelineId {
        self.backup.status().timeline.unwrap()
    }
}

#[test]
fn a_copied_directory_starts_its_own_timeline() {
    let site = Site::new();
    let mut original = site.member(1, 1, &[]);
    original.run(["a", "b"]);
    let before = site.archive.timeline(original.timeline());
    let mut copy = site.copy(&original, 2, &["a", "b"]);
    copy.run(["trial"]);
    assert_eq!(site.archive.timeline(original.timeline()), before);
    let child = site.archive.timeline(copy.timeline()).unwrap();
    let parent = site.archive.descriptor(&child).unwrap().unwrap().parent.unwrap();
    assert_eq!((parent.timeline, &*parent.reason), (original.timeline(), "copied"));
}

#[test]
fn the_histories_of_a_disk_that_is_cloned_within_seconds_are_never_mixed_and_soon_part() {
    let mut site = Site::new();
    let mut original = site.member(1, 1, &[]);
    original.run(["a", "b"]);
    let shared = original.timeline();
    let mut clone = site.copy(&original, 1, &["a", "b"]);
    clone.run(["clone"]);
    original.put("c");
    original.run(["d"]);
    assert_eq!(site.value(shared, Target::Revision(Revision(3))).unwrap(), "b");
    for target in [Target::Latest, Target::Revision(Revision(4))] {
        assert!(matches!(site.value(shared, target), Err(RestoreError::Forked { .. })));
    }
    site.archive.excluded = vec!["w00000002".to_owned()];
    assert_eq!(site.value(shared, Target::Revision(Revision(4))).unwrap(), "c");
    site.archive.excluded.clear();
    for _ in 0..12 {
        original.work();
        clone.work();
    }
    assert_eq!(site.value(original.timeline(), Target::Latest).unwrap(), "d");
    assert_eq!(site.value(clone.timeline(), Target::Latest).unwrap(), "clone");
}

#[test]
fn names_show_a_fork_if_two_histories_end_at_one_index() {
    let site = Site::new();
    let mut original = site.member(1, 1, &[]);
    original.run(["a", "b"]);
    let id = original.timeline();
    site.copy(&original, 1, &["a", "b"]).run(["clone"]);
    assert_eq!(site.archive.timeline(id).unwrap().fork(), None);
    original.run(["c"]);
    assert_eq!(site.archive.timeline(id).unwrap().fork(), Some(LogIndex(3)));
}

#[test]
fn a_clone_is_noticed_behind_the_segments_of_a_restarted_original() {
    let site = Site::new();
    let mut original = site.member(1, 1, &[]);
    original.run(["a", "b"]);
    site.copy(&original, 1, &["a", "b"]).run(["clone"]);
    original.run(["c", "d"]);
    let mut restarted = site.copy_as(3, &original, 1, &["a", "b", "c", "d"]);
    restarted.run(["e", "f", "g"]);
    assert_eq!(site.value(restarted.timeline(), Target::Latest).unwrap(), "g");
}

#[test]
fn a_base_from_a_slow_clock_does_not_answer_earlier_times() {
    let site = Site::new();
    let mut member = site.member(1, 1, &[]);
    member.run_confirmed(0..12);
    let (id, bucket) = (member.timeline(), &site.archive.bucket);
    let Listed { parts, object } = site.archive.timeline(id).unwrap().bases.remove(1);
    let early = Base { time_ms: 2000, ..parts }.name(id);
    bucket.put_stream(&early, object.size, &mut bucket.get(&object.name).unwrap()).unwrap();
    assert_eq!(site.value(id, Target::Time(5000)).unwrap(), "5");
}

#[test]
fn retention_keeps_the_oldest_moment_and_what_a_restore_is_reading() {
    let site = Site::new();
    let mut member = site.member(1, 1, &[]);
    member.run_confirmed(0..15);
    let (id, mut later) = (member.timeline(), Some(15..80));
    let mut meanwhile = || member.run_confirmed(later.take().into_iter().flatten());
    assert_eq!(site.value_while(id, Target::Time(5000), &mut meanwhile).unwrap(), "5");
    for second in 80..100 {
        member.run_confirmed([second]);
        let oldest = Target::Time((second - 19) * 1000);
        assert_eq!(site.value(id, oldest).unwrap(), (second - 19).to_string());
    }
    assert!(matches!(site.value(id, Target::Time(50_000)), Err(RestoreError::TooEarly(_))));
    assert!(site.archive.timeline(id).unwrap().segments.len() < 45);
}

#[test]
fn large_bases_are_uploaded_less_often_and_the_retained_time_stays_restorable() {
    let [small, large] = [u64::MAX, 1].map(|base_bytes_per_interval| {
        let site = Site { base_bytes_per_interval, ..Site::new() };
        let mut member = site.member(1, 1, &[]);
        member.run(0..60);
        let id = member.timeline();
        assert_eq!(site.value(id, Target::Revision(Revision(52))).unwrap(), "50");
        site.archive.timeline(id).unwrap().bases.len()
    });
    assert!(small > 1 && large == 1, "{small} and {large} bases");
}

#[test]
fn damage_is_named_and_leads_to_a_new_base() {
    let changes: [fn(&mut Vec<u8>); 3] =
        [Vec::clear, |bytes| bytes.truncate(bytes.len() - 1), |bytes| bytes[200] ^= 1];
    for change in changes {
        let site = Site { base_interval: Duration::MAX, ..Site::new() };
        let mut member = site.member(1, 1, &[]);
        member.run(0..5);
        let (id, bucket) = (member.timeline(), &site.archive.bucket);
        assert!(site.verify(id).is_ok());
        let name = site.archive.timeline(id).unwrap().segments.remove(2).object.name;
        let mut content = Vec::new();
        bucket.get(&name).unwrap().read_to_end(&mut content).unwrap();
        change(&mut content);
        bucket.put(&name, content.into()).unwrap();
        let error = site.value(id, Target::Latest).unwrap_err().to_string();
        assert!(error.contains(&name) && error.contains("--revision 4,"), "{error}");
        assert_eq!(site.value(id, Target::Revision(Revision(4))).unwrap(), "2");
        assert!(site.verify(id).unwrap_err().is_damage());
        (0..10).for_each(|_| member.work());
        assert_eq!(site.value(id, Target::Latest).unwrap(), "4");
    }
}

#[test]
fn a_damaged_last_segment_is_named_although_a_shorter_one_overlaps_it() {
    let site = Site::new();
    let mut member = site.member(1, 1, &[]);
    member.run(0..3);
    let id = member.timeline();
    let last = site.archive.timeline(id).unwrap().segments.pop().unwrap().parts;
    let to = Position { index: last.to.index.next(), digest: 1 };
    let name = Segment { to, ..last }.name(id);
    site.archive.bucket.put(&name, Bytes::new()).unwrap();
    let error = site.value(id, Target::Latest).unwrap_err().to_string();
    assert!(error.contains(&name), "{error}");
}

#[test]
fn a_wrong_hash_fails_the_verification() {
    let site = Site::new();
    let mut member = site.member(1, 1, &[]);
    member.run(0..3);
    let wrong = Hash { revision: Revision(3), compacted: Revision(0), hash: 1, time_ms: 0 };
    site.archive.bucket.put(&wrong.name(member.timeline()), Bytes::new()).unwrap();
    assert!(matches!(site.verify(member.timeline()), Err(RestoreError::Mismatch { .. })));
}

#[test]
fn altered_blocks_with_a_valid_checksum_cause_no_panic() {
    let mut encoder = segment::Encoder::default();
    encoder.mark(LogIndex(2), Revision(2), 7);
    for index in [Some(1), Some(2)] {
        encoder.entry(&Entry { index, term: Some(1), r#type: None, data: Some("abababab".into()) });
    }
    let (from, to) = (Position::default(), Position { index: LogIndex(2), digest: 1 });
    let parts =
        Segment { from, to, revision: Revision(2), time_ms: 7, writer: 1, is_encrypted: false };
    let count = |blocks: &[u8]| {
        let content = segment::seal(TimelineId(1), &parts, blocks).into();
        let mut decoder = segment::Decoder::open(TimelineId(1), &parts, content)?;
        std::iter::from_fn(|| decoder.next().transpose()).try_fold(0, |sum, it| it.map(|_| sum + 1))
    };
    let blocks = encoder.finish();
    assert_eq!(count(&blocks), Ok(3));
    for at in 0..blocks.len() {
        assert!(count(&blocks[..at]).is_err());
        for byte in 0..=u8::MAX {
            let altered = [&blocks[..at], &[byte], &blocks[at + 1..]].concat();
            assert!(count(&altered).is_err() || count(&altered) == Ok(3));
        }
    }
}
