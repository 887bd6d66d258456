//! Checks the invariants that the node and its parts state. Only tests call it (decision 113).
//!
//! *Absent.* The invariants of raft and of the lessor, which have checks of their own. The order in
//! which effects are produced, which is asserted there.

use base::invariant::{Checked, Depth};
use base::{LogIndex, MemberId, Term, invariant, limits};
use raft::{ProgressState, Raft, snapshot_position};

use super::Node;
use super::proposals::CHANGES_MAX;
use super::ready::APPLYING_MAX;
use super::work::{Logging, Shutdown};
use crate::commits::Stage;
use crate::held::{Forwarded, HELD_BYTES_MAX, HELD_MAX, Held};
use crate::in_flight::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX, InFlight};
use crate::leases::revoked_by;
use crate::own_proposals::REVOKES_MAX;
use crate::reads::{CONTEXTS_MAX, Reads, WAITING_MAX};

impl Node {
    /// Checks the node after [`Self::take_effects`]. [`Depth::Full`] also visits the queues of
    /// requests and the unapplied entries.
    pub fn check_invariants(&self, depth: Depth) -> Checked {
        self.check_log_queue()?;
        self.check_commits()?;
        self.check_applying()?;
        self.check_installation()?;
        self.check_tasks()?;
        if depth == Depth::Full {
            self.check_unapplied_bytes()?;
            self.check_proposals()?;
            self.check_leases()?;
            self.check_recipients()?;
            self.reads.check(&self.raft)?;
        }
        Ok(())
    }

    fn check_log_queue(&self) -> Checked {
        let (queue, status) = (&self.log, self.raft.status());
        let (synced, written) = (queue.synced_commit, queue.written_commit);
        let commits = [synced, written, queue.queued_commit, status.committed];
        invariant!(commits.is_sorted(), commits, status);
        let syncs = queue.writes.iter().filter(|write| matches!(write, Logging::Sync(_))).count();
        invariant!(syncs == usize::from(queue.is_syncing), syncs);
        // Some receipt will tell raft that its last entry is durable.
        let reports_last = |write: &Logging| match write {
            Logging::Append { done, .. } => {
                done.term == status.term && done.last == Some(status.last)
            }
            _ => false,
        };
        let is_stable = self.raft.log().stable() == status.last.index;
        if !self.raft.has_ready() {
            invariant!(is_stable || queue.writes.iter().any(reports_last), status);
            invariant!(self.proposed_bytes == 0, self.proposed_bytes);
        }
        Ok(())
    }

    fn check_commits(&self) -> Checked {
        let (commits, synced) = (&self.commits, self.log.synced_commit);
        let (database, stable) = (commits.database(), self.raft.log().stable());
        invariant!(database <= synced && database <= stable, database, synced, stable);
        // An empty state stands in for a database that was damaged at the start.
        let snapshot = commits.snapshot();
        invariant!(snapshot <= database || self.is_damaged(), snapshot, database);
        invariant!(commits.is_held == (self.is_replacing_state() || self.is_damaged()));
        match commits.stage {
            Stage::Idle => {
                invariant!(commits.committing_tickets.is_empty());
                invariant!(commits.committing_snapshots.is_empty());
            }
            Stage::Freezing => {}
            Stage::Frozen(upto) => {
                let will_sync =
                    self.log.is_syncing || self.log.writes.iter().any(Logging::blocks_raft);
                invariant!(synced < upto && will_sync, synced, upto);
            }
            Stage::Committing { upto, to_disk } => {
                invariant!(database <= upto && upto <= synced.min(stable), database, upto, synced);
                invariant!(!to_disk || snapshot < upto, snapshot, upto);
            }
        }
        Ok(())
    }

    fn check_applying(&self) -> Checked {
        let (applied, applying) = (self.raft.log().applied(), self.raft.log().applying());
        invariant!(self.applying.len() <= APPLYING_MAX);
        let mut newest = applied;
        for batch in &self.applying {
            invariant!(newest < batch.upto && batch.upto <= applying, newest, batch.upto, applying);
            newest = batch.upto;
        }
        invariant!(newest == applying || self.is_replacing_state(), newest, applying);
        Ok(())
    }

    fn check_installation(&self) -> Checked {
        let (snapshots, synced) = (&self.snapshots, self.log.synced_commit);
        let log = self.raft.log();
        if let Some(index) = snapshots.installing {
            invariant!(index <= synced && index <= log.stable(), index, synced);
            invariant!(self.commits.is_quiet() && self.commits.database() <= index, index);
        }
        invariant!(snapshots.release_at.is_none() || snapshots.installing.is_some());
        if let Some(install) = &snapshots.install {
            let index = install.index;
            let records = |write: &Logging| match write {
                Logging::Append { done, .. } => done.snapshot == Some(index),
                Logging::Snapshot(lent) => *lent == Some(index),
                Logging::Sync(_) => false,
            };
            invariant!(install.is_logged != self.log.writes.iter().any(records), index);
            invariant!(!install.is_logged || index <= synced, index, synced);
            invariant!(log.applying() <= index && index == snapshots.restored, index);
        }
        invariant!(snapshots.restored <= log.committed(), snapshots.restored);
        let oldest = snapshots.received.first();
        invariant!(oldest.is_none_or(|index| *index >= self.commits.database()), oldest);
        if let Some(repair) = &self.repair {
            let least = repair.least;
            invariant!(least <= log.committed(), least);
            invariant!(log.applying() <= least || self.is_replacing_state(), least);
            let lent = repair.lent.as_ref().map(|lent| snapshot_position(lent).index);
            invariant!(lent.is_none_or(|index| index >= least), lent, least);
        }
        Ok(())
    }

