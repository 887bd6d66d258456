//! The command line of `quorate gateway`, the proxy that forwards TCP connections.
//!
//! *Absent.* The implementation of the proxy, which is in crate `proxies`.
//!
//! *Contract.* `server/etcdmain/gateway.go` of etcd v3.7.

use std::ffi::OsString;
use std::process::ExitCode;

use cli::command::{Args, Command};
use cli::flag::Flag;
use proxies::tcpproxy::{Settings, Tls};

use crate::proxy;

pub(crate) static GATEWAY: Command = Command {
    name: "gateway",
    short: "Forward TCP connections from one fixed address to the members",
    commands: &[&START],
    ..Command::EMPTY
};

static START: Command = Command {
    name: "start",
    short: "Start the TCP gateway",
    long: "Start a gateway that forwards each client connection to a reachable member.\n\
           Clients then need only one address, even when the members change.",
    example: "# Offer a cluster of three members at 127.0.0.1:23790\n\
              {tool} gateway start --endpoints m1:2379,m2:2379,m3:2379\n\
              # Terminate TLS at the gateway\n\
              {tool} gateway start --endpoints m1:2379 --cert-file gw.pem --key-file gw-key.pem",
    flags: &[
        proxy::LISTEN_ADDR,
        proxy::ENDPOINTS,
        proxy::SRV,
        proxy::SRV_NAME,
        proxy::SRV_INSECURE,
        Flag::duration("retry-delay", "1m0s", "How often failed endpoints are probed"),
        Flag::text("trusted-ca-file", "", "Has no effect; accepted for compatibility with etcd"),
        // etcd's gateway lacks these flags, because it always leaves TLS to the members.
        Flag::text("cert-file", "", "Certificate for terminating TLS; members get plain traffic"),
        Flag::text("key-file", "", "Private key for --cert-file"),
        Flag::text("client-trusted-ca-file", "", "Require client certificates signed by this CA"),
    ],
    // `main` starts the proxy with the settings that `read` returns.
    args: Args::AtMost(0),
    run: Some(|_| Box::pin(async { Ok(()) })),
    ..Command::EMPTY
};

/// Parses the arguments. After printing help or a usage error, returns the exit code instead.
pub(crate) fn read(args: impl Iterator<Item = OsString>) -> Result<Settings, ExitCode> {
    let call = proxy::call(args)?;
    let values = &call.values;
    let text = |name: &str| values.text(name).to_owned();
    // Without a certificate, the gateway passes TLS through, and the members check their clients.
    let is_set = |name: &str| !values.text(name).is_empty();
    if is_set("trusted-ca-file") && is_set("cert-file") && !is_set("client-trusted-ca-file") {
        cli::output::report(
            "--trusted-ca-file has no effect in the gateway; to demand client certificates, set \
             --client-trusted-ca-file instead",
        );
        return Err(ExitCode::FAILURE);
    }
    Ok(Settings {
        listen_addr: text("listen-addr"),
        endpoints: values.words("endpoints").to_vec(),
        discovery: proxy::domain(&call),
        retry_delay: values.duration("retry-delay"),
        tls: Tls {
            cert_file: text("cert-file"),
            key_file: text("key-file"),
            trusted_ca_file: text("client-trusted-ca-file"),
        },
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn help_shows_the_tls_flags() {
        let help = cli::help::help(&[&GATEWAY, &START]);
        for flag in ["--cert-file string", "--key-file string", "--client-trusted-ca-file string"] {
            assert!(help.contains(flag), "{help}");
        }
    }

    #[test]
    fn flags_are_parsed_and_have_defaults() {
        let read = |line: &str| read(line.split(' ').map(Into::into));
        let start = read("gateway start --endpoints=http://a:1,b:2 --retry-delay 5s").unwrap();
        assert_eq!(start.endpoints, ["http://a:1", "b:2"]);
        assert_eq!(start.retry_delay, Duration::from_secs(5));
        assert_eq!(start.listen_addr, "127.0.0.1:23790");
        assert!(read("gateway").is_err() && read("gateway start --nosuch").is_err());
        let with_ca = |more: &str| read(&format!("gateway start --trusted-ca-file=a {more}"));
        assert!(with_ca("--cert-file=c").is_err() && with_ca("--endpoints=a:1").is_ok());
        assert!(with_ca("--cert-file=c --client-trusted-ca-file=a").is_ok());
    }
}
