//! Collects the results of the rules.

use std::time::Duration;

use proto::quorate::v1::{Finding, RemedyCommand, RemedyStep};

use crate::Observed;

/// How urgent a finding is, the worst first.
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
    fn name(self) -> &'static str {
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

/// The results so far.
#[derive(Default)]
pub(crate) struct Report {
    /// The time since the Unix epoch.
    pub(crate) now: Duration,
    pub(crate) drafts: Vec<Draft>,
    pub(crate) unchecked: Vec<String>,
}

impl Report {
    pub(crate) fn add(&mut self, severity: Severity, kind: &str, summary: String) -> &mut Draft {
        let (kind, name) = (kind.to_owned(), severity.name().to_owned());
        let finding = Finding { kind, severity: name, summary, ..Finding::default() };
        let position = self.drafts.partition_point(|it| it.severity <= severity);
        self.drafts.insert(position, Draft { severity, finding });
        &mut self.drafts[position]
    }

    /// Notes that `what` was not checked on these members, if there are any.
    pub(crate) fn skip(&mut self, what: &str, members: &[&Observed], reason: &str) {
        if !members.is_empty() {
            self.unchecked.push(format!("{what} of {}: {reason}", names(members)));
        }
    }
}

/// A finding that a rule is writing.
pub(crate) struct Draft {
    severity: Severity,
    pub(crate) finding: Finding,
}

impl Draft {
    pub(crate) fn evidence(&mut self, text: String) -> &mut Self {
        self.finding.evidence.push(text);
        self
    }

    /// Adds a step that happens outside of the cluster's API.
    pub(crate) fn step(&mut self, text: &str) -> &mut Self {
        self.run(text, Vec::new())
    }

    /// Adds a step with its commands.
    pub(crate) fn run(&mut self, text: &str, commands: Vec<RemedyCommand>) -> &mut Self {
        self.finding.remedy.push(RemedyStep { text: text.to_owned(), commands });
        self
    }
}

pub(crate) fn names(members: &[&Observed]) -> String {
    members.iter().map(|it| it.name()).collect::<Vec<_>>().join(", ")
}
