//! Tells the lessor of a leader which leases are revoked by entries that it cannot apply yet.
//!
//! The other members can commit and apply an entry before the leader's disk has synced it. Lease
//! requests do not wait for such entries, because the disk may have stalled, except for an entry
//! that revokes their own lease.
//!
//! *Contract.* None. An etcd leader commits nothing while its disk stalls; see decision 007.

use std::collections::VecDeque;

use base::{LeaseId, LogIndex};
use prost::Message;
use proto::etcdserverpb::LeaseRevokeRequest;
use proto::raftpb::{Entry, EntryType};
use raft::{Raft, Role};

use crate::state::State;

/// The field of `InternalRaftRequest` that revokes a lease. Decoding skips all other fields.
#[derive(Message)]
struct Revocation {
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<LeaseRevokeRequest>,
}

/// The revocations that were committed before this leader had synced them.
#[derive(Default)]
pub(crate) struct Revocations {
    /// The last entry that has been examined.
    examined: LogIndex,
    /// The revocations that are not applied yet. The limit on unapplied entries bounds them.
    pending: VecDeque<(LogIndex, LeaseId)>,
}

impl Revocations {
    /// Reports new revocations to the lessor, and withdraws those that have been applied.
    pub(crate) fn advance(&mut self, raft: &Raft, state: &dyn State) {
        let log = raft.log();
        while let Some((index, lease)) = self.pending.pop_front_if(|(at, _)| *at <= log.applied()) {
            state.end_revocation(lease, index);
        }
        if log.committed() <= log.stable() || raft.status().role != Role::Leader {
            return;
        }
        let first = self.examined.max(log.stable()).0 + 1;
        for index in (first..=log.committed().0).map(LogIndex) {
            if let Some(lease) = log.entry(index).and_then(revoked_lease) {
                state.begin_revocation(lease, index);
                self.pending.push_back((index, lease));
            }
        }
        self.examined = log.committed();
    }
}

fn revoked_lease(entry: &Entry) -> Option<LeaseId> {
    if entry.r#type() != EntryType::EntryNormal {
        return None;
    }
    let request = Revocation::decode(entry.data()).ok()?;
    request.lease_revoke.map(|revoke| LeaseId(revoke.id))
}
