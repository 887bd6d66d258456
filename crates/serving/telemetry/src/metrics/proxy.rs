//! The metrics of the v2 HTTP proxy (`--proxy`).
//!
//! *Contract.* `proxy/httpproxy/metrics.go` of etcd v3.4.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{Method, StatusCode};
use parking_lot::Mutex;

use super::Histogram;
use super::families::process;
use super::text::Page;

/// The HTTP methods that get their own label. All others share one, because clients can invent any
/// number of methods.
const METHODS: [&str; 7] = ["DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"];
const OTHER: &str = "other";

/// The reason why the proxy could not get a response to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dropped {
    /// No member is known, or all members are unavailable.
    NoEndpoints,
    /// The request could not be sent to a member.
    NotSent,
    /// No member responded to the request.
    NoAnswer,
}

impl Dropped {
    const fn text(self) -> &'static str {
        match self {
            Self::NoEndpoints => "zero_endpoints",
            Self::NotSent => "failed_sending_request",
            Self::NoAnswer => "failed_getting_response",
        }
    }
}

/// The counters of one HTTP proxy. The request rate is low, so a single lock is cheap enough.
#[derive(Debug, Default)]
pub struct ProxyMetrics(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    requests: BTreeMap<&'static str, u64>,
    handled: BTreeMap<(u16, &'static str), u64>,
    dropped: BTreeMap<(&'static str, Dropped), u64>,
    times: BTreeMap<&'static str, Histogram>,
}

fn name(method: &Method) -> &'static str {
    METHODS.into_iter().find(|known| *known == method.as_str()).unwrap_or(OTHER)
}

impl ProxyMetrics {
    /// Counts a request from a client.
    pub fn requested(&self, method: &Method) {
        *self.0.lock().requests.entry(name(method)).or_default() += 1;
    }

    /// Counts a request that a member has responded to.
    pub fn handled(&self, method: &Method, status: StatusCode, took: Duration) {
        let mut counts = self.0.lock();
        *counts.handled.entry((status.as_u16(), name(method))).or_default() += 1;
        let times = counts.times.entry(name(method));
        times.or_insert_with(|| Histogram::exponential(0.0005, 13)).observe(took);
    }

    /// Counts a request that got no response from any member.
    pub fn dropped(&self, method: &Method, why: Dropped) {
        *self.0.lock().dropped.entry((name(method), why)).or_default() += 1;
    }

    /// Renders the response body for `/metrics`.
    pub fn render(&self) -> String {
        let mut page = Page::default();
        let counts = self.0.lock();
        for (method, count) in &counts.requests {
            let help = "Requests received from clients.";
            page.count("etcd_proxy_requests_total", help, &[("method", method)], *count);
        }
        for ((code, method), count) in &counts.handled {
            let labels = [("code", &*code.to_string()), ("method", method)];
            let help = "Requests to which a member responded.";
            page.count("etcd_proxy_handled_total", help, &labels, *count);
        }
        for ((method, why), count) in &counts.dropped {
            let labels = [("method", *method), ("proxying_error", why.text())];
            let help = "Requests that got no response from a member, by reason.";
            page.count("etcd_proxy_dropped_total", help, &labels, *count);
        }
        for (method, times) in &counts.times {
            let (name, help) = ("etcd_proxy_handling_duration_seconds", "Time until a response.");
            page.counted(name, help, &[("method", method)], &times.counted());
        }
        drop(counts);
        process(&mut page);
        page.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_methods_are_counted_as_one() {
        let metrics = ProxyMetrics::default();
        for method in ["GET", "FOO", "BAR"] {
            metrics.requested(&method.parse().unwrap());
        }
        metrics.dropped(&Method::PUT, Dropped::NoEndpoints);
        metrics.handled(&Method::GET, StatusCode::OK, Duration::from_millis(1));
        let text = metrics.render();
        for line in [
            "etcd_proxy_requests_total{method=\"GET\"} 1\n",
            "etcd_proxy_requests_total{method=\"other\"} 2\n",
            "etcd_proxy_dropped_total{method=\"PUT\",proxying_error=\"zero_endpoints\"} 1\n",
            "etcd_proxy_handled_total{code=\"200\",method=\"GET\"} 1\n",
            "etcd_proxy_handling_duration_seconds_bucket{method=\"GET\",le=\"0.001\"} 1\n",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
    }
}
