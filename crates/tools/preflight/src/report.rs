//! The findings of a run, the verdict that follows from them, and their text and JSON forms.

use std::fmt::{self, Display};

use serde::Serialize;

/// What a finding means for the migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    /// A fact that needs no action.
    Info,
    /// A check does not apply to the given input. This does not affect the verdict.
    Skipped,
    /// The migration works, but the operator should know this.
    Warning,
    /// A check that the verdict depends on could not be made.
    Unchecked,
    /// Quorate would not run, or replacing a member would harm the cluster.
    Blocked,
}

/// The subject of a finding. Scripts may rely on the names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Topic {
    Settings,
    Directory,
    V2,
    Tls,
    Cluster,
    Alarm,
    Downgrade,
    Version,
}

/// The overall result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    Ready,
    Blocked,
    Unchecked,
}

impl Verdict {
    pub(crate) const fn exit_code(self) -> u8 {
        match self {
            Self::Ready => 0,
            Self::Blocked => 1,
            Self::Unchecked => 2,
        }
    }
}

/// How the members of a cluster are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Procedure {
    InPlace,
    AllStopped,
    UpgradeFirst,
    DowngradeFirst,
}

impl Procedure {
    const fn name(self) -> &'static str {
        match self {
            Self::InPlace => "in-place",
            Self::AllStopped => "all-stopped",
            Self::UpgradeFirst => "upgrade-first",
            Self::DowngradeFirst => "downgrade-first",
        }
    }

    const fn steps(self) -> &'static str {
        match self {
            Self::InPlace => {
                "Save a snapshot. On one member at a time, the leader last, stop etcd and start \
                 Quorate with the same settings."
            }
            Self::AllStopped => {
                "Remove members that are down for good, save a snapshot, stop etcd on all members, \
                 and then start Quorate on all of them. To avoid the downtime, first upgrade to \
                 etcd 3.5 and delete any v2 keys."
            }
            Self::UpgradeFirst => "Finish the upgrade to etcd 3.5, and then check again.",
            Self::DowngradeFirst => "Downgrade the cluster, and then check again.",
        }
    }
}

/// The result of one check.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    pub(crate) level: Level,
    pub(crate) topic: Topic,
    pub(crate) message: String,
    /// What the operator should do; empty for [`Level::Info`].
    pub(crate) remedy: String,
}

/// The findings in the order of the checks, and the procedure that applies.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) findings: Vec<Finding>,
    pub(crate) procedure: Option<Procedure>,
}

impl Report {
    /// Adds a finding, unless another check has already made the same one.
    pub(crate) fn add(&mut self, level: Level, topic: Topic, message: impl Display, remedy: &str) {
        let message = message.to_string().replace('\n', "; ");
        let finding = Finding { level, topic, message, remedy: remedy.to_owned() };
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    pub(crate) fn info(&mut self, topic: Topic, message: impl Display) {
        self.add(Level::Info, topic, message, "");
    }

    pub(crate) fn skipped(&mut self, topic: Topic, message: impl Display, remedy: &str) {
        self.add(Level::Skipped, topic, message, remedy);
    }

    pub(crate) fn warning(&mut self, topic: Topic, message: impl Display, remedy: &str) {
        self.add(Level::Warning, topic, message, remedy);
    }

    pub(crate) fn unchecked(&mut self, topic: Topic, message: impl Display, remedy: &str) {
        self.add(Level::Unchecked, topic, message, remedy);
    }

    pub(crate) fn blocked(&mut self, topic: Topic, message: impl Display, remedy: &str) {
        self.add(Level::Blocked, topic, message, remedy);
    }

    /// Adds an error with which the server would refuse to start. A file that this user may not
    /// read proves nothing, because the server may run as another user.
    pub(crate) fn refused(&mut self, topic: Topic, error: impl Display, remedy: &str) {
        let message = error.to_string();
        if message.to_lowercase().contains("permission denied") {
            self.unchecked(topic, message, "Run this command as root or as the member's user.");
        } else {
            self.blocked(topic, message, remedy);
        }
    }

    /// Adds an alarm of the cluster, by its name.
    pub(crate) fn alarm(&mut self, name: &str) {
        if name == "NOSPACE" {
            let remedy = "Compact and defragment, or raise --quota-backend-bytes; then run \
                          `etcdctl alarm disarm`.";
            self.warning(Topic::Alarm, "the NOSPACE alarm is raised, so writes fail", remedy);
        } else {
            let remedy = "Replace the member that `etcdctl alarm list` names; then run `etcdctl \
                          alarm disarm`.";
            self.blocked(Topic::Alarm, format!("the {name} alarm is raised"), remedy);
        }
    }

    /// Adds a downgrade that is in progress.
    pub(crate) fn downgrade(&mut self, target: &str) {
        if store::Version::parse(target).is_some_and(|it| it.pair() >= base::etcd::LINE) {
            return self.info(Topic::Downgrade, format!("a downgrade to {target} is in progress"));
        }
        let message = format!(
            "a downgrade to {target} is in progress, and cannot finish while a Quorate member runs"
        );
        let remedy = "Finish the downgrade first, or run `etcdctl downgrade cancel`.";
        self.warning(Topic::Downgrade, message, remedy);
    }

    pub(crate) fn verdict(&self) -> Verdict {
        let has = |level| self.findings.iter().any(|finding| finding.level == level);
        if has(Level::Blocked) {
            Verdict::Blocked
        } else if has(Level::Unchecked) {
            Verdict::Unchecked
        } else {
            Verdict::Ready
        }
    }

    pub(crate) fn to_json(&self) -> String {
        let (verdict, procedure) = (self.verdict(), self.procedure.map(Procedure::name));
        serde_json::json!({ "verdict": verdict, "procedure": procedure, "findings": self.findings })
            .to_string()
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding { level, topic, message, remedy } in &self.findings {
            let topic = format!("{topic:?}").to_lowercase();
            let level = match level {
                Level::Blocked | Level::Unchecked => format!("{level:?}").to_uppercase(),
                _ => format!("{level:?}").to_lowercase(),
            };
            writeln!(f, "{level:9} {topic}: {message}")?;
            if !remedy.is_empty() {
                writeln!(f, "{:9} {remedy}", "")?;
            }
        }
        writeln!(f)?;
        if let Some(procedure) = self.procedure {
            writeln!(f, "Procedure: {}. {}", procedure.name(), procedure.steps())?;
        }
        f.write_str(match self.verdict() {
            Verdict::Ready => "Verdict: ready\n",
            Verdict::Blocked => "Verdict: blocked\n",
            Verdict::Unchecked => "Verdict: could not check\n",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_finding_decides_and_an_unreadable_file_blocks_nothing() {
        let mut report = Report::default();
        report.skipped(Topic::Cluster, "not asked", "");
        report.alarm("NOSPACE");
        assert_eq!(report.verdict(), Verdict::Ready);
        report.refused(Topic::Tls, "open a.key: Permission denied (os error 13)", "");
        assert_eq!(report.verdict(), Verdict::Unchecked);
        report.refused(Topic::Tls, "open a.key: no such file or directory", "");
        assert_eq!(report.verdict(), Verdict::Blocked);
    }
}
