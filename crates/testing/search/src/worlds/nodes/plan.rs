//! The description of a world of nodes: its settings, its first state and its bounds.

use std::fmt;
use std::time::Duration;

use node::Finder;

use super::workers::Worker;

/// The time that [`Action::Wait`] lets pass. It is the interval at which a damaged member asks for
/// a database, and longer than the time that a new leader adds to each lease.
pub(super) const WAIT: Duration = Duration::from_secs(3);

/// An event that may happen only a limited number of times. The numbers are member IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Put(u64),
    Grant(u64),
    Revoke(u64),
    AddLearner(u64),
    /// Possible if the member believes that it leads. Other members refuse at once.
    Renew(u64),
    /// As for a renewal.
    QueryTtl(u64),
    /// The first member wins an election with the vote of the second. The third hears nothing.
    Elect(u64, u64),
    /// All clocks advance by [`WAIT`]. Each member notices that at its next event.
    Wait,
    /// Any one message that could arrive next is lost.
    Lose,
    CommitDatabase(u64),
    Damage(u64, Finder),
    Restart(u64),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(at) => write!(f, "put at {at}"),
            Self::Grant(at) => write!(f, "grant at {at}"),
            Self::Revoke(at) => write!(f, "revoke at {at}"),
            Self::AddLearner(at) => write!(f, "add a learner at {at}"),
            Self::Renew(at) => write!(f, "renew at {at}"),
            Self::QueryTtl(at) => write!(f, "query the TTL at {at}"),
            Self::Elect(candidate, voter) => write!(f, "{voter} elects {candidate}"),
            Self::Wait => write!(f, "wait {WAIT:?}"),
            Self::Lose => write!(f, "lose a message"),
            Self::CommitDatabase(at) => write!(f, "commit the database of {at}"),
            Self::Damage(at, finder) => write!(f, "damage {at} for {finder:?}"),
            Self::Restart(at) => write!(f, "restart {at}"),
        }
    }
}

/// A step on the way to the first state.
#[derive(Debug, Clone, Copy)]
pub(super) enum Preparation {
    Do(Action),
    /// All messages arrive, and all workers finish.
    Settle,
    /// The same, but the messages to this member are lost.
    SettleWithout(u64),
}

/// A world of three members. It begins with member 1 as the leader, followed by `prepare`.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) prepare: Vec<Preparation>,
    /// Groups of actions, each with the number of times that one of its actions may happen.
    pub(super) budgets: Vec<(u8, Vec<Action>)>,
    /// The workers that take a step for each effect. All others execute their effects at once.
    pub(super) slow: Vec<(u64, Worker)>,
    /// The pairs of members that exchange only votes after the preparation.
    pub(super) cut: Vec<[u64; 2]>,
    /// Whether a leader's request to take over is lost, as if its link were cut.
    pub(super) loses_transfers: bool,
    /// Whether one step delivers all ordered messages of a link, instead of the first.
    pub(super) delivers_bursts: bool,
    /// With 100 ms, [`WAIT`] is a pause of three election timeouts. With [`WAIT`], it is one tick.
    pub(super) heartbeat: Duration,
    pub(super) has_checkpoints: bool,
    /// Whether a member that lags needs a snapshot.
    pub(super) drops_applied_entries: bool,
    /// Whether the cluster must recover by itself from every state in which it rests.
    pub(super) recovers: bool,
    pub(super) situations: Vec<&'static str>,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            prepare: Vec::new(),
            budgets: Vec::new(),
            slow: Vec::new(),
            cut: Vec::new(),
            loses_transfers: false,
            delivers_bursts: false,
            heartbeat: WAIT,
            has_checkpoints: false,
            drops_applied_entries: false,
            recovers: false,
            situations: Vec::new(),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3 nodes")?;
        for (times, actions) in self.budgets.iter().filter(|(times, _)| *times > 0) {
            let actions: Vec<_> = actions.iter().map(ToString::to_string).collect();
            write!(f, "; {times} x ({})", actions.join(" | "))?;
        }
        self.slow.iter().try_for_each(|(at, worker)| write!(f, "; slow {worker:?} at {at}"))?;
        self.cut.iter().try_for_each(|[one, other]| write!(f, "; link {one}-{other} is cut"))?;
        if self.loses_transfers {
            write!(f, "; requests to take over are lost")?;
        }
        if self.delivers_bursts { write!(f, "; bursts") } else { Ok(()) }
    }
}
