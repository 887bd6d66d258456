//! `migrate`: changes the storage version of a database, so that another etcd version opens it.
//!
//! Since 3.5 the storage formats differ only in the row that holds the storage version, which 3.6
//! introduced. A downgrade is rejected if the log contains requests that the older version does not
//! know.
//!
//! *Contract.* `etcdutl/etcdutl/migrate_command.go`, `server/storage/schema` and
//! `server/storage/wal/version.go` of etcd v3.7.

use std::path::Path;

use base::go;
use bytes::Bytes;
use cli::command::{Args, Call, Command};
use cli::failure::Outcome;
use cli::flag::Flag;
use logging::Level;
use proto::etcdserverpb::InternalRaftRequest;
use proto::raftpb::EntryType;
use storage::bolt::{Batch, Database};
use storage::datadir::DataDir;
use storage::disk::Real;
use storage::wal;
use store::{Version, schema};

use crate::files::{check_exists, damage, meta_number, open_to_write, share_sums};
use crate::{bad_args, fail, spinner};

pub(super) static MIGRATE: Command = Command {
    name: "migrate",
    short: "Change the storage version of a data directory, so that another etcd release opens it",
    example: "\
# Prepare a stopped member for a downgrade to etcd 3.6
{tool} migrate --data-dir default.etcd --target-version 3.6",
    flags: &[
        crate::v2::DATA_DIR,
        Flag::text("target-version", "", "Version to convert to, as X.Y; 3.5 or newer (required)")
            .required(),
        Flag::bool("force", "Set the version even if the checks fail; the member may not start"),
    ],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(async { migrate(call) })),
    ..Command::EMPTY
};

/// A storage version: its major and minor number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StorageVersion(u64, u64);

/// The oldest supported storage version.
const FIRST: StorageVersion = StorageVersion(3, 5);
/// The first storage version that is recorded in the database.
const FIRST_RECORDED: StorageVersion = StorageVersion(3, 6);
/// The newest supported storage version.
const LAST: StorageVersion = StorageVersion(base::etcd::LINE.0, base::etcd::LINE.1);

/// How many times a missing log directory is listed before giving up. etcdutl retries, and logs
/// each retry, because a running member may be removing files.
const READS_MAX: u32 = 3;

impl StorageVersion {
    /// Formats the version as `X.Y.0`, as it is stored in the database.
    fn full(self) -> String {
        format!("{}.{}.0", self.0, self.1)
    }

    fn short(self) -> String {
        format!("{}.{}", self.0, self.1)
    }
}

/// Parses `--target-version`.
fn target(text: &str) -> Result<StorageVersion, String> {
    let Some((major, minor)) = text.split_once('.').filter(|(_, minor)| !minor.contains('.'))
    else {
        let text = go::quote(text.as_bytes());
        return Err(format!("wrong target version format, expected \"X.Y\", got {text}"));
    };
    let number = |part: &str| go::parse_int(part, 10);
    let read = number(major).and_then(|major| Ok((major, number(minor)?)));
    let (major, minor) = read.map_err(|why| format!("failed to parse target version: {why}"))?;
    let layout = match (u64::try_from(major), u64::try_from(minor)) {
        (Ok(major), Ok(minor)) => StorageVersion(major, minor),
        _ => StorageVersion(0, 0),
    };
    if layout < FIRST {
        return Err(format!("target version \"{major}.{minor}\" not supported. Minimal \"3.5\""));
    }
    Ok(layout)
}

fn migrate(call: &Call) -> Outcome {
    let target = target(call.values.text("target-version")).map_err(bad_args)?;
    let dir = DataDir::new(call.values.text("data-dir"));
    check_exists(&dir.database())?;
    let mut database = open_to_write(call, &dir).map_err(damage)?;
    let current = detect(&database).inspect_err(|_| {
        let message = "failed to detect storage version. Please make sure you are using data dir \
                       from etcd v3.5 and older";
        logging::tool(Level::Error, message).emit();
    })?;
    if current == target {
        let line = logging::tool(Level::Info, "storage version up-to-date");
        line.field("storage-version", &current.short()).emit();
        return Ok(());
    }
    let needed = needed_by_log(dir.wal()).inspect_err(|failure| {
        logging::tool(Level::Error, "Failed to finalize config")
            .field("error", failure.reason())
            .emit();
    })?;
    match plan(current, target, needed) {
        Ok(steps) => {
            set_version(&mut database, &dir, target)?;
            for step in steps {
                let line = logging::tool(Level::Info, "updated storage version");
                line.field("new-storage-version", &step.full()).emit();
            }
        }
        Err(reason) if call.values.bool("force") => {
            let line = logging::tool(Level::Info, "normal migrate failed, trying with force");
            line.field("error", &reason).emit();
            set_version(&mut database, &dir, target)?;
            if target < FIRST_RECORDED {
                logging::tool(Level::Warn, "forcefully cleared storage version").emit();
            } else {
                let line = logging::tool(Level::Warn, "forcefully set storage version");
                line.field("storage-version", &target.short()).emit();
            }
        }
        Err(reason) => return Err(fail(reason)),
    }
    Ok(())
}

