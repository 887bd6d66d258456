//! Transfers leadership to a member that has a much lower latency to a quorum than the leader.
//!
//! ```text
//!  round-trip times ─► commit delay with each member as leader ─► one is much lower
//!                                                                 for long enough ─► transfer
//! ```
//!
//! A leader behind a slow link still sends heartbeats in time, so no other member campaigns, but
//! each write waits for that link. Only the round-trip time matters, whichever direction is slow.
//!
//! *Invariants.*
//! 1. Only a voter that reports its own round-trip times is chosen, so never an etcd member.
//! 2. A member makes no such transfer within [`COOLDOWN`] after making one, or after receiving
//!    leadership by a transfer.
//! 3. A leader that received leadership by a transfer, perhaps from an operator, keeps it until its
//!    delay has grown to [`TIMES_SHORTER`] times the initial delay.
//! 4. A member with a lower priority than the leader's is never chosen.
//!
//! *Absent.* Measuring round-trip times, which come as an input. This module measures only how long
//! each follower takes to acknowledge an append.
//!
//! *Contract.* None: etcd never moves its leader because of latency.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LogIndex, MemberId, Moment};
use proto::raftpb::{Message, MessageType};
use raft::quorum::Majority;
use raft::{Progress, ProgressState, Raft};

use crate::handover::hand_over;
use crate::input::RoundTrips;
use crate::priority::Priorities;

/// The factor by which another member's delay must be shorter than the leader's. Members spread
/// over continents differ by less, unless one is far from all others.
const TIMES_SHORTER: u32 = 2;

/// The smallest reduction of the delay that is worth an election.
const GAIN_MIN: Duration = Duration::from_millis(25);

/// The number of election timeouts during which every report must favor the other member.
const ELECTION_TIMEOUTS_MIN: u32 = 10;

/// The minimum number of reports that must favor the other member, for short election timeouts.
const REPORTS_MIN: u32 = 3;

/// The time after a leadership transfer during which latency causes no further transfer.
const COOLDOWN: Duration = Duration::from_secs(300);

/// A leadership transfer to a member with a lower latency to a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Relocation {
    /// The member that leadership is transferred to.
    pub to: MemberId,
    /// The time that the old leader needed to reach a quorum.
    pub delay: Duration,
    /// The estimated time that the new leader needs to reach a quorum.
    pub delay_there: Duration,
}

/// How long a follower takes to acknowledge an append.
#[derive(Debug, Default)]
struct AckTimer {
    /// The last index of the append that is being timed, and when the append was sent.
    waiting: Option<(LogIndex, Moment)>,
    /// A moving average that gives the newest sample half the weight, to adapt quickly.
    took: Option<Duration>,
}

/// For how long, and in how many reports, a member has had a lower delay than the leader.
#[derive(Debug)]
struct Better {
    since: Moment,
    reports: u32,
}

/// The leader's measurements for deciding whether another member should lead.
#[derive(Default)]
pub(crate) struct Placement {
    election: Duration,
    followers: BTreeMap<MemberId, AckTimer>,
    better: BTreeMap<MemberId, Better>,
    /// The commit index at the last report.
    committed: LogIndex,
    /// The earliest time for the next transfer.
    cooldown_until: Moment,
    /// The first delay that this leader measured, if it received leadership by a transfer.
    accepted_delay: Option<Duration>,
    /// The last transfer that was started, until the caller takes it.
    pub(crate) relocated: Option<Relocation>,
}

impl Placement {
    pub(crate) fn new(election: Duration, now: Moment) -> Self {
        Self { election, cooldown_until: now, ..Self::default() }
    }

    /// Discards all measurements after a change of leader.
    pub(crate) fn leader_changed(&mut self) {
        self.followers.clear();
        self.better.clear();
        self.committed = LogIndex(0);
        self.accepted_delay = None;
    }

    /// Blocks transfers for [`COOLDOWN`]. Called after any leadership transfer.
    pub(crate) fn start_cooldown(&mut self, now: Moment) {
        self.cooldown_until = now + COOLDOWN;
    }

