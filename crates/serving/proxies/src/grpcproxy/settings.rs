//! The settings of the gRPC proxy, and their validation.

use std::time::Duration;

use net::tls::Version;

use crate::tcpproxy::Domain;

/// The settings of the gRPC proxy, one field per command-line flag.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The address that clients connect to (`--listen-addr`).
    pub listen_addr: String,
    /// The URL of an additional port for metrics and health checks (`--metrics-addr`).
    pub metrics_addr: String,
    /// The client endpoints of the members (`--endpoints`).
    pub endpoints: Vec<String>,
    /// How often the endpoints are refreshed from the member list; zero disables this.
    pub endpoints_auto_sync_interval: Duration,
    /// The settings for finding the members through SRV records.
    pub discovery: Domain,
    /// The directory for generated certificates (`--data-dir`).
    pub data_dir: String,
    /// The ping interval on connections to members; zero disables pings.
    pub dial_keepalive_time: Duration,
    /// How long a member may take to acknowledge a ping.
    pub dial_keepalive_timeout: Duration,
    /// Whether idle connections to members are pinged too.
    pub permit_without_stream: bool,
    /// The maximum size of a request to a member (`--max-send-bytes`).
    pub max_send_bytes: i64,
    /// The maximum size of a response from a member (`--max-recv-bytes`).
    pub max_recv_bytes: i64,
    /// The TLS options for connections to members.
    pub member_tls: rpc::TlsOptions,
    /// The TLS options for connections from clients.
    pub client_tls: ClientTls,
    /// The address that the proxy reports in member lists (`--advertise-client-url`).
    pub advertise_client_url: String,
    /// The key prefix under which proxies register themselves (`--resolver-prefix`).
    pub resolver_prefix: String,
    /// The TTL of the proxy's registration in seconds (`--resolver-ttl`).
    pub resolver_ttl: i64,
    /// The prefix that is added to all keys (`--namespace`).
    pub namespace: String,
    /// Whether profiles are served at `/debug/pprof/` (`--enable-pprof`).
    pub enable_pprof: bool,
    /// The value of `--experimental-leasing-prefix`, which only causes a warning.
    pub leasing_prefix: String,
    /// Whether every call is logged (`--experimental-enable-grpc-logging`).
    pub logs_requests: bool,
    /// Whether the log level is `debug` (`--debug`).
    pub debug: bool,
    /// The minimum interval at which clients may send pings.
    pub grpc_keepalive_min_time: Duration,
    /// The interval at which the proxy pings idle clients.
    pub grpc_keepalive_interval: Duration,
    /// How long a client may take to acknowledge a ping.
    pub grpc_keepalive_timeout: Duration,
    /// The maximum number of concurrent streams per client connection.
    pub max_concurrent_streams: u32,
}

/// The TLS options for connections from clients to the proxy.
#[derive(Debug, Clone, Default)]
pub struct ClientTls {
    /// The path of the proxy's certificate (`--cert-file`).
    pub cert_file: String,
    /// The path of the proxy's private key (`--key-file`).
    pub key_file: String,
    /// The path of the CA bundle that verifies client certificates (`--trusted-ca-file`).
    pub trusted_ca_file: String,
    /// The path of the list of revoked client certificates (`--client-crl-file`).
    pub crl_file: String,
    /// Whether the proxy generates a self-signed certificate (`--auto-tls`).
    pub auto_tls: bool,
    /// The lifetime of a generated certificate in years (`--self-signed-cert-validity`).
    pub self_signed_cert_validity: u64,
    /// The cipher suites that clients may use (`--listen-cipher-suites`).
    pub cipher_suites: Vec<String>,
    /// The oldest TLS version that clients may use (`--tls-min-version`).
    pub min_version: String,
    /// The newest TLS version that clients may use (`--tls-max-version`).
    pub max_version: String,
}

impl ClientTls {
    /// Whether a certificate, key or CA file is configured.
    pub fn names_files(&self) -> bool {
        [&self.cert_file, &self.key_file, &self.trusted_ca_file].iter().any(|file| !file.is_empty())
    }
}

