//! Checks that members that have applied the same entries have the same state.
//!
//! *Invariants checked.* At every index that two members have applied, they have the same revision,
//! compaction, leases and attached keys, alarms, members and versions. Periodically they have the
//! same hash of all rows, and no two answers of `HashKV` differ by the rule of the corruption
//! checks, also at the compacted revision and for the cached hashes of compactions.
//! At the end they also have the same rows in every bucket, except for rows
//! that depend on batching (the applied index and the compaction progress), and the same running
//! digest.
//!
//! *Absent.* Whether that state is right: see `super::model`.

use std::collections::BTreeMap;

use base::{Comparison, HashKv, LeaseId, LogIndex, MemberId, Moment, Revision};
use prost::Message as _;
use proto::etcdserverpb::RangeRequest;
use store::Shared;

use super::Violation;
use super::model::Truth;
use crate::coverage::{Coverage, Mark};

const NAME: &str = "state";

/// Rows are hashed at indexes that are a multiple of this.
const HASH_EVERY: u64 = 16;

/// The parts of a state that can be compared at any moment.
#[derive(Debug, Clone, PartialEq)]
struct Fingerprint {
    revision: Revision,
    compacted: Revision,
    /// The ID, the granted TTL and the keys of each lease.
    leases: Vec<(i64, Option<i64>, Vec<bytes::Bytes>)>,
    members: String,
    alarms: usize,
    /// The index of the v2 store, and the time at which its next key expires.
    tree: (u64, Option<i64>),
    hash: Option<HashKv>,
}

impl Fingerprint {
    fn of(shared: &Shared, with_hash: bool) -> Self {
        let view = shared.view();
        let lessor = shared.lessor();
        let mut leases = lessor.leases();
        leases.sort_unstable();
        let ttl = |id| lessor.time_to_live(id, Moment::default()).map(|ttl| ttl.granted);
        let keys = |id: &LeaseId| (id.get(), ttl(*id), lessor.keys(*id).unwrap_or_default());
        let hash = with_hash.then(|| view.hash_rows(Revision(0)).ok()).flatten();
        let members = shared.members();
        let members = members.iter().map(|one| (one.id, one.is_learner, one.name.clone()));
        let members: Vec<_> = members.collect();
        let versions = (shared.cluster_version(), shared.storage_version());
        Self {
            revision: view.revision(),
            compacted: view.compact_revision(),
            leases: leases.iter().map(keys).collect(),
            members: format!("{members:?} {:?} {versions:?}", shared.removed_members()),
            alarms: shared.alarms().len(),
            tree: (shared.v2().index(), shared.v2().next_expiration()),
            hash,
        }
    }
}

/// What the members have shown so far.
#[derive(Debug, Default)]
pub struct Fingerprints {
    /// The first state that any member reached at each log index.
    states: BTreeMap<LogIndex, (MemberId, Fingerprint)>,
    /// The first hash for each compaction revision and hashed revision.
    hashes: BTreeMap<(Revision, Revision), (MemberId, HashKv)>,
}

impl Fingerprints {
    /// Compares the state of a member that has applied exactly the entries up to `at`.
    pub fn compare(
        &mut self,
        id: MemberId,
        at: LogIndex,
        shared: &Shared,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        let found = Fingerprint::of(shared, at.get().is_multiple_of(HASH_EVERY));
        if let Some(newest) = found.hash {
            let view = shared.view();
            let at_compaction = view.hash_kv(view.compact_revision()).ok();
            for hash in shared.compaction_hashes() {
                coverage.add_if(self.compare_hash(id, hash)?, Mark::CompactionHashCompared);
            }
            for hash in at_compaction.into_iter().chain([newest]) {
                let is_empty = !hash.has_keys && hash.hash_revision > Revision(1);
                coverage.add_if(self.compare_hash(id, hash)? && is_empty, Mark::EmptyHashCompared);
            }
        }
        let (first, known) = self.states.entry(at).or_insert_with(|| (id, found.clone()));
        if *known == found {
            return Ok(());
        }
        let what = format!("at entry {at} member {first} has {known:?}, member {id} {found:?}");
        Err(Violation::new(NAME, what))
    }

