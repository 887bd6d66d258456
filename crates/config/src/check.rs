//! Validates a configuration, with etcd's error texts and in etcd's order.
//!
//! *Contract.* `Config.Validate` in `server/embed/config.go` of etcd v3.7.

use std::time::Duration;

use base::go::format_duration;
use net::Url;

use super::{Config, Gate, ProxyMode, Refusal};

/// The longest election timeout, in milliseconds.
const ELECTION_MS_MAX: u64 = 50_000;

/// Why a configuration is invalid.
pub(crate) struct Invalid {
    /// The setting at fault. It may be absent if etcd's text for the reason names it.
    pub(crate) key: Option<&'static str>,
    pub(crate) reason: String,
}

impl From<String> for Invalid {
    fn from(reason: String) -> Self {
        Self { key: None, reason }
    }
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
            return Err("v2 proxy is deprecated, and --discovery-fallback can't be configured as \
                        \"proxy\""
                .to_owned()
                .into());
        }
        logging::check(&self.log).map_err(|(key, reason)| Invalid { key: Some(key), reason })?;
        let bound = [
            &self.listen_peer_urls,
            &self.listen_client_urls,
            &self.listen_client_http_urls,
            &self.listen_metrics_urls,
        ];
        for url in bound.into_iter().flatten() {
            url.check_bindable().map_err(|error| error.to_string())?;
        }
        let dialed = |urls: &[Url], flag: &str, form: &str| {
            let texts: Vec<_> = urls.iter().map(Url::to_string).collect();
            urls.iter()
                .try_for_each(Url::check_dialable)
                .map_err(|error| format!("{flag} {:?} must be {form} ({error})", texts.join(",")))
        };
        dialed(
            &self.initial_advertise_peer_urls,
            "--initial-advertise-peer-urls",
            "\"host:port\"",
        )?;
        dialed(
            &self.advertise_client_urls,
            "--advertise-client-urls",
            "in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\"",
        )?;
        let key = self.unknown_state.is_some().then_some("initial-cluster-state");
        self.check_bootstrap().map_err(|reason| Invalid { key, reason })?;
        self.check_times()?;
        self.backup.check()?;
        if self.advertise_client_urls.is_empty() && !self.may_be_proxy() {
            let reason = Refusal::AdvertiseMissing.to_string();
            return Err(Invalid { key: Some("advertise-client-urls"), reason });
        }
        let modes = "expected periodic or revision";
        match self.auto_compaction_mode.as_str() {
            "periodic" | "revision" => {}
            "" => return Err(format!("undefined auto-compaction-mode; {modes}").into()),
            mode => return Err(format!("unknown auto-compaction-mode {mode:?}; {modes}").into()),
        }
        self.tracing.check()?;
        if self.gate(Gate::LeaseCheckpointPersist) && !self.gate(Gate::LeaseCheckpoint) {
            return Err("enabling feature gate LeaseCheckpointPersist requires enabling feature \
                        gate LeaseCheckpoint"
                .to_owned()
                .into());
        }
        if self.compact_hash_check_time == Duration::ZERO {
            let given = format_duration(self.compact_hash_check_time);
            return Err(format!("--compact-hash-check-time must be >0 (set to {given})").into());
        }
        self.validate_tls()?;
        Ok(self.check_supported()?)
    }

    fn check_times(&self) -> Result<(), String> {
        let (heartbeat, election) = (self.heartbeat_interval_ms, self.election_timeout_ms);
        if heartbeat == 0 {
            return Err("--heartbeat-interval must be >0 (set to 0ms)".to_owned());
        }
        if election == 0 {
            return Err("--election-timeout must be >0 (set to 0ms)".to_owned());
        }
        if heartbeat.saturating_mul(5) > election {
            return Err(format!(
                "--election-timeout[{election}ms] should be at least as 5 times as \
                 --heartbeat-interval[{heartbeat}ms]"
            ));
        }
        if election > ELECTION_MS_MAX {
            return Err(format!(
                "--election-timeout[{election}ms] is too long, and should be set less than \
                 {ELECTION_MS_MAX}ms"
            ));
        }
        Ok(())
    }

    /// Rejects flags and token types that Quorate does not support.
    fn check_supported(&self) -> Result<(), String> {
        if let Some(reason) = &self.unsupported {
            return Err(reason.clone());
        }
        let kind = self.auth_token.split(',').next().unwrap_or_default();
        if !["simple", "jwt", ""].contains(&kind) {
            let reason = "auth: invalid auth options: the token type must be simple or jwt";
            return Err(format!("--auth-token={}: {reason}", self.auth_token));
        }
        Ok(())
    }
}
