//! Validates a configuration, with etcd's error texts and in etcd's order.
//!
//! *Contract.* `Config.Validate` in `server/embed/config.go` of etcd v3.7.

use std::fmt::Display;

use net::Url;

use super::{Config, Gate, ProxyMode, Refusal};

/// The longest election timeout, in milliseconds.
const ELECTION_MS_MAX: u64 = 50_000;

/// Why a configuration is invalid.
pub(crate) struct Invalid {
    /// The settings at fault. An error points to the first one that the file sets.
    pub(crate) keys: Vec<&'static str>,
    pub(crate) reason: String,
}

/// Blames the settings `keys` for `reason`.
pub(crate) fn invalid(keys: &[&'static str], reason: impl Display) -> Invalid {
    Invalid { keys: keys.to_vec(), reason: reason.to_string() }
}

impl Config {
    /// Fails with the first reason why a member cannot run with this configuration.
    pub fn check(&self) -> Result<(), String> {
        self.validate().map_err(|invalid| invalid.reason)
    }

    pub(crate) fn validate(&self) -> Result<(), Invalid> {
        // Together with `--discovery` or `--proxy`, the fallback keeps its meaning from etcd 3.5.
        let is_v3_only = self.discovery_url.is_empty() && self.proxy.mode == ProxyMode::Off;
        if is_v3_only && self.discovery_fallback == "proxy" && self.config_file.is_empty() {
            let reason =
                "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"";
            return Err(invalid(&[], reason));
        }
        logging::check(&self.log).map_err(|(key, reason)| invalid(&[key], reason))?;
        for (key, urls) in [
            ("listen-peer-urls", &self.listen_peer_urls),
            ("listen-client-urls", &self.listen_client_urls),
            ("listen-client-http-urls", &self.listen_client_http_urls),
            ("listen-metrics-urls", &self.listen_metrics_urls),
        ] {
            urls.iter().try_for_each(Url::check_bindable).map_err(|why| invalid(&[key], why))?;
        }
        let dialed = |urls: &[Url], key, form: &str| {
            let text = urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",");
            urls.iter()
                .try_for_each(Url::check_dialable)
                .map_err(|why| invalid(&[key], format!("--{key} {text:?} must be {form} ({why})")))
        };
        dialed(&self.initial_advertise_peer_urls, "initial-advertise-peer-urls", "\"host:port\"")?;
        dialed(
            &self.advertise_client_urls,
            "advertise-client-urls",
            "in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\"",
        )?;
        self.validate_bootstrap()?;
        self.check_times()?;
        self.backup.check()?;
        self.check_restore()?;
        if self.advertise_client_urls.is_empty() && !self.may_be_proxy() {
            return Err(invalid(&["advertise-client-urls"], Refusal::AdvertiseMissing));
        }
        let (key, modes) = ("auto-compaction-mode", "expected periodic or revision");
        match self.auto_compaction_mode.as_str() {
            "periodic" | "revision" => {}
            "" => return Err(invalid(&[key], format!("undefined {key}; {modes}"))),
            mode => return Err(invalid(&[key], format!("unknown {key} {mode:?}; {modes}"))),
        }
        self.tracing.check().map_err(|why| invalid(&["distributed-tracing-sampling-rate"], why))?;
        if self.gate(Gate::LeaseCheckpointPersist) && !self.gate(Gate::LeaseCheckpoint) {
            let reason = "enabling feature gate LeaseCheckpointPersist requires enabling feature \
                          gate LeaseCheckpoint";
            return Err(invalid(&["feature-gates"], reason));
        }
        if self.compact_hash_check_time.is_zero() {
            let key = "compact-hash-check-time";
            return Err(invalid(&[key], format!("--{key} must be >0 (set to 0s)")));
        }
        self.validate_tls()?;
        self.validate_protections(self.proxy.mode != ProxyMode::Off)?;
        self.check_supported()
    }

    fn check_times(&self) -> Result<(), Invalid> {
        let (heartbeat, election) = (self.heartbeat_interval_ms, self.election_timeout_ms);
        for (key, time) in [("heartbeat-interval", heartbeat), ("election-timeout", election)] {
            if time == 0 {
                return Err(invalid(&[key], format!("--{key} must be >0 (set to 0ms)")));
            }
        }
        let fault = if heartbeat.saturating_mul(5) > election {
            format!("should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]")
        } else if election > ELECTION_MS_MAX {
            format!("is too long, and should be set less than {ELECTION_MS_MAX}ms")
        } else {
            return Ok(());
        };
        let reason = format!("--election-timeout[{election}ms] {fault}");
        Err(invalid(&["election-timeout", "heartbeat-interval"], reason))
    }

    /// Rejects flags and token types that Quorate does not support.
    fn check_supported(&self) -> Result<(), Invalid> {
        if let Some(reason) = &self.unsupported {
            return Err(invalid(&[], reason));
        }
        let given = &self.auth_token;
        let kind = given.split(',').next().unwrap_or_default();
        if !["simple", "jwt", ""].contains(&kind) {
            let reason = "auth: invalid auth options: the token type must be simple or jwt";
            return Err(invalid(&["auth-token"], format!("--auth-token={given}: {reason}")));
        }
        Ok(())
    }
}
