//! The settings that this member reports, so that a diagnosis can compare the members.
//!
//! *Invariants.* Only certificates and public keys are hashed. A digest of a shared secret would
//! let its reader test guesses.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Retention, go};
use config::Config;
use diagnosis::settings::{self, setting};
use net::Url;
use proto::quorate::v1::Setting;
use sha2::{Digest as _, Sha256};

use crate::access::auth::Authenticator;
use crate::resources::certificates::Certificates;
use crate::settings::reload::Live;

/// The part of a SHA-256 digest that is shown.
const FINGERPRINT_BYTES: usize = 8;

/// What is kept of the configuration.
pub(crate) struct Settings {
    /// The values that only a restart changes.
    fixed: Vec<Setting>,
    /// The flags for trusted CAs, with their paths.
    ca_files: [(&'static str, String); 2],
}

impl Settings {
    pub(crate) fn of(config: &Config) -> Self {
        // A default URL says nothing about where the member is meant to be.
        let urls = |name, urls: &[Url]| {
            let is_set = config.given.contains(name) || config.file_values.contains_key(name);
            let urls = urls.iter().map(Url::to_string).filter(|it| is_set && !it.contains('@'));
            setting(name, Vec::from_iter(urls).join(","))
        };
        let list = |items: &[String]| settings::list(&items.join(","));
        let presence = |path: &str| if path.is_empty() { "unset" } else { "set" };
        let fixed = vec![
            urls(settings::PEER_URLS, &config.initial_advertise_peer_urls),
            urls(settings::CLIENT_URLS, &config.advertise_client_urls),
            setting(settings::FORCE_NEW_CLUSTER, config.force_new_cluster),
            setting("heartbeat-interval", config.heartbeat_interval_ms),
            setting("election-timeout", config.election_timeout_ms),
            setting("pre-vote", config.pre_vote),
            setting("max-request-bytes", config.max_request_bytes),
            setting("max-txn-ops", config.max_txn_ops),
            setting("max-learners", config.max_learners),
            setting("strict-reconfig-check", config.strict_reconfig_check),
            setting("auth-token", settings::token_type(&config.auth_token)),
            setting("auth-token-ttl", config.auth_token_ttl),
            setting("client-cert-auth", config.client_tls.client_cert_auth),
            setting("peer-client-cert-auth", config.peer_tls.client_cert_auth),
            setting("client-cert-allowed-hostname", list(&config.client_tls.allowed_hostnames)),
            setting("client-cert-user", config.client_cert_user.name()),
            setting("client-cert-allowed-uri", list(&config.client_tls.allowed_uris)),
            setting("peer-cert-allowed-uri", list(&config.peer_tls.allowed_uris)),
            setting("cipher-suites", list(&config.cipher_suites)),
            setting("tls-min-version", config.tls_min_version.as_str().max("TLS1.2")),
            setting("client-crl-file", presence(&config.client_tls.crl_file)),
            setting("peer-crl-file", presence(&config.peer_tls.crl_file)),
        ];
        let ca_files = [
            (settings::CLIENT_CAS, config.client_tls.trusted_ca_file.clone()),
            (settings::PEER_CAS, config.peer_tls.trusted_ca_file.clone()),
        ];
        Self { fixed, ca_files }
    }

    /// The settings in effect, including those that are reloaded.
    pub(crate) fn current(
        &self,
        live: &Live,
        certificates: &Certificates,
        auth: &Authenticator,
    ) -> Vec<Setting> {
        let mut all = self.fixed.clone();
        let retention = match *live.retention().borrow() {
            Some(Retention::Revisions(count)) => format!("{count} revisions"),
            Some(Retention::Period(period)) => go::format_duration(period),
            None => go::format_duration(Duration::ZERO),
        };
        all.push(setting(settings::RETENTION, retention));
        for (name, file) in &self.ca_files {
            let authorities = certificates.authorities(file);
            let sorted = BTreeSet::from_iter(authorities.iter().map(|der| fingerprint(der)));
            all.push(setting(name, format!("[{}]", Vec::from_iter(sorted).join(" "))));
        }
        all.extend(auth.public_key().map(|key| setting(settings::TOKEN_KEY, fingerprint(&key))));
        all
    }
}

fn fingerprint(public: &[u8]) -> String {
    Sha256::digest(public)[..FINGERPRINT_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
}
