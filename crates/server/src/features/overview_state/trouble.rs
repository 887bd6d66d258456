//! This member's record of recent trouble, and who may read it.
//!
//! *Invariants.* The record names clients, users and keys, so only root gets its contents. The peer
//! port has no login. It serves them only to verified peers, or while every client is root anyway.

use std::time::Instant;

use config::Config;
use proto::quorate::v1::Trouble;
use telemetry::metrics::Metrics;

/// Why a client does not get the record.
pub(crate) const NEEDS_ROOT: &str = "that needs the role root";

/// Why another member does not get the record.
pub(crate) const NEEDS_PEER_CERTIFICATES: &str = "its peer port checks no certificates, so use \
    \"quorate ctl doctor\" or \"quorate console\"";

/// What is needed to read the record.
pub(crate) struct Source {
    started: Instant,
    verifies_peers: bool,
    verifies_clients: bool,
}

impl Source {
    /// Lines that were logged before this call count as those of the start.
    pub(super) fn new(config: &Config) -> Self {
        let (peers, clients) = (&config.peer_tls, &config.client_tls);
        let has_peer_tls = !peers.cert_file.is_empty()
            && config.listen_peer_urls.iter().all(|url| url.scheme().is_tls());
        Self {
            started: Instant::now(),
            verifies_peers: has_peer_tls
                && (peers.client_cert_auth || !peers.trusted_ca_file.is_empty()),
            verifies_clients: clients.client_cert_auth || !clients.trusted_ca_file.is_empty(),
        }
    }

    pub(crate) fn read(&self, metrics: &Metrics) -> Trouble {
        let (lines, syncs) = (logging::recent_trouble(), metrics.slow_syncs());
        // This is read last, so that no later line seems older than the start.
        let start_age_ms = self.started.elapsed().as_millis() as i64;
        Trouble { withheld: String::new(), start_age_ms, lines, syncs }
    }

    /// Whether the peer port may serve the contents.
    pub(crate) fn is_for_peers(&self, is_auth_enabled: bool) -> bool {
        self.verifies_peers || !(is_auth_enabled || self.verifies_clients)
    }
}
