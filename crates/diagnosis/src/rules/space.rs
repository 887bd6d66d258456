//! Checks the quota, and that the history is compacted.

use crate::metrics::STARTED;
use crate::remedy::{IN_THE_FILE, anywhere, long, on};
use crate::report::Severity::{Advice, Critical, Warning};
use crate::report::{Draft, Report};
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
        if !cluster.members.iter().all(fits_after_shrinking) {
            // A compaction cannot be undone, and frees nothing that live keys take.
            let text = format!(
                "See which keys take the space. If their current values fill the quota, stop here: \
                 delete some keys or raise --quota-backend-bytes on all members, and check again. \
                 {IN_THE_FILE}"
            );
            draft.run(&text, vec![anywhere(cluster, "du")]);
            remove_history(cluster, draft);
        }
        shrink_files(cluster, draft);
    }
    if !alarmed.is_empty() {
        draft.run("Clear the alarm.", vec![anywhere(cluster, "alarm disarm")]);
    }
    if member.compact_revision() == Some(0) {
        compact_regularly(draft);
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
    remove_history(cluster, draft);
    shrink_files(cluster, draft);
    compact_regularly(draft);
}

/// Whether a defragmentation alone leaves half of the quota free.
fn fits_after_shrinking(member: &Observed) -> bool {
    let status = member.status.as_ref();
    status.is_none_or(|it| it.db_size_in_use <= member.quota().unwrap_or(it.db_size) / 2)
}

/// The running etcd voters, with the leader last.
fn etcd_voters(cluster: &Summary) -> Vec<&Observed> {
    let mut all = cluster.select(&|it| it.has_leader() && !it.is_quorate && !it.member.is_learner);
    all.sort_by_key(|it| it.is_leader());
    all
}

fn remove_history(cluster: &Summary, draft: &mut Draft) {
    let revision = cluster.members.iter().map(Observed::revision).max().unwrap_or(0);
    let compact = format!("compaction --physical --if-needed {revision}");
    // --physical waits only for the member that is asked, and a defragmentation before the end of
    // a compaction frees too little.
    let mut commands =
        Vec::from_iter(etcd_voters(cluster).iter().map(|it| on(cluster, it, &compact)));
    if commands.is_empty() {
        commands.push(anywhere(cluster, &compact));
    }
    let text = "Remove the history. Earlier revisions can then no longer be read or watched.";
    draft.run(text, commands.into_iter().map(long).collect());
}

fn compact_regularly(draft: &mut Draft) {
    draft.step(&format!(
        "Unless a client such as Kubernetes compacts the history, give all members \
         --auto-compaction-retention 1h. {IN_THE_FILE}"
    ));
}

/// Only etcd counts the free pages of its file against the quota.
fn shrink_files(cluster: &Summary, draft: &mut Draft) {
    let voters = etcd_voters(cluster);
    if !voters.is_empty() {
        let text = "Shrink the files. An etcd member serves no requests while it does that.";
        draft.run(text, voters.iter().map(|it| long(on(cluster, it, "defrag"))).collect());
    }
    for learner in
        cluster.select(&|it| it.status.is_some() && !it.is_quorate && it.member.is_learner)
    {
        draft.step(&format!(
            "The etcd learner {} rejects \"defrag\". Once its log shows that any compaction has \
             finished, stop it, run \"quorate utl defrag --data-dir DIR\" there, and start it.",
            learner.name()
        ));
    }
}

fn sizes(member: &Observed) -> Option<String> {
    let (status, quota) = (member.status.as_ref()?, size(member.quota()?));
    let (name, file, used) = (member.name(), size(status.db_size), size(status.db_size_in_use));
    Some(format!(
        "The database file of {name} is {file}, with {used} in use. The quota is {quota}."
    ))
}

fn history(member: &Observed) -> Option<String> {
    let compacted = member.compact_revision()?;
    let (stored, keys) =
        (member.revision().saturating_sub(compacted), member.metrics.counters().keys);
    let never = if compacted == 0 { " It has never been compacted." } else { "" };
    Some(format!("Keys: {keys}. Revisions in the history: {stored}.{never}"))
}
