//! Formats measurements as text, in the layout of etcd's `benchmark`.

use std::fmt::Write as _;
use std::time::SystemTime;

use base::go;

use super::{PERCENTS, Section};
use crate::histogram::Histogram;

/// The number of equal steps in the printed histogram, which has one more row than steps.
const ROWS: usize = 10;
/// The length of the longest bar, in characters.
const BAR_MAX: u64 = 40;

/// Formats the summary of one kind of request.
pub(super) fn summary(section: &Section, is_precise: bool, has_samples: bool) -> String {
    let number = |value: f64| if is_precise { shortest(value) } else { format!("{value:.4}") };
    let latencies = &section.tally.latencies;
    let mut out = String::new();
    if latencies.count() > 0 {
        out.push_str("\nSummary:\n");
        for (name, value) in [
            ("Total", section.total.as_secs_f64()),
            ("Slowest", latencies.slowest()),
            ("Fastest", latencies.fastest()),
            ("Average", latencies.average()),
            ("Stddev", latencies.deviation()),
        ] {
            let _ = writeln!(out, "  {name}:\t{} secs.", number(value));
        }
        let _ = writeln!(out, "  Requests/sec:\t{}", number(section.rate()));
        out.push_str("\nResponse time histogram:\n");
        for (latency, count, bar) in rows(latencies) {
            let _ = writeln!(out, "  {} [{count}]\t|{}", number(latency), "∎".repeat(bar));
        }
        out.push_str("\nLatency distribution:\n");
        for percent in PERCENTS {
            let found = latencies.percentile(percent).filter(|latency| *latency > 0.0);
            if let Some(latency) = found {
                let _ = writeln!(out, "  {percent}% in {} secs.", number(latency));
            }
        }
        if has_samples {
            samples(&mut out, section);
        }
    }
    if !section.tally.errors.is_empty() {
        out.push_str("\nError distribution:\n");
        for (error, count) in &section.tally.errors {
            let _ = writeln!(out, "  [{count}]\t{error}");
        }
    }
    out
}

/// The rows of the printed histogram, in equal steps from the fastest to the slowest latency. Each
/// row has its upper bound, its number of requests, and the length of its bar.
fn rows(latencies: &Histogram) -> Vec<(f64, u64, usize)> {
    let (fastest, slowest) = (latencies.fastest(), latencies.slowest());
    let step = (slowest - fastest) / ROWS as f64;
    let mut rows: Vec<(f64, u64, usize)> =
        (0..ROWS).map(|row| (fastest + step * row as f64, 0, 0)).collect();
    rows.push((slowest, 0, 0));
    let mut row = 0;
    for (latency, count) in latencies.each() {
        while latency > rows[row].0 && row < ROWS {
            row += 1;
        }
        rows[row].1 += count;
    }
    let most = rows.iter().map(|row| row.1).max().unwrap_or(0).max(1);
    for row in &mut rows {
        row.2 = (row.1 * BAR_MAX / most) as usize;
    }
    rows
}

/// Appends one CSV line for each second of the run.
fn samples(out: &mut String, section: &Section) {
    let began = section.began.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    out.push_str("\nSample in one second (unix latency throughput):\n");
    out.push_str("UNIX-SECOND,MIN-LATENCY-MS,AVG-LATENCY-MS,MAX-LATENCY-MS,AVG-THROUGHPUT\n");
    for (index, second) in section.tally.seconds.iter().enumerate() {
        let [least, average, greatest] =
            [second.min, second.average(), second.max].map(go::format_duration);
        let at = began + index as u64;
        let _ = writeln!(out, "{at},{least},{average},{greatest},{}", second.count);
    }
    out.push('\n');
}

/// Formats a number as Go's `%g` does.
fn shortest(value: f64) -> String {
    let text = format!("{value:e}");
    let Some((digits, exponent)) = text.split_once('e') else { return text };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..6).contains(&exponent) {
        return value.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.abs())
}

#[cfg(test)]
mod tests;