/// Reads the storage version of the database.
fn detect(database: &Database) -> Outcome<StorageVersion> {
    let view = database.view();
    if let Some(row) = view.get(schema::META, schema::STORAGE_VERSION).map_err(damage)? {
        let version = std::str::from_utf8(&row).ok().and_then(Version::parse);
        return match version.map(|version| version.pair()) {
            Some((major, minor)) => Ok(StorageVersion(major, minor)),
            None => Err(fail(format!("the storage version {row:?} is not a valid version number"))),
        };
    }
    if meta_number(&view, schema::TERM)? == 0 {
        return Err(fail("missing term information"));
    }
    Ok(FIRST)
}

/// The oldest version that can apply the log entries after the last snapshot; `None` if every
/// version can.
fn needed_by_log(dir: &Path) -> Outcome<Option<StorageVersion>> {
    for attempt in 1.. {
        let Err(error) = std::fs::read_dir(dir) else { break };
        let is_gone = error.kind() == std::io::ErrorKind::NotFound;
        let error = format!(
            "[readWALNames] fileutil.ReadDir failed: open {}: {}",
            dir.display(),
            go::error_text(&error)
        );
        if !is_gone || attempt == READS_MAX {
            return Err(fail(format!("failed to get the lastest snapshot: {error}")));
        }
        logging::tool(Level::Warn, "retrying WAL snapshot scan after transient file removal")
            .text("wal-dir", &dir.display())
            .field("attempt", &attempt)
            .field("max-attempts", &READS_MAX)
            .field("error", &error)
            .emit();
    }
    let at = wal::last_snapshot(&Real, dir)
        .map_err(|error| fail(format!("failed to get the lastest snapshot: {error}")))?;
    let log = spinner("Reading the log", || wal::read(&Real, dir, &at))
        .map_err(|error| fail(format!("failed to read wal: {error}")))?;
    let mut needed = None;
    for entry in &log.entries {
        if entry.r#type() != EntryType::EntryNormal {
            continue;
        }
        // An entry that is not a v3 request is a v2 request, which every version knows.
        let Ok(request) = proto::decode::<InternalRaftRequest>(entry.data()) else { continue };
        // This is the only request that 3.5 does not know. It names the version that it requires.
        if let Some(test) = request.downgrade_version_test {
            let (major, minor) = Version::parse(&test.ver).map_or((0, 0), |named| named.pair());
            needed = needed.max(Some(StorageVersion(major, minor).max(FIRST_RECORDED)));
        }
    }
    Ok(needed)
}

/// The versions to step through from `current` to `target`, or the reason why the migration is
/// impossible.
fn plan(
    current: StorageVersion,
    target: StorageVersion,
    needed: Option<StorageVersion>,
) -> Result<Vec<StorageVersion>, String> {
    if current.0 != target.0 {
        logging::tool(Level::Error, "Changing major storage version is not supported")
            .field("storage-version", &current.full())
            .field("target-storage-version", &target.full())
            .emit();
        let reason =
            "cannot create migration plan: changing major storage version is not supported";
        return Err(reason.to_owned());
    }
    let mut steps = Vec::new();
    let mut at = current;
    // The loop terminates because a step outside the supported versions returns an error.
    while at != target {
        let up = at < target;
        // A step is supported if the higher of its two versions is.
        let higher = if up { StorageVersion(at.0, at.1 + 1) } else { at };
        if !(FIRST_RECORDED..=LAST).contains(&higher) {
            let version = higher.full();
            return Err(format!(
                "cannot create migration plan: version \"{version}\" is not supported"
            ));
        }
        at = if up { higher } else { StorageVersion(at.0, at.1 - 1) };
        steps.push(at);
    }
    match needed {
        Some(needed) if target < current && target < needed => Err(format!(
            "cannot downgrade storage, WAL contains newer entries, as the target version ({}) is \
             lower than the version ({}) detected from WAL logs",
            target.full(),
            needed.full()
        )),
        _ => Ok(steps),
    }
}

