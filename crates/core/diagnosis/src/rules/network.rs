//! Checks what concerns pairs of members: their links and their clocks.

use std::time::Duration;

use crate::check::Severity::{Critical, Warning};
use crate::check::{Outcome, Problem, fail, pass_if_all};
use crate::metrics::{Page, ROUND_TRIPS, round_trips};
use crate::observed::NO_METRICS;
use crate::remedy::Remedy;
use crate::text::{age, names, safe};
use crate::{Observed, Summary};

/// The limit of the alert `etcdMemberCommunicationSlow`.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(150);
/// etcd's samples must add up to this time, so that one slow probe at its start is no finding.
const SAMPLED_SECONDS_MIN: f64 = 1.5;
/// Above this difference, etcd and Quorate log a warning.
const CLOCK_DIFFERENCE_MS_MAX: i64 = 1000;

/// Whether a member's metrics show a connection to `peer`.
pub(super) fn is_connected(page: Page<'_>, peer: &Observed) -> bool {
    let id = format!("{:x}", peer.id());
    let links = page.samples("etcd_network_active_peers");
    links.iter().any(|it| it.label("Remote") == id && it.value > 0.0)
}

/// Describes the fault that two members have with each other, if there is one.
type PairCheck = fn(&Observed, &Observed) -> Option<String>;

/// The members that are in most faulty pairs, and the faults. `None` without any.
fn check_pairs(cluster: &Summary, check: PairCheck) -> Option<(Vec<&Observed>, Vec<String>)> {
    let members = cluster.select(&Observed::has_metrics);
    let (mut evidence, mut ids) = (Vec::new(), Vec::new());
    for (index, a) in members.iter().enumerate() {
        for b in &members[index + 1..] {
            if let Some(text) = check(a, b).or_else(|| check(b, a)) {
                evidence.push(text);
                ids.extend([a.id(), b.id()]);
            }
        }
    }
    let faults = |it: &Observed| ids.iter().filter(|id| **id == it.id()).count();
    let most = cluster.members.iter().map(faults).max().filter(|most| *most > 0)?;
    Some((cluster.select(&|it| faults(it) == most), evidence))
}

/// Whether `a` had no connection to another running member in both readings.
pub(super) fn is_cut(a: &Observed, b: &Observed) -> bool {
    a.id() != b.id()
        && b.pages().is_ok()
        && a.pages().is_ok_and(|(first, last)| !is_connected(first, b) && !is_connected(last, b))
}

pub(super) fn cut(cluster: &Summary) -> Outcome {
    let check: PairCheck = |a, b| {
        let urls = b.member().peer_ur_ls.iter().map(|url| format!(" at {}", safe(url)));
        is_cut(a, b).then(|| {
            let (a, b, urls) = (a.name(), b.name(), urls.collect::<String>());
            format!("{a} has no connection to {b}{urls}, although both are running.")
        })
    };
    let Some((members, evidence)) = check_pairs(cluster, check) else {
        return pass_if_all(cluster, Observed::pages);
    };
    let remedy = Remedy::new(
        "Check that each member listens at its registered peer URL, and open the peer ports in \
         both directions. Check DNS and the peer certificates; the members' logs have the error.",
    );
    let severity = if cluster.has_quorum { Warning } else { Critical };
    let summary = format!("Peer links of {} are down.", names(&members));
    Problem::new(severity, "link-down", summary, evidence, remedy).about(&members).into()
}

pub(super) fn slow(cluster: &Summary) -> Outcome {
    // Both ends must agree in both readings, because a busy process delays single probes.
    let check: PairCheck = |a, b| {
        let readings = [(a.metrics(), b), (a.earlier(), b), (b.metrics(), a), (b.earlier(), a)];
        let times = readings.map(|(page, to)| {
            round_trips(page).into_iter().find(|(id, _)| *id == to.id()).map(|(_, it)| it)
        });
        let least = times.into_iter().min()?.filter(|it| it.time > ROUND_TRIP_MAX)?;
        let (sums, id) =
            (a.metrics().series(&format!("{ROUND_TRIPS}_sum"), "To"), format!("{:x}", b.id()));
        if !least.is_recent
            && !sums.iter().any(|(to, sum)| *to == id && *sum >= SAMPLED_SECONDS_MIN)
        {
            return None;
        }
        let note = if least.is_recent { "" } else { ", on average since etcd started" };
        let (a, b, millis) = (a.name(), b.name(), least.time.as_millis());
        Some(format!("A round trip between {a} and {b} takes {millis} ms{note}."))
    };
    let Some((members, evidence)) = check_pairs(cluster, check) else {
        return pass_if_all(cluster, |it| {
            Ok(round_trips(it.pages()?.0).pop().ok_or("none has been measured yet")?)
        });
    };
    let mut remedy = Remedy::new("Remove the congestion, or move the members closer together.");
    if cluster.members.iter().any(|it| it.has_metrics() && !it.is_quorate()) {
        remedy = remedy.step("etcd's average falls slowly. Restart the named member to reset it.");
    }
    let summary = format!("Peer links of {} are slow.", names(&members));
    Problem::new(Warning, "link-slow", summary, evidence, remedy).about(&members).into()
}

pub(super) fn clocks(cluster: &Summary) -> Outcome {
    let check: PairCheck = |a, b| {
        let ahead = a.readings().clock?.min_ms.saturating_sub(b.readings().clock?.max_ms);
        (ahead > CLOCK_DIFFERENCE_MS_MAX).then(|| {
            let time = age(Duration::from_millis(ahead.cast_unsigned()));
            format!("{} is at least {time} ahead of {}.", a.name(), b.name())
        })
    };
    let Some((members, evidence)) = check_pairs(cluster, check) else {
        return pass_if_all(cluster, |it| {
            it.page().and(it.readings().clock.ok_or(NO_METRICS.into()))
        });
    };
    let summary = format!("The time on {} differs from that of other members.", names(&members));
    let step = "Synchronize the clocks with NTP. Tokens and certificates depend on the time.";
    fail(Warning, "clock", summary, evidence, Remedy::new(step))
}
