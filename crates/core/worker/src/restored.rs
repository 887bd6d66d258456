//! Turns a database into the first state of a new cluster, and writes the log that goes with it.
//!
//! *Invariants.* `index of the .snap file = snapshot record = consistent index = number of
//! members`. Members with the same list write the same entries.
//!
//! *Contract.* `Restore` of `etcdutl/snapshot/v3_snapshot.go` of etcd v3.7.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{LogIndex, Revision};
use bytes::Bytes;
use proto::raftpb::{self, ConfState, HardState};
use proto::walpb;
use storage::bolt::{self, Batch, View};
use storage::disk::Disk;
use storage::snap::{self, Document, Snapshots, document};
use storage::wal::{self, Wal};
use store::identity::{FIRST_TERM, first_entries};
use store::{Member, RevKey, schema};

use crate::bootstrap::Identity;

/// A bump that covers the writes which a source lacks.
pub const REVISION_MARGIN: u64 = 1_000_000_000;

/// The start of 2026, from which [`first_revision`] counts.
const CLOCK_START: Duration = Duration::from_secs(1_767_225_600);

/// A cluster is assumed to average at most one write in this time between two restores. A smaller
/// unit would soon give revisions of over 14 digits, which Lua clients round.
const MICROS_PER_REVISION: u128 = 10;

/// The revision at which a cluster begins that is restored at the Unix time `now`. It follows the
/// clock, because a source cannot tell which revisions an earlier restore of it has used.
pub fn first_revision(highest: Revision, now: Duration) -> Option<Revision> {
    let counted = now.saturating_sub(CLOCK_START).as_micros() / MICROS_PER_REVISION;
    let counted = Revision(counted.try_into().ok()?);
    if counted > highest { Some(counted) } else { bumped(highest, REVISION_MARGIN) }
}

/// Adds `bump` to `latest`, unless later revisions could then overflow.
pub fn bumped(latest: Revision, bump: u64) -> Option<Revision> {
    latest.0.checked_add_unsigned(bump).filter(|sum| *sum < i64::MAX / 2).map(Revision)
}

/// Adds the rows that make `revision` the newest one, and schedule a compaction up to it.
pub fn raise_revision(batch: &mut Batch, revision: Revision) {
    let key = RevKey::first_of(revision).encode(false);
    batch.create_bucket(schema::KEY);
    batch.put(schema::KEY, Bytes::copy_from_slice(key.as_ref()), Bytes::new());
    batch.create_bucket(schema::META);
    let name = schema::name(schema::SCHEDULED_COMPACT);
    batch.put(schema::META, name, schema::compaction(revision));
}

/// The changes that replace the members and the log position of the database in `view`.
pub fn replace_members(view: &View, members: &[Member]) -> Result<Batch, bolt::Error> {
    let mut batch = Batch::default();
    for bucket in [schema::MEMBERS, schema::MEMBERS_REMOVED] {
        for row in view.scan(bucket, &[]) {
            batch.delete(bucket, row?.0);
        }
    }
    for bucket in [schema::CLUSTER, schema::MEMBERS, schema::MEMBERS_REMOVED, schema::META] {
        batch.create_bucket(bucket);
    }

    for member in members {
        batch.put(schema::MEMBERS, schema::member(member.id), Bytes::from(member.to_json()));
    }
    for (name, value) in schema::applied(LogIndex(members.len() as u64), FIRST_TERM) {
        batch.put(schema::META, name, value);
    }
    Ok(batch)
}

fn snapshot_record(members: &[Member]) -> walpb::Snapshot {
    let voters = members.iter().map(|member| member.id.get()).collect();
    walpb::Snapshot {
        index: Some(members.len() as u64),
        term: Some(FIRST_TERM.0),
        conf_state: Some(ConfState { voters, ..ConfState::default() }),
    }
}

/// Creates the log in `dir` atomically. `members` must be sorted by ID.
pub fn write_log(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: Identity,
    members: &[Member],
    options: wal::Options,
) -> Result<(), wal::Error> {
    let record = snapshot_record(members);
    let vote = members.first().map(|member| member.id.get());
    let state = HardState { term: record.term, vote, commit: record.index };
    let fill = |wal: &mut Wal| {
        wal.append(&first_entries(members), Some(&state))?;
        wal.save_snapshot(&record)
    };
    Wal::create_with(Arc::clone(disk), dir, identity.metadata(), options, fill)?.close()
}

/// Writes the snapshot file from which the log starts. etcd 3.6 reads the members from it.
pub fn write_snapshot(snapshots: &Snapshots, members: &[Member]) -> Result<(), snap::Error> {
    let listed = members.iter().map(|member| Member {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        ..Member::default()
    });
    let index = LogIndex(members.len() as u64);
    let data = document(&Document { index, members: listed.collect(), ..Document::default() });
    let walpb::Snapshot { index, term, conf_state } = snapshot_record(members);
    let metadata = raftpb::SnapshotMetadata { conf_state, index, term };
    snapshots.save(&raftpb::Snapshot { data: Some(data), metadata: Some(metadata) })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_revision_follows_the_clock_unless_that_is_behind() {
        let at = |highest, now| first_revision(Revision(highest), now).unwrap().0;
        let later = CLOCK_START + Duration::from_secs(10);
        assert_eq!((at(7, later), at(999_999, later)), (1_000_000, 1_000_000));
        assert_eq!((at(7, Duration::ZERO), at(1_000_000, later)), (1_000_000_007, 1_001_000_000));
    }
}
