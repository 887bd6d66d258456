//! Checks what concerns pairs of members: their links and their clocks.

use std::time::Duration;

use crate::metrics::{Page, ROUND_TRIPS, round_trips, samples};
use crate::report::Severity::{Critical, Warning};
use crate::report::{Draft, Report, Severity, names};
use crate::text::{age, safe};
use crate::{Observed, Summary};

/// The limit of the alert `etcdMemberCommunicationSlow`.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(150);
/// etcd's samples must add up to this time, so that one slow probe at its start is no finding.
const SAMPLED_SECONDS_MIN: f64 = 1.5;
/// Above this difference, etcd and Quorate log a warning.
const CLOCK_DIFFERENCE_MS_MAX: i64 = 1000;

/// Whether a member's metrics show a connection to `peer`.
pub(super) fn is_connected(page: &Page, peer: &Observed) -> bool {
    let id = format!("{:x}", peer.member.id);
    let links = samples(page, "etcd_network_active_peers");
    links.iter().any(|it| it.label("Remote") == id && it.value > 0.0)
}

/// Describes the fault that two members have with each other, if there is one.
type PairCheck = fn(&Observed, &Observed) -> Option<String>;

/// Adds one finding for all faulty pairs. It names the members that are in most of them.
fn check_pairs<'a>(
    cluster: &Summary,
    report: &'a mut Report,
    (severity, kind): (Severity, &str),
    summary: fn(String) -> String,
    check: PairCheck,
) -> Option<&'a mut Draft> {
    let members = cluster.select(&Observed::has_metrics);
    let (mut evidence, mut ids) = (Vec::new(), Vec::new());
    for (index, a) in members.iter().enumerate() {
        for b in &members[index + 1..] {
            if let Some(text) = check(a, b).or_else(|| check(b, a)) {
                evidence.push(text);
                ids.extend([a.member.id, b.member.id]);
            }
        }
    }
    let faults = |it: &Observed| ids.iter().filter(|id| **id == it.member.id).count();
    let most = cluster.members.iter().map(faults).max().filter(|most| *most > 0)?;
    let draft =
        report.add(severity, kind, summary(names(&cluster.select(&|it| faults(it) == most))));
    draft.finding.evidence = evidence;
    Some(draft)
}

pub(super) fn cut(cluster: &Summary, report: &mut Report) {
    let check: PairCheck = |a, b| {
        let is_cut = |page: &Page| !page.0.is_empty() && !is_connected(page, b);
        let urls = b.member.peer_ur_ls.iter().map(|url| format!(" at {}", safe(url)));
        (is_cut(&a.metrics) && is_cut(&a.earlier) && !b.earlier.0.is_empty()).then(|| {
            let (a, b, urls) = (a.name(), b.name(), urls.collect::<String>());
            format!("{a} has no connection to {b}{urls}, although both are running.")
        })
    };
    let severity = if cluster.has_quorum { Warning } else { Critical };
    let summary = |names| format!("Peer links of {names} are down.");
    if let Some(draft) = check_pairs(cluster, report, (severity, "link-down"), summary, check) {
        draft.step(
            "Open the peer ports in both directions. Check firewalls, DNS and the peer \
             certificates; the members' logs have the error.",
        );
    }
}

pub(super) fn slow(cluster: &Summary, report: &mut Report) {
    // Both ends must agree in both readings, because a busy process delays single probes.
    let check: PairCheck = |a, b| {
        let readings = [(&a.metrics, b), (&a.earlier, b), (&b.metrics, a), (&b.earlier, a)];
        let times = readings.map(|(page, to)| {
            round_trips(page).into_iter().find(|(id, _)| *id == to.member.id).map(|(_, it)| it)
        });
        let least = times.into_iter().min()?.filter(|it| it.time > ROUND_TRIP_MAX)?;
        let (sums, id) =
            (a.metrics.series(&format!("{ROUND_TRIPS}_sum"), "To"), format!("{:x}", b.member.id));
        if !least.is_recent
            && !sums.iter().any(|(to, sum)| *to == id && *sum >= SAMPLED_SECONDS_MIN)
        {
            return None;
        }
        let note = if least.is_recent { "" } else { ", on average since etcd started" };
        let (a, b, millis) = (a.name(), b.name(), least.time.as_millis());
        Some(format!("A round trip between {a} and {b} takes {millis} ms{note}."))
    };
    let summary = |names| format!("Peer links of {names} are slow.");
    if let Some(draft) = check_pairs(cluster, report, (Warning, "link-slow"), summary, check) {
        draft.step("Remove the congestion, or move the members closer together.");
        if cluster.members.iter().any(|it| it.has_metrics() && !it.is_quorate) {
            draft.step("etcd's average falls slowly. Restart the named member to reset it.");
        }
    }
    let is_unmeasured = |it: &Observed| it.has_metrics() && round_trips(&it.metrics).is_empty();
    let unmeasured = cluster.select(&|it| cluster.members.len() > 1 && is_unmeasured(it));
    report.skip("Round-trip times", &unmeasured, "none has been measured");
}

pub(super) fn clocks(cluster: &Summary, report: &mut Report) {
    let check: PairCheck = |a, b| {
        let ahead = a.clock?.min_ms.saturating_sub(b.clock?.max_ms);
        (ahead > CLOCK_DIFFERENCE_MS_MAX).then(|| {
            let time = age(Duration::from_millis(ahead.cast_unsigned()));
            format!("{} is at least {time} ahead of {}.", a.name(), b.name())
        })
    };
    let summary = |names| format!("The time on {names} differs from that of other members.");
    if let Some(draft) = check_pairs(cluster, report, (Warning, "clock"), summary, check) {
        draft.step("Synchronize the clocks with NTP. Tokens and certificates depend on the time.");
    }
    let unknown = cluster.select(&|it| it.has_metrics() && it.clock.is_none());
    report.skip("The clock", &unknown, super::NO_METRICS);
}
