//! The raft log in memory: the entries after a base position, how far they are written, committed
//! and applied, and any received snapshot that replaces them.
//!
//! ```text
//!   base      applied   applying   committed          last
//!    │ compacted  │         │          │                │
//!    └────────────┴─────────┴──────────┴───── entries ──┘
//!                              stable      taken
//!                                 │ being    │ not handed
//!                       on disk ◄─┘ written ◄┘ out yet
//! ```
//!
//! An entry that conflicts with the leader's log is removed together with all later entries. That
//! lowers `stable` and `taken`, because the replacement entries must be written again.
//!
//! *Invariants.*
//! 1. base <= applied <= applying <= committed <= last, applying <= stable <= taken <= last. A
//!    snapshot from the leader first raises base, committed and stable; applying follows when the
//!    snapshot is on disk, and applied when its state is installed.
//! 2. `entries[i]` has the index base + 1 + i.
//! 3. Terms never decrease.
//! 4. With [`Log::hold_changes`], a configuration change is handed out to be applied only after a
//!    commit index that covers it is synced.
//!
//! *Contract.* `log.go`, `log_unstable.go`, `storage.go` of go.etcd.io/raft v3.7.0.

use std::collections::VecDeque;
use std::collections::vec_deque::Iter;

use base::mutant;
use base::{LogIndex, Term};
use bytes::Bytes;
use prost::Message as _;
use proto::raftpb::{Entry, HardState, Snapshot};

use crate::message::{index, is_conf_change, term};

/// The index and term of a log entry, which together identify it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Position {
    /// The index of the entry.
    pub index: LogIndex,
    /// The term in which the entry was proposed.
    pub term: Term,
}

impl Position {
    /// Whether a log that ends at this position is at least as up to date as a log that ends at
    /// `other`.
    pub fn is_up_to_date_with(self, other: Self) -> bool {
        (self.term, self.index) >= (other.term, other.index)
    }
}

/// The position of the last entry that a snapshot covers.
pub fn snapshot_position(snapshot: &Snapshot) -> Position {
    let metadata = snapshot.metadata.as_ref();
    Position {
        index: LogIndex(metadata.map_or(0, |metadata| metadata.index())),
        term: Term(metadata.map_or(0, |metadata| metadata.term())),
    }
}

/// A snapshot from the leader that is not durable yet.
#[derive(Debug, Clone)]
#[cfg_attr(feature = "search", derive(Hash))]
pub(crate) struct Install {
    snapshot: Snapshot,
    pub(crate) position: Position,
    /// Whether the snapshot was handed out to be written.
    taken: bool,
}

/// Keeps committed configuration changes from being applied before the commit index is synced.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(feature = "search", derive(Hash))]
pub(crate) struct HeldChanges {
    /// The index of the newest change that was committed since the start.
    pub(crate) newest: LogIndex,
    /// A commit index that is known to be synced.
    pub(crate) synced_commit: LogIndex,
}

/// The raft log in memory.
#[derive(Debug, Clone)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Log {
    base: Position,
    pub(crate) entries: VecDeque<Entry>,
    /// The total size of the data in `entries`.
    bytes: usize,
    pub(crate) install: Option<Install>,
    taken: LogIndex,
    stable: LogIndex,
    committed: LogIndex,
    applying: LogIndex,
    applied: LogIndex,
    pub(crate) held: Option<HeldChanges>,
}

impl Log {
    /// Creates a log from entries that are all on disk. Fails if the entries are not consecutive,
    /// or if the commit index is past the last entry.
    pub(crate) fn restore(
        base: Position,
        entries: Vec<Entry>,
        state: &HardState,
    ) -> Result<Self, String> {
        let mut before = base;
        for entry in &entries {
            if index(entry) != before.index.next() || term(entry) < before.term {
                return Err(format!(
                    "entry {} of term {} after entry {} of term {}",
                    entry.index(),
                    entry.term(),
                    before.index,
                    before.term
                ));
            }
            before = Position { index: index(entry), term: term(entry) };
        }
        let committed = LogIndex(state.commit()).max(base.index);
        if committed > before.index {
            return Err(format!(
                "commit index {committed} is beyond the last entry {}",
                before.index
            ));
        }
        Ok(Self {
            base,
            bytes: entries.iter().map(data_bytes).sum(),
            entries: entries.into(),
            install: None,
            taken: before.index,
            stable: before.index,
            committed,
            applying: base.index,
            applied: base.index,
            held: None,
        })
    }

