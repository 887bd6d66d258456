//! Automatic recovery from a full space quota: decides when to disarm a member's `NOSPACE` alarm.
//!
//! The caller invokes [`Reclaimer::tick`] and [`Reclaimer::tick_removed`] every [`INTERVAL`], and
//! proposes the returned steps.
//!
//! *Invariants.*
//! 1. An alarm is disarmed only below `ROOM_PERCENT` of the quota, and at most once per compaction
//!    or `DISARM_INTERVAL`. etcd members measure the file size and so raise alarms at other times;
//!    this limit avoids fighting them.
//! 2. The alarm that the quota of a removed member has raised is disarmed by any member. If a
//!    remaining voter is full too, the next write raises that voter's alarm.
//!
//! *Absent.* Alarms of other members of the cluster, and those that a client has raised.
//! Compactions: being full discards no history, unless [`super::when_full`] is enabled.

use std::time::Duration;

use base::{MemberId, Moment, Revision};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType, InternalRaftRequest, RequestHeader};
use store::Shared;
use store::schema::QUOTA_AUTHOR;

/// How often [`Reclaimer::tick`] must be called.
pub const INTERVAL: Duration = Duration::from_millis(500);
/// The minimum time between disarming one alarm and the next.
const DISARM_INTERVAL: Duration = Duration::from_secs(60);
/// The time after which a step that had no effect is proposed again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The percentage of the quota below which the alarm may be disarmed.
pub(super) const ROOM_PERCENT: u64 = 90;

/// The space usage of a member whose alarm is active.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    /// The bytes that count against the quota.
    pub used_bytes: u64,
    /// The quota; `None` if it is disabled.
    pub quota_bytes: Option<u64>,
    /// The revision of the last compaction.
    pub compacted: Revision,
}

impl Space {
    fn has_room(&self) -> bool {
        self.quota_bytes.is_none_or(|quota| self.used_bytes < quota / 100 * ROOM_PERCENT)
    }
}

/// A recovery step to propose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Disarm the alarm.
    Disarm,
    /// Disarm the alarm of this member, which was removed.
    DisarmRemoved(MemberId),
}

impl Step {
    /// The request that `member` proposes for this step.
    pub fn request(self, member: MemberId) -> InternalRaftRequest {
        match self {
            Self::Disarm => alarm_request(AlarmAction::Deactivate, member),
            Self::DisarmRemoved(removed) => alarm_request(AlarmAction::Deactivate, removed),
        }
    }
}

/// The entry with which `member` raises or disarms its own `NOSPACE` alarm. Its author says so.
pub fn alarm_request(action: AlarmAction, member: MemberId) -> InternalRaftRequest {
    let (action, alarm) = (action as i32, AlarmType::Nospace as i32);
    let alarm = Some(AlarmRequest { action, member_id: member.get(), alarm });
    let header = Some(RequestHeader { username: QUOTA_AUTHOR.to_owned(), ..Default::default() });
    InternalRaftRequest { header, alarm, ..InternalRaftRequest::default() }
}

/// Decides the recovery steps for one member's alarm.
#[derive(Debug, Clone, Default)]
pub struct Reclaimer {
    /// Whether there was room at the last tick. Disarming waits for a second tick with room,
    /// because a request to raise the alarm may still be in flight at the first.
    had_room: bool,
    /// When disarming the active alarm was last proposed.
    requested: Option<Moment>,
    disarmed: Option<Moment>,
    /// The compaction revision when disarming was last proposed.
    disarmed_after: Revision,
    /// When disarming the alarm of a removed member was last proposed, and for which member.
    removed: Option<(Moment, MemberId)>,
}

impl Reclaimer {
    /// Returns the step for the quota alarm of a `removed` member, if there is one and it is due.
    pub fn tick_removed(&mut self, now: Moment, removed: Option<MemberId>) -> Option<Step> {
        let id = removed?;
        let is_due =
            self.removed.is_none_or(|(at, it)| it != id || now.since(at) >= RETRY_INTERVAL);
        is_due.then(|| {
            self.removed = Some((now, id));
            Step::DisarmRemoved(id)
        })
    }

