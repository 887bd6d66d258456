//! The `quorate backup` commands: list, restore, inspect and verify a continuous backup.
//!
//! ```text
//!  flags ─► moment ─► utl::backup_source ─┬─► restore ─► a data directory or a snapshot file
//!           time      location, timeline  ├─► past ─► get, diff, undo
//!                                         └─► list, verify
//! ```
//!
//! *Invariants.*
//! 1. No command writes into a timeline.
//! 2. No command guesses a timeline or a time. Each says on stderr which state it uses.
//! 3. Decrypted data is written only to directories that no other user can enter.
//!
//! *Absent.* The format and the replay of a backup, which are in the crate `backup`.

mod diff;
mod get;
mod keys;
mod list;
mod moment;
mod past;
mod restore;
mod text;
mod time;
mod undo;
mod verify;
mod zone;

use std::ffi::OsString;
use std::process::ExitCode;

use cli::command::{Call, Command, Style};
use cli::failure::{Outcome, bad_args};
use cli::{completion, tool};
use utl::backup_source::{BACKUP_FROM, EXCLUDE, IDENTITY, TIMELINE};

static ROOT: Command = Command {
    name: "backup",
    short: "List, restore, inspect and verify a continuous backup",
    long: "\
List, restore, inspect and verify the continuous backup that members write with --backup-to.

The location is --backup-from, or else ETCD_BACKUP_TO. The store's credentials come from the same
environment variables as for a member. A time without a zone is local time, as TZ sets it.",
    example: "\
# See what can be restored, then restore it
{tool} list --backup-from s3://bucket/prod
{tool} restore --backup-from s3://bucket/prod --at \"10m ago\" --data-dir restored.etcd",
    style: Style::Plain,
    inherited: &[BACKUP_FROM, IDENTITY, TIMELINE, EXCLUDE],
    commands: &[
        &list::LIST,
        &restore::RESTORE,
        &get::GET,
        &diff::DIFF,
        &undo::UNDO,
        &verify::VERIFY,
        &tool::HELP,
        &completion::COMPLETE,
        &completion::COMPLETE_NAMES,
    ],
    ..Command::EMPTY
};

/// Runs the command line `args` (without `quorate backup`) and returns the exit code.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    tool::main(&ROOT, args, |reason, name| {
        bad_args(format!("{reason}; \"{name} help [COMMAND]\" lists the commands and flags"))
    })
}

/// Rejects positional arguments. They are not repeated, because one may be a URL with a secret.
fn no_arguments(call: &Call) -> Outcome {
    if call.args.is_empty() {
        return Ok(());
    }
    Err(bad_args(format!(
        "{} takes only flags; pass the location as --backup-from, and put quotes around a value \
         that has blanks",
        call.command.name
    )))
}
