//! Checks the quota, and that the history is compacted.

use crate::action::Action;
use crate::check::Severity::{Advice, Critical, Warning};
use crate::check::Verdict::Passed;
use crate::check::{NotChecked, Outcome, Problem, fail, pass_if_all};
use crate::metrics::STARTED;
use crate::record::{compare, key_count};
use crate::remedy::{IN_THE_FILE, Remedy};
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
/// A smaller file is worth a defragmentation only if it takes much of the quota.
const FRAGMENTED_BYTES_MIN: i64 = 100 << 20;

fn fullest(cluster: &Summary) -> Result<&Observed, NotChecked> {
    let all = cluster.answering().into_iter();
    let fullest = all.max_by(|a, b| a.quota_fraction().total_cmp(&b.quota_fraction()));
    Ok(fullest.ok_or("no member answers")?)
}

pub(super) fn quota(cluster: &Summary) -> Outcome {
    if !cluster.is_short_of_space() {
        // Before etcd 3.6, only the metrics have the quota.
        return pass_if_all(cluster, |it| it.quota().map_or(it.page().map(drop), |_| Ok(())));
    }
    let member = fullest(cluster)?;
    let (alarmed, fraction) = (cluster.alarmed("NOSPACE"), member.quota_fraction());
    let alarms = alarmed.iter().map(|id| format!("Alarm NOSPACE was raised by member {id:x}."));
    let largest = cluster.inspection.largest_prefix.clone();
    let evidence = alarms.chain([sizes(member), history(member), largest].into_iter().flatten());
    let mut remedy = Remedy::default();
    // After the space has been freed, the history need not be given up.
    if fraction > QUOTA_WARNING || member.quota().is_none() {
        if let Some(quotas) = compare(cluster, |it| it.quota().map(size)) {
            remedy = remedy.step(&format!(
                "The lowest --quota-backend-bytes counts, and it is {quotas}. If that is a \
                 mistake, stop here: raise it, and check again."
            ));
        }
        if !cluster.members.iter().all(fits_after_shrinking) {
            // A compaction cannot be undone, and frees nothing that live keys take.
            let text = "Fill the partly empty pages with \"defrag\" on each Quorate member, which \
                        blocks no requests. If that frees enough, stop here, and check again. Old \
                        history needs the further steps, which save and compact it.";
            remedy = pack_pages(cluster, remedy, text);
            let text = format!(
                "See which keys take the space. If their current values fill the quota, stop here: \
                 delete some keys or raise --quota-backend-bytes on all members, and check again. \
                 {IN_THE_FILE}"
            );
            remedy = remedy.run(&text, [Action::ShowUsage.anywhere(cluster)]);
            let stored = member.revision() - member.compact_revision().unwrap_or(0);
            if key_count(member).is_some_and(|keys| stored <= keys + 1) {
                remedy = remedy.last_resort("Continue only if keys were overwritten or deleted.");
            }
            remedy = remove_history(cluster, remedy);
            remedy = pack_pages(cluster, remedy, "Fill the gaps that the compaction has left.");
        }
        remedy = shrink_files(cluster, remedy);
    }
    if !alarmed.is_empty() {
        let text = "Clear the alarm. It returns while any member exceeds its quota.";
        remedy = remedy.everywhere(cluster, text, [Action::Disarm.anywhere(cluster)]);
    }
    if member.compact_revision() == Some(0) {
        remedy = compact_regularly(cluster, remedy);
    }
    if cluster.answering().iter().all(|it| it.is_quorate()) {
        let step = "To keep history from filling the quota, set --auto-compaction-when-full.";
        remedy = remedy.everywhere(cluster, &format!("{step} {IN_THE_FILE}"), []);
    }
    let cause = Vec::from_iter([sizes(member), history(member)].into_iter().flatten()).join(" ");
    if !alarmed.is_empty() {
        let summary = "The database has reached its quota, so the cluster rejects writes.";
        let found = Problem::new(Critical, "no-space", summary, evidence, remedy);
        return Problem { cause, ..found }.into();
    }
    let severity = if fraction > QUOTA_CRITICAL { Critical } else { Warning };
    let percent = fraction * 100.0;
    let summary = format!("The database takes {percent:.0}% of its quota, at which writes stop.");
    Problem { cause, ..Problem::new(severity, "quota", summary, evidence, remedy) }.into()
}

/// Near the quota, the remedy of [`quota`] includes those of the other checks.
fn require_space(cluster: &Summary) -> Result<(), NotChecked> {
    if cluster.is_short_of_space() { Err("the quota needs action first".into()) } else { Ok(()) }
}

