//! Moves leadership to the healthy voter with the highest `--leader-priority`.
//!
//! ```text
//!  reported priorities ─┐
//!  each follower's log ─┴─► a voter of higher priority is healthy for long enough ─► transfer
//! ```
//!
//! *Invariants.*
//! 1. While all known priorities are the default, this module changes no decision and no message.
//! 2. A transfer for priority goes only to a strictly higher priority, and a transfer for latency
//!    never goes to a lower one, so the two cannot form a cycle.
//! 3. Each recent transfer to a member doubles the time for which it must be healthy.
//! 4. A leader that an operator chose makes no transfer for priority during that term.
//!
//! *Absent.* Asking the members for their priorities, which come as an input. The late campaign of
//! a member with [`Priority::Never`], which is [`Raft::delay_campaigns`].
//!
//! *Contract.* None; see decision 062.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

use base::{LogIndex, MemberId, Moment, Term};
use bytes::Bytes;
use proto::raftpb::Message;
use raft::{ProgressState, Raft};

use crate::handover::hand_over;
use crate::input::Candidacy;

/// The election timeouts that a member with [`Priority::Never`] waits in addition to its own
/// timeout. The other members get time for an election, and for another one after a split vote.
pub(crate) const NEVER_DELAY_TIMEOUTS: u32 = 2;

/// The election timeouts for which a member must be healthy before it receives leadership.
const HEALTHY_TIMEOUTS: u32 = 10;

/// A member counts as responsive if its last message is newer than the election timeout divided by
/// this number. That is about three heartbeat intervals by default.
const RESPONSIVE_DIVISOR: u32 = 3;

/// How often the required time of health doubles at most.
const DOUBLINGS_MAX: u32 = 6;

/// The election timeouts after a transfer until it no longer counts as recent. This is well above
/// the longest wait, so that waiting does not end the backoff.
const BACKOFF_TIMEOUTS: u32 = 3 * (HEALTHY_TIMEOUTS << DOUBLINGS_MAX);

/// The contexts of `MsgTimeoutNow`, which tell the next leader who started the transfer. etcd
/// neither sets nor reads them.
const BY_OPERATOR: &[u8] = b"operator";
const AUTOMATIC: &[u8] = b"automatic";

/// How much a member is preferred as the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// The member leads only while no other member can.
    Never,
    /// A higher level is preferred. The default is 0.
    Level(i32),
}

impl Default for Priority {
    fn default() -> Self {
        Self::Level(0)
    }
}

impl FromStr for Priority {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        if text == "never" { Ok(Self::Never) } else { text.parse().map(Self::Level) }
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Never => f.write_str("never"),
            Self::Level(level) => level.fmt(f),
        }
    }
}

/// A leadership transfer to a member with a higher priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PriorityTransfer {
    /// The member that leadership is transferred to.
    pub to: MemberId,
    /// The priority of the old leader.
    pub priority: Priority,
    /// The priority of the new leader.
    pub priority_there: Priority,
}

/// What this member knows about another member.
#[derive(Debug, Default)]
struct Peer {
    /// The last priority that the member reported, possibly in an earlier term.
    priority: Priority,
    /// Whether the member answered this leader's last poll, and said that it can lead.
    can_lead: bool,
    /// When the member's last message arrived.
    received_at: Option<Moment>,
    /// Whether the member was responsive at the last check; see [`RESPONSIVE_DIVISOR`].
    is_responsive: bool,
    /// Since when the member has passed every check of its health.
    healthy_since: Option<Moment>,
    /// The number of recent transfers between the two members. It counts as 0 from `reset_at` on.
    transfers: u32,
    reset_at: Moment,
}

impl Peer {
    fn recent_transfers(&self, now: Moment) -> u32 {
        if now < self.reset_at { self.transfers } else { 0 }
    }
}

/// A leadership that an operator gave to this member.
#[derive(Debug, Clone, Copy)]
struct Appointment {
    term: Term,
    /// Set if the former leader did not name the cause, as etcd never does. If that member stops
    /// answering before this time, the cause was its shutdown.
    doubt: Option<(MemberId, Moment)>,
}

