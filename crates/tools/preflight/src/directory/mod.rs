//! Checks a member's data directory, whether or not the member is running.
//!
//! The log and the snapshot files are only appended to or replaced, so `log` can always read them.
//! The database of a running member changes under a reader, so `rehearsal` runs only if the member
//! is stopped.

mod log;
mod rehearsal;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use base::MemberId;
use base::go::error_text;
use config::Config;
use net::Url;
use storage::datadir::DataDir;
use storage::disk::Real;
use storage::wal;
use store::StoreOptions;
use store::v2::Census;
use worker::V2Fate;
use worker::bootstrap::StartError;

use crate::release::{FIRST_WITHOUT_V2, Line, show};
use crate::report::{Report, Topic};
use crate::settings::{Paths, Settings};

/// How often the log of a running member is read. A read fails if it meets a new snapshot or a
/// record that is being written.
const READS_MAX: usize = 10;

const REPAIR: &str = "Check the directory with `quorate utl inspect`, or replace the member.";
const KEEP_OR_DROP_V2: &str = "If the cluster is down, start etcd on this directory again. Then \
                               delete the keys through the v2 API, whose listings hide names that \
                               begin with _. Or stop all members and serve, convert or drop the \
                               keys; see \"v2 keys\" in the migration guide.";

/// What a data directory records about its member and its cluster.
#[derive(Default)]
pub(crate) struct Member {
    pub(crate) id: MemberId,
    /// Whether the member is running. [`check`] sets this.
    pub(crate) is_running: bool,
    /// The cluster version, unless it is undecided.
    pub(crate) cluster_version: Option<Line>,
    /// All members of the cluster, including this one.
    pub(crate) members: Vec<store::Member>,
    /// Whether the log after the last snapshot has a v2 write, even one that left no key.
    pub(crate) has_v2_writes: bool,
    /// Whether Quorate would delete v2 keys when it starts.
    pub(crate) drops_v2_keys: bool,
}

impl Member {
    /// The member's own peer URLs, unless it has been removed from the cluster.
    pub(crate) fn peer_urls(&self) -> Option<Vec<Url>> {
        let own = self.members.iter().find(|member| member.id == self.id)?;
        Some(own.peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect())
    }
}

/// Checks the directory that the settings name, or else `given`.
pub(crate) fn check(
    given: Option<&Path>,
    settings: Option<&Settings>,
    report: &mut Report,
) -> Option<Member> {
    let default = Config::default();
    let config = settings.map_or(&default, |settings| &settings.config);
    let paths = settings.map_or(Paths::Guessed, |settings| settings.directories);
    let root = choose_root(given, Path::new(&config.data_dir), paths, report)?;
    let dir = DataDir::new(root);
    let dir = if config.wal_dir.is_empty() { dir } else { dir.with_wal(&config.wal_dir) };
    let is_running = match wal::exists(&Real, dir.wal()) {
        // A process that is starting has not locked its files yet.
        Ok(true) if settings.is_some_and(|settings| settings.is_running) => Ok(true),
        Ok(true) => is_locked(dir.wal()),
        Ok(false) => {
            report_missing_log(&dir, report);
            return None;
        }
        Err(error) => Err(error),
    };
    let is_running = is_running
        .inspect_err(|error| {
            let message = format!("{}: {}", dir.wal().display(), error_text(error));
            report.refused(Topic::Directory, message, "Check the path of the data directory.");
        })
        .ok()?;
    if root.join("proxy").exists() {
        let message = format!("{} has both a member and a proxy directory", root.display());
        report.blocked(Topic::Directory, message, "Remove the directory named proxy.");
    }
    let member = match is_running {
        true => check_running(&dir, config, report),
        false => check_stopped(&dir, config, report),
    }?;
    let state = if is_running { "running" } else { "stopped" };
    let version = member.cluster_version.map_or("undecided".to_owned(), show);
    let (id, count) = (member.id, member.members.len());
    let message = format!("member {id} of {count}, {state}, cluster version {version}");
    report.info(Topic::Directory, format!("{}: {message}", root.display()));
    Some(Member { is_running, ..member })
}

/// Chooses between the argument and `named`, the directory of the settings, which may be empty.
fn choose_root<'a>(
    given: Option<&'a Path>,
    named: &'a Path,
    paths: Paths,
    report: &mut Report,
) -> Option<&'a Path> {
    let named = Some(named).filter(|named| !named.as_os_str().is_empty());
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    let root = match (paths, given, named) {
        (Paths::LogHidden, ..) | (Paths::DataHidden, None, _) => {
            let message = "the data directory or --wal-dir is in no hostPath volume";
            report.unchecked(Topic::Directory, message, "Use --pid while the member is running.");
            return None;
        }
        (Paths::Known, Some(given), Some(named)) => {
            if identity(given) != identity(named) {
                let (given, named) = (given.display(), named.display());
                let message = format!("the settings name the data directory {named}, not {given}");
                let remedy = "Omit the argument, or name the settings that belong to it.";
                report.unchecked(Topic::Directory, message, remedy);
            }
            named
        }
        (_, Some(root), _) | (_, None, Some(root)) => root,
        (_, None, None) => {
            let remedy = "Name the member's data directory as an argument.";
            report.skipped(Topic::Directory, "the data directory was not checked", remedy);
            return None;
        }
    };
    if given == Some(root) && root.is_file() {
        let message = format!("{} is a file, not a data directory", root.display());
        report.unchecked(Topic::Directory, message, "Name the member's --data-dir.");
        return None;
    }
    Some(root)
}

