//! Transfers leadership away from a leader whose disk has stalled while the others' disks work.
//!
//! Such a leader still sends heartbeats, so no other member campaigns, but it applies nothing and
//! answers no client. Time is counted in ticks that this member saw pass, so that a suspended
//! process is not mistaken for a stalled disk.
//!
//! *Invariants.*
//! 1. A transfer needs evidence that it helps: a quorum of other members has stored entries that
//!    this member has not, and at least [`TIMES_FASTER`] times faster.
//! 2. Each recent transfer from or to this member doubles the stall that it tolerates. While lease
//!    renewals wait for the disk, it tolerates at most two election timeouts.
//!
//! *Contract.* None; see decision 007.

use std::time::Duration;

use base::{MemberId, Moment};
use raft::Raft;
use raft::quorum::Majority;

use crate::handover::{active_by_log_length, hand_over};
use crate::placement::Placement;
use crate::priority::Priorities;

/// How many times faster the other members must be. Equal disks can differ by a factor of two, when
/// a write has to wait for the previous write.
const TIMES_FASTER: u32 = 3;

/// The tolerated stall starts at one election timeout, and doubles at most this many times.
const DOUBLINGS_MAX: u32 = 3;

/// The limit while renewals wait. etcd replaces a stalled leader within two election timeouts.
const URGENT_DOUBLINGS_MAX: u32 = 1;

/// The time after the last transfer at which the tolerated stall returns to one election timeout.
const BACKOFF_RESET: Duration = Duration::from_secs(300);

/// Detects a log worker that does not respond.
#[derive(Default)]
pub(crate) struct Stall {
    heartbeat: Duration,
    election_ticks: u32,
    /// Consecutive whole ticks during which a receipt from the log worker was outstanding and none
    /// came. The tick during which a write begins does not count.
    ticks: u32,
    /// Whether a receipt was outstanding at the last tick.
    was_due: bool,
    /// The number of receipts from the log worker as of the last tick.
    reports: u64,
    /// The number of recent transfers. It counts as 0 from `reset_at` on.
    doublings: u32,
    reset_at: Moment,
    /// How often this member handed over because of a stall.
    pub(crate) handed_over: u64,
}

impl Stall {
    pub(crate) fn new(heartbeat: Duration, election_ticks: u32) -> Self {
        Self { heartbeat, election_ticks, ..Self::default() }
    }

    /// Notes that leadership is transferred from or to this member.
    pub(crate) fn back_off(&mut self, now: Moment) {
        self.doublings = DOUBLINGS_MAX.min(self.doublings_at(now) + 1);
        (self.ticks, self.reset_at) = (0, now + BACKOFF_RESET);
    }

    fn doublings_at(&self, now: Moment) -> u32 {
        if now < self.reset_at { self.doublings } else { 0 }
    }

    /// Whether a receipt has been outstanding for a whole tick. `reports` is the current number of
    /// receipts from the log worker.
    pub(crate) fn is_waiting(&self, reports: u64) -> bool {
        self.ticks > 0 && reports == self.reports
    }

    /// The whole ticks for which the current log write has been outstanding.
    pub(crate) fn ticks(&self) -> u32 {
        self.ticks
    }

    /// The same as [`Self::ticks`], as a duration.
    pub(crate) fn duration(&self) -> Duration {
        self.heartbeat * self.ticks
    }

    /// Counts a tick. `reports` is the number of receipts so far, and `is_due` says whether another
    /// receipt is outstanding.
    pub(crate) fn tick(&mut self, reports: u64, is_due: bool) {
        let is_stalled = self.was_due && reports == self.reports;
        self.ticks = if is_stalled { self.ticks.saturating_add(1) } else { 0 };
        (self.reports, self.was_due) = (reports, is_due);
    }

    /// Transfers leadership if the stall is long enough and others are faster. `is_urgent` says
    /// that lease renewals wait for the disk.
    pub(crate) fn hand_over_if_stalled(
        &mut self,
        raft: &mut Raft,
        placement: &Placement,
        priorities: &Priorities,
        is_urgent: bool,
        now: Moment,
    ) {
        let doublings_max = if is_urgent { URGENT_DOUBLINGS_MAX } else { DOUBLINGS_MAX };
        if self.ticks < self.election_ticks << self.doublings_at(now).min(doublings_max) {
            return;
        }
        let ack_time_max = self.duration() / TIMES_FASTER;
        let Some(own) = raft.tracker().progress(raft.id()) else { return };
        let faster = active_by_log_length(raft, |id, other| {
            other.matched > own.matched && placement.ack_time(id, now) <= ack_time_max
        });
        if is_quorum(raft, &faster) && hand_over(raft, &priorities.rank(faster)) {
            self.handed_over += 1;
            self.back_off(now);
        }
    }
}

/// Whether `members` are a majority of the voters.
pub(crate) fn is_quorum(raft: &Raft, members: &[MemberId]) -> bool {
    let is_majority = |voters: &Majority| {
        let present = voters.0.iter().filter(|id| members.contains(id)).count();
        voters.0.is_empty() || present > voters.0.len() / 2
    };
    let voters = &raft.tracker().configuration().voters;
    is_majority(&voters.incoming) && is_majority(&voters.outgoing)
}
