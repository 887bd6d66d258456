//! The command line of `quorate grpc-proxy`, the proxy that caches reads and merges watches.
//!
//! *Absent.* The implementation of the proxy, which is in crate `proxies`.
//!
//! *Contract.* `server/etcdmain/grpc_proxy.go` of etcd v3.7.

use std::ffi::OsString;
use std::process::ExitCode;

use cli::command::{Args, Command};
use cli::flag::{Flag, Kind};
use proxies::grpcproxy::{ClientTls, Settings, TlsOptions};

use crate::proxy;

pub(crate) static GRPC_PROXY: Command = Command {
    name: "grpc-proxy",
    short: "Reduce the load on a cluster by merging watches and caching reads",
    commands: &[&START],
    ..Command::EMPTY
};

static START: Command = Command {
    name: "start",
    short: "Start the gRPC proxy",
    long: "Start a proxy that serves the v3 API on behalf of a cluster. It merges identical\n\
           watches and lease renewals, caches serializable reads, and fails over between members.",
    example: "# Serve clients at 127.0.0.1:23790\n\
              {tool} grpc-proxy start --endpoints m1:2379,m2:2379,m3:2379\n\
              # Confine all clients to the keys under team-a/\n\
              {tool} grpc-proxy start --endpoints m1:2379 --namespace team-a/\n\
              # Use TLS towards the members\n\
              {tool} grpc-proxy start --endpoints https://m1:2379 --cacert ca.pem",
    flags: &[
        proxy::LISTEN_ADDR,
        proxy::ENDPOINTS,
        proxy::SRV,
        proxy::SRV_NAME,
        proxy::SRV_INSECURE,
        Flag::text("metrics-addr", "", "URL of an extra port for metrics and health checks"),
        duration("endpoints-auto-sync-interval", "0", "How often to refresh --endpoints (0: off)"),
        duration("dial-keepalive-time", "0", "How often to ping members; at least 10s (0: off)"),
        duration("dial-keepalive-timeout", "20s", "How long a member may take to answer a ping"),
        Flag::bool("permit-without-stream", "Ping members even while no call is in progress"),
        Flag::text("advertise-client-url", "127.0.0.1:23790", "Address to report in member lists"),
        Flag::text("resolver-prefix", "", "Key prefix under which a group of proxies registers"),
        Flag::int("resolver-ttl", "Seconds until the registration of a stopped proxy expires"),
        Flag::text("namespace", "", "Key prefix that confines all clients of this proxy"),
        Flag::bool("enable-pprof", "Serve profiles at /debug/pprof/ on the client port"),
        Flag::text("data-dir", "default.proxy", "Directory for the certificate of --auto-tls"),
        Flag::new("max-send-bytes", Kind::Int, "1572864", "Largest request to send to a member"),
        Flag::new("max-recv-bytes", Kind::Int, "2147483647", "Largest response to accept"),
        duration("grpc-keepalive-min-time", "5s", "Disconnect clients that ping more often"),
        duration("grpc-keepalive-interval", "2h0m0s", "How often to ping idle clients (0: off)"),
        duration("grpc-keepalive-timeout", "20s", "How long a client may take to answer a ping"),
        Flag::text("cert", "", "Client certificate for members; it must have no common name"),
        Flag::text("key", "", "Private key for --cert"),
        Flag::text("cacert", "", "CA bundle that verifies the certificates of members"),
        Flag::bool("insecure-skip-tls-verify", "Trust any member certificate (unsafe; for tests)"),
        Flag::text("cert-file", "", "Server certificate that the proxy presents to clients"),
        Flag::text("key-file", "", "Private key for --cert-file"),
        Flag::text("trusted-ca-file", "", "Require client certificates signed by this CA"),
        Flag::new("listen-cipher-suites", Kind::Words, "", "TLS 1.2 ciphers that clients may use"),
        Flag::bool("auto-tls", "Serve TLS with a generated, self-signed certificate"),
        Flag::text("client-crl-file", "", "Reject the client certificates that this CRL revokes"),
        Flag::new(
            "self-signed-cert-validity",
            Kind::Uint,
            "1",
            "Lifetime in years of the --auto-tls certificate",
        ),
        Flag::text("tls-min-version", "TLS1.2", "Oldest TLS version for clients: TLS1.2 or TLS1.3"),
        Flag::text("tls-max-version", "", "Newest TLS version for clients: TLS1.2 or TLS1.3"),
        Flag::bool("experimental-serializable-ordering", "Has no effect: reads are always ordered"),
        Flag::text("experimental-leasing-prefix", "", "Has no effect: leasing is not supported"),
        Flag::bool("experimental-enable-grpc-logging", "Log each call's method, status and time"),
        Flag::bool("debug", "Include debug messages in the log"),
        Flag::new(
            "max-concurrent-streams",
            Kind::Uint32,
            "4294967295",
            "Limit on simultaneous calls on one client connection",
        ),
    ],
    // `main` starts the proxy with the settings that `read` returns.
    args: Args::AtMost(0),
    run: Some(|_| Box::pin(async { Ok(()) })),
    ..Command::EMPTY
};

