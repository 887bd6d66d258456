//! Checks that background work keeps up with writes that never pause.
//!
//! *Invariants checked.* Each backlog of a member stays below a limit that follows from its
//! settings and the rate of writes, but not from the length of the run.
//!
//! *Absent.* Catching up, which the world checks. The size of the database file.

use std::path::Path;

use base::LogIndex;

use super::Violation;
use crate::member::Member;
use crate::plan::{Settings, Writes};

const NAME: &str = "backlogs";

/// The number of keys that the writes overwrite in turn.
pub const KEYS: u64 = 64;

/// The TTL of the leases, in seconds. Nobody renews them.
pub const LEASE_TTL: i64 = 2;

/// The leases that are granted in a second.
pub const LEASES_PER_SECOND: u64 = 4;

/// Checks a member's backlogs. If `retains_wal` is set, it may keep its WAL for another member.
pub fn check(
    member: &Member,
    settings: &Settings,
    writes: &Writes,
    retains_wal: bool,
) -> Result<(), Violation> {
    let (shared, log, bounds) = (member.shared(), member.node().raft().log(), settings.bounds);
    let count = |dir: &Path| match member.files.disk.list(dir) {
        Ok(files) => Ok(files.len() as u64),
        Err(error) => Err(Violation::new(NAME, error.to_string())),
    };

    // One compaction runs, and the next waits. Each also visits the keys that it keeps.
    let unswept = shared.view().compaction_backlog().unsigned_abs();
    let unswept_max = 2 * (writes.entries_per_second() + KEYS + settings.sweep.debt as u64);

    // A lease may be late by a second.
    let leases = shared.lessor().leases().len() as u64;
    let leases_max = LEASES_PER_SECOND * (LEASE_TTL.unsigned_abs() + 1) + 1;

    let entries =
        (log.applied().0 + 1..=log.last().index.0).filter_map(|at| log.entry(LogIndex(at)));
    let unapplied: u64 = entries.map(|entry| entry.data().len() as u64).sum();
    let window = bounds.inflight_messages as u64 * bounds.message_bytes;
    let unapplied_max = bounds.unapplied_bytes as u64 + window + writes.puts * writes.entry_bytes();
    let held_max = unapplied_max + 2 * bounds.catchup_bytes as u64;

    // A member that catches up writes faster than the clients, up to the speed of its link. A
    // directory also has files that are in use.
    let unpurged = 5 * writes.entries_per_second() * bounds.purge_interval.as_secs();
    let snapshots_max = settings.retained.1 as u64 + unpurged / settings.snapshot_count + 4;
    let mut wal_bytes = (unpurged + settings.snapshot_count) * writes.entry_bytes() + unapplied_max;
    if retains_wal {
        wal_bytes += bounds.retained_wal_bytes + 2 * shared.db_size();
    }
    let segments_max = settings.retained.0 as u64 + wal_bytes / settings.segment_bytes + 2;

    for (what, found, limit) in [
        ("compacted revisions to remove", unswept, unswept_max),
        ("leases", leases, leases_max),
        ("bytes of unapplied entries", unapplied, unapplied_max),
        ("bytes of entries in memory", log.bytes() as u64, held_max),
        ("snapshot files", count(&member.files.dir.snap())?, snapshots_max),
        ("WAL files", count(member.files.dir.wal())?, segments_max),
    ] {
        if found > limit {
            let what = format!("member {} has {found} {what}; the limit is {limit}", member.id);
            return Err(Violation::new(NAME, what));
        }
    }
    Ok(())
}
