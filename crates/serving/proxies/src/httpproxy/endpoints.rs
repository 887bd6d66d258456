//! The client URLs that requests are forwarded to, and the order in which they are tried.
//!
//! *Invariants.* An endpoint that has failed is not used again for `--proxy-failure-wait`.
//!
//! *Contract.* `proxy/httpproxy/director.go` of etcd v3.4: the first endpoint is used until it
//! fails, and the order is shuffled at each refresh of the members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::Rng;
use net::Url;
use parking_lot::Mutex;

use super::upstream::{Dialers, Upstream};

/// A member's client URL, with its connections.
pub(super) struct Endpoint {
    pub upstream: Upstream,
    /// After a failure, the endpoint is skipped until this time.
    failed_until: Mutex<Option<Instant>>,
}

impl Endpoint {
    fn new(url: &Url, dialers: &Dialers) -> Self {
        let upstream = Upstream::new(url.clone(), dialers.clone());
        Self { upstream, failed_until: Mutex::new(None) }
    }

    pub(super) fn url(&self) -> &Url {
        &self.upstream.url
    }

    fn is_available(&self, now: Instant) -> bool {
        self.failed_until.lock().is_none_or(|until| until <= now)
    }
}

/// The endpoints of all members, in the order in which they are tried.
pub(super) struct Endpoints {
    dialers: Dialers,
    failure_wait: Duration,
    all: Mutex<(Vec<Arc<Endpoint>>, Rng)>,
}

impl Endpoints {
    pub(super) fn new(dialers: Dialers, failure_wait: Duration) -> Self {
        // Seed with the process ID, so that proxies that start together use different members.
        let rng = Rng::new(u64::from(std::process::id()));
        Self { dialers, failure_wait, all: Mutex::new((Vec::new(), rng)) }
    }

    /// Returns the endpoints that have not failed recently, in the order in which to try them.
    pub(super) fn available(&self) -> Vec<Arc<Endpoint>> {
        self.available_at(Instant::now())
    }

    fn available_at(&self, now: Instant) -> Vec<Arc<Endpoint>> {
        let all = self.all.lock();
        all.0.iter().filter(|endpoint| endpoint.is_available(now)).cloned().collect()
    }

    /// Replaces and shuffles the endpoints. Endpoints that remain keep their connections.
    pub(super) fn replace(&self, urls: &[Url]) {
        let mut all = self.all.lock();
        let (known, rng) = &mut *all;
        let had_none = known.is_empty();
        let mut next: Vec<_> = urls
            .iter()
            .map(|url| match known.iter().find(|endpoint| endpoint.url() == url) {
                Some(endpoint) => Arc::clone(endpoint),
                None => Arc::new(Endpoint::new(url, &self.dialers)),
            })
            .collect();
        for at in (1..next.len()).rev() {
            let other = rng.below(at as u64 + 1) as usize;
            next.swap(at, other);
        }
        *known = next;
        if had_none && !known.is_empty() {
            logging::info("endpoints found").texts("endpoints", urls).emit();
        }
    }

    /// Marks an endpoint as unavailable for `--proxy-failure-wait`.
    pub(super) fn failed(&self, endpoint: &Endpoint, reason: &str) {
        let until = Instant::now() + self.failure_wait;
        let is_new = endpoint.failed_until.lock().replace(until).is_none_or(|old| old < until);
        if is_new {
            logging::warn("marked endpoint unavailable")
                .text("endpoint", endpoint.url())
                .duration("failure-wait", self.failure_wait)
                .field("error", reason)
                .emit();
        }
    }
}

#[cfg(test)]
mod tests {
    use net::tls::{Algorithms, Client, Settings};

    use super::*;

    fn endpoints(wait: Duration) -> Endpoints {
        let algorithms = Algorithms::new(&[], None, None).unwrap();
        let client = Client::new(&Settings::default(), &algorithms, &[], &process::tls::report());
        let dialer = net::Dialer::new(Arc::new(client.unwrap()), None);
        let dialers = Dialers {
            http1: dialer.clone(),
            http2: dialer,
            dial_timeout: None,
            timeouts: net::Timeouts::default(),
        };
        Endpoints::new(dialers, wait)
    }

    fn urls(ports: &[u16]) -> Vec<Url> {
        let url = |port| Url::parse(&format!("http://127.0.0.1:{port}")).unwrap();
        ports.iter().map(url).collect()
    }

    #[tokio::test]
    async fn a_failed_endpoint_is_unavailable_for_a_while() {
        let endpoints = endpoints(Duration::from_secs(500));
        endpoints.replace(&urls(&[1, 2]));
        let first = Arc::clone(&endpoints.available()[0]);
        endpoints.failed(&first, "no answer");
        let left = endpoints.available();
        assert_eq!(left.len(), 1);
        assert_ne!(left[0].url(), first.url());
        // Refreshing the members does not make the failed endpoint available again.
        endpoints.replace(&urls(&[1, 2, 3]));
        assert_eq!(endpoints.available().len(), 2);
        let later = Instant::now() + Duration::from_secs(500);
        assert_eq!(endpoints.available_at(later).len(), 3);
    }

    #[tokio::test]
    async fn every_member_comes_first_at_times() {
        let endpoints = endpoints(Duration::ZERO);
        let mut firsts = std::collections::BTreeSet::new();
        for _ in 0..100 {
            endpoints.replace(&urls(&[1, 2, 3]));
            firsts.insert(endpoints.available()[0].url().to_string());
        }
        assert_eq!(firsts.len(), 3);
    }
}
