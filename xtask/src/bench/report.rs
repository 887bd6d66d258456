//! Formats the results of several rounds as tables of medians and of ratios with their ranges.

use std::fmt::Write as _;

/// The results of one round: one value for each of [`METRICS`].
pub(super) type Figures = [f64; METRICS.len()];

/// A measured quantity, which is one column of the report.
pub(super) struct Metric {
    title: &'static str,
    /// The number of decimal places.
    digits: usize,
}

const fn metric(title: &'static str, digits: usize) -> Metric {
    Metric { title, digits }
}

pub(super) const METRICS: [Metric; 7] = [
    metric("ops/s", 0),
    metric("p50 ms", 2),
    metric("p99 ms", 2),
    metric("p99.9 ms", 2),
    metric("server CPU us/op", 1),
    metric("peak memory MiB", 0),
    metric("written B/op", 0),
];

/// The index in [`METRICS`] of the CPU time per request.
pub(super) const CPU: usize = 4;

/// The median, minimum and maximum over several rounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Spread {
    pub(super) median: f64,
    pub(super) least: f64,
    pub(super) greatest: f64,
}

impl Spread {
    /// Returns `None` if there are no values, or if a value is not finite.
    pub(super) fn of(values: Vec<f64>) -> Option<Spread> {
        let is_known = values.iter().all(|value| value.is_finite());
        let least = values.iter().copied().reduce(f64::min)?;
        let greatest = values.iter().copied().reduce(f64::max)?;
        is_known.then(|| Spread { median: median_of(values), least, greatest })
    }
}

/// Returns the median. For an even count, it is the mean of the two middle values.
pub(super) fn median_of(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

/// The ratios between one server and the first server under one load.
pub(super) struct Ratios {
    pub(super) title: String,
    /// One entry for each of [`METRICS`].
    pub(super) spreads: Vec<Option<Spread>>,
}

/// The benchmark report, which is built up one load at a time.
#[derive(Default)]
pub(super) struct Report {
    medians: String,
    ratios: Vec<Ratios>,
}

impl Report {
    /// Adds the rounds of all servers under one load. Among the first `compared` servers, each is
    /// compared with the first, round by round.
    pub(super) fn add(&mut self, load: &str, servers: Vec<(&str, Vec<Figures>)>, compared: usize) {
        for (name, rounds) in &servers {
            let mut line = format!("| {load} | {name} |");
            for (at, metric) in METRICS.iter().enumerate() {
                let median = median_of(rounds.iter().map(|figures| figures[at]).collect());
                let _ = write!(line, " {median:.*} |", metric.digits);
            }
            eprintln!("{line}");
            self.medians += &line;
            self.medians.push('\n');
        }
        let Some(((base_name, base), others)) = servers[..compared].split_first() else { return };
        for (name, rounds) in others {
            let ratio = |at: usize| -> Vec<f64> {
                base.iter().zip(rounds).map(|(base, figures)| figures[at] / base[at]).collect()
            };
            self.ratios.push(Ratios {
                title: format!("{load} ({name} / {base_name})"),
                spreads: (0..METRICS.len()).map(|at| Spread::of(ratio(at))).collect(),
            });
        }
    }

    pub(super) fn ratios(&self) -> &[Ratios] {
        &self.ratios
    }

    /// Formats the report as Markdown tables.
    pub(super) fn tables(&self) -> String {
        let titles: String = METRICS.iter().map(|metric| format!(" {} |", metric.title)).collect();
        let rule = "---|".repeat(METRICS.len());
        let mut out = format!("| load | server |{titles}\n|---|---|{rule}\n{}", self.medians);
        if self.ratios.is_empty() {
            return out;
        }
        let _ = write!(out, "\n| median ratio (minimum to maximum) |{titles}\n|---|{rule}\n");
        for Ratios { title, spreads } in &self.ratios {
            let _ = write!(out, "| {title} |");
            for spread in spreads {
                let _ = match spread {
                    Some(Spread { median, least, greatest }) if least == greatest => {
                        write!(out, " x{median:.2} |")
                    }
                    Some(Spread { median, least, greatest }) => {
                        write!(out, " x{median:.2} ({least:.2} to {greatest:.2}) |")
                    }
                    None => write!(out, " - |"),
                };
            }
            out.push('\n');
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_in_the_middle() {
        assert!((median_of(vec![3.0, 1.0, 2.0]) - 2.0).abs() < 1e-9);
        assert!((median_of(vec![4.0, 1.0, 2.0, 9.0]) - 3.0).abs() < 1e-9);
    }

    #[test]
    fn ratios_are_those_of_a_round() {
        let round = |ops: f64, written: f64| [ops, 1.0, 1.0, 1.0, 8.0, 3.0, written];
        let mut report = Report::default();
        let etcd = vec![round(100.0, 0.0), round(300.0, 0.0), round(200.0, 0.0)];
        let ours = vec![round(200.0, 5.0), round(300.0, 5.0), round(800.0, 5.0)];
        report.add("put", vec![("etcd", etcd), ("ours", ours.clone()), ("floor", ours)], 2);
        let tables = report.tables();
        assert!(tables.contains("| put | etcd | 200 | 1.00 |"), "{tables}");
        assert!(tables.contains("| put | floor | 300 |"), "{tables}");
        assert!(tables.contains("| put (ours / etcd) | x2.00 (1.00 to 4.00) |"), "{tables}");
        assert!(tables.ends_with(" - |\n"), "nothing was written by etcd: {tables}");
        assert_eq!(report.ratios().len(), 1);
    }
}
