//! Graceful shutdown: the member transfers leadership, drains its work, and stops.

use super::Node;
use super::work::Shutdown;
use crate::effect::Completion;
use crate::leadership::Cause;
use crate::requests::Rejected;

impl Node {
    pub(super) fn is_stopping(&self) -> bool {
        !matches!(self.shutdown, Shutdown::None | Shutdown::Announced(_))
    }

    /// Whether messages from other members are ignored.
    pub(super) fn ignores_peers(&self) -> bool {
        matches!(self.shutdown, Shutdown::Draining | Shutdown::Stopped)
    }

    /// Enters a stage of the stop that begins with an attempt to transfer leadership.
    pub(super) fn stop(&mut self, stage: Shutdown) {
        if self.is_stopping() {
            return;
        }
        (self.shutdown, self.leadership.is_stopping) = (stage, true);
        self.leadership.leave(&mut self.raft, Cause::Stop, self.now);
        if self.is_stopping() {
            self.proposals.held.refuse(&Rejected::Stopped, &mut self.completions);
            self.refuse_changes();
        }
    }

    /// Continues the stop once the transfer has ended.
    pub(super) fn advance_stop(&mut self) {
        match self.shutdown {
            _ if self.leadership.is_transferring() => {}
            Shutdown::Announced(ticket) => {
                self.shutdown = Shutdown::None;
                self.completions.push(Completion::Transferred(ticket));
            }
            Shutdown::HandingOver => {
                self.shutdown = Shutdown::Draining;
                self.commits.drain();
                self.abandon_snapshots();
            }
            _ => {}
        }
    }

    /// Finishes a shutdown once all committed entries are applied and in the database.
    pub(super) fn finish_stopping(&mut self) {
        if self.shutdown != Shutdown::Draining {
            return;
        }
        if self.is_damaged() && self.log.writes.is_empty() {
            // All writes to the log are done. The next start resumes the repair.
            self.end();
            return;
        }
        let status = self.raft.status();
        let is_quiet = self.log.writes.is_empty()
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