const fn duration(name: &'static str, default: &'static str, usage: &'static str) -> Flag {
    Flag::new(name, Kind::Duration, default, usage)
}

/// Parses the arguments. After printing help or a usage error, returns the exit code instead.
pub(crate) fn read(args: impl Iterator<Item = OsString>) -> Result<Settings, ExitCode> {
    let call = proxy::call(args)?;
    let values = &call.values;
    let text = |name: &str| values.text(name).to_owned();
    let words = |name: &str| values.words(name).to_vec();
    Ok(Settings {
        listen_addr: text("listen-addr"),
        metrics_addr: text("metrics-addr"),
        endpoints: words("endpoints"),
        endpoints_auto_sync_interval: values.duration("endpoints-auto-sync-interval"),
        discovery: proxy::domain(&call),
        data_dir: text("data-dir"),
        dial_keepalive_time: values.duration("dial-keepalive-time"),
        dial_keepalive_timeout: values.duration("dial-keepalive-timeout"),
        permit_without_stream: values.bool("permit-without-stream"),
        max_send_bytes: values.int("max-send-bytes"),
        max_recv_bytes: values.int("max-recv-bytes"),
        member_tls: TlsOptions {
            cert: text("cert"),
            key: text("key"),
            cacert: text("cacert"),
            insecure_skip_tls_verify: values.bool("insecure-skip-tls-verify"),
            ..TlsOptions::default()
        },
        client_tls: ClientTls {
            cert_file: text("cert-file"),
            key_file: text("key-file"),
            trusted_ca_file: text("trusted-ca-file"),
            crl_file: text("client-crl-file"),
            auto_tls: values.bool("auto-tls"),
            self_signed_cert_validity: values.uint("self-signed-cert-validity"),
            cipher_suites: words("listen-cipher-suites"),
            min_version: text("tls-min-version"),
            max_version: text("tls-max-version"),
        },
        advertise_client_url: text("advertise-client-url"),
        resolver_prefix: text("resolver-prefix"),
        resolver_ttl: values.int("resolver-ttl"),
        namespace: text("namespace"),
        enable_pprof: values.bool("enable-pprof"),
        leasing_prefix: text("experimental-leasing-prefix"),
        logs_requests: values.bool("experimental-enable-grpc-logging"),
        debug: values.bool("debug"),
        grpc_keepalive_min_time: values.duration("grpc-keepalive-min-time"),
        grpc_keepalive_interval: values.duration("grpc-keepalive-interval"),
        grpc_keepalive_timeout: values.duration("grpc-keepalive-timeout"),
        max_concurrent_streams: u32::try_from(values.uint("max-concurrent-streams"))
            .unwrap_or(u32::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_parsed_and_have_defaults() {
        let read = |line: &str| read(line.split(' ').map(Into::into));
        let settings = read("grpc-proxy start --endpoints=a:1,b:2 --max-send-bytes 9").unwrap();
        assert_eq!(settings.endpoints, ["a:1", "b:2"]);
        assert_eq!((settings.max_send_bytes, settings.max_recv_bytes), (9, 2147483647));
        assert_eq!(settings.max_concurrent_streams, u32::MAX);
        assert!(settings.client_tls.cipher_suites.is_empty());
        let refused = ["grpc-proxy", "grpc-proxy start --max-concurrent-streams=4294967296"];
        assert!(refused.iter().all(|line| read(line).is_err()));
    }
}
