//! `backup`: copies a member's v2 data into the data directory of a new cluster.
//!
//! ```text
//!  newest .snap, and the log behind it ─► the same, without members ─┐
//!  db ─► a copy without members (--with-v3), or an empty one ────────┴─► DIR/member
//! ```
//!
//! The new directory has a new member ID and cluster ID. Start it with `--force-new-cluster`.
//!
//! *Invariants.* The source directory is only read. The copy appears complete or not at all. An
//! omitted log entry is replaced by an empty entry, so that all indexes stay the same. etcdctl 3.4
//! renumbers the entries instead, and a member then skips some entries that its database lacks.
//!
//! *Absent.* Quorate data directories that contain v2 keys. Quorate stores these keys in the
//! database, so `snapshot save` backs them up.
//!
//! *Contract.* `etcdctl/ctlv2/command/backup_command.go` of etcd v3.4.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::go;
use base::time::Timestamp;
use bytes::Bytes;
use cli::failure::{Failure, Outcome};
use prost::Message as _;
use proto::etcdserverpb::{InternalRaftRequest, Metadata, Request};
use proto::raftpb::{self, EntryType};
use proto::walpb;
use storage::bolt::{self, Batch, Database, View};
use storage::disk::{Disk, Real};
use storage::snap::Snapshots;
use storage::wal::{self, Wal};
use store::schema;
use utl::Directory;

use super::command::{Call, Command, Flag, Values};
use super::error::BAD_ARGS;

/// The size of the page cache for reading the database once.
const CACHE_BYTES: usize = 16 << 20;

pub(super) static BACKUP: Command = Command::new(
    "backup",
    "Copy etcd's v2 data into the data directory of a new cluster",
    "",
    |call| Box::pin(async { run(call) }),
)
.with_flags(&[
    Flag::text(&["data-dir"], "The data directory to copy"),
    Flag::text(&["wal-dir"], "The WAL directory to copy, if it is separate"),
    Flag::text(&["backup-dir"], "The data directory to create"),
    Flag::text(&["backup-wal-dir"], "The WAL directory to create, if it should be separate"),
    Flag::bool(&["with-v3"], "Also copy the keys of the v3 API"),
])
.with_example("{tool} backup --data-dir default.etcd --backup-dir copy.etcd");

fn run(call: &Call) -> Outcome {
    let with_v3 = call.values.bool("with-v3");
    let (snap, wal) = directories(&call.values, "data-dir", "wal-dir");
    let (to_snap, to_wal) = directories(&call.values, "backup-dir", "backup-wal-dir");
    let is_named = !call.values.bytes("data-dir").is_empty();
    let advice = if is_named { "" } else { "; name the data directory with --data-dir" };
    for source in [&snap, &wal] {
        source.read_dir().map_err(|error| {
            let reason = go::error_text(&error);
            failed(format!("open {}: {reason}{advice}", source.display()))
        })?;
    }
    prepare_destination(&to_snap)?;
    let log = Log::read(&snap, &wal, with_v3)?;
    let database = snap.join("db");
    if log.is_native || has_v2(&database, log.contents.start.conf_state.is_some()) {
        return Err(failed(format!(
            "{}: this database contains the v2 keys, which this command cannot copy; use \
             etcdctl snapshot save with ETCDCTL_API=3",
            database.display()
        )));
    }
    let root = PathBuf::from(call.values.text("backup-dir"));
    let directory = Directory::begin(&root, &to_wal).map_err(reported)?;
    log.write(&directory)?;
    let commit = log.contents.hard_state.commit();
    copy_database(&database, &directory.database(), with_v3, commit).map_err(failed)?;
    directory.publish().map_err(reported)
}

/// Whether a database contains v2 keys, which only Quorate stores there. If a running server has
/// locked the database, it cannot be inspected and the result is `may_be`.
fn has_v2(database: &Path, may_be: bool) -> bool {
    let buckets = View::glance(&Real, database, CACHE_BYTES).and_then(|view| view.buckets());
    match buckets {
        Ok(buckets) => buckets.iter().any(|bucket| bucket == schema::V2),
        Err(error) => may_be && matches!(error, bolt::Error::Locked { .. }),
    }
}

