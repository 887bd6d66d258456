//! `quorate utl`: works on the files of stopped members. It replaces etcdutl.
//!
//! ```text
//!  snapshot status, hashkv    read a database under a shared lock
//!  snapshot restore           builds member.tmp/, renames it to member/ once it is durable
//!  defrag                     builds db.tmp.defrag, renames it to db once it is durable
//!  migrate                    changes the storage version in one commit
//!  inspect                *   describes the files and lists their damage
//!  rescue                 *   builds a new member from the directories of a lost cluster
//!  v2-to-v3, native-exit  *   remove the v2 API from the log and the database
//!
//!  * not in etcdutl
//! ```
//!
//! *Invariants.*
//! 1. Except for help texts, stdout, stderr and exit codes equal etcdutl's byte for byte. COMPAT.md
//!    lists the differences. Progress is shown only on a terminal, after 2 s, and never together
//!    with a result that is formatted for scripts.
//! 2. A command that fails changes nothing and leaves no files behind.
//! 3. A command that succeeds has synced everything it wrote.
//!
//! *Absent.* Requests to members, the log lines that bbolt writes when it opens a file, and stack
//! traces.
//!
//! *Contract.* `etcdutl/` of etcd v3.7.

pub mod backup_source;
mod defrag;
mod files;
mod hashkv;
mod inspect;
pub mod legacy;
mod migrate;
mod reader;
mod rescue;
mod snapshot;
mod v2;

pub use snapshot::{Directory, KeySorter, SnapshotBuilder, SnapshotFile, bump};
pub use v2::Overlay;

use std::ffi::OsString;
use std::process::ExitCode;

use cli::bar::{self, Bar};
use cli::command::{Args, Call, Command, Style};
use cli::failure::{Failure, Outcome, bad_args, fail};
use cli::flag::{Flag, Kind};
use cli::output::{FORMATS, Format, print, print_version, unsupported};
use cli::{completion, tool};
use serde::Serialize;

static FLAGS: [Flag; 2] = [
    Flag::new(
        "timeout",
        Kind::Duration,
        "10s",
        "How long to wait for a file that another process has locked; 0 waits forever",
    ),
    Flag::text("write-out", "simple", "Output format: simple, json, fields or table")
        .short('w')
        .one_of(&FORMATS),
];

static VERSION: Command = Command {
    name: "version",
    short: "Show which etcdutl version this tool is compatible with",
    args: Args::AtMost(0),
    run: Some(|_| Box::pin(async { print_version("etcdutl") })),
    ..Command::EMPTY
};

static ROOT: Command = Command {
    name: "etcdutl",
    short: "Work offline on snapshots and on the data directories of stopped members",
    example: "\
# Check a backup, then restore it
{tool} snapshot status backup.db
{tool} snapshot restore backup.db --data-dir restored.etcd
# Find out why a member does not start
{tool} inspect default.etcd",
    style: Style::Plain,
    inherited: &FLAGS,
    commands: &[
        &defrag::DEFRAG,
        &snapshot::SNAPSHOT,
        &hashkv::HASHKV,
        &VERSION,
        &completion::COMPLETION,
        &migrate::MIGRATE,
        &inspect::INSPECT,
        &rescue::RESCUE,
        &v2::V2_TO_V3,
        &v2::NATIVE_EXIT,
        &tool::HELP,
        &completion::COMPLETE,
        &completion::COMPLETE_NAMES,
    ],
    ..Command::EMPTY
};

/// Runs the command line `args` (without the program name) and returns the exit code.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    tool::exit(args, |line| {
        let unknown = cli::command::find(&ROOT, line.clone()).err().unwrap_or_default();
        tool::dispatch(&ROOT, line).map_err(|failure| with_hint(failure, &unknown))
    })
}

/// Suggests the full command if the user has left out `snapshot` before one of its subcommands.
fn with_hint(mut failure: Failure, unknown: &[u8]) -> Failure {
    if let Some(it) = snapshot::SNAPSHOT.commands.iter().find(|it| it.name.as_bytes() == unknown) {
        let (tool, name) = (tool::name(&ROOT), it.name);
        failure.text += &format!("Hint: did you mean \"{tool} snapshot {name}\"?\n");
    }
    failure
}

/// Runs a step of unknown length, and shows a labelled spinner meanwhile if stderr is a terminal.
/// The step must not print, or its output would mix with the spinner.
fn spinner<T>(label: &'static str, step: impl FnOnce() -> T) -> T {
    let _shown = Bar::spinner(label);
    step()
}

/// Reads `--write-out` for a command whose result scripts parse in every format except the table,
/// and turns progress off for those formats.
fn result_format(call: &Call) -> Outcome<Format> {
    let format = Format::of(&call.values)?;
    if format != Format::Table {
        bar::disable();
    }
    Ok(format)
}

/// Whether `--write-out` selects JSON, for the commands that only print text or JSON. Turns
/// progress off for JSON.
fn wants_json(call: &Call) -> Outcome<bool> {
    match Format::of(&call.values)? {
        Format::Simple => Ok(false),
        Format::Json => {
            bar::disable();
            Ok(true)
        }
        _ => Err(unsupported(call.values.text("write-out"))),
    }
}

/// Prints a report as text, or as one line of JSON.
pub fn print_report(report: &(impl Serialize + std::fmt::Display), is_json: bool) -> Outcome {
    let text = match is_json {
        true => serde_json::to_string(report).map_err(fail)? + "\n",
        false => report.to_string(),
    };
    print(text.as_bytes())
}

#[cfg(test)]
mod tests;
