//! `--auto-compaction-when-full`: decides whether to compact a nearly full database.
//!
//! *Invariant.* While the database is nearly full and grows, history takes only a small part of it,
//! or is being compacted. History is never the reason why an alarm lasts.
//!
//! *Absent.* Clocks and proposals.

use base::{MemberId, Revision};
use bytes::Bytes;
use store::{KeyScan, KeySpace, Shared};

use super::reclaim::ROOM_PERCENT;

/// A database is nearly full above this percentage of its quota.
const FULL_PERCENT: u64 = 80;

/// History up to this percentage of the quota is left alone.
const HISTORY_PERCENT: u64 = 5;

/// What a row takes beyond its contents: its revision, and its entry in a page.
const ROW_OVERHEAD_BYTES: usize = 33;

/// A prefix ends with the slash after this many names, as `/registry/pods/` does.
const PREFIX_NAMES: usize = 2;

/// A longer prefix is cut to this length.
const PREFIX_BYTES_MAX: usize = 128;

/// The state on which a decision depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NearlyFull {
    quota: u64,
    used: u64,
    has_alarm: bool,
    /// The revision of the last compaction.
    pub compacted: Revision,
    revision: Revision,
}

/// A compaction that is due.
#[derive(Debug, Default)]
pub struct Due {
    /// The end of the older half of the history.
    pub at: Revision,
    /// The size of all history.
    pub history_bytes: u64,
    /// The prefix with the most history.
    pub prefix: Vec<u8>,
}

/// Whether the database takes most of its quota.
pub fn is_nearly_full(store: &Shared) -> bool {
    store.quota().is_some_and(|quota| store.used_bytes() > quota / 100 * FULL_PERCENT)
}

impl NearlyFull {
    /// `None` if there is room or no history, or while a compaction is still freeing space.
    pub fn of(store: &Shared, member: MemberId) -> Option<Self> {
        let (quota, used, view) = (store.quota()?, store.used_bytes(), store.view());
        let (compacted, revision) = (view.compact_revision(), view.revision());
        let has_alarm = store.has_space_alarm(member);
        let is_open = is_nearly_full(store) && view.swept() >= compacted && compacted < revision;
        is_open.then_some(Self { quota, used, has_alarm, compacted, revision })
    }

    /// The state to [decide](Self::decide) on, if a scan is needed. `settled` is the last state in
    /// which nothing was due. A learner raises no alarm, and so compacts nothing.
    pub fn to_scan(
        store: &Shared,
        member: MemberId,
        is_learner: bool,
        settled: Option<Self>,
    ) -> Option<Self> {
        let is_new = |it: &Self| settled.is_none_or(|earlier| it.needs_scan_after(&earlier));
        Self::of(store, member).filter(|it| is_new(it) && !is_learner)
    }

    /// Whether the compaction is still due after a read index and a commit. A member that lags, or
    /// has not committed its last compaction, may only seem to be full.
    pub fn persists(&self, store: &Shared, member: MemberId) -> bool {
        Self::of(store, member).is_some_and(|now| now.compacted == self.compacted)
    }

    /// Whether to scan again, if nothing was due at `earlier`. While the usage stays the
    /// same, more history does no harm. During an alarm, only deletions change the revision.
    pub fn needs_scan_after(&self, earlier: &Self) -> bool {
        let state = |it: &Self| (it.quota, it.compacted, it.has_alarm.then_some(it.revision));
        state(self) != state(earlier) || self.used.abs_diff(earlier.used) > self.quota / 100
    }

    /// Whether history of this size is large, or is all that keeps the alarm from being cleared.
    fn is_too_much(&self, history_bytes: u64) -> bool {
        let room = self.quota / 100 * ROOM_PERCENT;
        let blocks_writes = self.used >= room && self.used.saturating_sub(history_bytes) < room;
        history_bytes > self.quota / 100 * HISTORY_PERCENT || (self.has_alarm && blocks_writes)
    }

    /// Sums the history, which scans the key index.
    pub fn decide(self, store: &Shared) -> Option<Due> {
        let at = Revision(self.revision.0 - (self.revision.0 - self.compacted.0.max(0)) / 2);
        let mut due = Due { at, ..Due::default() };
        let mut scan = KeyScan::<KeySpace>::new(&[], Bytes::from_static(&[0]));
        // Keys arrive in order, so only the sum of the current prefix is kept.
        let (mut prefix, mut sum, mut largest) = (Vec::new(), 0, 0);
        while !scan.is_finished() {
            scan.advance(&store.view(), self.revision).ok()?;
            for (key, space) in (0..).map_while(|position| scan.get(position)) {
                if prefix_of(key) != prefix {
                    prefix_of(key).clone_into(&mut prefix);
                    sum = 0;
                }
                let bytes = (space.history_bytes + space.history_rows * ROW_OVERHEAD_BYTES) as u64;
                sum += bytes;
                due.history_bytes += bytes;
                if sum > largest {
                    largest = sum;
                    due.prefix.clone_from(&prefix);
                }
            }
        }
        self.is_too_much(due.history_bytes).then_some(due)
    }
}

fn prefix_of(key: &[u8]) -> &[u8] {
    let key = &key[..key.len().min(PREFIX_BYTES_MAX)];
    let slashes = (1..key.len()).filter(|at| key[*at] == b'/');
    slashes.take(PREFIX_NAMES).last().map_or(key, |at| &key[..=at])
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: NearlyFull = NearlyFull {
        quota: 1_000,
        used: 920,
        has_alarm: false,
        compacted: Revision(1),
        revision: Revision(9),
    };

    #[test]
    fn little_history_is_compacted_only_if_that_ends_an_alarm() {
        let due = |full: NearlyFull| [20, 21, 50, 51].map(|bytes| full.is_too_much(bytes));
        let alarmed = NearlyFull { has_alarm: true, ..FULL };
        assert_eq!(due(FULL), [false, false, false, true]);
        assert_eq!(due(alarmed), [false, true, true, true]);
        assert_eq!(due(NearlyFull { used: 899, ..alarmed }), due(FULL));
    }

    #[test]
    fn small_writes_cause_no_further_scan() {
        let written = NearlyFull { used: 930, revision: Revision(99), ..FULL };
        assert!(!written.needs_scan_after(&FULL));
        for used in [909, 931] {
            assert!(NearlyFull { used, ..written }.needs_scan_after(&FULL));
        }
        let alarmed = NearlyFull { has_alarm: true, ..FULL };
        assert!(alarmed.needs_scan_after(&FULL) && !alarmed.needs_scan_after(&alarmed));
        assert!(NearlyFull { has_alarm: true, ..written }.needs_scan_after(&alarmed));
    }

    #[test]
    fn a_logged_prefix_has_two_names_and_a_bounded_length() {
        assert_eq!(prefix_of(b"/registry/pods/default/a"), b"/registry/pods/");
        assert_eq!(prefix_of(b"app/a"), b"app/");
        assert_eq!(prefix_of(&[b'a'; 1_000]).len(), PREFIX_BYTES_MAX);
    }
}
