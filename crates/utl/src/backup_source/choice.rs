//! Chooses one of the timelines at a location. Each error is one line that lists the candidates.

use backup::{Range, Target, Timeline};

use super::{format_time, last_change_ms};

/// An error lists at most this many timelines.
const LISTED_MAX: usize = 8;

/// The only timeline whose ID starts with `prefix`.
pub(super) fn by_prefix<'a>(all: &'a [Timeline], prefix: &str) -> Result<&'a Timeline, String> {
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

/// The only timeline that can answer `target`. A sole timeline is always chosen, because the
/// restore explains best why it cannot answer.
pub(super) fn by_target(all: &[Timeline], target: Target) -> Result<&Timeline, String> {
    if let [one] = all {
        return Ok(one);
    }
    let able: Vec<_> = all.iter().filter(|timeline| can_answer(timeline, target)).collect();
    match able[..] {
        [one] => Ok(one),
        [] => Err(format!(
            "no timeline holds that moment; \"backup list\" shows what can be restored from {}",
            describe(&all.iter().collect::<Vec<_>>())
        )),
        _ => Err(format!(
            "{} timelines could be meant; choose one with --timeline: {}",
            able.len(),
            describe(&able)
        )),
    }
}

fn can_answer(timeline: &Timeline, target: Target) -> bool {
    let reaches = |range: &Range| match target {
        Target::Latest | Target::Time(_) => true,
        Target::Revision(revision) => revision <= range.last_revision,
        Target::Index(index) => index <= range.last_index,
    };
    timeline.ranges().iter().any(|range| target.is_at_or_after(&range.first) && reaches(range))
}

/// Lists timelines, the most recently changed first.
fn describe(timelines: &[&Timeline]) -> String {
    let mut sorted = timelines.to_vec();
    sorted.sort_by_key(|timeline| std::cmp::Reverse(last_change_ms(timeline)));
    let describe = |timeline: &&Timeline| {
        let (time, revision) = (format_time(last_change_ms(timeline)), timeline.highest_revision());
        format!("{} (last change {time}, revision {revision})", timeline.id)
    };
    let mut parts: Vec<String> = sorted.iter().take(LISTED_MAX).map(describe).collect();
    if sorted.len() > LISTED_MAX {
        parts.push(format!("and {} older ones", sorted.len() - LISTED_MAX));
    }
    parts.join(", ")
}
