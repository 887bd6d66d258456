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

/// What a stored row takes beside its key and its value.
const ROW_BYTES: i64 = 33;

/// What has brought a database near its quota.
#[derive(Clone, Copy, PartialEq)]
enum Filler {
    History,
    /// There are more revisions than keys, but their sizes were not measured.
    LikelyHistory,
    /// Free or partly empty pages.
    Gaps,
    Keys,
    /// The keys or their history. One revision can rewrite many keys.
    Unmeasured,
}

impl Filler {
    fn of(cluster: &Summary, member: &Observed) -> Self {
        let used = member.status.as_ref().map_or(0, |it| it.db_size_in_use);
        let stored = member.revision().saturating_sub(member.compact_revision().unwrap_or(0));
        let keys = key_count(member).unwrap_or(0);
        let with_rows =
            |bytes: i64, rows: i64| bytes.saturating_add(rows.saturating_mul(ROW_BYTES));
        // A caller may be allowed to see only some of the keys.
        let usage = cluster.inspection.usage.as_ref().filter(|it| it.keys >= keys - keys / 10);
        let is_sparse = usage.is_some_and(|it| with_rows(it.live_bytes, it.keys) < used / 2);
        let has_history = match usage {
            Some(it) if member.is_quorate() || it.history_revisions > 0 => {
                with_rows(it.history_bytes, it.history_revisions) > used / 10
            }
            // etcd does not show the size of its history, and only doctor measures the keys.
            _ => stored > keys.saturating_add(1) || (stored > 0 && is_sparse),
        };
        match member.quota().unwrap_or(0) as f64 * QUOTA_WARNING {
            _ if cluster.members.iter().all(fits_after_shrinking) => Self::Gaps,
            _ if has_history && usage.is_none() => Self::LikelyHistory,
            _ if has_history => Self::History,
            limit if is_sparse || used as f64 <= limit => Self::Gaps,
            _ if usage.is_none() => Self::Unmeasured,
            _ => Self::Keys,
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::History => "Old revisions fill it.",
            Self::LikelyHistory => "Old revisions probably fill it.",
            Self::Unmeasured => "What fills it was not measured.",
            Self::Gaps => "Unused space in the file fills it.",
            Self::Keys => "The current keys fill it.",
        }
    }
}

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
    // After the space has been freed, only the alarm is left.
    let filler =
        (fraction > QUOTA_WARNING || member.quota().is_none()).then(|| Filler::of(cluster, member));
    let mut remedy = Remedy::default();
    if let Some(quotas) = compare(cluster, |it| it.quota().map(size)).filter(|_| filler.is_some()) {
        remedy = remedy.step(&format!(
            "The lowest --quota-backend-bytes counts, and it is {quotas}. Give all members the \
             same one, and check again."
        ));
    }
    if matches!(filler, Some(Filler::Keys | Filler::Unmeasured)) {
        let text = match filler == Some(Filler::Keys) {
            true => format!(
                "Delete some of the keys that this command lists, or raise --quota-backend-bytes \
                 on all members, and check again. {IN_THE_FILE}"
            ),
            false => "Run \"quorate ctl doctor\" as root, which measures that. If it cannot, see \
                      with this command whether the current keys explain the size."
                .to_owned(),
        };
        // A compaction cannot be undone, and frees nothing that live keys take.
        remedy = remedy.run(&text, [Action::ShowUsage.anywhere(cluster)]);
        remedy = remedy.last_resort("Continue only if keys were overwritten or deleted.");
    }
    if filler.is_some_and(|it| it != Filler::Gaps) {
        remedy = remedy.compact(cluster);
    }
    let is_large = |it: &Observed| {
        filler.is_some() && (it.quota().is_none() || it.quota_fraction() > HISTORY_QUOTA_WARNING)
    };
    remedy = shrink(cluster, remedy, &is_large, !alarmed.is_empty());
    if member.compact_revision() == Some(0) {
        remedy = compact_regularly(cluster, remedy);
    }
    if cluster.answering().iter().all(|it| it.is_quorate()) {
        let step = "To keep history from filling the quota, set --auto-compaction-when-full.";
        remedy = remedy.everywhere(cluster, &format!("{step} {IN_THE_FILE}"), []);
    }
    let largest = cluster.inspection.usage.as_ref().and(cluster.inspection.largest_prefix.clone());
    let detail =
        largest.or(history(member)).filter(|_| filler.is_some_and(|it| it != Filler::Gaps));
    let found = filler.map_or("It has room again.", Filler::describe).to_owned();
    let cause =
        Vec::from_iter([Some(found), detail, sizes(member)].into_iter().flatten()).join(" ");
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
    let remedy = shrink(cluster, Remedy::default().compact(cluster), &|it| !it.is_quorate(), false);
    fail(severity, "compaction", summary, evidence, compact_regularly(cluster, remedy))
}