    /// Returns the next step, if one is due. `space` is `None` unless this member's quota alarm is
    /// active.
    pub fn tick(&mut self, now: Moment, space: Option<Space>) -> Option<Step> {
        let had_room = std::mem::take(&mut self.had_room);
        let Some(space) = space else {
            self.disarmed = self.requested.take().or(self.disarmed);
            return None;
        };
        if !space.has_room() {
            return None;
        }
        self.had_room = true;
        self.disarmed.take_if(|_| space.compacted > self.disarmed_after);
        let is_due = self.disarmed.is_none_or(|at| now.since(at) >= DISARM_INTERVAL)
            && self.requested.is_none_or(|at| now.since(at) >= RETRY_INTERVAL);
        (had_room && is_due).then(|| {
            (self.requested, self.disarmed_after) = (Some(now), space.compacted);
            Step::Disarm
        })
    }
}

/// Without a saved revision, an alarm found at startup is attributed to the quota if the database
/// file has reached this percentage of the quota. etcd's data directories never have a saved
/// revision.
const FULL_PERCENT: u64 = 90;

/// Tracks this member's `NOSPACE` alarm if the quota raised it, not if a client did. The store
/// records who raised an alarm and when, but etcd does not. So the caller also saves
/// [`Self::raised_at`] in a file.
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

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: Space =
        Space { used_bytes: 1_000, quota_bytes: Some(1_000), compacted: Revision(1) };
    const ROOMY: Space = Space { used_bytes: 899, ..FULL };

    /// Feeds one element of `spaces` per tick, and returns each step with its tick number.
    fn steps(spaces: impl IntoIterator<Item = Option<Space>>) -> Vec<(u32, Step)> {
        let mut reclaimer = Reclaimer::default();
        let ticks = (0..).zip(spaces);
        let step = |(tick, space)| {
            let now = Moment::default() + INTERVAL * tick;
            reclaimer.tick(now, space).map(|step| (tick, step))
        };
        ticks.filter_map(step).collect()
    }

    #[test]
    fn alarms_are_disarmed_at_most_once_a_minute_or_compaction() {
        let begin = [Some(FULL), Some(ROOMY), Some(FULL), Some(ROOMY), Some(ROOMY), None];
        let rest = std::iter::repeat_n(Some(ROOMY), 125);
        let found = steps(begin.into_iter().chain(rest));
        assert_eq!(found, [(4, Step::Disarm), (124, Step::Disarm)]);
        let compacted = [Some(Space { compacted: Revision(3), ..ROOMY }); 2];
        assert_eq!(steps(begin.into_iter().chain(compacted))[1], (7, Step::Disarm));
    }

    #[test]
    fn a_step_without_effect_is_repeated() {
        assert_eq!(steps([Some(ROOMY); 12]), [(1, Step::Disarm), (11, Step::Disarm)]);
    }

    #[test]
    fn the_alarm_of_each_removed_member_is_disarmed_until_it_is_gone() {
        let mut reclaimer = Reclaimer::default();
        let alarmed = [None].into_iter().chain([Some(7); 11]).chain([Some(8), None]);
        let steps = (0..).zip(alarmed).filter_map(|(tick, id)| {
            let now = Moment::default() + INTERVAL * tick;
            reclaimer.tick_removed(now, id.map(MemberId)).map(|step| (tick, step))
        });
        let disarm = |id| Step::DisarmRemoved(MemberId(id));
        assert_eq!(Vec::from_iter(steps), [(1, disarm(7)), (11, disarm(7)), (12, disarm(8))]);
    }

    #[test]
    fn the_alarm_stays_at_ninety_percent_of_the_quota() {
        let used = |used_bytes| [Some(Space { used_bytes, ..FULL }); 3];
        assert_eq!(steps(used(900)), []);
        assert_eq!(steps(used(899)).len(), 1);
        assert_eq!(steps([Some(Space { quota_bytes: None, ..FULL }); 3]).len(), 1);
        assert_eq!(steps([None; 9]), []);
    }
}
