//! Tracks the gateway's endpoints, and chooses the endpoint for each new connection.
//!
//! *Invariants.* Among the active endpoints, the lowest priority value wins, and ties are broken by
//! weight (RFC 2782). Failed endpoints are tried last.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use base::Rng;
use base::go::error_text;
use base::url::split_host_port;
use parking_lot::Mutex;

use super::connect;

/// The retry delay that `--retry-delay=0` selects, the same as in etcd.
const RETRY_DELAY_DEFAULT: Duration = Duration::from_secs(300);

/// If other endpoints have weights, those with weight 0 get one in this many connections.
const WEIGHTLESS_ONE_IN: u64 = 100;

/// A member's endpoint, with the priority and weight from its SRV record.
#[derive(Debug)]
pub(crate) struct Remote {
    pub address: String,
    pub port: u16,
    priority: u16,
    weight: u16,
    has_failed: AtomicBool,
}

impl Remote {
    pub(super) fn new(address: String, port: u16, priority: u16, weight: u16) -> Arc<Self> {
        let has_failed = AtomicBool::new(false);
        Arc::new(Self { address, port, priority, weight, has_failed })
    }

    /// The endpoint's host, without the port.
    pub(super) fn host(&self) -> &str {
        split_host_port(&self.address).map_or(&*self.address, |(host, _)| host)
    }

    fn is_active(&self) -> bool {
        !self.has_failed.load(Ordering::Relaxed)
    }
}

/// All endpoints of the gateway.
pub(super) struct Remotes {
    all: Vec<Arc<Remote>>,
    retry_delay: Duration,
    turn: AtomicUsize,
    rng: Mutex<Rng>,
}

impl Remotes {
    pub(super) fn new(all: Vec<Arc<Remote>>, retry_delay: Duration) -> Self {
        let retry_delay = if retry_delay.is_zero() { RETRY_DELAY_DEFAULT } else { retry_delay };
        // Seed with the process ID, so that gateways that start together use different members.
        let rng = Mutex::new(Rng::new(u64::from(std::process::id())));
        Self { all, retry_delay, turn: AtomicUsize::new(0), rng }
    }

    /// Chooses the next endpoint, skipping those in `tried`.
    pub(super) fn pick(&self, tried: &[Arc<Remote>]) -> Option<Arc<Remote>> {
        let is_left = |remote: &&Arc<Remote>| !tried.iter().any(|one| Arc::ptr_eq(one, remote));
        let left = || self.all.iter().filter(is_left);
        let active: Vec<_> = left().filter(|remote| remote.is_active()).collect();
        // If all remaining endpoints have failed before, try one anyway: it may have recovered.
        let Some(priority) = active.iter().map(|remote| remote.priority).min() else {
            return left().next().cloned();
        };
        let best = active.into_iter().filter(|remote| remote.priority == priority);
        let (weighted, weightless): (Vec<_>, Vec<_>) = best.partition(|remote| remote.weight > 0);
        let in_turn = |among: &[&Arc<Remote>]| {
            let turn = self.turn.fetch_add(1, Ordering::Relaxed);
            Arc::clone(among[turn % among.len()])
        };
        let mut rng = self.rng.lock();
        if weighted.is_empty() || !weightless.is_empty() && rng.one_in(WEIGHTLESS_ONE_IN) {
            return Some(in_turn(&weightless));
        }
        let sum = weighted.iter().map(|remote| u64::from(remote.weight)).sum();
        let mut chosen = rng.below(sum);
        let found = weighted.iter().find(|remote| {
            let weight = u64::from(remote.weight);
            let is_it = chosen < weight;
            chosen = chosen.saturating_sub(weight);
            is_it
        });
        found.map(|remote| Arc::clone(remote))
    }

    /// Marks an endpoint as inactive until a periodic probe succeeds.
    pub(super) fn failed(&self, remote: &Remote, error: &io::Error) {
        if !remote.has_failed.swap(true, Ordering::Relaxed) {
            logging::warn("deactivated endpoint")
                .field("address", &remote.address)
                .duration("interval", self.retry_delay)
                .field("error", &error_text(error))
                .emit();
        }
    }

    /// Periodically probes the failed endpoints, and reactivates those that accept a connection.
    pub(super) async fn reactivate(self: Arc<Self>) {
        loop {
            tokio::time::sleep(self.retry_delay).await;
            for remote in self.all.iter().filter(|remote| !remote.is_active()) {
                let address = &remote.address;
                match connect(address).await {
                    Ok(_) => {
                        remote.has_failed.store(false, Ordering::Relaxed);
                        logging::info("activated").field("address", address).emit();
                    }
                    Err(error) => {
                        let msg =
                            "failed to activate endpoint (stay inactive for another interval)";
                        logging::warn(msg)
                            .field("address", address)
                            .duration("interval", self.retry_delay)
                            .field("error", &error_text(&error))
                            .emit();
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remotes(all: &[(&str, u16, u16)]) -> Remotes {
        let all = all
            .iter()
            .map(|(name, priority, weight)| Remote::new((*name).to_owned(), 1, *priority, *weight));
        Remotes::new(all.collect(), Duration::ZERO)
    }

    fn count(remotes: &Remotes, name: &str) -> usize {
        (0..1_000).filter(|_| remotes.pick(&[]).is_some_and(|one| one.address == name)).count()
    }

    #[test]
    fn priorities_and_weights_decide() {
        let all = remotes(&[("a", 1, 3), ("b", 1, 1), ("c", 1, 0), ("d", 2, 9)]);
        let (a, b, c) = (count(&all, "a"), count(&all, "b"), count(&all, "c"));
        assert!((650..850).contains(&a) && (150..350).contains(&b), "{a} {b}");
        assert!((1..50).contains(&c) && count(&all, "d") == 0, "{c}");
        let equal = remotes(&[("a", 0, 0), ("b", 0, 0)]);
        assert_eq!(count(&equal, "a"), 500, "in turn");
    }

    #[test]
    fn failed_endpoints_come_last_and_none_is_tried_twice() {
        let all = remotes(&[("a", 0, 0), ("b", 0, 0), ("c", 0, 0)]);
        all.failed(&all.all[0], &io::ErrorKind::TimedOut.into());
        let mut tried = Vec::new();
        while let Some(next) = all.pick(&tried) {
            tried.push(next);
        }
        let names: Vec<_> = tried.iter().map(|remote| &*remote.address).collect();
        assert_eq!((names.len(), names[2]), (3, "a"));
    }
}