fn report_missing_log(dir: &DataDir, report: &mut Report) {
    let root = dir.root().display();
    if dir.database().exists() {
        let message = format!("{root} has a database, but {} has no log", dir.wal().display());
        let remedy = "Name the member's settings if they have --wal-dir, or replace the member.";
        report.blocked(Topic::Directory, message, remedy);
    } else {
        let message = format!("{root} has no member's data, so Quorate would start a new member");
        let remedy = "Name the member's --data-dir, which has a subdirectory named member.";
        report.unchecked(Topic::Directory, message, remedy);
    }
}

/// Whether a process holds the lock of a log segment. The lock is only queried, because taking it
/// even briefly could make a starting etcd fail.
fn is_locked(wal_dir: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(wal_dir)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "wal") {
            continue;
        }
        let file = match File::open(&path) {
            // A running member has just removed an old segment.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        if platform::others::is_locked(&file)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn check_running(dir: &DataDir, config: &Config, report: &mut Report) -> Option<Member> {
    let read = (1..READS_MAX).fold(log::read(dir), |read, _| read.or_else(|_| log::read(dir)));
    let remedy = "Check again after you have stopped the member. If no other member runs, omit \
                  --endpoints and unset ETCDCTL_ENDPOINTS for that check.";
    let unread = |error: &StartError| {
        let why = error.to_string();
        // The rest of the error advises a repair, but the read has probably just met a write.
        let cause = why.split("; ").next().unwrap_or(&why);
        let message = format!("cannot read the log while the member is writing it: {cause}");
        report.unchecked(Topic::Directory, message, remedy);
    };
    let (mut member, old) = read.inspect_err(unread).ok()?;
    report.skipped(Topic::Directory, "the database of a running member cannot be read", remedy);
    let Some(old) = old else { return Some(member) };
    let is_alone = member.members.len() <= 1 || config.force_new_cluster;
    match V2Fate::of(dir, &old, is_alone, &store_options(config)) {
        Ok(V2Fate::Empty) => {}
        Ok(V2Fate::Imported) => report_imported_v2(old.census(), report),
        Ok(V2Fate::Dropped) => {
            member.drops_v2_keys = true;
            report_dropped_v2(old.census(), report);
        }
        Err(error) => report_refusal(&error, report),
    }
    Some(member)
}

fn check_stopped(dir: &DataDir, config: &Config, report: &mut Report) -> Option<Member> {
    let rehearsed = rehearsal::run(dir, config, report);
    let member = rehearsed.inspect_err(|error| report_refusal(error, report)).ok();
    let may_have_v2 = member.as_ref().is_none_or(|it| it.cluster_version < Some(FIRST_WITHOUT_V2));
    if !may_have_v2 && !config.force_new_cluster {
        return member;
    }
    // The log shows old v2 writes, and the procedure for a directory that is refused or damaged.
    let Ok((logged, _)) = log::read(dir) else { return member };
    Some(match member {
        Some(member) if member.cluster_version.is_some() => Member {
            // The rehearsal of a forced start has removed the other members, which may still run.
            members: if config.force_new_cluster { logged.members } else { member.members },
            has_v2_writes: may_have_v2 && logged.has_v2_writes,
            ..member
        },
        member => Member { drops_v2_keys: member.is_some_and(|it| it.drops_v2_keys), ..logged },
    })
}

/// The settings that decide whether a directory opens.
fn store_options(config: &Config) -> StoreOptions {
    StoreOptions {
        quota_bytes: None,
        max_learners: usize::try_from(config.max_learners).unwrap_or(usize::MAX),
        server_version: base::etcd::LINE,
        enable_v2: config.enable_v2,
        drops_v2_data: config.drops_v2_data,
        ..StoreOptions::default()
    }
}

fn report_refusal(error: &StartError, report: &mut Report) {
    match error {
        StartError::KeysNotServed { .. } | StartError::KeysOfSeveral { .. } => {
            report.blocked(Topic::V2, error, KEEP_OR_DROP_V2);
        }
        StartError::State(store::OpenError::Version { .. }) => {
            report.blocked(Topic::Version, error, "Start etcd again, and downgrade the cluster.");
        }
        _ => report.refused(Topic::Directory, error, REPAIR),
    }
}

fn report_imported_v2(census: Census, report: &mut Report) {
    let message =
        format!("Quorate will import the v2 data ({census}); etcd cannot open the directory then");
    report.warning(Topic::V2, message, "Copy the directory after you have stopped etcd.");
}

fn report_dropped_v2(census: Census, report: &mut Report) {
    let message = format!("Quorate will delete the v2 data ({census})");
    report.warning(Topic::V2, message, "Remove --v2-deprecation unless you intend that.");
}