    /// Starts timing an outgoing append with entries, unless one to that follower is being timed.
    pub(crate) fn sent(&mut self, message: &Message, now: Moment) {
        let Some(last) = message.entries.last() else { return };
        if message.r#type() == MessageType::MsgApp {
            let follower = self.followers.entry(MemberId(message.to())).or_default();
            follower.waiting.get_or_insert((LogIndex(last.index()), now));
        }
    }

    /// Records that a follower has acknowledged the entries up to `index`.
    pub(crate) fn acknowledged(&mut self, from: MemberId, index: LogIndex, now: Moment) {
        let Some(follower) = self.followers.get_mut(&from) else { return };
        if let Some((_, left)) = follower.waiting.take_if(|(last, _)| *last <= index) {
            let took = now - left;
            follower.took = Some(follower.took.map_or(took, |before| (before + took) / 2));
        }
    }

    /// A follower's recent time to acknowledge an append, or the current wait if that is longer.
    pub(crate) fn ack_time(&self, id: MemberId, now: Moment) -> Duration {
        self.followers.get(&id).map_or(Duration::ZERO, |follower| {
            let waits = follower.waiting.map_or(Duration::ZERO, |(_, left)| now - left);
            follower.took.unwrap_or_default().max(waits)
        })
    }

    /// Evaluates the round-trip times of all members, and transfers leadership if another member
    /// has had a much lower delay for long enough.
    pub(crate) fn judge(
        &mut self,
        raft: &mut Raft,
        reports: &[RoundTrips],
        priorities: &Priorities,
        now: Moment,
    ) {
        let of = |id: MemberId| reports.iter().find(|report| report.from == id);
        let delay = of(raft.id()).and_then(|report| quorum_delay(raft, report));
        let mut found = Vec::new();
        for report in reports.iter().filter(|report| report.from != raft.id()) {
            let there = self.delay_there(raft, report, of(raft.id()), now);
            // If the leader has no delay to a quorum, only its probes are failing: do nothing.
            if let (Some(here), Some(there)) = (delay, there)
                && here >= there * TIMES_SHORTER
                && here - there >= GAIN_MIN
                && priorities.allow(report.from)
            {
                found.push(Relocation { to: report.from, delay: here, delay_there: there });
            }
        }
        self.committed = raft.status().committed;
        self.better.retain(|id, _| found.iter().any(|one| one.to == *id));
        for one in &found {
            self.better.entry(one.to).or_insert(Better { since: now, reports: 0 }).reports += 1;
        }
        if now < self.cooldown_until {
            self.accepted_delay = self.accepted_delay.or(delay);
            return;
        }
        let is_accepted =
            self.accepted_delay.zip(delay).is_some_and(|(then, here)| here < then * TIMES_SHORTER);
        if is_accepted || raft.transferee().is_some() {
            return;
        }
        let is_lasting = |one: &&Relocation| {
            self.better.get(&one.to).is_some_and(|better| {
                better.reports >= REPORTS_MIN
                    && now - better.since >= self.election * ELECTION_TIMEOUTS_MIN
            })
        };
        let best = found.iter().filter(is_lasting).min_by_key(|one| (one.delay_there, one.to));
        if let Some(best) = best
            && hand_over(raft, &[best.to])
        {
            self.start_cooldown(now);
            self.relocated = Some(*best);
        }
    }

    /// Estimates the commit delay with the author of `report` as leader. Returns `None` if that
    /// member is not a caught-up voter, or if measurements are missing.
    fn delay_there(
        &self,
        raft: &Raft,
        report: &RoundTrips,
        own: Option<&RoundTrips>,
        now: Moment,
    ) -> Option<Duration> {
        let is_caught_up = |progress: &Progress| {
            progress.state == ProgressState::Replicate && progress.matched >= self.committed
        };
        if !raft.tracker().progress(report.from).is_some_and(is_caught_up) {
            return None;
        }
        let round_trip = own?.to.get(&report.from)?;
        // The acknowledgement time beyond the round trip is spent on the member's disk or CPU.
        let processing = self.ack_time(report.from, now).saturating_sub(*round_trip);
        Some(quorum_delay(raft, report)? + processing)
    }
}

/// The time that the author of `report` needs to reach a quorum, counting itself. Returns `None` if
/// it reaches no quorum or is not a voter.
fn quorum_delay(raft: &Raft, report: &RoundTrips) -> Option<Duration> {
    let voters = &raft.tracker().configuration().voters;
    let one = |voters: &Majority| {
        if voters.0.is_empty() {
            return Some(Duration::ZERO);
        }
        let round_trip = |id: &MemberId| match *id == report.from {
            true => Some(Duration::ZERO),
            false => report.to.get(id).copied(),
        };
        let mut round_trips: Vec<Duration> = voters.0.iter().filter_map(round_trip).collect();
        round_trips.sort_unstable();
        round_trips.get(voters.0.len() / 2).copied()
    };
    let (incoming, outgoing) = (one(&voters.incoming)?, one(&voters.outgoing)?);
    voters.contains(report.from).then(|| incoming.max(outgoing))
}