/// The priorities and the health of the members, for choosing the next leader.
#[derive(Default)]
pub(crate) struct Priorities {
    pub(crate) own: Priority,
    election: Duration,
    peers: BTreeMap<MemberId, Peer>,
    /// The index that a healthy follower has stored. It was the leader's last index between one
    /// half and one whole election timeout ago.
    required: LogIndex,
    /// The next value of `required`, and when it takes effect.
    next_required: Option<(LogIndex, Moment)>,
    /// The target of the transfer in progress, if an operator asked for it.
    requested: Option<MemberId>,
    appointment: Option<Appointment>,
    /// The last transfer that was started, until the caller takes it.
    pub(crate) transferred: Option<PriorityTransfer>,
}

impl Priorities {
    pub(crate) fn new(election: Duration) -> Self {
        Self { election, ..Self::default() }
    }

    fn are_in_use(&self) -> bool {
        let mut all = self.peers.values().map(|peer| peer.priority).chain([self.own]);
        all.any(|priority| priority != Priority::default())
    }

    fn of(&self, id: MemberId) -> Priority {
        self.peers.get(&id).map(|peer| peer.priority).unwrap_or_default()
    }

    /// Whether leadership may move to `id` for another reason without being moved back.
    pub(crate) fn allow(&self, id: MemberId) -> bool {
        self.of(id) >= self.own
    }

    /// Orders the candidates of a transfer that must happen: healthy members first, among those the
    /// responsive ones, and then by priority. Equal candidates keep their order.
    pub(crate) fn rank(&self, mut candidates: Vec<MemberId>) -> Vec<MemberId> {
        if self.are_in_use() {
            candidates.sort_by_key(|id| {
                let healthy = self.peers.get(id).filter(|peer| peer.healthy_since.is_some());
                let is_responsive = healthy.is_some_and(|peer| peer.is_responsive);
                Reverse((healthy.is_some(), is_responsive, self.of(*id)))
            });
        }
        candidates
    }

    // ---- observations ----

    /// Discards the measurements of health after a change of leader.
    pub(crate) fn leader_changed(&mut self) {
        (self.next_required, self.requested) = (None, None);
        for peer in self.peers.values_mut() {
            (peer.can_lead, peer.healthy_since) = (false, None);
        }
    }

    /// Records the answers to a poll of all other members.
    pub(crate) fn note_reports(&mut self, raft: &Raft, reports: &[Candidacy], now: Moment) {
        self.peers.retain(|id, _| raft.tracker().progress(*id).is_some());
        for (id, _) in raft.tracker().members().filter(|(id, _)| *id != raft.id()) {
            let report = reports.iter().find(|report| report.from == id);
            let peer = self.peers.entry(id).or_default();
            peer.priority = report.map_or(peer.priority, |report| report.priority);
            peer.can_lead = report.is_some_and(|report| report.can_lead);
        }
        let is_silent = |id| reports.iter().all(|report| report.from != id);
        self.appointment
            .take_if(|it| it.doubt.is_some_and(|(former, until)| now < until && is_silent(former)));
    }

