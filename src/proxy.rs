//! The flags and the command-line parsing that `gateway` and `grpc-proxy` share.

use std::ffi::OsString;
use std::io::Write as _;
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