/// The snapshot directory and the WAL directory that the flags `root` and `wal` select.
fn directories(values: &Values, root: &str, wal: &str) -> (PathBuf, PathBuf) {
    let member = Path::new(&values.text(root)).join("member");
    let wal = match values.text(wal) {
        given if given.is_empty() => member.join("wal"),
        given => PathBuf::from(given),
    };
    (member.join("snap"), wal)
}

/// Fails if the backup's snapshot directory contains files, and removes it if it is empty.
fn prepare_destination(snap: &Path) -> Outcome {
    let names = snap
        .read_dir()
        .and_then(|names| names.map(|name| Ok(name?.file_name())).collect::<io::Result<Vec<_>>>());
    let names = names.unwrap_or_default();
    if names.is_empty() {
        // A non-empty parent directory stays; publishing the backup reports it later.
        for path in [Some(snap), snap.parent()].into_iter().flatten() {
            let _ = std::fs::remove_dir(path);
        }
        return Ok(());
    }
    let mut names: Vec<String> =
        names.iter().map(|name| go::quote(name.as_encoded_bytes())).collect();
    names.sort();
    let (shown, quoted) = (snap.display(), go::quote(snap.as_os_str().as_encoded_bytes()));
    let names = names.join(" ");
    Err(failed(format!(
        "failed creating backup snapshot dir {shown}: expected {quoted} to be empty, got [{names}]"
    )))
}

/// Formats a log line as etcdctl 3.4 does, but always in UTC.
fn line(text: &str) -> String {
    format!("{} I | {text}", Timestamp::now().strftime("%Y-%m-%d %H:%M:%S%.6f"))
}

fn failed(reason: impl std::fmt::Display) -> Failure {
    Failure { code: BAD_ARGS, text: format!("{}\n", line(&reason.to_string())) }
}

fn reported(failure: Failure) -> Failure {
    failed(failure.reason())
}

/// The raft snapshot and the log entries to copy.
struct Log {
    /// The newest snapshot, or `None` if the log starts at the first entry.
    snapshot: Option<raftpb::Snapshot>,
    /// The log after that snapshot. In its record, etcd 3.4 and older store no configuration.
    contents: wal::Contents,
    /// Whether the log contains v2 requests in Quorate's own format, which etcd cannot read.
    is_native: bool,
}

impl Log {
    fn read(snap: &Path, wal: &Path, with_v3: bool) -> Outcome<Self> {
        let recorded = wal::snapshots(&Real, wal).map_err(failed)?;
        let files = Snapshots::new(Arc::new(Real), snap).read_all().map_err(failed)?;
        // Skip a snapshot file without a WAL record: a crash left it, and the log still has its
        // entries.
        let newest = files.into_iter().rev().filter_map(|(_, read)| read.ok()).find_map(|found| {
            let metadata = found.metadata.clone().unwrap_or_default();
            let matches_file = |record: &&walpb::Snapshot| {
                (record.term(), record.index()) == (metadata.term(), metadata.index())
            };
            let record = recorded.iter().find(matches_file)?.clone();
            Some((found, record))
        });
        let (snapshot, record) = newest.unzip();
        let mut contents = wal::read(&Real, wal, &record.unwrap_or_default()).map_err(failed)?;
        let is_native = contents.entries.iter().any(|entry| {
            let data = entry.data.clone().unwrap_or_default();
            InternalRaftRequest::decode(data).is_ok_and(|request| request.v2.is_some())
        });
        for entry in contents.entries.iter_mut().filter(|_| !is_native) {
            if let Some(what) = omitted(entry, with_v3).map_err(failed)? {
                super::report(line(&format!("ignoring {what}")));
                *entry = raftpb::Entry {
                    r#type: Some(EntryType::EntryNormal.into()),
                    data: None,
                    ..entry.clone()
                };
            }
        }
        Ok(Self { snapshot, contents, is_native })
    }

    fn write(&self, directory: &Directory) -> Outcome {
        let disk: Arc<dyn Disk> = Arc::new(Real);
        let snapshot = self.snapshot.as_ref();
        if let Some(snapshot) = snapshot {
            Snapshots::new(Arc::clone(&disk), directory.snap()).save(snapshot).map_err(failed)?;
        }
        let options = wal::Options::default();
        let write = || {
            let mut wal = Wal::create(disk, &directory.wal(), new_identity(), options)?;
            if let Some(metadata) = snapshot.and_then(|snapshot| snapshot.metadata.as_ref()) {
                let conf_state = metadata.conf_state.clone();
                wal.save_snapshot(&walpb::Snapshot { conf_state, ..self.contents.start.clone() })?;
            }
            wal.append(&self.contents.entries, Some(&self.contents.hard_state))?;
            wal.close()
        };
        write().map_err(|error: wal::Error| failed(error))
    }
}

