//! Checks the quota, and that the history is compacted.

use crate::metrics::STARTED;
use crate::remedy::{anywhere, free_space};
use crate::report::Report;
use crate::report::Severity::{Advice, Critical, Warning};
use crate::text::size;
use crate::{Observed, Summary};

/// The limits of the alert `etcdDatabaseQuotaLowSpace`.
pub(crate) const QUOTA_WARNING: f64 = 0.8;
const QUOTA_CRITICAL: f64 = 0.95;

/// History that is not compacted needs action from this share of the quota.
const HISTORY_QUOTA_WARNING: f64 = 0.5;
/// In a smaller database, this many obsolete revisions are worth advice.
const HISTORY_REVISIONS_ADVICE: i64 = 10_000;
/// Compaction is missing if there was none for this long.
const COMPACTION_SECONDS_MAX: f64 = 86_400.0;

const AUTO_COMPACTION: &str = "Unless a client such as Kubernetes compacts the history, give all \
                               members --auto-compaction-retention 1h.";

fn fullest(cluster: &Summary) -> Option<&Observed> {
    let answering = cluster.members.iter().filter(|it| it.status.is_some());
    answering.max_by(|a, b| a.quota_fraction().total_cmp(&b.quota_fraction()))
}

pub(super) fn quota(cluster: &Summary, report: &mut Report) {
    let Some(member) = fullest(cluster).filter(|_| cluster.is_short_of_space()) else { return };
    let (alarmed, fraction) = (cluster.alarmed("NOSPACE"), member.quota_fraction());
    let draft = if alarmed.is_empty() {
        let severity = if fraction > QUOTA_CRITICAL { Critical } else { Warning };
        let percent = fraction * 100.0;
        let summary =
            format!("The database takes {percent:.0}% of its quota, at which writes stop.");
        report.add(severity, "quota", summary)
    } else {
        let summary = "The database has reached its quota, so the cluster rejects writes.";
        report.add(Critical, "no-space", summary.into())
    };
    for id in &alarmed {
        draft.evidence(format!("Alarm NOSPACE was raised by member {id:x}."));
    }
    draft.finding.evidence.extend(sizes(member).into_iter().chain(history(member)));
    draft.finding.evidence.extend(cluster.inspection.largest_prefix.clone());
    // After the space has been freed, the history need not be given up.
    let is_full = fraction > QUOTA_WARNING || member.quota().is_none();
    if is_full {
        free_space(cluster, draft, false);
    }
    if !alarmed.is_empty() {
        draft.run("Clear the alarm.", vec![anywhere(cluster, "alarm disarm")]);
    }
    let text = "If the database stays full, see which keys take the space. Delete some and check \
                again, or raise --quota-backend-bytes on all members.";
    draft.run(text, vec![anywhere(cluster, "du")]);
    if member.compact_revision() == Some(0) {
        draft.step(AUTO_COMPACTION);
    }
}

pub(super) fn compaction(cluster: &Summary, report: &mut Report) {
    let Some(member) = fullest(cluster).filter(|_| !cluster.is_short_of_space()) else { return };
    let Some(compacted) = member.compact_revision() else { return };
    // The time of the last compaction is lost in a restart.
    let times = ["etcd_debugging_mvcc_db_compaction_last", STARTED];
    let last = times.iter().filter_map(|name| member.metrics.number(name)).fold(0.0, f64::max);
    let is_recent = report.now.as_secs_f64() - last < COMPACTION_SECONDS_MAX;
    let keys = member.metrics.counters().keys;
    let obsolete = member.revision().saturating_sub(compacted).saturating_sub(keys);
    let severity = match member.quota_fraction() > HISTORY_QUOTA_WARNING {
        _ if (is_recent && compacted > 0) || obsolete <= keys => return,
        true => Warning,
        // The first automatic compaction of a new cluster may still come.
        false if !is_recent && obsolete >= HISTORY_REVISIONS_ADVICE => Advice,
        false => return,
    };
    let summary = "The history is not being compacted, so the database keeps growing.";
    let draft = report.add(severity, "compaction", summary.into());
    draft.finding.evidence.extend(history(member).into_iter().chain(sizes(member)));
    free_space(cluster, draft, true);
    draft.step(AUTO_COMPACTION);
}

fn sizes(member: &Observed) -> Option<String> {
    let (status, quota) = (member.status.as_ref()?, size(member.quota()?));
    let (name, file, used) = (member.name(), size(status.db_size), size(status.db_size_in_use));
    Some(format!(
        "The file of {name} has {file}, of which {used} are in use. The quota is {quota}."
    ))
}

fn history(member: &Observed) -> Option<String> {
    let compacted = member.compact_revision()?;
    let (stored, keys) =
        (member.revision().saturating_sub(compacted), member.metrics.counters().keys);
    let never = if compacted == 0 { " It has never been compacted." } else { "" };
    Some(format!("Keys: {keys}. Revisions in the history: {stored}.{never}"))
}
