//! Graceful shutdown: the member transfers leadership, drains its work, and stops.

use base::{MemberId, Moment};

use super::Node;
use crate::effect::Completion;
use crate::handover::hand_over;
use crate::input::Ticket;
use crate::requests::Rejected;

/// The stages of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The member is not stopping.
    None,
    /// The member waits for a new leader, at most until this time.
    HandingOver(Moment),
    /// The member ignores its peers, applies the committed entries, and commits the database.
    Draining,
    /// The member has stopped.
    Stopped,
}

impl Node {
    pub(super) fn is_stopping(&self) -> bool {
        self.ending != Ending::None
    }

    /// Whether messages from other members are ignored.
    pub(super) fn ignores_members(&self) -> bool {
        matches!(self.ending, Ending::Draining | Ending::Stopped)
    }

    pub(super) fn transfer_leader(&mut self, to: MemberId, ticket: Ticket) {
        if self.is_stopping() {
            self.completions.push(Completion::TicketRefused(ticket, Rejected::Stopped));
            return;
        }
        self.completions.extend(self.transfers.begin(&mut self.raft, (to, ticket), self.now));
    }

    pub(super) fn stop(&mut self, connected: &[MemberId]) {
        if self.is_stopping() {
            return;
        }
        self.held.refuse(&Rejected::Stopped, &mut self.completions);
        self.refuse_changes();
        if hand_over(&mut self.raft, connected) {
            self.ending = Ending::HandingOver(self.now + self.election());
        } else {
            self.drain();
        }
    }

    pub(super) fn drain(&mut self) {
        self.ending = Ending::Draining;
        self.commits.drain();
        for message in self.commits.abandon_snapshots() {
            self.snapshot_sent(MemberId(message.to()), false);
        }
    }

    /// Finishes a shutdown once all committed entries are applied and in the database.
    pub(super) fn finish_stopping(&mut self) {
        if self.ending != Ending::Draining {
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
            && self.install.is_none()
            && self.installing.is_none()
            && status.applied == status.committed
            && !self.raft.has_ready()
            && self.commits.is_idle();
        if !is_quiet {
            return;
        }
        // If the database is still behind, the final commit is about to run.
        if self.commits.is_drained(status.applied) {
            self.end();
        }
    }

    fn end(&mut self) {
        self.ending = Ending::Stopped;
        self.reads.refuse(&Rejected::Stopped, &mut self.completions);
        self.completions.push(Completion::Stopped);
    }
}
