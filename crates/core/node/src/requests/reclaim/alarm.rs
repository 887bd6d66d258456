//! Tracks the alarm that this member's quota has raised, and what clients have deleted since.
//!
//! The store records who raised an alarm and when, but etcd and Quorate 1.1 do not. For their
//! sake the caller also saves [`QuotaAlarm::raised_at`] in a file.
//!
//! *Invariants.* Losing that file never causes more history to be removed: deletions then count
//! from the start of the process. A stale file from an earlier alarm is harmless too, because an
//! alarm blocks puts and deletions before the last put never count.

use base::{MemberId, Revision};
use store::{ReadError, Shared, View};

use super::Space;

/// Without a saved revision, an alarm found at startup is attributed to the quota if the database
/// file has reached this percentage of the quota. etcd's data directories never have a saved
/// revision.
const FULL_PERCENT: u64 = 90;

/// The deletions that have been measured.
#[derive(Debug, Default)]
struct Deleted {
    /// Deletions count after this revision: that of the alarm, or of a later compaction.
    after: Revision,
    /// The last revision that was measured.
    until: Revision,
    bytes: u64,
}

/// Tracks this member's `NOSPACE` alarm if the quota raised it, not if a client did.
#[derive(Debug)]
pub struct QuotaAlarm {
    member: MemberId,
    /// The revision of an alarm that was raised before this process started and is still active.
    inherited: Option<Revision>,
    raised_at: Option<Revision>,
    deleted: Deleted,
}

impl QuotaAlarm {
    /// Creates the tracker. `saved` is the last [`Self::raised_at`] of the previous process.
    pub fn new(store: &Shared, member: MemberId, saved: Option<Revision>) -> Self {
        let is_full =
            store.quota().is_some_and(|quota| store.db_size() >= quota / 100 * FULL_PERCENT);
        let inherited = saved.or(is_full.then(|| store.revision()));
        Self { member, inherited, raised_at: saved, deleted: Deleted::default() }
    }

    /// The revision at which the alarm was raised, as of the last update.
    pub const fn raised_at(&self) -> Option<Revision> {
        self.raised_at
    }

    /// Whether an alarm is active, or the state of a past alarm has yet to be cleared.
    pub fn needs_update(&self, store: &Shared) -> bool {
        self.inherited.or(self.raised_at).or(store.quota_alarm(self.member)).is_some()
    }

    /// Refreshes the alarm state, and returns the member's space usage while the alarm is active.
    /// If reading the history fails, `report` gets the error and no deletions count until the next
    /// update.
    pub fn update(
        &mut self,
        store: &Shared,
        is_retention_given: bool,
        report: impl FnOnce(ReadError),
    ) -> Option<Space> {
        let (view, is_active) = (store.view(), store.has_space_alarm(self.member));
        self.inherited = self.inherited.filter(|_| is_active);
        self.raised_at = store.quota_alarm(self.member).or(self.inherited);
        let raised_at = self.raised_at.filter(|_| is_active)?;
        let deleted_bytes = match is_retention_given {
            true => 0,
            false => self.measure(store, &view, raised_at).map_err(report).unwrap_or(0),
        };
        let (used_bytes, quota_bytes) = (store.used_bytes(), store.quota());
        let (revision, compacted) = (view.revision(), view.compact_revision());
        Some(Space { used_bytes, quota_bytes, revision, compacted, deleted_bytes })
    }

    /// The bytes that a compaction would free by removing the keys deleted since the alarm.
    fn measure(
        &mut self,
        store: &Shared,
        view: &View,
        raised_at: Revision,
    ) -> Result<u64, ReadError> {
        let after = raised_at.max(view.compact_revision());
        if after != self.deleted.after {
            self.deleted = Deleted { after, until: after, bytes: 0 };
        }
        self.deleted.bytes =
            view.deleted_bytes(self.deleted.until.next(), self.deleted.bytes, store.lessor())?;
        self.deleted.until = self.deleted.until.max(view.revision());
        Ok(self.deleted.bytes)
    }
}
