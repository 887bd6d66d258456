//! Turns a database into the first state of a new cluster, and writes the log that goes with it.
//!
//! *Invariants.* `index of the .snap file = snapshot record = consistent index = number of
//! members`. Members with the same list write the same entries.
//!
//! *Contract.* `Restore` of `etcdutl/snapshot/v3_snapshot.go` of etcd v3.7.

use std::path::Path;
use std::sync::Arc;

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

/// By default, the new revision is this far above every revision in the source. The distance covers
/// the writes that the source lacks.
pub const REVISION_MARGIN: u64 = 1_000_000_000;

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

/// Creates the log in `dir`. `members` must be sorted by ID.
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
    let mut wal = Wal::create(Arc::clone(disk), dir, identity.metadata(), options)?;
    wal.append(&first_entries(members), Some(&state))?;
    wal.save_snapshot(&record)?;
    wal.close()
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
