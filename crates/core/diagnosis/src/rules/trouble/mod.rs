//! Shows what the members have recorded of their recent trouble, the most likely cause first.
//!
//! ```text
//!  record: lines ─┬─► links (by peer), unless a restart explains them ─┐
//!                 └─► messages (by their text) ────────────────────────┤
//!          syncs ───► disk ◄─┐                                         ├─► by rank ─► advice
//!  no record: metrics ───────┴─► counters ─────────────────────────────┘
//! ```
//!
//! *Invariants.*
//! 1. Every finding is advice. Anybody who reaches a port can cause a warning, and the other checks
//!    find the faults that last.
//! 2. An unknown message counts as a cause. A new cause therefore needs only a good log line.

mod counters;
mod disk;
#[cfg(test)]
mod fuzz;
mod line;
mod links;
mod messages;
#[cfg(test)]
mod tests;

use proto::quorate::v1::Trouble;

pub use self::line::THROTTLED;
use self::line::{Class, Line};
use crate::check::{NotChecked, Outcome, Problem, group, pass_if_all};
use crate::text::{names, safe};
use crate::{Condition, Observed, Silence, Summary};

/// Older trouble is no finding.
const RECENT_MS: i64 = 3_600_000;
/// Trouble of this age may be going on. Some lines are logged only once a minute.
const CURRENT_MS: i64 = 75_000;

/// The findings about trouble. Further ones get only a line.
const FINDINGS_MAX: usize = 8;
/// The lines of evidence in one finding. Further ones are counted.
const EVIDENCE_MAX: usize = 6;

/// How likely some trouble is the cause that the operator looks for, the most likely first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Starved,
    Cause,
    LostLink,
    PastCause,
    Rejection,
    PastLink,
    SlowDisk,
    Effect,
    Start,
}

impl Rank {
    fn of_cause(age_ms: i64) -> Self {
        if age_ms <= CURRENT_MS { Self::Cause } else { Self::PastCause }
    }
}

/// A finding before it is ranked.
struct Item {
    rank: Rank,
    problem: Problem,
}

/// The contents of a member's record.
fn record(member: &Observed) -> Result<&Trouble, NotChecked> {
    // Another member may have passed on the record of one whose client port does not answer.
    if let Some(trouble) = crate::state::trouble(member) {
        return Ok(trouble);
    }
    member.answer()?;
    let reason = match &member.readings().trouble {
        Some(trouble) => safe(&trouble.withheld),
        None if !member.is_quorate() => "etcd keeps no record".to_owned(),
        None => "it has sent no record in time; with authentication, that needs a login as root"
            .to_owned(),
    };
    Err(NotChecked(format!("its log and the times of slow syncs could not be seen: {reason}")))
}

/// Requests are slow or fail for a moment whenever a member restarts.
fn is_routine(cluster: &Summary, line: &Line<'_>) -> bool {
    let ages = [line.logged.first_age_ms, line.logged.last_age_ms];
    line.class == Class::Routine
        || (line.class == Class::Effect && ages.iter().all(|it| links::is_near_start(cluster, *it)))
}

/// The findings in their order, and a line for each other message that is worth showing.
fn analyse(cluster: &Summary) -> (Vec<Item>, Vec<String>) {
    let lines = cluster.members.iter().flat_map(Line::all_of);
    let mut lines = Vec::from_iter(lines.filter(|it| !is_routine(cluster, it)));
    lines.sort_by_key(|it| it.logged.last_age_ms);
    let (recent, old): (Vec<_>, Vec<_>) =
        lines.into_iter().partition(|it| it.logged.last_age_ms <= RECENT_MS);
    let (of_links, others): (Vec<_>, Vec<_>) =
        recent.into_iter().partition(|it| it.class == Class::Link);
    let (lost_links, explained) = links::describe(cluster, of_links);
    let may_be_rejected = |it: &Observed| {
        cluster.condition(it) != Condition::Healthy && it.silence() != Some(Silence::Refused)
    };
    let has_peer_trouble = cluster.members.iter().any(may_be_rejected)
        || lost_links.iter().any(|it| matches!(it.rank, Rank::Cause | Rank::PastCause));

    let mut items = Vec::from_iter(cluster.members.iter().filter_map(disk::describe));
    let has_lost_links = lost_links.iter().any(|it| it.rank == Rank::LostLink);
    items.extend(lost_links);
    items.extend(messages::describe(cluster, others, has_peer_trouble, has_lost_links));
    items.extend(counters::describe(cluster));
    items.sort_by_key(|it| it.rank);

    let surplus = items.split_off(items.len().min(FINDINGS_MAX));
    let mut notes = Vec::from_iter(surplus.into_iter().map(|it| it.problem.summary));
    if !explained.is_empty() {
        let peers = explained.join(", ");
        notes.push(format!("Lost connections to {peers}, which a start or a removal explains."));
    }
    for (message, all) in group(old.iter().map(|it| (it.message(), it))) {
        let (who, age) = (loggers(all.iter().copied()), line::ago(all[0].logged.last_age_ms));
        notes.push(format!("{who}, last {age}: {message}."));
    }
    (items, notes)
}

/// The names of the members that have logged these lines.
fn loggers<'a>(lines: impl IntoIterator<Item = &'a Line<'a>>) -> String {
    let mut members = Vec::from_iter(lines.into_iter().map(|it| it.member));
    members.sort_by_key(|it| (&it.member().name, it.id()));
    members.dedup_by_key(|it| it.id());
    names(&members)
}

/// One outcome for each finding, and one for the records that could not be seen.
pub(super) fn recent(cluster: &Summary) -> Vec<Outcome> {
    let outcome = |Item { rank, mut problem }| {
        let evidence = &mut problem.evidence;
        let omitted = evidence.split_off(evidence.len().min(EVIDENCE_MAX)).len();
        evidence.extend((omitted > 0).then(|| format!("Further entries: {omitted}.")));
        // A member stays down after its exit, however long ago that was.
        problem.is_current = rank <= Rank::LostLink || problem.topic == crate::incident::EXITED;
        problem.into()
    };
    analyse(cluster).0.into_iter().map(outcome).chain([pass_if_all(cluster, record)]).collect()
}

/// The lines about messages that are no findings.
pub(super) fn also_logged(cluster: &Summary) -> Vec<String> {
    analyse(cluster).1
}
