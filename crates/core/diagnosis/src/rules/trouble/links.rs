//! Sums up the lines about failed connections for each peer, unless a restart explains them.

use super::line::{Line, ago};
use super::{Item, Rank, loggers};
use crate::check::Severity::Advice;
use crate::check::{Problem, group};
use crate::metrics::STARTED;
use crate::remedy::Remedy;
use crate::text::safe;
use crate::{Condition, Observed, Silence, Summary};

/// For how long a start causes such lines. A failing probe is logged every 5 s, and may be that old
/// already. On a busy machine, it takes as long to replace all streams.
const SETTLING_MS: i64 = 12_000;
/// A member that is down for longer causes further lines, because healthy probes report every 30 s.
const QUIET_DOWNTIME_MS: i64 = 60_000;
/// A peer that is lost this often does not just restart.
pub(super) const LOSSES_MAX: i64 = 3;

/// The findings, and the peers whose lines are explained. `lines` has the newest first.
pub(super) fn describe(cluster: &Summary, lines: Vec<Line<'_>>) -> (Vec<Item>, Vec<String>) {
    let (mut items, mut explained) = (Vec::new(), Vec::new());
    // A member calls itself if the URL of another member leads to it, which other lines report.
    let lines = lines.into_iter().filter(|it| it.peer() != Some(it.member.id()));
    for (id, mut lines) in group(lines.map(|it| (it.peer(), it))) {
        let peer = cluster.members.iter().find(|it| Some(it.id()) == id);
        let name = peer.map(Observed::name).or(id.map(|id| format!("{id:x}")));
        let name = name.unwrap_or_else(|| "a peer".to_owned());
        let is_running = peer.is_none_or(|it| it.status.is_some());
        lines.retain(|it| !is_running || it.has_tls_error() || !ends_with(it, it.start_age_ms));
        let is_explained = match peer {
            _ if lines.is_empty() => continue,
            Some(peer) => is_restart(cluster, peer, &lines),
            None => id.is_some() && cluster.require_list().is_ok(),
        };
        match is_explained {
            true => explained.push(name),
            false => items.push(item(cluster, &name, peer, lines)),
        }
    }
    (items, explained)
}

/// Whether the last of these lines was logged no later than a start of this age could cause it.
fn ends_with(line: &Line<'_>, start_age_ms: i64) -> bool {
    line.logged.last_age_ms.saturating_add(SETTLING_MS) >= start_age_ms
}

fn start_age_ms(cluster: &Summary, member: &Observed) -> Option<i64> {
    let by_clock = || Some((cluster.now.as_secs_f64() - member.number(STARTED).ok()?) * 1e3);
    member
        .readings()
        .trouble
        .as_ref()
        .map(|it| it.start_age_ms)
        .or_else(|| Some(by_clock()? as i64))
}

/// Whether a member has started shortly before or after the time of this age.
pub(super) fn is_near_start(cluster: &Summary, age_ms: i64) -> bool {
    let mut starts = cluster.members.iter().filter_map(|it| start_age_ms(cluster, it));
    starts.any(|start| start.abs_diff(age_ms) <= SETTLING_MS.cast_unsigned())
}

/// Whether the peer of a line has run again since, which a later loss of it shows.
pub(super) fn has_returned(cluster: &Summary, line: &Line<'_>) -> bool {
    let mut all = cluster.members.iter().flat_map(Line::all_of);
    all.any(|it| {
        is_loss(&it)
            && it.peer() == line.peer()
            && it.logged.last_age_ms.saturating_add(SETTLING_MS) < line.logged.last_age_ms
    })
}

fn is_loss(line: &Line<'_>) -> bool {
    line.logged.message.starts_with("peer became inactive")
}

/// Whether one member has lost the peer of these lines at least [`LOSSES_MAX`] times.
fn is_often_lost(lines: &[Line<'_>]) -> bool {
    let losses = lines.iter().filter(|it| is_loss(it));
    let losses = group(losses.map(|it| (it.member.id(), it.logged.count.min(LOSSES_MAX))));
    losses.iter().any(|(_, counts)| counts.iter().sum::<i64>() >= LOSSES_MAX)
}

fn is_restart(cluster: &Summary, peer: &Observed, lines: &[Line<'_>]) -> bool {
    let Some(started) = start_age_ms(cluster, peer) else { return false };
    lines[0].logged.last_age_ms <= started.saturating_add(QUIET_DOWNTIME_MS)
        && lines.iter().all(|it| ends_with(it, started) && !it.has_tls_error())
        && !is_often_lost(lines)
}

fn item(cluster: &Summary, name: &str, peer: Option<&Observed>, mut lines: Vec<Line<'_>>) -> Item {
    let age_ms = lines[0].logged.last_age_ms;
    let silence = |it: &Line<'_>| Silence::of_error(it.field("error")?);
    // The newest line that has a known cause goes first. Other lines only say that a stream ended.
    lines.sort_by_key(|it| (!it.has_tls_error(), silence(it).is_none()));
    let best = &lines[0];
    let link_rank = if age_ms <= super::CURRENT_MS { Rank::LostLink } else { Rank::PastLink };
    let started = peer.and_then(|it| start_age_ms(cluster, it));
    let is_restarting = is_often_lost(&lines)
        && started.is_some_and(|it| lines.iter().all(|line| ends_with(line, it)));
    let (rank, cause, step) = match silence(best) {
        _ if best.has_tls_error() => (
            Rank::of_cause(best.logged.last_age_ms),
            ": the TLS handshake failed",
            "Check the dates, hosts and purposes of both members' peer certificates, that each \
             trusts the other's CA, and that the peer URL has the right scheme.",
        ),
        Some(Silence::NoAddress) => {
            (link_rank, ": its name was not found", "Correct the DNS record or the peer URL.")
        }
        Some(Silence::Refused) => (
            link_rank,
            ": its peer port refused connections",
            "If it has exited, search its log for \"fatal\", and read the kernel's log. If it \
             runs, check its --listen-peer-urls, and firewalls that reject its peer port.",
        ),
        _ if is_restarting => (
            link_rank,
            ": it was lost repeatedly, and has restarted",
            "Search its log for \"fatal\", and read the logs of the kernel and of its supervisor.",
        ),
        _ => (
            link_rank,
            "",
            "Look for a firewall or a proxy (HTTP_PROXY) before its peer port, lost packets, an \
             MTU that is too large for the route, and pauses or crashes of either member.",
        ),
    };
    let mut evidence = Vec::from_iter(lines.iter().map(|it| it.evidence(cluster, true)));
    if let Some(peer) = peer {
        let urls = safe(&peer.member().peer_ur_ls.join(", "));
        let started = started.map(|it| format!(", and started {}", ago(it)));
        evidence
            .insert(1, format!("{name} has the peer URL {urls}{}.", started.unwrap_or_default()));
    }
    let summary = format!("Connections from {} to {name} have failed{cause}.", loggers(&lines));
    // The fault is at the end that is unwell. If both ends are well, it is taken to be the peer's.
    let is_unwell = |it: &&Observed| cluster.condition(it) != Condition::Healthy;
    let unwell = peer.into_iter().chain(lines.iter().map(|it| it.member)).find(is_unwell);
    let members = Vec::from_iter(unwell.or(peer).map(|it| it.id()));
    let problem = Problem::new(Advice, "recent-link", summary, evidence, Remedy::new(step));
    Item { rank, problem: Problem { cause: best.gist(), members, ..problem } }
}
