//! Leadership transfers: on request, when the member stops, or when its database is damaged.
//!
//! *Invariants.* Only one transfer runs at a time, and raft aborts it after an election timeout.
//! A transfer on request or before a stop gets more time on slow disks.
//!
//! *Contract.* `MoveLeader`, `TryTransferLeadershipOnShutdown` of `server/etcdserver/server.go` of
//! etcd v3.7.

use std::time::Duration;

use base::{MemberId, Moment};
use raft::{Progress, Raft, Role};

use crate::effect::Completion;
use crate::input::Ticket;
use crate::priority::Priorities;
use crate::requests::Rejected;

/// The duration of a transfer, as a multiple of the time to acknowledge an append: two until the
/// successor has the complete log, one for its own vote, and one for the other votes.
const TRANSFER_ACKS: u32 = 4;

/// The maximum duration of the transfer before a stop, in election timeouts. Writes wait meanwhile.
const TRANSFER_TIMEOUTS_MAX: u32 = 5;

/// A stop that waits until `to` has become the leader.
pub(crate) struct StopTransfer {
    pub(crate) ticket: Ticket,
    pub(crate) to: MemberId,
    /// The number of election timeouts that raft allows for the transfer.
    pub(crate) timeouts: u32,
    pub(crate) until: Moment,
}

impl StopTransfer {
    /// The answer to the caller, if the transfer has succeeded or timed out.
    pub(crate) fn result(&self, leader: MemberId, now: Moment) -> Option<Completion> {
        if leader == self.to {
            return Some(Completion::Transferred(self.ticket));
        }
        let timeout = Completion::TicketRefused(self.ticket, Rejected::LeaderTransferTimeout);
        (self.until <= now).then_some(timeout)
    }
}

/// The number of election timeouts that a transfer needs if members take `ack_time` to acknowledge
/// an append.
pub(crate) fn timeouts_needed(ack_time: Duration, election: Duration) -> u32 {
    let is_enough = |timeouts: &u32| election * *timeouts >= ack_time * TRANSFER_ACKS;
    (1..TRANSFER_TIMEOUTS_MAX).find(is_enough).unwrap_or(TRANSFER_TIMEOUTS_MAX)
}

/// Starts a transfer to the first voter in `connected`. Returns false if no transfer was started.
pub(crate) fn hand_over(raft: &mut Raft, connected: &[MemberId]) -> bool {
    if raft.status().role != Role::Leader || raft.is_sole_voter() {
        return false;
    }
    let voters = &raft.tracker().configuration().voters;
    let mut others = connected.iter().filter(|id| **id != raft.id() && voters.contains(**id));
    let Some(to) = others.next().copied() else { return false };
    raft.transfer_leader(to);
    true
}

/// Starts a transfer to the recently active voter with the best rank, and then the longest log.
/// Returns false if no transfer was started.
pub(crate) fn hand_over_to_best(raft: &mut Raft, priorities: &Priorities) -> bool {
    let candidates = priorities.rank(active_by_log_length(raft, |_, _| true));
    hand_over(raft, &candidates)
}

/// The recently active members that `filter` accepts, longest log first.
pub(crate) fn active_by_log_length(
    raft: &Raft,
    filter: impl Fn(MemberId, &Progress) -> bool,
) -> Vec<MemberId> {
    let members = raft.tracker().members();
    let active = members.filter(|(id, progress)| progress.recent_active && filter(*id, progress));
    let mut sorted: Vec<_> = active.map(|(id, progress)| (progress.matched, id)).collect();
    sorted.sort_unstable();
    sorted.into_iter().rev().map(|(_, id)| id).collect()
}
