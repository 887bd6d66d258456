//! `ETCDCTL_API=2 quorate ctl`: the client for the v2 API, compatible with etcdctl 3.4.
//!
//! ```text
//!  words ─► app ─► command::parse ─► the command's module ─► client ─► /v2/... of a member
//!            │                              │
//!           help                          node (simple, extended, json)
//! ```
//!
//! *Invariants.* stdout, stderr and exit codes equal etcdctl's byte for byte, except for help texts
//! and the deviations listed in COMPAT.md. The main deviation is that some errors add a remedy.
//!
//! *Absent.* gRPC. The argument parser of `cli`, because etcdctl used a library with a different
//! syntax for the v2 API. The commands `import` and `upgrade`, which etcdctl dropped before 3.4.
//!
//! *Contract.* `etcdctl/ctlv2/` of etcd v3.4.23.

mod app;
mod auth;
mod backup;
mod client;
mod command;
mod dirs;
mod error;
mod exec_watch;
mod health;
mod help;
mod keys;
mod member;
mod members;
mod node;
mod read;
mod remove;
mod rights;
mod role;
mod user;
mod watch;
mod write;

use std::ffi::OsString;
use std::process::ExitCode;

use cli::output::report;
use cli::tool;

use command::{Command, Flag};

/// The etcdctl version to report. Scripts read it to find out which commands they can use.
const VERSION: &str = "3.4.23";

/// The global flags, which must precede the command.
static FLAGS: [Flag; 14] = [
    Flag::bool(&["debug"], "Print each request as a curl command"),
    Flag::bool(&["no-sync"], "Use the given endpoints instead of the URLs that members advertise"),
    Flag::text(&["output", "o"], "Output format: simple, extended or json").or("simple"),
    Flag::text(&["discovery-srv", "D"], "Find the endpoints in the SRV records of this domain"),
    Flag::bool(
        &["insecure-discovery"],
        "Also use endpoints without TLS that --discovery-srv finds",
    ),
    Flag::text(&["peers", "C"], "Deprecated name of --endpoints"),
    Flag::text(&["endpoint"], "Deprecated name of --endpoints"),
    Flag::text(
        &["endpoints"],
        "Client URLs of the members, separated by commas (default: \
             \"http://127.0.0.1:2379,http://127.0.0.1:4001\")",
    ),
    Flag::text(&["cert-file"], "File with the TLS client certificate"),
    Flag::text(&["key-file"], "File with the private key for --cert-file"),
    Flag::text(&["ca-file"], "Trust servers whose certificate is signed by a CA in this file"),
    Flag::text(&["username", "u"], "Log in as NAME:PASSWORD, or as NAME with a password prompt"),
    Flag::duration(&["timeout"], "Time limit for a member to start its response").or("2s"),
    Flag::duration(&["total-timeout"], "Time limit of the entire command; watches have none")
        .or("5s"),
];

/// The top-level commands, in the order in which the help lists them.
static COMMANDS: &[&Command] = &[
    &backup::BACKUP,
    &health::CLUSTER_HEALTH,
    &write::MK,
    &dirs::MKDIR,
    &remove::RM,
    &remove::RMDIR,
    &read::GET,
    &read::LS,
    &write::SET,
    &dirs::SETDIR,
    &write::UPDATE,
    &dirs::UPDATEDIR,
    &watch::WATCH,
    &exec_watch::EXEC_WATCH,
    &member::MEMBER,
    &user::USER,
    &role::ROLE,
    &auth::AUTH,
];

/// Runs the command that `args` name, and returns the exit code. `args` excludes the program's
/// name. `is_v3_command` recognizes the commands of the v3 API, whose error gets a hint.
pub fn main(args: impl Iterator<Item = OsString>, is_v3_command: fn(&str) -> bool) -> ExitCode {
    tool::exit(args, |line| app::run(line, is_v3_command))
}