    /// Returns whether another member has shown a hash of the same revisions.
    fn compare_hash(&mut self, id: MemberId, found: HashKv) -> Result<bool, Violation> {
        // A compaction at revision 0 removes nothing, so the product compares across it.
        let span = (found.compact_revision.max(Revision(0)), found.hash_revision);
        let (first, known) = self.hashes.entry(span).or_insert((id, found));
        if known.compare(found) != Comparison::Different {
            return Ok(*first != id);
        }
        Err(Violation::new(NAME, format!("member {first} has {known:?}, member {id} {found:?}")))
    }
}

/// Compares the complete state of two members that have applied the same entry.
pub fn compare_all(one: &Shared, other: &Shared) -> Result<(), Violation> {
    let (first, second) = (Fingerprint::of(one, true), Fingerprint::of(other, true));
    if first != second {
        return Err(Violation::new(NAME, format!("{first:?} and {second:?}")));
    }
    let at = one.view().digested().min(other.view().digested()).unwrap_or_default();
    if let (Some(first), Some(second)) = (one.view().digests(at), other.view().digests(at))
        && first.sums.iter().any(|(at, sum)| second.sums.get(at).is_some_and(|it| it != sum))
    {
        return Err(Violation::new(NAME, format!("at entry {at}: {first:?} and {second:?}")));
    }
    let (first, second) = (buckets(one)?, buckets(other)?);
    for (bucket, rows) in &first {
        if second.get(bucket) != Some(rows) {
            let name = String::from_utf8_lossy(bucket);
            return Err(Violation::new(NAME, format!("bucket {name} differs between members")));
        }
    }
    Ok(())
}

/// Compares a member's keys and leases with the model of the log.
pub fn compare_with_truth(shared: &Shared, truth: &Truth) -> Result<(), Violation> {
    let wrong = |what: String| Err(Violation::new(NAME, what));
    let (view, newest) = (shared.view(), truth.newest());
    let actual = (view.revision(), view.compact_revision().max(Revision(0)));
    let expected = (newest.revision(), newest.compacted().max(Revision(0)));
    if actual != expected {
        return wrong(format!("revision and compaction {actual:?}, the log yields {expected:?}"));
    }
    let mut leases = shared.lessor().leases();
    leases.sort_unstable();
    let expected: Vec<LeaseId> = newest.leases().collect();
    if leases != expected {
        return wrong(format!("leases {leases:?}, the log yields {expected:?}"));
    }
    let mut rows: Vec<Vec<u8>> = Vec::new();
    let read = view.range(&everything(), &mut |row| rows.push(row.to_vec()));
    read.map_err(|error| Violation::new(NAME, error.to_string()))?;
    let expected: Vec<Vec<u8>> = newest.keys().values().map(|kv| kv.encode_to_vec()).collect();
    if rows != expected {
        return wrong(format!("{} keys, the log yields {}", rows.len(), expected.len()));
    }
    Ok(())
}

fn everything() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

/// Whether a member has no keys.
pub fn is_empty(shared: &Shared) -> bool {
    let count = RangeRequest { count_only: true, ..everything() };
    shared.view().range(&count, &mut |_| {}).is_ok_and(|summary| summary.count == 0)
}

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The rows of the `meta` bucket that depend on batching, and may differ between members.
const BATCHED: [&[u8]; 4] =
    [b"consistent_index", b"term", b"scheduledCompactRev", b"finishedCompactRev"];

fn buckets(shared: &Shared) -> Result<BTreeMap<Vec<u8>, Rows>, Violation> {
    let view = shared.view();
    let database = view.database();
    let mut all = BTreeMap::new();
    for bucket in store::schema::BUCKETS.iter().chain([&store::schema::V2]) {
        let mut rows = Rows::new();
        let unreadable = |error: storage::bolt::Error| Violation::new(NAME, error.to_string());
        let mut scan = database.scan(bucket, b"");
        while let Some((key, value)) = scan.next_row().map_err(unreadable)? {
            if !BATCHED.contains(&key) {
                rows.insert(key.to_vec(), value.to_vec());
            }
        }
        all.insert(bucket.to_vec(), rows);
    }
    Ok(all)
}
