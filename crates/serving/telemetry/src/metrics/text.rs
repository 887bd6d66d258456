//! Writes the Prometheus text format, with metric families sorted by name.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use super::number::HistogramSnapshot;
use super::{Counter, Gauge, Histogram, Outcomes};

/// The Prometheus type of a metric family.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A value that only increases.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
    /// Counts of observations in buckets.
    Histogram,
}

/// The metric families of one `/metrics` response.
#[derive(Default)]
pub struct Page(BTreeMap<&'static str, String>);

/// Formats a value as etcd does: in Go's shortest form, with an exponent below 1e-4 and from 1e6
/// upwards.
fn number(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf".to_owned() } else { "-Inf".to_owned() };
    }
    if value == 0.0 || value.is_nan() || (1e-4..1e6).contains(&value.abs()) {
        return value.to_string();
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    format!("{digits}e{:+03}", exponent.parse::<i32>().unwrap_or(0))
}

impl Page {
    fn family(&mut self, name: &'static str, help: &str, kind: Kind) -> &mut String {
        self.0.entry(name).or_insert_with(|| {
            let kind = match kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Histogram => "histogram",
            };
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
        })
    }

    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &'static str, help: &str, value: f64) {
        self.sample(name, help, Kind::Gauge, &[], value);
    }

    /// Adds a counter without labels.
    pub fn counter(&mut self, name: &'static str, help: &str, counter: &Counter) {
        self.count(name, help, &[], counter.get());
    }

    /// Adds one labeled series of a counter.
    pub fn count(&mut self, name: &'static str, help: &str, labels: &[(&str, &str)], value: u64) {
        let family = self.family(name, help, Kind::Counter);
        let _ = writeln!(family, "{name}{} {value}", Labels(labels, None));
    }

    /// Adds one labeled series of a counter or a gauge with a floating-point value.
    pub fn sample(
        &mut self,
        name: &'static str,
        help: &str,
        kind: Kind,
        labels: &[(&str, &str)],
        value: f64,
    ) {
        let family = self.family(name, help, kind);
        let _ = writeln!(family, "{name}{} {}", Labels(labels, None), number(value));
    }

    /// Adds a pair of histograms with the label `success`. As in etcd, a histogram without
    /// observations is omitted.
    pub fn outcomes(
        &mut self,
        name: &'static str,
        help: &str,
        label: &[(&str, &str)],
        outcomes: &Outcomes,
    ) {
        for (success, histogram) in [("false", &outcomes.failed), ("true", &outcomes.succeeded)] {
            if !histogram.is_unused() {
                let mut labels = [&[("success", success)][..], label].concat();
                labels.sort_unstable();
                self.counted(name, help, &labels, &histogram.counted());
            }
        }
    }

    /// Adds one labeled series of a histogram.
    pub fn counted(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &[(&str, &str)],
        counted: &HistogramSnapshot,
    ) {
        let family = self.family(name, help, Kind::Histogram);
        let mut total = 0;
        let bounds = counted.bounds.iter().copied().chain([f64::INFINITY]);
        for (bound, count) in bounds.zip(&counted.buckets) {
            total += count;
            let labels = Labels(labels, Some(bound));
            let _ = writeln!(family, "{name}_bucket{labels} {total}");
        }
        let (labels, sum) = (Labels(labels, None), number(counted.sum));
        let _ = writeln!(family, "{name}_sum{labels} {sum}\n{name}_count{labels} {total}");
    }

    /// Returns the complete response body.
    pub fn finish(self) -> String {
        self.0.into_values().collect()
    }
}

/// A metric that can be exported as a family of its own, without further labels.
pub(super) trait Render {
    fn render(&self, page: &mut Page, name: &'static str, help: &str);
}

impl Render for Counter {
    fn render(&self, page: &mut Page, name: &'static str, help: &str) {
        page.counter(name, help, self);
    }
}

impl Render for Gauge {
    fn render(&self, page: &mut Page, name: &'static str, help: &str) {
        page.gauge(name, help, self.get() as f64);
    }
}

impl Render for Histogram {
    fn render(&self, page: &mut Page, name: &'static str, help: &str) {
        page.counted(name, help, &[], &self.counted());
    }
}

impl Render for Outcomes {
    fn render(&self, page: &mut Page, name: &'static str, help: &str) {
        page.outcomes(name, help, &[], self);
    }
}

/// The labels of a series, and the bound of a histogram's bucket.
struct Labels<'a>(&'a [(&'a str, &'a str)], Option<f64>);

impl fmt::Display for Labels<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (bound, mut before) = (self.1.map(number), "{");
        for (name, value) in self.0.iter().copied().chain(bound.as_deref().map(|it| ("le", it))) {
            [before, name, "=\"", &escape(value)].iter().try_for_each(|it| to.write_str(it))?;
            before = "\",";
        }
        to.write_str(if before == "{" { "" } else { "\"}" })
    }
}

fn escape(text: &str) -> Cow<'_, str> {
    if !text.bytes().any(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
        return text.into();
    }
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_as_in_go() {
        for (value, text) in [
            (0.0, "0"),
            (1.0, "1"),
            (0.0001, "0.0001"),
            (0.000_012, "1.2e-05"),
            (524_288.0, "524288"),
            (8_388_608.0, "8.388608e+06"),
            (u64::MAX as f64, "1.8446744073709552e+19"),
            (-2.5, "-2.5"),
            (f64::INFINITY, "+Inf"),
        ] {
            assert_eq!(number(value), text);
        }
    }

    #[test]
    fn families_are_sorted_and_described_once() {
        let mut page = Page::default();
        page.count("b_total", "B.", &[("kind", "x\"y")], 1);
        page.count("b_total", "B.", &[("kind", "z")], 2);
        let outcomes = Outcomes::exponential(0.5, 2);
        for millis in [500, 3_000, 4_000] {
            outcomes.observe(true, std::time::Duration::from_millis(millis));
        }
        page.outcomes("a_seconds", "A.", &[("type", "x")], &outcomes);
        assert_eq!(
            page.finish(),
            "# HELP a_seconds A.\n# TYPE a_seconds histogram\n\
             a_seconds_bucket{success=\"true\",type=\"x\",le=\"0.5\"} 1\n\
             a_seconds_bucket{success=\"true\",type=\"x\",le=\"1\"} 1\n\
             a_seconds_bucket{success=\"true\",type=\"x\",le=\"+Inf\"} 3\n\
             a_seconds_sum{success=\"true\",type=\"x\"} 7.5\n\
             a_seconds_count{success=\"true\",type=\"x\"} 3\n\
             # HELP b_total B.\n# TYPE b_total counter\n\
             b_total{kind=\"x\\\"y\"} 1\nb_total{kind=\"z\"} 2\n"
        );
    }
}
