//! `inspect`: describes the files of a stopped member and lists their damage. etcdutl has no such
//! command.
//!
//! *Invariants.* Nothing is written. Everything readable is reported, even if other parts are
//! damaged. Each damaged spot is reported in one line with its file and offset, and makes the exit
//! code 1. Files that a running member has locked are not read, because a write in progress would
//! look like damage.
//!
//! *Absent.* Keys and values: read them from a running member.

mod database;
mod render;
mod report;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cli::command::{Args, Call, Command};
use cli::failure::{self, Failure, Outcome};
use storage::datadir::DataDir;
use storage::disk::{self, Disk as _, Lock, Open, Real};
use storage::side_file::SideFile;
use storage::wal::{self, ReadLocks};

use crate::files::{check_exists, check_unpacked, data_dir, parent, path, retry_while_locked};
use crate::{fail, print_report, reader, wants_json};
use report::Report;

pub(super) static INSPECT: Command = Command {
    name: "inspect",
    usage: "<data-dir, or a file of one>",
    short: "Describe a data directory or one of its files, and list any damage",
    long: "\
Describe a data directory or one of its files, and list any damage.

The argument is a data directory, a WAL directory, a .wal or .snap file, a database, or a saved
snapshot. Nothing is written, but the member must be stopped. The output formats are simple and
json. The exit code is 1 if anything is damaged or cannot be read. Quorate only.",
    example: "\
{tool} inspect default.etcd
# Inspect only the log, with output for a script
{tool} inspect default.etcd/member/wal -w json",
    args: Args::Exactly(1),
    flags: &[crate::v2::WAL_DIR],
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

/// The kinds of paths that can be inspected.
#[derive(Debug, PartialEq, Eq)]
enum PathKind {
    DataDir(DataDir),
    Log(PathBuf),
    Segment(PathBuf),
    Snapshot(PathBuf),
    Database(PathBuf),
}

fn run(call: &Call) -> Outcome {
    let is_json = wants_json(call)?;
    let at = path(&call.args[0]);
    check_exists(&at)?;
    let report = inspect(call, &at)?;
    print_report(&report, is_json)?;
    if report.damage.is_empty() { Ok(()) } else { Err(Failure::silent(failure::ERROR)) }
}

/// Inspects the file or directory at `at`.
pub(super) fn inspect(call: &Call, at: &Path) -> Outcome<Report> {
    let mut report = Report { path: at.to_owned(), ..Report::default() };
    let kind = classify(at, call.values.text("wal-dir"))?;
    let _locks = lock_or_refuse(call, &kind, at)?;
    match kind {
        PathKind::DataDir(dir) => {
            // A directory that cannot be listed counts as damage; the other parts are still
            // inspected.
            for read in [report.log(dir.wal(), None), report.snapshots(&dir.snap(), None)] {
                reader::note(&mut report.damage, read);
            }
            let file = dir.database();
            if file.exists() {
                database::add(&mut report, call, &file);
            } else {
                report.damage.push(format!("{}: there is no database", file.display()));
            }
            report.compare();
            report.damage.extend(reader::side_files(&dir));
        }
        PathKind::Log(dir) => report.log(&dir, None)?,
        PathKind::Segment(file) => report.log(parent(&file), Some(&file))?,
        PathKind::Snapshot(file) => report.snapshots(parent(&file), Some(&file))?,
        PathKind::Database(file) => database::add(&mut report, call, &file),
    }
    Ok(report)
}

/// Read locks on a log and a database; `None` for a part that is missing or cannot be locked.
type Locks = (Option<ReadLocks>, Option<Arc<dyn disk::File>>);

/// Takes read locks on the files to inspect, or fails if a member is running on them. A member does
/// not release its locks by itself, so this only waits if the user gave a `--timeout`.
fn lock_or_refuse(call: &Call, kind: &PathKind, at: &Path) -> Outcome<Locks> {
    let (log, database) = match kind {
        PathKind::DataDir(dir) => (Some(dir.wal()), Some(dir.database())),
        PathKind::Log(dir) => (Some(dir.as_path()), None),
        PathKind::Segment(file) => (Some(parent(file)), None),
        PathKind::Snapshot(_) => (None, None),
        PathKind::Database(file) => (None, Some(file.clone())),
    };
    // Other errors are ignored here: the inspection hits them again and reports them as damage.
    let lock = || {
        let log = log.map(|dir| wal::lock_to_read(&Real, dir));
        let file = database.as_ref().and_then(|path| Real.open(path, Open::Read).ok());
        let refusal = file.as_ref().and_then(|file| file.try_lock(Lock::FlockShared).err());
        if matches!(log, Some(Err(wal::Error::Locked { .. })))
            || refusal.is_some_and(|error| error.kind() == ErrorKind::WouldBlock)
        {
            return Err(fail(format!(
                "{} is in use by another process, probably a running member; stop the member and \
                 run this command again",
                at.display()
            )));
        }
        Ok((log.and_then(Result::ok), file))
    };
    retry_while_locked(call, |_| call.values.changed("timeout"), lock)
}

/// Classifies a directory by its contents, and a file by its extension.
fn classify(at: &Path, wal_dir: &str) -> Outcome<PathKind> {
    let has_segments = |dir: &Path| {
        dir.read_dir().is_ok_and(|names| {
            names.flatten().any(|entry| entry.path().extension().is_some_and(|end| end == "wal"))
        })
    };
    if at.is_dir() {
        return if at.join("member").is_dir() {
            Ok(PathKind::DataDir(data_dir(at, wal_dir)))
        } else if has_segments(at) {
            Ok(PathKind::Log(at.to_owned()))
        } else if at.file_name().is_some_and(|name| name == "member") {
            Ok(PathKind::DataDir(data_dir(at.parent().unwrap_or(Path::new("/")), wal_dir)))
        } else {
            Err(fail(format!("{}: neither a data directory nor a log", at.display())))
        };
    }
    if let Some(what) = auxiliary_file(at) {
        return Err(fail(format!(
            "{} is {what} and cannot be inspected alone; inspect the data directory instead",
            at.display()
        )));
    }
    Ok(match at.extension().and_then(std::ffi::OsStr::to_str) {
        Some("wal") => PathKind::Segment(at.to_owned()),
        Some("snap") => PathKind::Snapshot(at.to_owned()),
        _ => check_unpacked(at).map(|()| PathKind::Database(at.to_owned()))?,
    })
}

/// Describes a file of a data directory that is neither a log segment, a snapshot nor a database.
/// Reading such a file as a database would report damage where there is none.
fn auxiliary_file(file: &Path) -> Option<&'static str> {
    // The name of the parent counts, which a relative path may lack.
    let file = &std::path::absolute(file).ok()?;
    let name = file.file_name()?.to_str()?;
    let is_temporary = name.starts_with("tmp") || name.starts_with("db.tmp");
    Some(match name {
        "0.tmp" | "1.tmp" => "the space reserved for the next log segment",
        _ if name.ends_with(".wal.broken") || name.ends_with(".snap.broken") => {
            "an incomplete file that the member has set aside"
        }
        _ if is_temporary && parent(file).ends_with("member/snap") => "a temporary file",
        _ => SideFile::at(file)?.what,
    })
}

#[cfg(test)]
mod tests;