    /// Turns invariant 4 on. The present commit index must be on disk.
    pub(crate) fn hold_changes(&mut self) {
        mutant!(ApplyChangeBeforeSync, return);
        self.held = Some(HeldChanges { newest: LogIndex(0), synced_commit: self.committed });
    }

    /// The position just before the first entry in memory.
    pub fn base(&self) -> Position {
        self.base
    }

    /// The position of the last entry.
    pub fn last(&self) -> Position {
        self.entries
            .back()
            .map_or(self.base, |entry| Position { index: index(entry), term: term(entry) })
    }

    /// The commit index.
    pub fn committed(&self) -> LogIndex {
        self.committed
    }

    /// The index of the last applied entry.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The index of the last entry that was handed out to be applied.
    pub fn applying(&self) -> LogIndex {
        self.applying
    }

    /// The index of the last entry that is durable on this member's disk.
    pub fn stable(&self) -> LogIndex {
        self.stable
    }

    /// The index of the last entry that was handed out to be written.
    pub fn taken(&self) -> LogIndex {
        self.taken
    }

    /// The total size of the data of the entries in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The term of the entry at `at`; `None` when it is compacted or not there yet.
    pub fn term(&self, at: LogIndex) -> Option<Term> {
        if at == self.base.index {
            return Some(self.base.term);
        }
        self.entry(at).map(term)
    }

