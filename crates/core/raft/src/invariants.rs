//! Checks the invariants that the modules of this crate state. Only tests call it (decision 113).
//!
//! *Absent.* Properties of a step or of several members, such as "a committed entry is never
//! replaced". The checkers of the simulator and of the searches have those.

use base::invariant::{Checked, Depth};
use base::{LogIndex, MemberId, invariant};
use proto::raftpb::MessageType;

use crate::core::{Raft, Role};
use crate::inflights::{BYTES_MAX, Inflights};
use crate::log::{Log, Position, snapshot_position};
use crate::message::{self, index, is_conf_change, term};
use crate::progress::{Progress, ProgressState};
use crate::read::{UNCONFIRMED_MAX, WAITING_MAX};
use crate::tracker::Tracker;

impl Raft {
    /// Checks this member's state between two calls. [`Depth::Full`] also visits every entry.
    pub fn check_invariants(&self, depth: Depth) -> Checked {
        self.log.check_positions()?;
        self.check_ballot()?;
        self.check_reads()?;
        self.check_old_entries()?;
        self.check_outbox()?;
        match self.role {
            Role::Leader => self.check_leader()?,
            _ => self.check_not_leader()?,
        }
        if depth == Depth::Full {
            self.tracker.check_members()?;
            self.log.check_entries()?;
            self.check_changes()?;
        }
        Ok(())
    }

    fn check_ballot(&self) -> Checked {
        let (own, status) = (self.config.id, self.status());
        // A member may start from a snapshot alone, without a hard state.
        let is_unused = self.term.0 == 0 && status.last == self.log.base();
        invariant!(status.last.term <= self.term || is_unused, status);
        invariant!((self.leader == own) == (self.role == Role::Leader), status);
        if matches!(self.role, Role::Candidate | Role::Leader) {
            invariant!(self.vote == own, status);
        }
        if matches!(self.role, Role::Candidate | Role::PreCandidate) {
            invariant!(self.leader == MemberId::NONE, status);
        } else {
            invariant!(self.tracker.votes() == (0, 0), status);
        }
        invariant!(self.suspicion.is_none() || self.role == Role::Follower, status);
        // What was handed out to be written is never taken back.
        let before = &self.prev_hard_state;
        invariant!(before.term() <= self.term.0, before, status);
        invariant!(before.commit() <= status.committed.0, before, status);
        if before.term() == self.term.0 && before.vote() != 0 {
            invariant!(before.vote() == self.vote.0, before, status);
        }
        let snapshot = self.snapshot.as_ref().map(snapshot_position).unwrap_or_default();
        invariant!(snapshot.index <= status.committed, snapshot, status);
        invariant!(self.configured <= status.committed, self.configured, status);
        Ok(())
    }

    /// Nothing of an earlier leadership is left, because it could count in the next one.
    fn check_not_leader(&self) -> Checked {
        invariant!(self.transferee.is_none() && !self.is_quorum_in_doubt);
        invariant!(!self.append_due && !self.heartbeat_due);
        invariant!(self.old_entries.starts.is_empty(), self.old_entries);
        invariant!(self.reads.waiting.is_empty() && self.reads.newest() == 0, self.reads);
        for (id, progress) in self.tracker.members().filter(|(id, _)| *id != self.config.id) {
            invariant!(progress.matched == LogIndex(0), id, progress);
            invariant!(progress.state == ProgressState::Probe, id, progress);
        }
        Ok(())
    }

    fn check_leader(&self) -> Checked {
        let (own, status) = (self.config.id, self.status());
        invariant!(status.last.term == self.term, status);
        invariant!(self.conf_change_until <= status.last.index, self.conf_change_until, status);
        for (id, progress) in self.tracker.members() {
            progress.check(&self.log)?;
            invariant!(id != own || progress.matched <= self.log.taken(), progress, status);
        }
        // A leader that has removed itself stops committing, and leaves a transfer as it is.
        if self.tracker.progress(own).is_some_and(|own| !own.is_learner) {
            let stored = self.tracker.committed();
            let is_due = stored > status.committed && self.log.term(stored) == Some(self.term);
            invariant!(!is_due, stored, status);
            let voters = &self.tracker.configuration().voters;
            invariant!(self.transferee.is_none_or(|to| to != own && voters.contains(to)), status);
        }
        Ok(())
    }

    fn check_reads(&self) -> Checked {
        let (reads, committed) = (&self.reads, self.log.committed());
        invariant!(reads.waiting.len() <= WAITING_MAX);
        invariant!(reads.unconfirmed.len() <= UNCONFIRMED_MAX);
        if self.log.term(committed) == Some(self.term) {
            invariant!(reads.waiting.is_empty(), reads);
        } else {
            invariant!(reads.newest() == 0, reads);
        }
        let indexes = reads.unconfirmed.iter().map(|(_, index)| *index);
        invariant!(indexes.chain([committed]).is_sorted(), reads, committed);
        invariant!(reads.asked <= reads.newest(), reads);
        invariant!(reads.acknowledged.values().all(|number| *number <= reads.newest()), reads);
        Ok(())
    }

