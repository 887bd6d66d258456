//! Recovers the list of members from the data of an etcd before 3.6.
//!
//! Such an etcd reads the members from the v2 store in its last snapshot, and from the log after
//! it. The member rows in its database are a copy that it never reads, and several releases left
//! that copy wrong: promoted members are still learners, and members from before a restore remain.
//! Quorate takes raft's configuration from those rows, so it corrects them first.
//!
//! *Invariants.* Nothing here writes to the disk.
//!
//! *Absent.* Asking the other members for their versions (`discovery::old_peers`). The keys of the
//! v2 API (`v2_migration`).
//!
//! *Contract.* `Recover` in `server/etcdserver/api/membership/cluster.go` of etcd v3.5.

use std::collections::BTreeMap;

use base::MemberId;
use base::limits::PEER_VERSION_MIN;
use proto::raftpb::Snapshot;
use store::membership::Membership;
use store::v2::Old;
use store::{Member, Store, Version};

use crate::install::ReceivedError;
use crate::recorded::{Recorded, UNDECIDED};
use crate::v2_migration::FIRST_WITHOUT_V2;

/// The members according to the snapshot and the log of an older etcd.
pub(crate) struct OldMembers {
    /// The members as of the last entry that the database has.
    pub(crate) applied: Membership,
    /// The other members, if some of them may run an etcd before [`PEER_VERSION_MIN`].
    pub(crate) unconfirmed: Vec<Member>,
}

impl OldMembers {
    /// Reads the members. Returns `None` unless the cluster may have members older than 3.6.
    pub(crate) fn read(
        recorded: Recorded<'_>,
        state: Option<&Store>,
        own: MemberId,
        max_learners: usize,
    ) -> Option<Self> {
        let (log, stored) = (recorded.log, state.and_then(cluster_version));
        let is_old = match stored {
            Some(version) if version > UNDECIDED => version < FIRST_WITHOUT_V2,
            _ => {
                let is_old_record = log.start.index() > 0 && log.start.conf_state.is_none();
                is_old_record || log.entries.iter().any(store::is_legacy_entry)
            }
        };
        if !is_old {
            return None;
        }
        // A snapshot that cannot be read is reported by the inspection of the v2 keys.
        let snapshot = recorded.snapshot().ok()?;
        if log.start.index() > 0 && snapshot.members().next().is_none() {
            return None;
        }
        let applied_index = state.map_or(0, |store| store.applied().0.get());
        let commit = log.hard_state.commit().max(applied_index);
        let members_at = |index| recorded.members_at(&snapshot, index, max_learners);
        let applied = members_at(applied_index);
        // A change after the commit index may or may not take effect, so both outcomes count.
        let (committed, last) = (members_at(commit), members_at(u64::MAX));
        let mut others = BTreeMap::new();
        if stored.max(last.version().map(Version::pair)) < Some(PEER_VERSION_MIN) {
            let all = committed.members().chain(last.members());
            others.extend(all.map(|member| (member.id, member.clone())));
            others.remove(&own);
        }
        Some(Self { applied, unconfirmed: others.into_values().collect() })
    }
}

/// The major and minor version of the cluster, once it is set.
pub(crate) fn cluster_version(store: &Store) -> Option<(u64, u64)> {
    let version = store.handle().cluster_version();
    version.as_deref().and_then(Version::parse).map(|version| version.pair())
}

/// The v2 store that was sent with a snapshot, if it has one.
fn v2_store(snapshot: &Snapshot) -> Option<Old> {
    Old::read(snapshot.data(), raft::snapshot_position(snapshot).index).ok()
}

/// Rejects a leader's snapshot that has v2 keys. Those keys are not in the accompanying database,
/// so this member would lose them, and would later send snapshots without them.
pub(crate) fn check_snapshot(snapshot: &Snapshot) -> Result<(), ReceivedError> {
    match v2_store(snapshot).map(|old| old.census()) {
        Some(census) if !census.is_empty() => Err(ReceivedError::V2Keys(census)),
        _ => Ok(()),
    }
}

/// Corrects the members of a store that has just installed the database of this snapshot.
pub(crate) fn correct_installed(store: &mut Store, snapshot: &Snapshot) {
    if cluster_version(store).is_some_and(|version| version < FIRST_WITHOUT_V2)
        && let Some(old) = v2_store(snapshot)
    {
        store.correct_members(old.membership());
    }
}
