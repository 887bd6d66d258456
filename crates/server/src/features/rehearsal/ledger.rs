//! Keeps the obstacles that the rounds have found, and says when one comes or goes.
//!
//! *Invariants.* Every user may read a report, so it has no path and no text from a file. Those
//! go only to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use diagnosis::REHEARSAL;
use proto::quorate::v1::HistoryReport;

/// For how long a connection must have failed to count as an obstacle. A restart takes less.
const SUSPICION_TIME: Duration = Duration::from_secs(60);

/// The longest text in a report, which all members exchange.
const TEXT_CHARS_MAX: usize = 2_000;

/// What a round examines. Each has at most one obstacle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Concern {
    /// The configuration of the next start.
    Restart,
    /// The files of `NextStart`. That message shows them to a diagnosis, so they are only logged.
    Files,
    /// The name and the list of `--auto-join`.
    List,
    /// The connection and the login of `--auto-join`.
    Login,
    Names,
    Backup,
}

impl Concern {
    /// The subject of its report, and the message in the log.
    const fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Restart => ("restart", "this member could not start again with its settings"),
            Self::Files => ("files", "this member could not start again with its files"),
            Self::List => ("list", "auto-join could not rejoin after the loss of this disk"),
            Self::Login => ("login", "auto-join could not log in after the loss of this disk"),
            Self::Names => ("names", "members have the same name"),
            Self::Backup => ("backup", "no member continues the continuous backup"),
        }
    }
}

/// A lasting condition that will cause trouble later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Obstacle {
    pub(super) finding: String,
    pub(super) remedy: String,
    /// The full error, for the log.
    pub(super) error: String,
}

impl Obstacle {
    pub(super) fn new(finding: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { finding: finding.into(), remedy: remedy.into(), error: String::new() }
    }
}

/// What a round has found about one concern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Clear,
    /// A member that would have to answer is silent. The earlier verdict stands.
    Unknown,
    /// A connection has failed, which is an obstacle only if it lasts.
    Suspected(Obstacle),
    Blocked(Obstacle),
}

/// What the log must say.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Found(Obstacle),
    Gone,
}

impl Change {
    pub(super) fn log(&self, concern: Concern) {
        let (subject, message) = concern.texts();
        let Self::Found(Obstacle { finding, remedy, error }) = self else {
            let line = logging::info("the rehearsal no longer finds an obstacle");
            return line.field("subject", subject).emit();
        };
        let line = logging::warn(message).field("finding", finding).field("remedy", remedy);
        if error.is_empty() { line.emit() } else { line.field("error", error).emit() }
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    obstacles: BTreeMap<Concern, Obstacle>,
    /// Since when each round has ended in a suspicion.
    suspected: BTreeMap<Concern, Instant>,
    /// The concerns whose last verdict has decided nothing.
    open: BTreeSet<Concern>,
}

impl Ledger {
    pub(super) fn note(
        &mut self,
        concern: Concern,
        verdict: Verdict,
        now: Instant,
    ) -> Option<Change> {
        let since = self.suspected.remove(&concern).unwrap_or(now);
        self.open.remove(&concern);
        let obstacle = match verdict {
            Verdict::Clear => return self.obstacles.remove(&concern).map(|_| Change::Gone),
            Verdict::Unknown => None,
            Verdict::Suspected(obstacle) => {
                self.suspected.insert(concern, since);
                (now >= since + SUSPICION_TIME).then_some(obstacle)
            }
            Verdict::Blocked(obstacle) => Some(obstacle),
        };
        let Some(obstacle) = obstacle else {
            self.open.insert(concern);
            return None;
        };
        let earlier = self.obstacles.insert(concern, obstacle.clone());
        earlier.is_none_or(|it| it.finding != obstacle.finding).then_some(Change::Found(obstacle))
    }

    /// Whether another round should follow soon.
    pub(super) fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn reports(&self) -> Vec<HistoryReport> {
        let bounded = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect();
        let shown = self.obstacles.iter().filter(|(concern, _)| **concern != Concern::Files);
        let report = |(concern, obstacle): (&Concern, &Obstacle)| HistoryReport {
            witness: REHEARSAL.to_owned(),
            subject: concern.texts().0.to_owned(),
            is_advice: false,
            finding: bounded(&obstacle.finding),
            remedy: bounded(&obstacle.remedy),
        };
        shown.map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_connection_counts_only_if_it_lasts() {
        let (mut ledger, start) = (Ledger::default(), Instant::now());
        let obstacle = Obstacle::new("refused", "open the port");
        let suspected = || Verdict::Suspected(obstacle.clone());
        for (seconds, verdict, change, count) in [
            (0, suspected(), None, 0),
            (50, Verdict::Clear, None, 0),
            (70, suspected(), None, 0),
            (129, suspected(), None, 0),
            (130, suspected(), Some(Change::Found(obstacle.clone())), 1),
            (140, suspected(), None, 1),
            (150, Verdict::Unknown, None, 1),
            (160, Verdict::Clear, Some(Change::Gone), 0),
            (170, Verdict::Blocked(obstacle.clone()), Some(Change::Found(obstacle.clone())), 1),
        ] {
            let noted = ledger.note(Concern::Login, verdict, start + Duration::from_secs(seconds));
            assert_eq!((noted, ledger.reports().len()), (change, count), "after {seconds} s");
        }
    }
}
