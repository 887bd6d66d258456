//! Whether another member would lead better than this one, because it is nearer to a quorum.
//!
//! ```text
//!  round trips of all members ─► the delay of a commit under each ─► much less under another one,
//!                                                   report after report ─► leadership goes there
//! ```
//!
//! A leader behind a slow link still sends heartbeats in time, so no other member campaigns; but
//! each write waits for that link. The round trip counts, whichever direction is slow.
//!
//! *Invariants.*
//! 1. Only a voter that reports round trips of its own is chosen: no member of etcd does.
//! 2. No member hands over for this reason within [`REST`] of having done so, or of having been
//!    handed leadership.
//! 3. A leader that was handed leadership, perhaps by an operator, keeps it until its delay has
//!    become [`TIMES_SHORTER`] times what it was then.
//!
//! *Absent.* Measuring: round trips come as an input. Only how long a follower needs for an append
//! is measured here.
//!
//! *Contract.* None: etcd's leader stays.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LogIndex, MemberId, Moment};
use proto::raftpb::{Message, MessageType};
use raft::quorum::Majority;
use raft::{Progress, ProgressState, Raft};

use crate::handover::hand_over;

/// How many times shorter the delay must be elsewhere: members that are spread over continents
/// differ by less, unless one is apart from all others.
const TIMES_SHORTER: u32 = 2;

/// How much shorter it must be: less is not worth an election.
const GAIN_MIN: Duration = Duration::from_millis(25);

/// Election timeouts during which every report must say so.
const ELECTIONS: u32 = 10;

/// Reports that must say so, where elections are quick.
const REPORTS: u32 = 3;

/// How long leadership stays where it went.
const REST: Duration = Duration::from_secs(300);

/// The round trips between a member and others, as it has measured them lately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoundTrips {
    /// The member.
    pub from: MemberId,
    /// Those that respond.
    pub to: BTreeMap<MemberId, Duration>,
}

/// Leadership was given to a member that is better placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Relocation {
    /// That member.
    pub to: MemberId,
    /// How long a quorum took to respond to this one.
    pub delay: Duration,
    /// How long it takes to respond to that one.
    pub delay_there: Duration,
}

/// How long a follower takes to acknowledge an append.
#[derive(Debug, Default)]
struct Acknowledging {
    /// The last entry of the append that is being timed, and when that left.
    waiting: Option<(LogIndex, Moment)>,
    /// Smoothed, in halves: what was before the links changed is to be forgotten soon.
    took: Option<Duration>,
}

/// A member that is better placed.
#[derive(Debug)]
struct Better {
    since: Moment,
    reports: u32,
}

/// What a leader knows of where it stands.
pub(crate) struct Placement {
    election: Duration,
    followers: BTreeMap<MemberId, Acknowledging>,
    better: BTreeMap<MemberId, Better>,
    /// The commit index at the last report.
    committed: LogIndex,
    /// Until when leadership is not given away.
    rests_until: Moment,
    /// The first delay that this leader measured, if it was handed leadership.
    accepted_delay: Option<Duration>,
    /// What was done, until that is taken.
    pub(crate) relocated: Option<Relocation>,
}

impl Placement {
    pub(crate) const fn new(election: Duration, now: Moment) -> Self {
        Self {
            election,
            followers: BTreeMap::new(),
            better: BTreeMap::new(),
            committed: LogIndex(0),
            rests_until: now,
            accepted_delay: None,
            relocated: None,
        }
    }

    /// Another member leads, or this one in another term.
    pub(crate) fn leader_changed(&mut self) {
        self.followers.clear();
        self.better.clear();
        self.committed = LogIndex(0);
        self.accepted_delay = None;
    }

    /// Leadership moves, by whoever's wish.
    pub(crate) fn rest(&mut self, now: Moment) {
        self.rests_until = now + REST;
    }

