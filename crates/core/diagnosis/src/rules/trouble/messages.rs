//! Makes a finding for each message, one for all effects, and one for all lines of the starts.

use super::line::{Class, Line, THROTTLED};
use super::{Item, Rank, links, loggers};
use crate::Summary;
use crate::check::Severity::Advice;
use crate::check::{Problem, group};
use crate::incident::{EXITED, PAUSED, PEER_REFUSING, PEER_REJECTED, STARVED};
use crate::remedy::Remedy;

/// The different remedies that one finding shows.
const STEPS_MAX: usize = 3;

/// `lines` has the newest first. Without `has_peer_trouble`, no member can be failing at TLS, so a
/// connection that a peer port rejects comes from a stranger, unless it had a certificate and
/// `has_lost_links`: a member whose certificate is rejected after the handshake sees no TLS error.
pub(super) fn describe(
    cluster: &Summary,
    lines: Vec<Line<'_>>,
    has_peer_trouble: bool,
    has_lost_links: bool,
) -> Vec<Item> {
    let key = |it: &Line<'_>| match it.class {
        Class::Effect | Class::Start => (it.class, None),
        class => (class, Some(it.message())),
    };
    // One member's heavy throttling must not be taken for another's.
    let key = |it: &Line<'_>| (key(it), it.is_starved());
    let groups = group(lines.into_iter().map(|it| (key(&it), it)));
    let item = |(_, lines): (_, Vec<Line<'_>>)| {
        let ((class, message), is_starved) = key(&lines[0]);
        let (who, as_cause) = (loggers(&lines), Rank::of_cause(lines[0].logged.last_age_ms));
        let (rank, kind, summary, fallback) = match (class, &message) {
            (Class::Rejection, Some(message)) => {
                let is_peer = has_peer_trouble && message.contains("peer");
                let step = "If this is one of your clients or members, correct it or the setting \
                            that rejects it. A stranger's attempts need no action.";
                let rank = if is_peer { as_cause } else { Rank::Rejection };
                (rank, "recent-rejection", format!("{who} logged: {message}."), step)
            }
            (_, Some(message)) => {
                let step = "Remove the cause that the line names, unless it has ended. The \
                            member's log has the lines before and after it.";
                (as_cause, "recent-warning", format!("{who} logged: {message}."), step)
            }
            (Class::Start, None) => {
                let step = "Check that each warning is intended.";
                (Rank::Start, "recent-start", format!("{who} logged warnings at the start."), step)
            }
            (_, None) => {
                let step = "Unless an earlier finding or a restart explains this, look for large \
                            requests with \"quorate ctl top\", and for a lack of CPU time.";
                let summary = format!("Requests or heartbeats were slow or failed on {who}.");
                (Rank::Effect, "recent-slowness", summary, step)
            }
        };
        let remedies = group(lines.iter().filter_map(|it| Some((it.remedy()?, ()))));
        let mut steps = Vec::from_iter(remedies.into_iter().map(|it| it.0).take(STEPS_MAX));
        if steps.is_empty() {
            steps.push(fallback.to_owned());
        }
        let remedy = steps.iter().fold(Remedy::default(), |remedy, text| remedy.step(text));
        let evidence = lines.iter().map(|it| it.evidence(cluster, message.is_none()));
        let is_peer_trouble = class == Class::Rejection && rank != Rank::Rejection;
        // A member that cannot read its own TLS files rejects all peers.
        let explains_lost_links = lines[0].field("reason") == Some("own-files")
            || (!is_peer_trouble && lines[0].field("subject").is_some());
        let (rank, topic) = match message.as_deref().unwrap_or("") {
            THROTTLED if !is_starved => (Rank::SlowDisk, THROTTLED),
            THROTTLED if rank == Rank::Cause => (Rank::Starved, STARVED),
            THROTTLED => (rank, STARVED),
            "the process was paused or got no CPU time" => (rank, PAUSED),
            "a peer has exited because of an error" if !links::has_returned(cluster, &lines[0]) => {
                (rank, EXITED)
            }
            "rejected connection on peer endpoint" if has_lost_links && explains_lost_links => {
                (as_cause, PEER_REFUSING)
            }
            _ if is_peer_trouble => (rank, PEER_REJECTED),
            _ => (rank, kind),
        };
        // A rejected peer is known only by its address.
        let subjects = lines.iter().filter(|_| ![PEER_REJECTED, PEER_REFUSING].contains(&topic));
        let members = subjects.map(|it| it.peer().unwrap_or(it.member.id())).collect();
        let cause = match message {
            Some(_) => lines[0].gist(),
            None => format!("The latest line: {}.", lines[0].message()),
        };
        let problem = Problem::new(Advice, kind, summary, evidence, remedy);
        Item { rank, problem: Problem { cause, topic, members, ..problem } }
    };
    groups.into_iter().map(item).collect()
}
