//! Checks the continuous backup.

use crate::backup::{Backup, Problem};
use crate::check::Severity::{Critical, Warning};
use crate::check::{NotChecked, Outcome, Severity, Verdict, fail, group, pass_if_all};
use crate::remedy::{IN_THE_FILE, Remedy, save_newest};
use crate::state::{self, field};
use crate::text::{names, printable};
use crate::{Observed, Summary};

const VERIFY: &str = "Run \"quorate backup verify --backup-from URL\" with the URL in --backup-to. \
    After damage, repeat that until it succeeds: the cluster starts a new base, and notices a \
    verification, each within five minutes.";

fn backup(cluster: &Summary) -> Result<Backup, NotChecked> {
    let reason = "no member reports a continuous backup, and snapshots are not tracked";
    Ok(Backup::of(&cluster.members, cluster.now).ok_or(reason)?)
}

fn texts(backup: &Backup, problem: Problem) -> Vec<String> {
    backup.problems().into_iter().filter(|it| it.0 == problem).map(|it| it.1).collect()
}

fn check(
    cluster: &Summary,
    problem: Problem,
    (severity, kind): (Severity, &'static str),
    remedy: Remedy,
) -> Outcome {
    let backup = backup(cluster)?;
    let texts = texts(&backup, problem);
    if texts.is_empty() {
        return pass_if_all(cluster, Observed::page);
    }
    fail(severity, kind, format!("Backup problem: {}.", texts.join("; ")), backup.lines(), remedy)
}

pub(super) fn uploads(cluster: &Summary) -> Outcome {
    let is_behind = !texts(&backup(cluster)?, Problem::Behind).is_empty();
    let remedy = Remedy::new(
        "Remove the cause that the error names, and the backup catches up by itself. If only \
         deletions fail, raise --backup-retention above the store's retention policy.",
    );
    let severity = if is_behind { Critical } else { Warning };
    let mut outcome = check(cluster, Problem::Failing, (severity, "backup-failing"), remedy);
    if let Ok(Verdict::Failed(problem)) = &mut outcome {
        let errors = group(cluster.members.iter().flat_map(errors));
        let errors =
            errors.iter().map(|(error, all)| format!("{}: {}.", names(all), printable(error)));
        problem.evidence.splice(..0, errors);
        let failing = names(&cluster.select(&|it| !self::errors(it).is_empty()));
        problem.summary = format!("The backup fails on {failing}.");
        problem.cause = problem.evidence[0].clone();
    }
    outcome
}

/// The last error of each activity that fails on this member, from its record of trouble.
fn errors(member: &Observed) -> Vec<(&str, &Observed)> {
    let lines = state::trouble(member).map_or(&[][..], |it| &it.lines);
    let error = |activity: String| {
        let failures = lines.iter().filter(|it| {
            it.message == "backup: failed" && field(it, "activity") == Some(&activity)
        });
        let last = failures.min_by_key(|it| it.last_age_ms).and_then(|it| field(it, "error"));
        (last.unwrap_or("only its log has the error, or doctor with the role root"), member)
    };
    member.metrics().labels("quorate_backup_failing", "activity").into_iter().map(error).collect()
}

pub(super) fn lag(cluster: &Summary) -> Outcome {
    let remedy = Remedy::new(&format!(
        "Set --backup-interval to less than a minute. If it already is, the store in --backup-to \
         is slow or fails, and the members' logs have the cause. {IN_THE_FILE}"
    ));
    check(cluster, Problem::Behind, (Critical, "backup-behind"), remedy)
}

pub(super) fn verified(cluster: &Summary) -> Outcome {
    let backup = backup(cluster)?;
    if !texts(&backup, Problem::Damaged).is_empty() {
        let save = save_newest(cluster).map(|(_, command)| command);
        let remedy =
            Remedy::default().run(&format!("Save a snapshot with this command. {VERIFY}"), save);
        return check(cluster, Problem::Damaged, (Critical, "backup-damaged"), remedy);
    }
    // Verification is optional, so only an overdue one is a problem.
    if !backup.is_verified() && texts(&backup, Problem::Unverified).is_empty() {
        let reason = "it has not been verified yet; run \"quorate backup verify\", or set \
                      --backup-verify-interval";
        return Err(reason.into());
    }
    check(cluster, Problem::Unverified, (Warning, "backup-unverified"), Remedy::new(VERIFY))
}
