//! Tracks the leases that are granted or revoked by entries that a leader cannot apply yet.
//!
//! The other members can commit and apply an entry before the leader's disk has synced it. Lease
//! requests do not wait for such entries, because the disk may have stalled, except for an entry
//! that may grant or revoke their own lease.
//!
//! *Contract.* None. An etcd leader commits nothing while its disk stalls; see decision 007.

use std::collections::VecDeque;

use base::{LeaseId, LogIndex};
use prost::Message;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use proto::raftpb::{Entry, EntryType};
use raft::{Raft, Role};

use crate::state::State;

/// The fields of `InternalRaftRequest` that grant or revoke a lease. Decoding skips the others.
#[derive(Message)]
struct LeaseChange {
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<LeaseRevokeRequest>,
}

/// The grants and revocations that were committed before this leader had synced them.
#[derive(Default)]
pub(crate) struct UnsyncedLeases {
    /// The last entry that has been examined.
    examined: LogIndex,
    /// The last examined entry that grants or revokes a lease.
    last_change: LogIndex,
    /// The revocations that are not applied yet. The limit on unapplied entries bounds them.
    pending: VecDeque<(LogIndex, LeaseId)>,
}

impl UnsyncedLeases {
    /// Whether the renewals of some lease wait for this leader's disk.
    pub(crate) fn blocks_renewals(&self, raft: &Raft) -> bool {
        self.last_change > raft.log().stable()
    }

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
            let Some(change) = log.entry(index).and_then(lease_change) else { continue };
            self.last_change = index;
            if let Some(lease) = change.lease_revoke.map(|revoke| LeaseId(revoke.id)) {
                state.begin_revocation(lease, index);
                self.pending.push_back((index, lease));
            }
        }
        self.examined = log.committed();
    }
}

fn lease_change(entry: &Entry) -> Option<LeaseChange> {
    if entry.r#type() != EntryType::EntryNormal {
        return None;
    }
    let change = LeaseChange::decode(entry.data()).ok()?;
    (change.lease_grant.is_some() || change.lease_revoke.is_some()).then_some(change)
}
