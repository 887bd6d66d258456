//! Makes a finding for each message, one for all effects, and one for all lines of the starts.

use super::line::{Class, Line};
use super::{Item, Rank, loggers};
use crate::Summary;
use crate::check::group;

/// The different remedies that one finding shows.
const STEPS_MAX: usize = 3;

/// `lines` has the newest first. Without `has_peer_trouble`, no member can be failing at TLS, so a
/// connection that a peer port rejects comes from a stranger.
pub(super) fn describe(
    cluster: &Summary,
    lines: Vec<Line<'_>>,
    has_peer_trouble: bool,
) -> Vec<Item> {
    let key = |it: &Line<'_>| match it.class {
        Class::Effect | Class::Start => (it.class, None),
        class => (class, Some(it.message())),
    };
    let groups = group(lines.into_iter().map(|it| (key(&it), it)));
    let item = |((class, message), lines): ((Class, Option<String>), Vec<Line<'_>>)| {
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
        let evidence = lines.iter().map(|it| it.evidence(cluster, message.is_none())).collect();
        Item { rank, kind, summary, evidence, steps }
    };
    groups.into_iter().map(item).collect()
}
