//! Chooses one of the timelines at a location. Each error is one line that lists the candidates.

use std::time::Duration;

use crate::Timeline;

/// An error lists at most this many timelines.
const LISTED_MAX: usize = 8;

/// The only timeline whose ID starts with `prefix`.
pub fn by_prefix<'a>(all: &'a [Timeline], prefix: &str) -> Result<&'a Timeline, String> {
    let matching: Vec<_> = all.iter().filter(|it| it.id.to_string().starts_with(prefix)).collect();
    match matching[..] {
        [one] => Ok(one),
        [] => {
            let all = describe(&all.iter().collect::<Vec<_>>());
            Err(format!("no timeline starts with {prefix:?}; pass one of these: {all}"))
        }
        _ => Err(format!(
            "several timelines start with {prefix:?}; pass one of these: {}",
            describe(&matching)
        )),
    }
}

/// The only timeline. The requested moment cannot decide between several: retention may have
/// removed it from the right timeline, while an old one still seems to answer. `flag` names one.
pub fn only<'a>(all: &'a [Timeline], flag: &str) -> Result<&'a Timeline, String> {
    match all {
        [one] => Ok(one),
        _ => Err(format!(
            "{} timelines could be meant; choose one with --{flag}: {}",
            all.len(),
            describe(&all.iter().collect::<Vec<_>>())
        )),
    }
}

/// Lists timelines, the most recently changed first.
fn describe(timelines: &[&Timeline]) -> String {
    let mut sorted = timelines.to_vec();
    sorted.sort_by_key(|timeline| std::cmp::Reverse(timeline.last_change_ms()));
    let describe = |timeline: &&Timeline| {
        let (time, revision) = (format_time(timeline.last_change_ms()), timeline.last_revision());
        format!("{} (last change {time}, revision {revision})", timeline.id)
    };
    let mut parts: Vec<String> = sorted.iter().take(LISTED_MAX).map(describe).collect();
    if sorted.len() > LISTED_MAX {
        parts.push(format!("and {} older ones", sorted.len() - LISTED_MAX));
    }
    parts.join(", ")
}

/// Formats milliseconds since the Unix epoch in UTC, in a form that `--at` accepts.
pub fn format_time(unix_ms: u64) -> String {
    format!("{:.3}", base::time::from_unix(Duration::from_millis(unix_ms)))
}
