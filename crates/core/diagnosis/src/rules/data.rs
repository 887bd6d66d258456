//! Checks that the members have the same data.
//!
//! *Invariants.* Only the operator can say which data is right: a majority may have started empty,
//! and a corrupt leader raises the alarm for an intact follower. Disarming needs all remaining
//! voters compared.

use crate::action::Action;
use crate::check::Severity::Critical;
use crate::check::{Outcome, fail, pass_if_all};
use crate::record::{missed_changes, ordered_readings};
use crate::remedy::{Majority, Remedy};
use crate::text::{names, safe};
use crate::{Contents, Observed, Summary};

/// The first step while copies of the data differ.
pub(super) const STOP_CLIENTS: &str = "Stop the clients, because a snapshot lacks later writes. \
    Then save every copy, and decide which data is right.";

/// The decision that precedes a restore.
pub(super) const CHOOSE: &str = "Decide which data is right; a majority does not prove that. To \
    keep the data of one snapshot, restore it.";

pub(super) fn equal(cluster: &Summary) -> Outcome {
    let alarmed = cluster.alarmed("CORRUPT");
    let diverged = cluster.select(&|it| cluster.is_diverged(it));
    let (kind, summary) = if !alarmed.is_empty() {
        ("corrupt", "The cluster has found corrupt data, and rejects reads and writes.".to_owned())
    } else if !diverged.is_empty() {
        (
            "diverged",
            format!("The data of {} differs from that of other members.", names(&diverged)),
        )
    } else if cluster.members.len() == 1 {
        return pass_if_all(cluster, Observed::answer);
    } else {
        return pass_if_all(cluster, |member| {
            cluster.require_hash(member)?;
            cluster.answering().iter().try_for_each(|it| ordered_readings(member, it).map(drop))
        });
    };
    let alarms = alarmed.iter().map(|id| format!("Alarm CORRUPT was raised by member {id:x}."));
    let mut evidence = Vec::from_iter(alarms);
    for member in &cluster.members {
        let name = member.name();
        let missed = cluster.members.iter().map(|other| missed_changes(member, other));
        evidence.extend(missed.max_by_key(Vec::len).unwrap_or_default());
        if let Ok(Contents { hash, revision, .. }) = member.contents() {
            evidence.push(format!("{name} has the hash {hash} at revision {revision}."));
        }
        if !member.diverged.is_empty() {
            let ids = safe(&member.diverged.join(", "));
            evidence.push(format!("{name} reports other keys, leases, users or alarms on {ids}."));
        }
    }
    fail(Critical, kind, summary, evidence, repair(cluster, &alarmed))
}

/// Whether doctor or the members themselves have compared this member's data.
fn is_compared(cluster: &Summary, member: &Observed) -> bool {
    let is_reported = cluster.members.iter().any(|it| !it.diverged.is_empty());
    cluster.is_diverged(member)
        || cluster.require_hash(member).is_ok()
        || (is_reported && member.status.is_some())
}

fn repair(cluster: &Summary, alarmed: &[u64]) -> Remedy {
    // A single voter cannot be compared.
    let is_known = |it: &Observed| cluster.voters == 1 || is_compared(cluster, it);
    let unknown = cluster.select(&|it| !it.is_learner() && !is_known(it));
    let mut faulty = cluster.select(&|it| {
        cluster.is_diverged(it) || (alarmed.contains(&it.id()) && !is_compared(cluster, it))
    });
    faulty.sort_by_key(|it| !cluster.is_diverged(it));
    let mut remedy = Remedy::default();
    if faulty.is_empty() && unknown.is_empty() {
        let text = "No voter's data differs now, so clear the alarm.";
        return remedy.everywhere(cluster, text, [Action::Disarm.anywhere(cluster)]);
    }
    let majority = faulty.first().and_then(|it| Majority::without(cluster, it, is_known));
    if majority.is_none() && !unknown.is_empty() {
        let text = format!(
            "First compare the hashes of {}. That needs the role root, and a higher \
             --command-timeout for a large database. Start any stopped voter.",
            names(&unknown)
        );
        remedy = remedy.run(&text, [Action::Doctor.for_caller()]);
        if !faulty.iter().any(|it| cluster.is_diverged(it)) {
            return remedy;
        }
    }
    let saved = remedy.step(STOP_CLIENTS).save(cluster).restore(CHOOSE);
    let Some(majority) = majority else { return saved.done() };
    // "alarm disarm" clears all alarms, so it waits for the last doubtful member.
    let is_last = faulty.iter().chain(&unknown).all(|it| it.id() == faulty[0].id());
    saved.replace(&majority, is_last && !alarmed.is_empty())
}
