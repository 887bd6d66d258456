//! Starts leadership transfers, and gives them enough time on slow disks.
//!
//! New writes wait during a transfer, so the leader abandons it when etcd would. The exception is
//! a target that has just caught up and is starting its election. New entries would make that
//! target lose, and leave the cluster without a leader. See decision 077.

use base::{MemberId, Moment, Term};
use raft::Role;

use super::{Node, request_timeout};
use crate::effect::Completion;
use crate::input::Ticket;
use crate::requests::Rejected;

/// The maximum additional time for syncing a vote, in election timeouts.
const VOTE_SYNC_TIMEOUTS_MAX: u32 = 2;

/// The transfer that an operator has requested.
pub(super) struct RequestedTransfer {
    to: MemberId,
    /// From this time on, the timeout of the transfer is no longer delayed.
    until: Moment,
    /// Until when the target may be syncing its vote. `None` until it is ready for its election.
    vote_synced_by: Option<Moment>,
}

/// The election that the leader has told this member to start.
#[derive(Default)]
pub(super) struct TransferElection {
    term: Term,
    /// For how many ticks the election timeout is still suspended.
    spare_ticks: u32,
}

impl Node {
    /// Starts the transfer that an operator has requested. The caller waits for the result itself.
    pub(super) fn transfer_leader(&mut self, to: MemberId, ticket: Ticket) {
        let is_repeated = self.raft.transferee() == Some(to);
        if let Err(reason) = self.begin_transfer(to) {
            self.completions.push(Completion::TicketRefused(ticket, reason));
            return;
        }
        if to != self.config.member {
            self.priorities.note_request(to);
        }
        // New writes wait during a transfer, so a repeated request must not prolong it.
        if to != self.config.member && !is_repeated {
            // Writes that wait for the transfer fail after the request timeout.
            let until = self.now + request_timeout(self.election());
            // A target that needs no entries gives no evidence that it works, so it gains no time.
            let vote_synced_by = self.raft.has_complete_log(to).then_some(self.now);
            self.requested_transfer = Some(RequestedTransfer { to, until, vote_synced_by });
        }
        self.completions.push(Completion::TransferStarted(ticket));
    }

    /// Starts a transfer to `to`. If that is this member, it cancels the transfer in progress.
    pub(super) fn begin_transfer(&mut self, to: MemberId) -> Result<(), Rejected> {
        if self.is_stopping() {
            return Err(Rejected::Stopped);
        }
        if self.raft.status().role != Role::Leader {
            return Err(Rejected::NotLeader);
        }
        if !self.raft.tracker().configuration().voters.contains(to) {
            return Err(Rejected::BadLeaderTransferee);
        }
        // While the target syncs its vote it is too late to cancel: the election would only fail.
        let vote_synced_by = self.requested_transfer.as_ref().and_then(|it| it.vote_synced_by);
        if to != self.config.member || vote_synced_by.is_none_or(|by| by <= self.now) {
            self.raft.transfer_leader(to);
        }
        Ok(())
    }

    /// Gives a requested transfer more time on slow disks. Call this before each tick of raft.
    pub(super) fn delay_transfer_timeout(&mut self) {
        let is_blocked = self.is_blocked_by_log();
        let sync_time_max = self.election() * VOTE_SYNC_TIMEOUTS_MAX;
        let (transferee, now) = (self.raft.transferee(), self.now);
        self.requested_transfer.take_if(|it| transferee != Some(it.to) || now >= it.until);
        let Some(transfer) = &mut self.requested_transfer else { return };
        // A member that is exiting still acknowledges its last append, but answers no heartbeat.
        if transfer.vote_synced_by.is_none()
            && self.raft.has_complete_log(transfer.to)
            && self.doubt.has_responded(transfer.to)
        {
            // The target has just been told to start its election. Restart the timeout for that.
            let sync_time = self.placement.ack_time(transfer.to, now).min(sync_time_max);
            transfer.vote_synced_by = Some(now + sync_time);
            self.raft.extend_transfer(1);
        }
        // Members sync their logs for a database commit at about the same time. While this member
        // waits for such a sync, the target's vote is probably queued behind one too.
        let is_syncing = self.stall.is_waiting(self.logged);
        let is_voting = transfer.vote_synced_by.is_some_and(|by| now < by || is_syncing);
        // As in etcd, the ticks during a log write do not count.
        if is_blocked || is_voting {
            self.raft.skip_transfer_tick();
        }
    }

    /// Notes a `MsgTimeoutNow` before raft handles it. A candidate ignores a repeated message.
    pub(super) fn note_transfer_election(&mut self) {
        let status = self.raft.status();
        if status.role == Role::Follower {
            let term = Term(status.term.0.saturating_add(1));
            self.transfer_election = TransferElection { term, spare_ticks: 0 };
        }
    }

    /// Counts a tick of this member's election as the target of a transfer. Returns true if the
    /// tick is excluded from the election timeout.
    ///
    /// Unlike in etcd, a vote can be queued behind the sync before a database commit. The target
    /// therefore waits longer for votes, by the time that its own log writes have taken.
    pub(super) fn tick_transfer_election(&mut self) -> bool {
        let (status, election) = (self.raft.status(), &mut self.transfer_election);
        if status.role != Role::Candidate || status.term != election.term {
            return false;
        }
        let spare_ticks = election.spare_ticks;
        election.spare_ticks = if self.stall.is_waiting(self.logged) {
            (spare_ticks + 1).min(self.config.election_ticks.saturating_mul(VOTE_SYNC_TIMEOUTS_MAX))
        } else {
            spare_ticks.saturating_sub(1)
        };
        spare_ticks > 0
    }
}