pub(super) fn fragmentation(cluster: &Summary) -> Outcome {
    require_space(cluster)?;
    let mut members = cluster.select(&|it| it.has_leader() && !it.is_quorate() && !it.is_learner());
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
    fail(
        Advice,
        "fragmented",
        summary,
        evidence,
        shrink(cluster, Remedy::default(), &|it| !it.is_quorate(), false),
    )
}

/// Whether a defragmentation alone leaves half of the quota free.
fn fits_after_shrinking(member: &Observed) -> bool {
    let status = member.status.as_ref();
    status.is_none_or(|it| it.db_size_in_use <= member.quota().unwrap_or(it.db_size) / 2)
}

fn compact_regularly(cluster: &Summary, remedy: Remedy) -> Remedy {
    let step = format!(
        "Unless a client such as Kubernetes compacts the history, give all members \
         --auto-compaction-mode periodic and --auto-compaction-retention 1h. {IN_THE_FILE}"
    );
    remedy.everywhere(cluster, &step, [])
}

/// Defragments the members for which `is_large` holds, the leader last, and then clears the alarm.
/// etcd counts the free pages of its file against the quota, and Quorate the gaps in used pages.
fn shrink(
    cluster: &Summary,
    mut remedy: Remedy,
    is_large: &dyn Fn(&Observed) -> bool,
    disarms: bool,
) -> Remedy {
    let large = cluster.select(&|it| it.has_leader() && is_large(it));
    let (mut members, learners): (Vec<_>, Vec<_>) =
        large.into_iter().partition(|it| it.serves_clients());
    members.sort_by_key(|it| it.is_leader());
    let mut disarm = disarms.then(|| Action::Disarm.anywhere(cluster));
    if !members.is_empty() {
        // A defragmentation before the end of a compaction frees too little.
        let compacting = members.iter().filter(|it| !it.is_quorate() && !fits_after_shrinking(it));
        let mut commands =
            Vec::from_iter(compacting.map(|it| Action::AwaitCompaction.on(cluster, it)));
        commands.push(Action::Defragment.on_each(cluster, &members));
        commands.extend(disarm.take_if(|_| learners.iter().all(|it| it.is_quorate())));
        let text = match members.iter().all(|it| it.is_quorate()) {
            true => {
                "Close the gaps, which blocks no requests. If that frees too little, delete keys \
                 or raise --quota-backend-bytes."
            }
            false => "Shrink the files. An etcd member serves no requests meanwhile.",
        };
        remedy = remedy.everywhere(cluster, text, commands);
    }
    for learner in learners.iter().filter(|it| !it.is_quorate()) {
        remedy = remedy.step(&format!(
            "The etcd learner {} rejects \"defrag\". Once its log shows that any compaction has \
             finished, stop it, run \"quorate utl defrag --data-dir DIR\" there, and start it.",
            learner.name()
        ));
    }
    let Some(disarm) = disarm else { return remedy };
    let text = "Clear the alarm. It returns while any member exceeds its quota, as etcd does \
                until its \"defrag\".";
    remedy.everywhere(cluster, text, [disarm])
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