/// Encodes WAL metadata with a new member ID and a new cluster ID.
fn new_identity() -> Bytes {
    let now = platform::clock::since_epoch();
    // Like etcd's request IDs: a timestamp, with the low 8 bits as a counter.
    let first = (now.as_micros() as u64) << 8;
    let metadata = Metadata { node_id: Some(first + 1), cluster_id: Some(first + 2) };
    Bytes::from(metadata.encode_to_vec())
}

/// Describes the entry if the backup must omit it, and returns `None` if the backup keeps it.
fn omitted(entry: &raftpb::Entry, with_v3: bool) -> Result<Option<String>, String> {
    if entry.r#type() != EntryType::EntryNormal {
        return Ok(Some("EntryConfChange raft entry".to_owned()));
    }
    let data = entry.data.clone().unwrap_or_default();
    if let Ok(request) = InternalRaftRequest::decode(data.clone()) {
        return Ok((request.header.is_some() && !with_v3).then(|| "v3 raft entry".to_owned()));
    }
    // A v2 request never decodes as a v3 request, because its path starts with a slash.
    let request = Request::decode(data)
        .map_err(|error| format!("cannot decode log entry {}: {error}", entry.index()))?;
    let path = String::from_utf8_lossy(request.path());
    let is_update = request.method() == "PUT" && is_attributes(&path);
    Ok(is_update.then(|| format!("member attribute update on {path}")))
}

/// Whether `path` is the v2 key that holds a member's name and client URLs.
fn is_attributes(path: &str) -> bool {
    let id = path.strip_prefix("/0/members/").and_then(|rest| rest.strip_suffix("/attributes"));
    id.is_some_and(|id| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// With `with_v3`, copies the database without its membership. Otherwise creates an empty database
/// that counts as applied up to `commit`.
fn copy_database(from: &Path, to: &Path, with_v3: bool, commit: u64) -> Result<(), bolt::Error> {
    let mut batch = Batch::default();
    let mut copy = if with_v3 {
        let view = View::open(&Real, from, CACHE_BYTES)?;
        for bucket in [schema::MEMBERS, schema::MEMBERS_REMOVED, schema::CLUSTER] {
            for row in view.scan(bucket, &[]) {
                batch.delete(bucket, row?.0);
            }
        }
        view.rewrite(&Real, to)?
    } else {
        batch.create_bucket(schema::META);
        let name = schema::name(schema::CONSISTENT_INDEX);
        batch.put(schema::META, name, schema::number(commit));
        Database::open(&Real, to, bolt::Options::default())?
    };
    copy.commit(batch)?;
    copy.write_again()
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::RequestHeader;

    use super::*;

    fn entry(data: Vec<u8>) -> raftpb::Entry {
        raftpb::Entry { index: Some(1), data: Some(data.into()), ..raftpb::Entry::default() }
    }

    #[test]
    fn membership_and_unwanted_v3_entries_are_omitted() {
        let put = |path: &str| {
            let (method, path) = (Some("PUT".to_owned()), Some(path.to_owned().into()));
            entry(Request { id: Some(7), method, path, ..Request::default() }.encode_to_vec())
        };
        let header = Some(RequestHeader::default());
        let v3 = entry(InternalRaftRequest { header, ..Default::default() }.encode_to_vec());
        let change = raftpb::Entry {
            r#type: Some(EntryType::EntryConfChange.into()),
            ..raftpb::Entry::default()
        };
        for (entry, with_v3, expected) in [
            (&put("/1/members/a/attributes"), false, None),
            (
                &put("/0/members/9e73/attributes"),
                true,
                Some("member attribute update on /0/members/9e73/attributes"),
            ),
            (&entry(Vec::new()), false, None),
            (&v3, true, None),
            (&v3, false, Some("v3 raft entry")),
            (&change, true, Some("EntryConfChange raft entry")),
        ] {
            assert_eq!(omitted(entry, with_v3).unwrap().as_deref(), expected);
        }
        assert!(omitted(&entry(b"\xff".to_vec()), false).is_err());
    }
}
