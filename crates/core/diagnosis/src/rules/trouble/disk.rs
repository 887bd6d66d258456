//! Finds disks that were slow now and then, in a member's record or else in its histograms.

use std::time::Duration;

use proto::quorate::v1::Trouble;

use super::line::ago;
use super::{Item, RECENT_MS, Rank};
use crate::Observed;
use crate::check::Problem;
use crate::check::Severity::Advice;
use crate::metrics::{COMMIT, Page, WAL_SYNC};
use crate::remedy::Remedy;
use crate::text::age;

/// An operation that takes this long has stalled. It is the default election timeout.
const STALL_MS: i64 = 1_000;
/// One log sync of this length is a finding. The alert `etcdHighFsyncDurations` has the same limit.
const SLOW_MS: i64 = 500;
/// So are this many log syncs of over 100 ms. The database's syncs are larger, and may take that.
const SLOW_COUNT_MIN: i64 = 5;
/// Log syncs are regularly slow if at least this many have this mean.
const REGULAR_COUNT_MIN: f64 = 10.0;
const REGULAR_MS: f64 = 25.0;

pub(super) fn describe(member: &Observed) -> Option<Item> {
    let found = match super::record(member) {
        Ok(record) => recorded(record),
        Err(_) => counted(member.page().ok()?),
    };
    let (rank, evidence) = found.or_else(|| Some((Rank::SlowDisk, vec![sluggish(member)?])))?;
    let what = if rank == Rank::SlowDisk { "slow syncs" } else { "stalls" };
    let step = "Look for other programs, snapshots or throttling on its volume at these times, and \
                read the kernel's log. If it recurs, move the data to a faster disk of its own.";
    let summary = format!("The disk of {} has had {what}.", member.name());
    let problem = Problem::new(Advice, "recent-disk", summary, evidence, Remedy::new(step));
    Some(Item { rank, problem: problem.about(&[member]) })
}

/// Describes log syncs that are regularly slow, between the two readings or else since the start.
fn sluggish(member: &Observed) -> Option<String> {
    let series = |page: Page<'_>| {
        let buckets = page.series(&format!("{WAL_SYNC}_bucket"), "le");
        let (_, fast) = *buckets.iter().find(|(bound, _)| *bound == "0.016")?;
        let number = |suffix| page.number(&format!("{WAL_SYNC}_{suffix}"));
        Some([number("sum")?, number("count")?, fast])
    };
    let now = series(member.metrics())?;
    let since = |before: [f64; 3]| {
        let [seconds, count, fast] = [0, 1, 2].map(|it| now[it] - before[it]);
        (count >= REGULAR_COUNT_MIN).then_some((seconds * 1e3 / count, count, fast))
    };
    let (mean, count, fast) = series(member.earlier()).and_then(since).or(since([0.0; 3]))?;
    // A few outliers raise the mean too, but leave most syncs fast.
    (mean >= REGULAR_MS && fast <= count / 2.0).then(|| {
        format!("The last {count} log syncs took {mean:.0} ms on average; up to 10 ms is normal.")
    })
}

fn recorded(record: &Trouble) -> Option<(Rank, Vec<String>)> {
    let mut minutes =
        Vec::from_iter(record.syncs.iter().filter(|it| {
            it.age_ms <= RECENT_MS && (!it.is_database || it.duration_ms >= STALL_MS)
        }));
    minutes.sort_by_key(|it| std::cmp::Reverse(it.duration_ms));
    let count = minutes.iter().fold(0, |sum, it| it.count.saturating_add(sum));
    let stalls = minutes.iter().filter(|it| it.duration_ms >= STALL_MS);
    let rank = match stalls.map(|it| it.age_ms).min() {
        Some(age_ms) => Rank::of_cause(age_ms),
        None if minutes.first()?.duration_ms >= SLOW_MS || count >= SLOW_COUNT_MIN => {
            Rank::SlowDisk
        }
        None => return None,
    };
    let evidence = minutes.iter().map(|it| {
        let file = if it.is_database { "database" } else { "log" };
        let took = age(Duration::from_millis(it.duration_ms.max(0).cast_unsigned()));
        let (ended, count) = (ago(it.age_ms), it.count);
        format!("A write or sync of the {file} took {took}, {ended}. Over 0.1 s in that minute: {count}.")
    });
    Some((rank, evidence.collect()))
}

/// The histograms count since the start, and have no times.
fn counted(page: Page<'_>) -> Option<(Rank, Vec<String>)> {
    let slower = |name: &str, seconds: f64| {
        let all = page.number(&format!("{name}_count"))?;
        let buckets = page.series(&format!("{name}_bucket"), "le");
        let (_, within) = buckets.iter().find(|(bound, _)| bound.parse() == Ok(seconds))?;
        (all > *within).then_some((all - within, all))
    };
    // A rare outlier is normal in the long life of a process.
    let is_frequent =
        |(slow, all): &(f64, f64)| *slow >= SLOW_COUNT_MIN as f64 && *slow >= all / 100.0;
    let sentence = |what: &str, seconds: f64, (slow, all): (f64, f64)| {
        format!("Since the member started, {slow} of {all} {what} took over {seconds} s.")
    };
    let mut evidence = Vec::new();
    for (name, what) in [(WAL_SYNC, "log syncs"), (COMMIT, "database commits")] {
        let mut stalls = [8.192, 4.096, 2.048, 1.024].into_iter();
        evidence.extend(stalls.find_map(|bound| Some(sentence(what, bound, slower(name, bound)?))));
    }
    let rank = if evidence.is_empty() { Rank::SlowDisk } else { Rank::PastCause };
    let slow = slower(WAL_SYNC, 0.128).filter(is_frequent).map(|it| (0.128, it));
    let slow = slow.or_else(|| Some((0.512, slower(WAL_SYNC, 0.512)?)));
    evidence.extend(slow.map(|(bound, counts)| sentence("log syncs", bound, counts)));
    (!evidence.is_empty()).then_some((rank, evidence))
}