    pub(crate) fn note_message(&mut self, from: MemberId, now: Moment) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.received_at = Some(now);
        }
    }

    pub(crate) fn note_unreachable(&mut self, id: MemberId) {
        if let Some(peer) = self.peers.get_mut(&id) {
            (peer.received_at, peer.healthy_since) = (None, None);
        }
    }

    /// Restarts the wait for a member that announces its stop, which the last poll may not show.
    pub(crate) fn note_stop(&mut self, id: MemberId) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.healthy_since = None;
        }
    }

    /// Notes that an operator has asked for the transfer to `to`.
    pub(crate) fn note_request(&mut self, to: MemberId) {
        self.requested = Some(to);
    }

    /// Adds the cause of the transfer to an outgoing `MsgTimeoutNow`.
    pub(crate) fn label(&self, message: &mut Message) {
        if self.are_in_use() {
            let is_requested = self.requested == Some(MemberId(message.to()));
            let cause = if is_requested { BY_OPERATOR } else { AUTOMATIC };
            message.context = Some(Bytes::from_static(cause));
        }
    }

    /// Notes a `MsgTimeoutNow` before raft handles it.
    pub(crate) fn note_transfer(&mut self, raft: &Raft, message: &Message, now: Moment) {
        let (from, term) = (MemberId(message.from()), raft.status().term);
        if message.term() != term.0 || raft.tracker().progress(from).is_none() {
            return;
        }
        let appointed = |doubt| Some(Appointment { term: term.next(), doubt });
        self.appointment = match message.context() {
            BY_OPERATOR => appointed(None),
            AUTOMATIC => None,
            _ if self.own == Priority::Never => None,
            _ => appointed(Some((from, now + self.election * HEALTHY_TIMEOUTS))),
        };
        // The former leader had a reason to leave, so it must not get leadership back at once.
        let peer = self.peers.entry(from).or_default();
        peer.transfers = peer.recent_transfers(now).max(1);
        peer.reset_at = now + self.election * BACKOFF_TIMEOUTS;
    }

    /// Checks the health of all followers. The leader calls this on every tick.
    pub(crate) fn check_health(&mut self, raft: &Raft, now: Moment) {
        self.requested.take_if(|to| raft.transferee() != Some(*to));
        let last = raft.log().last().index;
        let (next, due) = self.next_required.unwrap_or((last, now));
        if now >= due {
            (self.required, self.next_required) = (next, Some((last, now + self.election / 2)));
        }
        for (id, peer) in &mut self.peers {
            let is_caught_up = raft.tracker().progress(*id).is_some_and(|progress| {
                !progress.is_learner
                    && progress.state == ProgressState::Replicate
                    && progress.matched >= self.required
            });
            let silence = peer.received_at.map_or(Duration::MAX, |at| now - at);
            peer.is_responsive = silence < self.election / RESPONSIVE_DIVISOR;
            let is_healthy = peer.can_lead && silence < self.election && is_caught_up;
            peer.healthy_since = is_healthy.then(|| peer.healthy_since.unwrap_or(now));
        }
    }

    // ---- the decision ----

    /// Transfers leadership if a voter with a higher priority has been healthy for long enough.
    pub(crate) fn hand_over_if_outranked(&mut self, raft: &mut Raft, now: Moment) {
        let is_appointed = self.appointment.is_some_and(|it| it.term == raft.status().term);
        if is_appointed || raft.transferee().is_some() {
            return;
        }
        let is_ready = |peer: &Peer| {
            peer.healthy_since.is_some_and(|since| now - since >= self.health_needed(peer, now))
        };
        let ready = self.peers.iter().filter(|(_, it)| it.priority > self.own && is_ready(it));
        // Among equals, prefer a member with which no transfer has been tried.
        let best = ready.max_by_key(|(_, it)| (it.priority, Reverse(it.recent_transfers(now))));
        let Some((&to, _)) = best else { return };
        if let Some(peer) = self.peers.get_mut(&to)
            && hand_over(raft, &[to])
        {
            peer.transfers = peer.recent_transfers(now).saturating_add(1);
            peer.reset_at = now + self.election * BACKOFF_TIMEOUTS;
            peer.healthy_since = None;
            self.transferred =
                Some(PriorityTransfer { to, priority: self.own, priority_there: peer.priority });
        }
    }

    /// The time for which `peer` must have been healthy.
    fn health_needed(&self, peer: &Peer, now: Moment) -> Duration {
        match peer.recent_transfers(now) {
            0 if self.own == Priority::Never => Duration::ZERO,
            count => {
                self.election * (HEALTHY_TIMEOUTS << count.saturating_sub(1).min(DOUBLINGS_MAX))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priorities_are_parsed_shown_and_ordered() {
        let texts = ["never", "-2147483648", "-1", "0", "7"];
        let parsed = texts.map(|text| text.parse::<Priority>().unwrap());
        assert!(parsed.is_sorted_by(|low, high| low < high));
        assert_eq!(parsed.map(|priority| priority.to_string()), texts);
        for text in ["", "high", "1.5", "2147483648"] {
            assert!(text.parse::<Priority>().is_err(), "{text}");
        }
    }
}
