//! The rules: who succeeds a leader, for which causes, and after how long.

use std::cmp::Reverse;
use std::time::Duration;

use base::mutant;

use super::Priority;
use super::health::Candidate;

/// The smallest difference in latency that matters.
const LATENCY_STEP: Duration = Duration::from_millis(25);

/// Members notice that another one has failed up to this far apart, whatever the election timeout.
/// Until then, one of them only seems to reach more voters.
const EVIDENCE_MIN: Duration = Duration::from_secs(5);

/// How often the back-off doubles a wait at most.
const DOUBLINGS_MAX: u32 = 6;

/// Why a leader transfers leadership. The pairs are the leader's value and the successor's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum Cause {
    /// An operator has asked for the transfer.
    Operator,
    /// The leader is about to stop.
    Stop,
    /// The leader is about to be removed from the cluster.
    Removal,
    /// The leader's database is damaged.
    Damage,
    /// The leader's disk has stalled, while those of a quorum work.
    Stall,
    /// The successor reaches more voters.
    Reach(usize, usize),
    /// The successor has a higher priority.
    Priority(Priority, Priority),
}

impl Cause {
    pub(super) fn must_leave(self) -> bool {
        matches!(self, Self::Stop | Self::Removal | Self::Damage | Self::Stall)
    }

    /// How long the cause must last, after `recent` automatic transfers from this member.
    pub(super) fn wait(self, recent: u32, election: Duration) -> Duration {
        let doublings = recent.min(DOUBLINGS_MAX);
        match self {
            Self::Priority(Priority::Never, _) if recent == 0 => Duration::ZERO,
            Self::Priority(..) => election * (10 << doublings),
            Self::Reach(..) => EVIDENCE_MIN.max(election * (3 << doublings)),
            _ => election * doublings.min(1),
        }
    }
}

/// Chooses the best of these candidates.
pub(super) fn successor(candidates: impl IntoIterator<Item = Candidate>) -> Option<Candidate> {
    candidates.into_iter().max_by_key(|it| {
        let delay = it.latency.map_or(it.ack_time, |latency| latency + it.disk_time);
        let steps = delay.as_millis() / LATENCY_STEP.as_millis();
        (it.fitness, it.reach.0, it.priority, Reverse(steps), it.matched, Reverse(it.id))
    })
}

/// The ways in which `other` is clearly better than the leader. Each requires that `other` is no
/// worse in the earlier ways, so transfers cannot form a cycle.
///
/// Latency is not among them: the traffic of leading fills the queues of whichever member leads.
pub(super) fn advantages(own: &Candidate, other: &Candidate) -> impl Iterator<Item = Cause> {
    let is_comparable = own.has_reported && other.has_reported && other.reach.1 >= own.reach.0;
    let reaches_more = other.reach.0 > own.reach.1;
    mutant!(YieldToLatency, let reaches_more = reaches_more
        || own.latency > other.latency.map(|latency| latency + LATENCY_STEP.max(latency)));
    let causes = [
        reaches_more.then_some(Cause::Reach(own.reach.1, other.reach.0)),
        (other.priority > own.priority).then_some(Cause::Priority(own.priority, other.priority)),
    ];
    causes.into_iter().flatten().filter(move |_| is_comparable)
}

/// Whether a quorum of other members has stored entries that the leader has not, three times as
/// fast. Equal disks can differ by a factor of two, when a write waits for the previous one.
pub(super) fn stalls_alone(own: &Candidate, others: &[Candidate], voters: usize) -> bool {
    let is_faster = |it: &&Candidate| it.matched > own.matched && it.ack_time * 3 <= own.ack_time;
    others.iter().filter(is_faster).count() > voters / 2
}