/// Stores the storage version, or deletes its row for a version before 3.6.
fn set_version(database: &mut Database, dir: &DataDir, target: StorageVersion) -> Outcome {
    let mut batch = Batch::default();
    let name = schema::name(schema::STORAGE_VERSION);
    if target < FIRST_RECORDED {
        batch.delete(schema::META, name);
    } else {
        batch.put(schema::META, name, Bytes::from(target.full()));
    }
    database.commit(batch).map_err(fail)?;
    share_sums(dir);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prost::Message as _;
    use proto::etcdserverpb::DowngradeVersionTestRequest;
    use proto::raftpb::{Entry, HardState};
    use storage::bolt::View;
    use storage::disk::Disk;

    use super::*;
    use crate::tests::{call, data_dir, refused};

    #[test]
    fn targets_are_read_as_etcdutl_reads_them() {
        assert_eq!(target("3.6"), Ok(StorageVersion(3, 6)));
        assert_eq!(target("4.0"), Ok(StorageVersion(4, 0)));
        for (text, error) in [
            ("3", "wrong target version format, expected \"X.Y\", got \"3\""),
            ("3.6.1", "wrong target version format, expected \"X.Y\", got \"3.6.1\""),
            (
                "a.b",
                "failed to parse target version: strconv.ParseInt: parsing \"a\": invalid syntax",
            ),
            (
                "3.",
                "failed to parse target version: strconv.ParseInt: parsing \"\": invalid syntax",
            ),
            ("3.4", "target version \"3.4\" not supported. Minimal \"3.5\""),
        ] {
            assert_eq!(target(text), Err(error.to_owned()), "{text}");
        }
    }

    #[test]
    fn a_plan_steps_through_supported_versions_only() {
        let plan = |from, to, needed| {
            let steps = plan(StorageVersion(3, from), StorageVersion(3, to), needed)?;
            Ok::<_, String>(
                steps.into_iter().map(StorageVersion::full).collect::<Vec<_>>().join(" "),
            )
        };
        assert_eq!(plan(5, 7, None).as_deref(), Ok("3.6.0 3.7.0"));
        assert_eq!(plan(7, 5, Some(StorageVersion(3, 5))).as_deref(), Ok("3.6.0 3.5.0"));
        assert_eq!(plan(5, 7, Some(StorageVersion(3, 9))).as_deref(), Ok("3.6.0 3.7.0"));
        let unknown = |version| {
            format!("cannot create migration plan: version \"{version}\" is not supported")
        };
        assert_eq!(plan(7, 9, None), Err(unknown("3.8.0")));
        assert_eq!(plan(9, 7, None), Err(unknown("3.9.0")));
        assert!(
            plan(7, 5, Some(StorageVersion(3, 6)))
                .unwrap_err()
                .contains("WAL contains newer entries")
        );
    }

    /// Creates a data directory whose log contains one request.
    fn directory(dir: &Path, request: InternalRaftRequest) -> std::path::PathBuf {
        let data = data_dir(dir);
        let options = wal::Options { segment_bytes: 1 << 16, sync: false };
        let disk: Arc<dyn Disk> = Arc::new(Real);
        let log = data.join("member/wal");
        let mut wal = wal::Wal::create(disk, &log, Bytes::from("metadata"), options).unwrap();
        let entry = Entry {
            term: Some(1),
            index: Some(1),
            data: Some(request.encode_to_vec().into()),
            ..Entry::default()
        };
        let state = HardState { term: Some(1), vote: Some(1), commit: Some(1) };
        wal.append(&[entry], Some(&state)).unwrap();
        wal.close().unwrap();
        data
    }

    fn version(data: &Path) -> Option<Bytes> {
        let view = View::open(&Real, &data.join("member/snap/db"), 1 << 20).unwrap();
        view.get(schema::META, schema::STORAGE_VERSION).unwrap()
    }

    #[test]
    fn a_database_migrates_to_every_supported_version_and_back() {
        let dir = tempfile::tempdir().unwrap();
        let data = directory(dir.path(), InternalRaftRequest::default());
        let to =
            |target| ["migrate", "--data-dir", data.to_str().unwrap(), "--target-version", target];
        for (target, expected) in
            [("3.7", Some("3.7.0")), ("3.5", None), ("3.7", Some("3.7.0")), ("3.6", Some("3.6.0"))]
        {
            call(&to(target)).unwrap();
            assert_eq!(version(&data).as_deref(), expected.map(str::as_bytes), "{target}");
        }
        let reason = "cannot create migration plan: version \"3.8.0\" is not supported";
        assert_eq!(refused(&to("3.8")), reason);
        assert_eq!(version(&data).as_deref(), Some(&b"3.6.0"[..]));
        call(&[&to("3.8")[..], &["--force"]].concat()).unwrap();
        assert_eq!(version(&data).as_deref(), Some(&b"3.8.0"[..]));
    }

    #[test]
    fn a_log_with_newer_requests_prevents_a_downgrade() {
        let dir = tempfile::tempdir().unwrap();
        let test = DowngradeVersionTestRequest { ver: "3.7.0".into() };
        let request =
            InternalRaftRequest { downgrade_version_test: Some(test), ..Default::default() };
        let data = directory(dir.path(), request);
        let to =
            |target| ["migrate", "--data-dir", data.to_str().unwrap(), "--target-version", target];
        let reason = "cannot downgrade storage, WAL contains newer entries, as the target version \
                      (3.6.0) is lower than the version (3.7.0) detected from WAL logs";
        assert_eq!(refused(&to("3.6")), reason);
        assert_eq!(version(&data).as_deref(), Some(&b"3.7.0"[..]));
        call(&[&to("3.6")[..], &["--force"]].concat()).unwrap();
        assert_eq!(version(&data).as_deref(), Some(&b"3.6.0"[..]));
    }
}
