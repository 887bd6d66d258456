//! Graceful shutdown: the member transfers leadership, drains its work, and stops.

use std::cmp::Reverse;

use base::MemberId;

use super::Node;
use super::work::Shutdown;
use crate::effect::Completion;
use crate::handover::{StopTransfer, hand_over, timeouts_needed};
use crate::input::Ticket;
use crate::requests::Rejected;

/// A member counts as stalled if it takes this many times as long as the fastest one to acknowledge
/// an append. Equal disks can differ by this factor, when a write waits for the previous write.
const STALLED_ACK_FACTOR: u32 = 2;

impl Node {
    pub(super) fn is_stopping(&self) -> bool {
        self.shutdown != Shutdown::None
    }

    /// Whether messages from other members are ignored.
    pub(super) fn ignores_peers(&self) -> bool {
        matches!(self.shutdown, Shutdown::Draining | Shutdown::Stopped)
    }

    /// Transfers leadership while this member still serves its clients. That does not help if the
    /// best successor is about to stop too. A transfer in progress keeps its target if possible.
    pub(super) fn hand_over_before_stop(&mut self, voters: Vec<MemberId>, ticket: Ticket) {
        self.about_to_stop.insert(self.config.member);
        self.rank_successors(voters);
        let ack_time = |id: &MemberId| self.placement.ack_time(*id, self.now);
        let fastest = self.successors.iter().map(ack_time).min().unwrap_or_default();
        let is_stalled = |id: &MemberId| {
            !self.raft.has_complete_log(*id)
                && ack_time(id) > fastest * STALLED_ACK_FACTOR + self.config.heartbeat
        };
        let chosen =
            self.raft.transferee().filter(|id| self.successors.contains(id) && !is_stalled(id));
        let mut candidates = chosen.into_iter().chain(self.successors.first().copied());
        let best = candidates.find(|id| !self.about_to_stop.contains(id));
        let to = best.unwrap_or(MemberId::NONE);
        if let Err(reason) = self.begin_transfer(to) {
            self.completions.push(Completion::TicketRefused(ticket, reason));
            return;
        }
        // Use the fastest member's time, so that one slow member does not extend the transfer.
        let timeouts = timeouts_needed(fastest, self.election());
        self.raft.extend_transfer(timeouts);
        let until = self.now + self.election() * timeouts;
        let transfer = StopTransfer { ticket, to, timeouts, until };
        if let Some(earlier) = self.stop_transfer.replace(transfer) {
            self.completions.push(Completion::TicketRefused(earlier.ticket, Rejected::Stopped));
        }
    }

    /// Answers the stop that waits for a successor, once the result is known.
    pub(super) fn finish_stop_transfer(&mut self) {
        let result = self.stop_transfer.as_ref().and_then(|it| it.result(self.leader, self.now));
        if let Some(result) = result {
            self.stop_transfer = None;
            self.completions.push(result);
        }
    }

    /// Orders the members that may take over as leader. Writes pause until the successor has the
    /// complete log, so among equal priorities the longest log comes first. A member that is about
    /// to stop would have to pass leadership on, so it comes after all other active members.
    fn rank_successors(&mut self, mut candidates: Vec<MemberId>) {
        let tracker = self.raft.tracker();
        let fitness = |id| tracker.progress(id).map(|it| (it.recent_active, it.matched));
        candidates.sort_by_key(|id| Reverse(fitness(*id)));
        self.successors = self.priorities.rank(candidates);
        if self.successors.iter().any(|id| self.about_to_stop.contains(id)) {
            let is_silent = |id| tracker.progress(id).is_none_or(|it| !it.recent_active);
            self.successors.sort_by_key(|id| (is_silent(*id), self.about_to_stop.contains(id)));
        }
    }

    /// Turns to the next successor if the chosen one is gone, as when both were told to stop.
    pub(super) fn replace_successor(&mut self, gone: MemberId) {
        self.successors.retain(|id| *id != gone);
        if self.raft.transferee() == Some(gone) {
            self.transfer_to_best_successor();
        }
    }

    /// Restarts the transfer after its target has announced a stop. That member is chosen again if
    /// there is no better successor.
    pub(super) fn reconsider_successor(&mut self) {
        self.rank_successors(self.successors.clone());
        // Cancel the transfer first, because raft ignores a repeated request for the same target.
        self.raft.transfer_leader(self.config.member);
        self.transfer_to_best_successor();
    }

    fn transfer_to_best_successor(&mut self) {
        if hand_over(&mut self.raft, &self.successors)
            && let Some(next) = self.raft.transferee()
            && let Some(waiting) = &mut self.stop_transfer
        {
            waiting.to = next;
            self.raft.extend_transfer(waiting.timeouts);
        }
    }

    pub(super) fn stop(&mut self, connected: &[MemberId]) {
        if self.is_stopping() {
            return;
        }
        self.held.refuse(&Rejected::Stopped, &mut self.completions);
        self.refuse_changes();
        self.rank_successors(connected.to_vec());
        if hand_over(&mut self.raft, &self.successors) {
            self.shutdown = Shutdown::HandingOver(self.now + self.election());
        } else {
            self.linger();
        }
    }

    /// Drains, but not before one heartbeat interval has passed since a successor took over. etcd
    /// members do not repeat the proposals that they have forwarded to this member meanwhile.
    pub(super) fn linger(&mut self) {
        let until = self.succeeded.map(|at| at + self.config.heartbeat);
        match until.filter(|until| *until > self.now) {
            Some(until) => self.shutdown = Shutdown::Lingering(until),
            None => self.drain(),
        }
    }

    pub(super) fn drain(&mut self) {
        self.shutdown = Shutdown::Draining;
        self.commits.drain();
        self.abandon_snapshots();
    }

    /// Finishes a shutdown once all committed entries are applied and in the database.
    pub(super) fn finish_stopping(&mut self) {
        if self.shutdown != Shutdown::Draining {
            return;
        }
        if self.is_damaged() && self.logging.is_empty() {
            // All writes to the log are done. The next start resumes the repair.
            self.end();
            return;
        }
        let status = self.raft.status();
        let is_quiet = self.logging.is_empty()
            && self.applying.is_empty()
            && !self.is_replacing_state()
            && status.applied == status.committed
            && !self.raft.has_ready()
            && self.commits.is_idle();
        // If the database is still behind, the final commit is about to run.
        if is_quiet && self.commits.is_drained(status.applied) {
            self.end();
        }
    }

    fn end(&mut self) {
        self.shutdown = Shutdown::Stopped;
        self.reads.refuse(&Rejected::Stopped, &mut self.completions);
        self.completions.push(Completion::Stopped);
    }
}