    /// A member has the tasks of its role and of its stage of a shutdown, and no others.
    fn check_tasks(&self) -> Checked {
        let (own, status) = (&self.own_proposals, self.raft.status());
        invariant!(own.is_primary == self.manages_leases(), status);
        invariant!(own.revokes.len() <= if own.is_primary { REVOKES_MAX } else { 0 }, status);
        invariant!(own.is_primary || own.checkpointing.is_none(), status);
        let sending = &self.snapshots.sending;
        let is_current =
            |(_, term): &(MemberId, Term)| self.raft.is_leader() && *term == status.term;
        invariant!(sending.iter().all(is_current), sending, status);
        invariant!(self.commits.draining == self.ignores_peers(), self.shutdown);
        invariant!(self.shutdown != Shutdown::Stopped || self.reads.is_empty());
        Ok(())
    }

    /// An error in the running count would stay, and shift the limit on proposals.
    fn check_unapplied_bytes(&self) -> Checked {
        let bytes = self.recount_unapplied();
        invariant!(self.unapplied.0 == bytes, self.unapplied, bytes, self.raft.status());
        Ok(())
    }

    fn check_proposals(&self) -> Checked {
        let proposals = &self.proposals;
        proposals.held.check()?;
        proposals.forwarded.check()?;
        proposals.delayed.check()?;
        proposals.in_flight.check(&self.raft)?;
        invariant!(proposals.changes.len() <= CHANGES_MAX);
        for (at, publication) in proposals.publications.iter().enumerate() {
            invariant!(proposals.publications[..at].iter().all(|it| it.from != publication.from));
        }
        Ok(())
    }

    fn check_leases(&self) -> Checked {
        let (leases, log) = (&self.leases, self.raft.log());
        invariant!(self.state.lessor().is_primary() == self.manages_leases());
        let waiting = leases.unconfirmed.len() + leases.confirmed.len();
        if !self.raft.is_leader() {
            invariant!(waiting == 0 && leases.revocations.is_empty(), waiting);
            invariant!(leases.examined == LogIndex(0), leases.examined);
        }
        invariant!(waiting <= WAITING_MAX, waiting);
        invariant!(leases.unconfirmed.iter().map(|it| it.round).chain([leases.round]).is_sorted());
        invariant!(leases.confirmed.iter().all(|(_, index)| *index <= log.committed()));
        invariant!(leases.examined <= log.last().index, leases.examined);
        for index in (log.applied().0 + 1..=leases.examined.0).map(LogIndex) {
            if let Some(lease) = log.entry(index).and_then(revoked_by) {
                invariant!(leases.revocations.get(&lease) >= Some(&index), lease, index);
            }
        }
        Ok(())
    }

    /// Raft waits only for snapshots whose end will be reported to it.
    fn check_recipients(&self) -> Checked {
        let recipients = &self.snapshots.recipients;
        let sending = recipients.0.keys().filter(|id| recipients.is_sending(**id)).count();
        invariant!(sending <= limits::SNAPSHOTS_SENDING_MAX, sending);
        for (id, progress) in self.raft.tracker().members() {
            if matches!(progress.state, ProgressState::Snapshot(_)) {
                invariant!(recipients.is_sending(id) || self.raft.has_ready(), id, progress);
            }
        }
        Ok(())
    }
}

impl Reads {
    fn check(&self, raft: &Raft) -> Checked {
        let asked = self.asked.iter().map(|asked| asked.tickets.len());
        let requested: usize = asked.chain(self.found.iter().map(|it| it.tickets.len())).sum();
        invariant!(requested == self.requested_count, requested, self.requested_count);
        invariant!(self.waiting.len() + requested <= WAITING_MAX);
        invariant!(self.asked.as_ref().is_none_or(|asked| asked.contexts.len() <= CONTEXTS_MAX));
        if let Some(oldest) = self.found.front() {
            invariant!(!raft.is_readable(oldest.index, oldest.term), oldest.index, oldest.term);
        }
        Ok(())
    }
}

impl Held {
    fn check(&self) -> Checked {
        let bytes: usize = self.waiting.iter().map(|waiting| waiting.proposal.bytes()).sum();
        invariant!(bytes == self.bytes, bytes, self.bytes);
        invariant!(self.waiting.len() <= HELD_MAX && bytes <= HELD_BYTES_MAX, bytes);
        // Only the first proposal is checked for its timeout.
        invariant!(self.waiting.iter().is_sorted_by_key(|waiting| waiting.until));
        Ok(())
    }
}

impl Forwarded {
    fn check(&self) -> Checked {
        let entries = self.waiting.iter().flat_map(|(_, message)| &message.entries);
        let bytes: usize = entries.map(|entry| entry.data().len()).sum();
        invariant!(bytes == self.bytes, bytes, self.bytes);
        invariant!(self.waiting.len() <= HELD_MAX && bytes <= HELD_BYTES_MAX, bytes);
        Ok(())
    }
}

impl InFlight {
    fn check(&self, raft: &Raft) -> Checked {
        let mut bytes = 0;
        for (id, submitted) in &self.submitted {
            // A proposal of a term before `checked` is lost, and must have been reported.
            let terms = [self.checked, submitted.term, raft.status().term];
            invariant!(submitted.is_lost || terms.is_sorted(), id, terms);
            bytes += submitted.proposal.bytes();
        }
        invariant!(bytes == self.bytes, bytes, self.bytes);
        invariant!(self.submitted.len() <= IN_FLIGHT_MAX && bytes <= IN_FLIGHT_BYTES_MAX, bytes);
        Ok(())
    }
}