    /// A message leaves: an append with entries is timed, if none is.
    pub(crate) fn sent(&mut self, message: &Message, now: Moment) {
        let Some(last) = message.entries.last() else { return };
        if message.r#type() == MessageType::MsgApp {
            let follower = self.followers.entry(MemberId(message.to())).or_default();
            follower.waiting.get_or_insert((LogIndex(last.index()), now));
        }
    }

    /// A follower has entries up to `index`.
    pub(crate) fn acknowledged(&mut self, from: MemberId, index: LogIndex, now: Moment) {
        let Some(follower) = self.followers.get_mut(&from) else { return };
        if let Some((_, left)) = follower.waiting.take_if(|(last, _)| *last <= index) {
            let took = now - left;
            follower.took = Some(follower.took.map_or(took, |before| (before + took) / 2));
        }
    }

    /// How long a follower has taken lately to acknowledge an append, or is taking now.
    pub(crate) fn ack_time(&self, id: MemberId, now: Moment) -> Duration {
        self.followers.get(&id).map_or(Duration::ZERO, |follower| {
            let waits = follower.waiting.map_or(Duration::ZERO, |(_, left)| now - left);
            follower.took.unwrap_or_default().max(waits)
        })
    }

    /// Judges the round trips of all members, this one included, and hands over when another one
    /// has been better placed for long enough.
    pub(crate) fn judge(&mut self, raft: &mut Raft, reports: &[RoundTrips], now: Moment) {
        let of = |id: MemberId| reports.iter().find(|report| report.from == id);
        let delay = of(raft.id()).and_then(|report| quorum_delay(raft, report));
        let mut found = Vec::new();
        for report in reports.iter().filter(|report| report.from != raft.id()) {
            let there = self.delay_there(raft, report, of(raft.id()), now);
            // When no quorum responds to this member, its own probes are what fails.
            if let (Some(here), Some(there)) = (delay, there)
                && here >= there * TIMES_SHORTER
                && here - there >= GAIN_MIN
            {
                found.push(Relocation { to: report.from, delay: here, delay_there: there });
            }
        }
        self.committed = raft.status().committed;
        self.better.retain(|id, _| found.iter().any(|one| one.to == *id));
        for one in &found {
            self.better.entry(one.to).or_insert(Better { since: now, reports: 0 }).reports += 1;
        }
        if now < self.rests_until {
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
                better.reports >= REPORTS && now - better.since >= self.election * ELECTIONS
            })
        };
        let best = found.iter().filter(is_lasting).min_by_key(|one| (one.delay_there, one.to));
        if let Some(best) = best
            && hand_over(raft, &[best.to])
        {
            self.rest(now);
            self.relocated = Some(*best);
        }
    }

    /// How long a commit would take if the member led that reports this; `None` when it must not
    /// lead, or is not known to do better.
    fn delay_there(
        &self,
        raft: &Raft,
        report: &RoundTrips,
        own: Option<&RoundTrips>,
        now: Moment,
    ) -> Option<Duration> {
        let has_all = |progress: &Progress| {
            progress.state == ProgressState::Replicate && progress.matched >= self.committed
        };
        if !raft.tracker().progress(report.from).is_some_and(has_all) {
            return None;
        }
        let way = own?.to.get(&report.from)?;
        // What is not the way is its disk, or its processor.
        let itself = self.ack_time(report.from, now).saturating_sub(*way);
        Some(quorum_delay(raft, report)? + itself)
    }
}

/// How long a member waits until a quorum has responded, itself included; `None` when none does, or
/// when it has no vote.
fn quorum_delay(raft: &Raft, report: &RoundTrips) -> Option<Duration> {
    let voters = &raft.tracker().configuration().voters;
    let one = |voters: &Majority| {
        if voters.0.is_empty() {
            return Some(Duration::ZERO);
        }
        let way = |id: &MemberId| match *id == report.from {
            true => Some(Duration::ZERO),
            false => report.to.get(id).copied(),
        };
        let mut ways: Vec<Duration> = voters.0.iter().filter_map(way).collect();
        ways.sort_unstable();
        ways.get(voters.0.len() / 2).copied()
    };
    let (incoming, outgoing) = (one(&voters.incoming)?, one(&voters.outgoing)?);
    voters.contains(report.from).then(|| incoming.max(outgoing))
}
