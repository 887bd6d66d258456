//! Tracks the alarm that this member's quota has raised.
//!
//! The store records who raised an alarm and when, but etcd does not. For its sake the caller
//! also saves [`QuotaAlarm::raised_at`] in a file.

use base::{MemberId, Revision};
use store::Shared;

use super::Space;

/// Without a saved revision, an alarm found at startup is attributed to the quota if the database
/// file has reached this percentage of the quota. etcd's data directories never have a saved
/// revision.
const FULL_PERCENT: u64 = 90;

/// Tracks this member's `NOSPACE` alarm if the quota raised it, not if a client did.
#[derive(Debug)]
pub struct QuotaAlarm {
    member: MemberId,
    /// The revision of an alarm that was raised before this process started and is still active.
    inherited: Option<Revision>,
    raised_at: Option<Revision>,
}

impl QuotaAlarm {
    /// Creates the tracker. `saved` is the last [`Self::raised_at`] of the previous process.
    pub fn new(store: &Shared, member: MemberId, saved: Option<Revision>) -> Self {
        let is_full =
            store.quota().is_some_and(|quota| store.db_size() >= quota / 100 * FULL_PERCENT);
        let inherited = saved.or(is_full.then(|| store.revision()));
        Self { member, inherited, raised_at: saved }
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
    pub fn update(&mut self, store: &Shared) -> Option<Space> {
        let is_active = store.has_space_alarm(self.member);
        self.inherited = self.inherited.filter(|_| is_active);
        self.raised_at = store.quota_alarm(self.member).or(self.inherited);
        self.raised_at.filter(|_| is_active).map(|_| Space {
            used_bytes: store.used_bytes(),
            quota_bytes: store.quota(),
            compacted: store.view().compact_revision(),
        })
    }
}