    fn check_old_entries(&self) -> Checked {
        let (old_entries, base) = (&self.old_entries, self.log.base());
        if let (Some(floor), Some(newest)) = (old_entries.starts.first(), old_entries.starts.last())
        {
            invariant!(
                old_entries.starts.is_sorted_by(|a, b| a.index < b.index && a.term < b.term)
            );
            invariant!(floor.index < base.index, old_entries, base);
            invariant!(newest.index <= base.index && newest.term == base.term, old_entries, base);
        }
        for (at, (id, ..)) in old_entries.wanted.iter().enumerate() {
            invariant!(old_entries.reading.contains(id), old_entries);
            invariant!(old_entries.wanted[..at].iter().all(|(other, ..)| other != id), old_entries);
        }
        Ok(())
    }

    fn check_outbox(&self) -> Checked {
        for sent in &self.outbox {
            invariant!(!message::waits_for_disk(sent.r#type()), sent);
            if sent.r#type() == MessageType::MsgHeartbeat
                && self.role == Role::Leader
                && let Some(progress) = self.tracker.progress(MemberId(sent.to()))
            {
                invariant!(sent.term() < self.term.0 || sent.commit() <= progress.matched.0, sent);
            }
        }
        Ok(())
    }

    /// Checks the configuration changes that are not applied yet.
    fn check_changes(&self) -> Checked {
        let (log, mut uncommitted) = (&self.log, 0);
        let unapplied = log.slice(log.applied().max(log.base().index), log.last().index);
        for change in unapplied.filter(|entry| is_conf_change(entry)).map(index) {
            let is_known = self.role != Role::Leader || change <= self.conf_change_until;
            invariant!(is_known, change, self.conf_change_until);
            if change > log.committed() {
                uncommitted += 1;
            } else if let Some(held) = log.held.filter(|held| change > held.synced_commit) {
                invariant!(log.applying() < change && change <= held.newest, change, held);
            }
        }
        // The entries that found a cluster are committed together.
        if self.config.durable_changes
            && !self.config.disable_conf_change_validation
            && log.committed() > LogIndex(0)
        {
            invariant!(uncommitted <= 1, uncommitted, self.status());
        }
        Ok(())
    }
}

impl Log {
    fn check_positions(&self) -> Checked {
        let (base, last) = (self.base().index, self.last().index);
        let (applied, applying, committed) = (self.applied(), self.applying(), self.committed());
        let (stable, taken) = (self.stable(), self.taken());
        invariant!(last.0 == base.0 + self.entries.len() as u64, base, last);
        invariant!([applied, applying, committed, last].is_sorted(), applied, applying, committed);
        invariant!([applying, stable, taken, last].is_sorted(), applying, stable, taken, last);
        invariant!(base <= committed && base <= stable, base, committed, stable);
        match &self.install {
            Some(install) => {
                invariant!(install.position == self.base(), install.position, base);
                invariant!(applying < base, applying, base);
            }
            None => {
                invariant!(base <= applying, base, applying);
            }
        }
        if let Some(held) = self.held {
            invariant!(held.newest.max(held.synced_commit) <= committed, held, committed);
        }
        Ok(())
    }

    fn check_entries(&self) -> Checked {
        let (mut before, mut bytes) = (self.base(), 0);
        for entry in &self.entries {
            let at = Position { index: index(entry), term: term(entry) };
            invariant!(at.index == before.index.next() && at.term >= before.term, at, before);
            (before, bytes) = (at, bytes + entry.data().len());
        }
        invariant!(bytes == self.bytes(), bytes, self.bytes());
        Ok(())
    }
}

impl Tracker {
    fn check_members(&self) -> Checked {
        let all = &self.configuration;
        let (incoming, outgoing) = (&all.voters.incoming.0, &all.voters.outgoing.0);
        for id in incoming.iter().chain(outgoing).chain(&all.learners) {
            invariant!(self.progress.contains_key(id), id, all);
        }
        for (id, progress) in self.members() {
            invariant!(all.voters.contains(id) != all.learners.contains(&id), id, all);
            invariant!(progress.is_learner == all.learners.contains(&id), id, all);
        }
        invariant!(all.learners_next.is_subset(outgoing), all);
        invariant!(if all.is_joint() { !incoming.is_empty() } else { !all.auto_leave }, all);
        Ok(())
    }
}

impl Progress {
    /// Checks a member's progress against the log of its leader.
    fn check(&self, log: &Log) -> Checked {
        let (last, committed) = (log.last().index, log.committed());
        invariant!(self.matched < self.next && self.next <= last.next(), self, last);
        invariant!(self.sent_commit <= committed, self, committed);
        if let ProgressState::Snapshot(at) = self.state {
            invariant!(at <= committed, self, committed);
        }
        let window = &self.inflights.messages;
        if let (Some((oldest, _)), Some((newest, _))) = (window.front(), window.back()) {
            invariant!(self.state == ProgressState::Replicate, self);
            invariant!(self.matched < *oldest && newest.next() == self.next, self);
        }
        self.inflights.check()
    }
}

impl Inflights {
    fn check(&self) -> Checked {
        invariant!(self.messages.len() <= self.messages_max, self);
        let (mut before, mut bytes) = (LogIndex(0), 0);
        for (last, size) in &self.messages {
            invariant!(before < *last && bytes < BYTES_MAX, self);
            (before, bytes) = (*last, bytes + size);
        }
        invariant!(bytes == self.bytes, self);
        Ok(())
    }
}
