//! What a check is, and how it can end.
//!
//! *Invariants.* A check has no output but its [`Outcome`]. Measurements that can be missing are
//! `Result`s with the error [`NotChecked`], so `?` ends the check with the reason.

use proto::quorate::v1::Finding;

use crate::remedy::Remedy;
use crate::text::names;
use crate::{Observed, Summary};

/// Passed, failed, or not checked.
pub(crate) type Outcome = Result<Verdict, NotChecked>;

/// The result of a check that had its measurements.
pub(crate) enum Verdict {
    Passed,
    Failed(Problem),
}

/// Why a measurement is missing, in printable words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotChecked(pub String);

impl From<&str> for NotChecked {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

/// Why a check has failed, and what to do.
pub(crate) struct Problem {
    pub(crate) severity: Severity,
    pub(crate) kind: &'static str,
    pub(crate) summary: String,
    pub(crate) evidence: Vec<String>,
    pub(crate) remedy: Remedy,
    /// The main evidence.
    pub(crate) cause: String,
    /// Its name among causes and symptoms. That is its kind, unless the kind is too broad.
    pub(crate) topic: &'static str,
    /// The IDs of the members that it is about. Empty if it is about the whole cluster.
    pub(crate) members: Vec<u64>,
    /// Whether it may be going on.
    pub(crate) is_current: bool,
}

impl Problem {
    /// A current problem of the whole cluster, whose first evidence is the main one.
    pub(crate) fn new(
        severity: Severity,
        kind: &'static str,
        summary: impl Into<String>,
        evidence: impl IntoIterator<Item = String>,
        remedy: Remedy,
    ) -> Self {
        let (summary, evidence) = (summary.into(), Vec::from_iter(evidence));
        let (cause, members) = (evidence.first().cloned().unwrap_or_default(), Vec::new());
        let (topic, is_current) = (kind, true);
        Self { severity, kind, summary, evidence, remedy, cause, topic, members, is_current }
    }

    pub(crate) fn about(self, members: &[&Observed]) -> Self {
        Self { members: members.iter().map(|it| it.id()).collect(), ..self }
    }
}

impl From<Problem> for Outcome {
    fn from(problem: Problem) -> Self {
        Ok(Verdict::Failed(problem))
    }
}

/// How urgent a problem is, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// Requests fail or data is at risk, now or very soon.
    Critical,
    /// The cluster works, but needs action.
    Warning,
    /// The state may be intended.
    Advice,
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Advice => "advice",
        }
    }
}

/// Whether a finding is more than advice.
pub fn needs_action(finding: &Finding) -> bool {
    finding.severity != Severity::Advice.name()
}

/// Whether a finding comes from the members' records or counters.
pub fn is_recent_trouble(finding: &Finding) -> bool {
    finding.kind.starts_with("recent-")
}

/// The outcome of a failed check.
pub(crate) fn fail(
    severity: Severity,
    kind: &'static str,
    summary: impl Into<String>,
    evidence: impl IntoIterator<Item = String>,
    remedy: Remedy,
) -> Outcome {
    Problem::new(severity, kind, summary, evidence, remedy).into()
}

/// The outcome of a check that has found nothing. It has passed only if it knew all members, and
/// had the measurement of each.
pub(crate) fn pass_if_all<'a, T>(
    cluster: &'a Summary,
    measurement: impl Fn(&'a Observed) -> Result<T, NotChecked>,
) -> Outcome {
    cluster.require_list()?;
    let missing = cluster.members.iter().filter_map(|it| Some((measurement(it).err()?, it)));
    explain(missing).map_or(Ok(Verdict::Passed), Err)
}

/// Joins the reasons of several members into one. `None` if there are none.
pub(crate) fn explain<'a>(
    missing: impl IntoIterator<Item = (NotChecked, &'a Observed)>,
) -> Option<NotChecked> {
    let describe = |(NotChecked(why), all): (_, Vec<_>)| format!("{}: {why}", names(&all));
    let reasons = Vec::from_iter(group(missing).into_iter().map(describe));
    (!reasons.is_empty()).then(|| NotChecked(reasons.join("; ")))
}

/// Groups values by their keys, in the order in which the keys first occur.
pub(crate) fn group<K: PartialEq, V>(all: impl IntoIterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in all {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}
