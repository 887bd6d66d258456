//! The `quorate cert` commands: create, list and renew the certificates of a cluster.
//!
//! ```text
//!  certs/ca.crt, ca.key                                           stays with the operator
//!        members/NAME/ca.crt, member.crt, member.key, config.yaml   goes to one member
//!        users/NAME/ca.crt, user.crt, user.key                      goes to one user
//! ```
//!
//! *Invariants.*
//! 1. The files are the only state. The CA that signs is the one in `ca.crt` that matches `ca.key`.
//! 2. A key is never readable by others, and the CA's key is in no directory that is handed out.
//! 3. `init`, `add-member` and `add-user` replace no file. The others replace files atomically, and
//!    can be repeated after an interruption.
//!
//! *Absent.* Requests that change a cluster, revocation lists and intermediate CAs.

mod authority;
mod configuration;
mod create;
mod directory;
mod list;
mod member;
mod renew;
mod replace_ca;
mod running;
mod settings;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use cli::command::{Call, Command, Style};
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use cli::{completion, tool};

const DIR: Flag = Flag::text("dir", "certs", "Directory of the CA and its certificates");
const DAYS: Flag = Flag::int("days", "Days for which a certificate is valid").or("365");
const CA_DAYS: Flag = Flag::int("ca-days", "Days for which the CA is valid").or("3650");

const DAY_SECONDS: i64 = 24 * 60 * 60;

/// The longest validity.
const DAYS_MAX: i64 = 36_500;

static ROOT: Command = Command {
    name: "cert",
    short: "Create, list and renew the certificates of a cluster",
    long: "\
Create, list and renew the certificates of a Quorate or etcd cluster.

The commands work on PEM files, also offline. Each member and each user gets a directory with all
the files that it needs. Keep ca.key off the members: its holder can act as any member or user.",
    example: "\
# Create everything for three members, and renew it within a year
{tool} init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --install-dir /etc/quorate
{tool} renew",
    style: Style::Plain,
    inherited: &[DIR],
    commands: &[
        &create::INIT,
        &create::ADD_MEMBER,
        &create::ADD_USER,
        &list::LIST,
        &renew::RENEW,
        &replace_ca::ADD_CA,
        &replace_ca::REMOVE_OLD_CA,
        &tool::HELP,
        &completion::COMPLETE,
        &completion::COMPLETE_NAMES,
    ],
    ..Command::EMPTY
};

/// Runs the command line `args` (without `quorate cert`) and returns the exit code.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    tool::main(&ROOT, args, |reason, name| {
        bad_args(format!("{reason}; \"{name} help [COMMAND]\" shows the usage"))
    })
}

/// The positional arguments.
fn arguments(call: &Call) -> Vec<String> {
    call.args.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

/// Reads [`DAYS`] or [`CA_DAYS`].
fn validity(call: &Call, flag: &Flag) -> Outcome<Duration> {
    match call.values.int(flag.name) {
        days @ 1..=DAYS_MAX => Ok(Duration::from_secs((days * DAY_SECONDS).unsigned_abs())),
        days => Err(bad_args(format!("--{} is {days}; use 1 to {DAYS_MAX}", flag.name))),
    }
}

/// Quotes a word of a suggested command, if a shell needs that.
fn shell_word(word: impl std::fmt::Display) -> String {
    diagnosis::text::shell_word(&word.to_string())
}