    /// The entry at `at`, if it is in memory.
    pub fn entry(&self, at: LogIndex) -> Option<&Entry> {
        let offset = at.0.checked_sub(self.base.index.0 + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// Whether `position` matches an entry in the log, or the log's base.
    pub fn has(&self, position: Position) -> bool {
        self.term(position.index) == Some(position.term)
    }

    /// The entries in `(after, upto]`. Both bounds must be within the log.
    pub(crate) fn slice(&self, after: LogIndex, upto: LogIndex) -> Iter<'_, Entry> {
        let offset = |at: LogIndex| usize::try_from(at.0 - self.base.index.0).unwrap_or(usize::MAX);
        self.entries.range(offset(after)..offset(upto))
    }

    // ---- growing ----

    /// Appends entries that continue the log, and returns the new last index.
    pub(crate) fn extend(&mut self, entries: impl IntoIterator<Item = Entry>) -> LogIndex {
        for entry in entries {
            assert_eq!(
                index(&entry),
                self.last().index.next(),
                "a new entry must directly follow the last entry"
            );
            self.bytes += data_bytes(&entry);
            self.entries.push_back(entry);
        }
        self.last().index
    }

    /// Whether this log matches the leader's up to `before`.
    fn matches_leader(&self, before: Position) -> bool {
        mutant!(AppendWithoutMatch, return self.term(before.index).is_some());
        self.has(before)
    }

    /// Appends the leader's entries that follow `before`, removes conflicting entries, and raises
    /// the commit index. Returns the index of the last new entry, or `None` if `before` is not in
    /// the log.
    pub(crate) fn accept(
        &mut self,
        before: Position,
        entries: Vec<Entry>,
        committed: LogIndex,
    ) -> Option<LogIndex> {
        // Without this check, another leader's entries could stay below the new ones, and be
        // committed with them.
        if !self.matches_leader(before) {
            return None;
        }
        let last_new = LogIndex(before.index.0 + entries.len() as u64);
        // Cut the log only at a conflict. A delayed or repeated append would otherwise remove later
        // entries that this member has acknowledged.
        let known =
            entries.iter().take_while(|entry| self.term(index(entry)) == Some(term(entry))).count();
        if let Some(first) = entries.get(known) {
            let first = index(first);
            assert!(
                first > self.committed,
                "entry {first} contradicts the committed entry {}",
                self.committed
            );
            self.cut(first);
            self.extend(entries.into_iter().skip(known));
        }
        // The entries after `last_new` may differ from those that the leader has committed.
        self.commit_to(committed.min(last_new));
        Some(last_new)
    }

    /// Removes the entry at `from` and all later entries.
    fn cut(&mut self, from: LogIndex) {
        let before = LogIndex(from.0 - 1);
        let keep = usize::try_from(before.0 - self.base.index.0).unwrap_or(usize::MAX);
        self.bytes -= self.entries.drain(keep..).map(|entry| data_bytes(&entry)).sum::<usize>();
        self.taken = self.taken.min(before);
        self.stable = self.stable.min(before);
    }

    /// Finds where two logs may still match: the largest index at or below `at` whose term is at
    /// most `limit`. Also returns that term, or `None` if the index is not in memory.
    pub(crate) fn conflict_hint(&self, at: LogIndex, limit: Term) -> (LogIndex, Option<Term>) {
        if at < self.base.index || at > self.last().index {
            return (at, None);
        }
        // Terms never decrease, so a binary search works.
        let count = usize::try_from(at.0 - self.base.index.0).unwrap_or(usize::MAX);
        let matching = self.entries.partition_point(|entry| term(entry) <= limit).min(count);
        if let Some(found) = matching.checked_sub(1) {
            return (index(&self.entries[found]), Some(term(&self.entries[found])));
        }
        if self.base.term <= limit {
            return (self.base.index, Some(self.base.term));
        }
        (LogIndex(self.base.index.0.saturating_sub(1)), None)
    }

    /// The entries after `after`, which must be in memory, up to `max_bytes`. The first entry is
    /// returned even if it is larger.
    pub(crate) fn entries_after(&self, after: LogIndex, max_bytes: u64) -> Vec<Entry> {
        let last = self.last().index;
        if after >= last {
            return Vec::new();
        }
        prefix_within(self.slice(after, last), max_bytes)
    }

    /// Raises the commit index, and never lowers it. Panics if `at` is past the end of the log,
    /// which means that acknowledged entries were lost.
    pub(crate) fn commit_to(&mut self, at: LogIndex) {
        if at > self.committed {
            let last = self.last().index;
            assert!(at <= last, "commit index {at} is beyond the last entry {last}: entries lost");
            let change = self.slice(self.committed, at).rfind(|entry| is_conf_change(entry));
            if let (Some(change), Some(held)) = (change.map(index), &mut self.held) {
                held.newest = change;
            }
            self.committed = at;
        }
    }

    // ---- writing ----

    pub(crate) fn has_untaken(&self) -> bool {
        self.taken < self.last().index || self.install.as_ref().is_some_and(|i| !i.taken)
    }

    /// Hands out the entries that are not being written yet.
    pub(crate) fn take_entries(&mut self) -> Vec<Entry> {
        let last = self.last().index;
        let entries = self.slice(self.taken, last).cloned().collect();
        self.taken = last;
        entries
    }

    /// Hands out the snapshot, unless it is being written already.
    pub(crate) fn take_snapshot(&mut self) -> Option<Snapshot> {
        let install = self.install.as_mut().filter(|install| !install.taken)?;
        install.taken = true;
        Some(install.snapshot.clone())
    }

    /// Whether some entries are not durable yet.
    pub(crate) fn has_unstable_entries(&self) -> bool {
        self.stable < self.last().index
    }

    /// Whether a received snapshot is still being written or installed.
    pub(crate) fn is_installing(&self) -> bool {
        self.install.is_some() || self.applied < self.base.index
    }

    /// Records that all entries up to `position` are durable. A stale report about entries that
    /// have since been replaced is ignored.
    pub(crate) fn stable_to(&mut self, position: Position) {
        if position.index > self.stable
            && position.index <= self.taken
            && self.entry(position.index).map(term) == Some(position.term)
        {
            self.stable = position.index;
        }
    }

    /// Whether a configuration change is held until a commit index above `commit` is synced.
    pub(crate) fn holds_change_after(&self, commit: LogIndex) -> bool {
        self.held.is_some_and(|held| held.newest > commit)
    }

    /// Records that a hard state with this commit index is synced.
    pub(crate) fn commit_synced_to(&mut self, commit: LogIndex) {
        if let Some(held) = &mut self.held {
            held.synced_commit = held.synced_commit.max(commit);
        }
    }

    // ---- applying ----

    /// The index of the last entry that may be applied.
    fn appliable(&self) -> LogIndex {
        let waiting = self.held.filter(|held| held.newest > held.synced_commit);
        waiting.map_or(self.committed, |held| held.synced_commit).min(self.stable)
    }

    /// Whether `take_committed` would return something.
    pub fn has_committed(&self) -> bool {
        self.install.is_none() && self.applying < self.appliable()
    }

    /// Hands out the next entries that are both committed and durable, up to `max_bytes`. The first
    /// entry is returned even if it is larger.
    pub(crate) fn take_committed(&mut self, max_bytes: usize) -> Vec<Entry> {
        if !self.has_committed() {
            return Vec::new();
        }
        let entries = prefix_within(self.slice(self.applying, self.appliable()), max_bytes as u64);
        if let Some(last) = entries.last() {
            self.applying = index(last);
        }
        entries
    }

    /// Records that all entries up to `at` are applied.
    pub(crate) fn applied_to(&mut self, at: LogIndex) {
        if at <= self.applied {
            return;
        }
        assert!(at <= self.committed, "applied {at} beyond the commit index {}", self.committed);
        self.applied = at;
        self.applying = self.applying.max(at);
    }

    /// Whether a configuration change after `known` is committed and not applied yet.
    pub(crate) fn has_unapplied_conf_change(&self, known: LogIndex) -> bool {
        self.slice(self.applied.max(self.base.index).max(known), self.committed).any(is_conf_change)
    }

    // ---- shrinking ----

    /// Drops the entries up to `at`, but none that is not applied yet.
    pub(crate) fn compact(&mut self, at: LogIndex) {
        let at = at.min(self.applied);
        let Some(term) = self.term(at) else { return };
        if at <= self.base.index {
            return;
        }
        let count = usize::try_from(at.0 - self.base.index.0).unwrap_or(usize::MAX);
        self.bytes -= self.entries.drain(..count).map(|entry| data_bytes(&entry)).sum::<usize>();
        // Release the spare capacity left over from a time when the log was long.
        if self.entries.capacity() > 4 * self.entries.len().max(1024) {
            self.entries.shrink_to(2 * self.entries.len());
        }
        self.base = Position { index: at, term };
    }

    /// Replaces the whole log with a snapshot.
    pub(crate) fn install(&mut self, snapshot: Snapshot, position: Position) {
        assert!(position.index > self.committed, "the snapshot must be ahead of the commit index");
        self.entries.clear();
        self.bytes = 0;
        self.base = position;
        self.taken = position.index;
        self.stable = position.index;
        self.committed = position.index;
        self.install = Some(Install { snapshot, position, taken: false });
    }

    /// Records that the snapshot at `at` is durable, so that later entries may be handed out.
    pub(crate) fn installed(&mut self, at: LogIndex) {
        if self.install.as_ref().is_some_and(|install| install.position.index == at) {
            self.install = None;
            self.applying = self.applying.max(at);
        }
    }
}

fn data_bytes(entry: &Entry) -> usize {
    entry.data.as_ref().map_or(0, Bytes::len)
}

/// The longest prefix of `entries` that fits into `max_bytes`, but at least one entry.
pub(crate) fn prefix_within<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    max_bytes: u64,
) -> Vec<Entry> {
    let mut bytes = 0;
    let mut is_first = true;
    let fits = |entry: &&Entry| {
        bytes += entry.encoded_len() as u64;
        std::mem::take(&mut is_first) || bytes <= max_bytes
    };
    entries.take_while(fits).cloned().collect()
}
