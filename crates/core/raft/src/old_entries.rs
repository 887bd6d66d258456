//! Lets a leader send entries that it has dropped from memory, by asking its caller to read them.
//!
//! ```text
//!   floor              base                last
//!     │ only on disk     │ in memory         │
//!     └──────────────────┴───────────────────┘
//! ```
//!
//! *Invariants.*
//! 1. The terms of all entries from the floor on stay in memory. An entry from disk is sent only if
//!    it has that term, so by log matching it is the entry that was dropped.
//! 2. A member has at most one read outstanding.

use std::collections::BTreeSet;

use base::{LogIndex, MemberId, Term};
use proto::raftpb::Entry;

use crate::core::{Raft, Role};
use crate::inflights;
use crate::log::{Position, prefix_within};
use crate::log_lines::LogLine;
use crate::message::{index, term};
use crate::progress::ProgressState;

/// What the leader knows about the entries that are only on disk.
#[derive(Debug, Clone, Default)]
#[cfg_attr(feature = "search", derive(Hash))]
pub(crate) struct OldEntries {
    /// The floor, and then the first entry of each later term. Empty if no entries are kept.
    pub(crate) starts: Vec<Position>,
    /// The members for which a read is outstanding.
    pub(crate) reading: BTreeSet<MemberId>,
    /// The reads that the caller has not taken yet.
    pub(crate) wanted: Vec<(MemberId, LogIndex, usize)>,
}

impl OldEntries {
    /// Gives up the entries on disk. A member that needs them gets a snapshot.
    pub(crate) fn clear(&mut self) {
        self.starts.clear();
    }
}

impl Raft {
    /// Drops the applied entries up to `at` from memory. A leader can still send those after
    /// `floor`, provided that they were available so far.
    pub fn compact(&mut self, at: LogIndex, floor: Option<LogIndex>) {
        let at = at.min(self.log.applied()).max(self.log.base().index);
        let floor = floor.map(|floor| floor.max(self.floor()));
        let mut starts = Vec::new();
        if let Some(floor) = floor.filter(|floor| *floor < at && self.role == Role::Leader) {
            let older = self.old_entries.starts.iter().map(|start| start.index);
            let later = older.chain((self.log.base().index.0..=at.0).map(LogIndex));
            let indexes = [floor].into_iter().chain(later.filter(|index| *index > floor));
            let position = |index| Some(Position { index, term: self.sendable_term(index)? });
            starts.extend(indexes.filter_map(position));
            starts.dedup_by_key(|start| start.term);
        }
        self.old_entries.starts = starts;
        self.log.compact(at);
    }

    /// The index after which all entries can be sent.
    pub fn floor(&self) -> LogIndex {
        self.old_entries.starts.first().unwrap_or(&self.log.base()).index
    }

    /// The term of an entry at or after the floor.
    pub(crate) fn sendable_term(&self, at: LogIndex) -> Option<Term> {
        if at >= self.log.base().index {
            return self.log.term(at);
        }
        self.old_entries.starts.iter().rfind(|start| start.index <= at).map(|start| start.term)
    }

    /// Asks for the next entries of a member, if it can take them.
    pub(crate) fn want_old_entries(&mut self, to: MemberId) {
        if let Some(progress) = self.tracker.progress(to)
            && progress.state == ProgressState::Replicate
            && progress.takes_entries()
            && progress.inflights.free_bytes() >= inflights::BYTES_MAX / 4
            && self.old_entries.reading.insert(to)
        {
            let messages = self.config.inflight_messages_max - progress.inflights.count();
            let each = usize::try_from(self.config.message_bytes_max).unwrap_or(usize::MAX);
            let bytes = progress.inflights.free_bytes().min(messages.saturating_mul(each));
            self.old_entries.wanted.push((to, progress.next, bytes));
        }
    }

    /// Takes a request to read for a member: the first index, and the [`crate::queued_bytes`]
    /// at which to stop. Answer it with [`Self::send_old_entries`].
    pub fn take_old_entries_read(&mut self) -> Option<(MemberId, LogIndex, usize)> {
        self.old_entries.wanted.pop()
    }

    /// Sends the entries that were read from `first` on. If the read has failed, logs the reason
    /// and returns false. The member then gets a snapshot.
    pub fn send_old_entries(
        &mut self,
        to: MemberId,
        first: LogIndex,
        read: Result<&[Entry], &str>,
    ) -> bool {
        self.old_entries.reading.remove(&to);
        if self.role != Role::Leader {
            return true;
        }
        let entries = read.unwrap_or_default();
        let is_expected = |(at, entry): &(u64, &Entry)| {
            entry.index() == *at && self.sendable_term(index(entry)) == Some(term(entry))
        };
        let mut rest = &entries[..(first.0..).zip(entries).take_while(is_expected).count()];
        let has_failed = rest.is_empty() && first > self.floor();
        if has_failed {
            let (own, reason) = (self.config.id, read.err().unwrap_or("the WAL has another entry"));
            let text = format!(
                "{own} cannot read entry {first} for {to}, which now needs a snapshot: {reason}"
            );
            self.push_line(LogLine { is_warning: true, is_election_step: false, text });
            // Members that need only later entries are not affected.
            self.compact(self.log.base().index, Some(first));
        }
        // The member's progress may have changed during the read.
        while let Some(progress) = self.tracker.progress(to)
            && progress.state == ProgressState::Replicate
            && progress.takes_entries()
            && rest.first().map(index) == Some(progress.next)
            && let index = LogIndex(progress.next.0 - 1)
            && let Some(term) = self.sendable_term(index)
        {
            let entries = prefix_within(rest.iter(), self.config.message_bytes_max);
            rest = &rest[entries.len()..];
            self.send_append(to, Position { index, term }, entries);
        }
        self.send_appends(to);
        !has_failed
    }
}
