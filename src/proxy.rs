//! The flags and the command-line parsing that `gateway` and `grpc-proxy` share.

use std::ffi::OsString;
use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::net::TcpListener;
use std::os::unix::ffi::OsStringExt as _;
use std::process::ExitCode;

use cli::command::{Call, Command};
use cli::flag::{Flag, Kind};
use cli::{failure, tool};
use proxies::tcpproxy::Domain;

use crate::gateway::GATEWAY;
use crate::grpc_proxy::GRPC_PROXY;

static ROOT: Command = Command {
    name: "etcd",
    short: "Run a proxy in front of a cluster",
    commands: &[&GATEWAY, &GRPC_PROXY],
    ..Command::EMPTY
};

pub(crate) const LISTEN_ADDR: Flag =
    Flag::text("listen-addr", "127.0.0.1:23790", "Address (host:port) that clients connect to");
pub(crate) const ENDPOINTS: Flag =
    Flag::new("endpoints", Kind::Words, "127.0.0.1:2379", "Client endpoints of the members");
pub(crate) const SRV: Flag =
    Flag::text("discovery-srv", "", "Domain whose DNS SRV records replace --endpoints");
pub(crate) const SRV_NAME: Flag =
    Flag::text("discovery-srv-name", "", "Suffix of the SRV service, as in _etcd-client-SUFFIX");
pub(crate) const SRV_INSECURE: Flag =
    Flag::bool("insecure-discovery", "Also use SRV endpoints that lack TLS or are unreachable");

/// Reads the flags for discovery through SRV records.
pub(crate) fn domain(call: &Call) -> Domain {
    Domain {
        name: call.values.text(SRV.name).to_owned(),
        service: call.values.text(SRV_NAME.name).to_owned(),
        is_trusted: call.values.bool(SRV_INSECURE.name),
    }
}

/// After a proxy has failed, prints a hint on a terminal if the address in `flag` is in use.
pub(crate) fn report_busy_port(flag: &str, address: &str) {
    if std::io::stderr().is_terminal() && is_in_use(address) {
        cli::output::report(format!(
            "Hint: choose a free port with --{flag}, or stop the process that uses {address}."
        ));
    }
}

/// Whether another socket listens on `address`, which is `host:port` or a URL.
fn is_in_use(address: &str) -> bool {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Parses the arguments. After printing help or a usage error, returns the exit code instead.
pub(crate) fn call(args: impl Iterator<Item = OsString>) -> Result<Call, ExitCode> {
    match tool::read(&ROOT, args.map(OsString::into_vec).collect()) {
        Ok(Some(call)) => Ok(call),
        Ok(None) => Err(ExitCode::SUCCESS),
        Err(failure) => {
            // As in etcd, repeat the error message after the usage text, without a newline.
            let reason = failure.text.lines().next().unwrap_or_default();
            let reason = reason.trim_start_matches("Error: ");
            let _ = write!(std::io::stderr(), "{}{reason}", failure.text);
            Err(ExitCode::from(failure::ERROR))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bound_address_is_in_use() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(is_in_use(&address) && is_in_use(&format!("http://{address}")));
        assert!(!is_in_use("127.0.0.1:0") && !is_in_use(""));
    }
}