pub(super) fn compaction(cluster: &Summary) -> Outcome {
    require_space(cluster)?;
    let member = fullest(cluster)?;
    let compacted = (member.number("etcd_debugging_mvcc_compact_revision")? as i64).max(0);
    // The time of the last compaction is lost in a restart.
    let times = ["etcd_debugging_mvcc_db_compaction_last", STARTED];
    let last = times.iter().filter_map(|name| member.metrics().number(name)).fold(0.0, f64::max);
    let is_recent = cluster.now.as_secs_f64() - last < COMPACTION_SECONDS_MAX;
    let keys = member.metrics().counters().keys;
    let obsolete = member.revision().saturating_sub(compacted).saturating_sub(keys);
    let severity = match member.quota_fraction() > HISTORY_QUOTA_WARNING {
        _ if (is_recent && compacted > 0) || obsolete <= keys => return Ok(Passed),
        true => Warning,
        // The first automatic compaction of a new cluster may still come.
        false if !is_recent && obsolete >= HISTORY_REVISIONS_ADVICE => Advice,
        false => return Ok(Passed),
    };
    let summary = "The history is not being compacted, so the database keeps growing.";
    let evidence = history(member).into_iter().chain(sizes(member));
    let remedy = shrink_files(cluster, remove_history(cluster, Remedy::default()));
    fail(severity, "compaction", summary, evidence, compact_regularly(cluster, remedy))
}

pub(super) fn fragmentation(cluster: &Summary) -> Outcome {
    require_space(cluster)?;
    let mut members = etcd_voters(cluster);
    members.retain(|member| {
        let is_large = member.quota_used() > FRAGMENTED_BYTES_MIN
            || member.quota_fraction() > HISTORY_QUOTA_WARNING;
        is_large && member.status.iter().any(|it| it.db_size_in_use < it.db_size / 2)
    });
    if members.is_empty() {
        return pass_if_all(cluster, Observed::answer);
    }
    let summary = "Most of a database file is free space, which etcd counts against its quota.";
    let evidence = members.into_iter().filter_map(sizes);
    fail(Advice, "fragmented", summary, evidence, shrink_files(cluster, Remedy::default()))
}

/// Whether a defragmentation alone leaves half of the quota free.
fn fits_after_shrinking(member: &Observed) -> bool {
    let status = member.status.as_ref();
    status.is_none_or(|it| it.db_size_in_use <= member.quota().unwrap_or(it.db_size) / 2)
}

/// The running etcd voters, with the leader last.
fn etcd_voters(cluster: &Summary) -> Vec<&Observed> {
    let mut all = cluster.select(&|it| it.has_leader() && !it.is_quorate() && !it.is_learner());
    all.sort_by_key(|it| it.is_leader());
    all
}

fn remove_history(cluster: &Summary, remedy: Remedy) -> Remedy {
    // --physical waits only for the member that is asked, and a defragmentation before the end of
    // a compaction frees too little.
    remedy.save(cluster).compact(&etcd_voters(cluster))
}

fn compact_regularly(cluster: &Summary, remedy: Remedy) -> Remedy {
    let step = format!(
        "Unless a client such as Kubernetes compacts the history, give all members \
         --auto-compaction-mode periodic and --auto-compaction-retention 1h. {IN_THE_FILE}"
    );
    remedy.everywhere(cluster, &step, [])
}

/// Only etcd counts the free pages of its file against the quota.
fn shrink_files(cluster: &Summary, mut remedy: Remedy) -> Remedy {
    let voters = etcd_voters(cluster);
    if !voters.is_empty() {
        let text = "Shrink the files. An etcd member serves no requests while it does that.";
        let commands = voters.iter().map(|it| Action::Defragment.on(cluster, it));
        remedy = remedy.everywhere(cluster, text, commands);
    }
    for learner in cluster.select(&|it| it.status.is_some() && !it.is_quorate() && it.is_learner())
    {
        remedy = remedy.step(&format!(
            "The etcd learner {} rejects \"defrag\". Once its log shows that any compaction has \
             finished, stop it, run \"quorate utl defrag --data-dir DIR\" there, and start it.",
            learner.name()
        ));
    }
    remedy
}

/// Quorate counts the pages in use against the quota, including the gaps that compactions leave.
fn pack_pages(cluster: &Summary, remedy: Remedy, text: &str) -> Remedy {
    let members = cluster.select(&|it| {
        it.is_quorate()
            && it.serves_clients()
            && it.has_leader()
            && it.quota_fraction() > QUOTA_WARNING
    });
    if members.is_empty() {
        return remedy;
    }
    remedy.run(text, members.iter().map(|it| Action::Defragment.on(cluster, it)))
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
        (member.revision().saturating_sub(compacted), member.metrics().counters().keys);
    let never = if compacted == 0 { " It has never been compacted." } else { "" };
    Some(format!("Keys: {keys}. Revisions in the history: {stored}.{never}"))
}