impl Settings {
    /// Rejects contradictory flags, with the same messages as etcd.
    pub fn check(&self) -> Result<(), String> {
        let (prefix, ttl) = (&self.resolver_prefix, self.resolver_ttl);
        if !prefix.is_empty() && ttl < 1 {
            return Err(format!("invalid resolver-ttl {ttl}"));
        }
        if prefix.is_empty() && ttl > 0 {
            return Err("invalid resolver-prefix \"\"".to_owned());
        }
        if !prefix.is_empty() && self.advertise_client_url.is_empty() {
            return Err("invalid advertise-client-url \"\"".to_owned());
        }
        let tls = &self.client_tls;
        if tls.auto_tls && tls.self_signed_cert_validity == 0 {
            let text = "selfSignedCertValidity is invalid,it should be greater than 0";
            return Err(text.to_owned());
        }
        if !tls.crl_file.is_empty() && tls.trusted_ca_file.is_empty() {
            let text = "--client-crl-file has no effect, because no certificate is demanded; set \
                        --trusted-ca-file, --cert-file and --key-file";
            return Err(text.to_owned());
        }
        let version = |flag: &str, name: &str| {
            Version::parse(name).map_err(|error| format!("{flag} is invalid: {error}"))
        };
        let min = version("tls-min-version", &tls.min_version)?;
        let max = version("tls-max-version", &tls.max_version)?;
        if min == Some(Version::Tls13) && max == Some(Version::Tls12) {
            let (min, max) = (&tls.min_version, &tls.max_version);
            return Err(format!("min version ({min}) is greater than max version ({max})"));
        }
        if min == Some(Version::Tls13) && !tls.cipher_suites.is_empty() {
            let text = "cipher suites cannot be configured when only TLS1.3 is enabled";
            return Err(text.to_owned());
        }
        Ok(())
    }

    /// The maximum size of a request to a member.
    pub fn sent_bytes_max(&self) -> usize {
        bound(self.max_send_bytes, SENT_BYTES_DEFAULT)
    }

    /// The maximum size of a response from a member.
    pub fn received_bytes_max(&self) -> usize {
        bound(self.max_recv_bytes, usize::MAX)
    }
}

/// The default request size limit of etcd's Go client.
const SENT_BYTES_DEFAULT: usize = 2 << 20;

/// Converts a size flag. Zero and negative values select the default.
fn bound(asked: i64, default: usize) -> usize {
    usize::try_from(asked).ok().filter(|bytes| *bytes > 0).unwrap_or(default)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradicting_flags_are_refused() {
        let valid = || Settings { advertise_client_url: "a:1".to_owned(), ..Settings::default() };
        let check = |change: &dyn Fn(&mut Settings)| {
            let mut settings = valid();
            change(&mut settings);
            settings.check().err().unwrap_or_default()
        };
        assert_eq!(check(&|_| {}), "");
        assert_eq!(check(&|one| one.resolver_ttl = 5), "invalid resolver-prefix \"\"");
        assert_eq!(check(&|one| one.resolver_prefix = "p".to_owned()), "invalid resolver-ttl 0");
        let unreachable = check(&|one| {
            (one.resolver_prefix, one.resolver_ttl) = ("p".to_owned(), 5);
            one.advertise_client_url.clear();
        });
        assert_eq!(unreachable, "invalid advertise-client-url \"\"");
        let revoking = |ca: &str| {
            check(&|one| {
                let tls = &mut one.client_tls;
                (tls.crl_file, tls.trusted_ca_file) = ("r".to_owned(), ca.to_owned());
            })
        };
        assert!(revoking("").starts_with("--client-crl-file has no effect"));
        assert_eq!(revoking("a"), "");
        let crossed = check(&|one| {
            let tls = &mut one.client_tls;
            (tls.min_version, tls.max_version) = ("TLS1.3".to_owned(), "TLS1.2".to_owned());
        });
        assert_eq!(crossed, "min version (TLS1.3) is greater than max version (TLS1.2)");
    }
}
