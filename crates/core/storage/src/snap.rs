//! Raft snapshot files. Each holds the term and index that the database had reached, and the
//! cluster membership in the JSON document that etcd 3.6 starts from.
//!
//! A file is a `snappb.Snapshot { crc, data }` that wraps a `raftpb.Snapshot`, whose data is the
//! membership [`document`]. Keys and values are in the database, not in these files.
//!
//! *Invariants.* When [`Snapshots::save`] returns, the file and its directory entry are durable.
//! Files are written in place: a torn file fails its checksum.
//!
//! *Absent.* Parsing the document. Like etcd 3.7, Quorate reads the members from the database.
//! `store::v2` parses the v2 keys in documents written by etcd before 3.6.
//!
//! *Contract.* `server/etcdserver/api/snap/snapshotter.go`, `server/etcdserver/api/v2store` and
//! `server/etcdserver/api/membership` of etcd v3.7.

use std::io;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{LogIndex, MemberId, Term};
use bytes::Bytes;
use prost::Message;
use proto::Member;
use proto::{raftpb, snappb, walpb};
use serde_json::{Map, Value, json};

use crate::disk::{Disk, Open};
use crate::wal::hex;

/// The size limit for reading a snapshot file. The membership is far smaller, but files written by
/// etcd before 3.6 also contain all keys of the v2 API.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// An I/O error on a snapshot file or the snapshot directory.
#[derive(Debug, thiserror::Error)]
#[error("{}: cannot {action}: {source}", path.display())]
pub struct Error {
    /// The file or directory on which the operation failed.
    pub path: PathBuf,
    /// The operation that failed, as a verb that can follow "cannot".
    pub action: &'static str,
    /// The operating system's error.
    pub source: io::Error,
}

/// The `.snap` files of a directory.
#[derive(Clone)]
pub struct Snapshots {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

/// An encoded snapshot file, with the term and index that form its name.
#[derive(Debug)]
pub struct Marshalled {
    term: Term,
    index: LogIndex,
    file: Vec<u8>,
}

/// Encodes a snapshot file. Panics if the snapshot's index is 0.
pub fn marshal(snapshot: &raftpb::Snapshot) -> Marshalled {
    let metadata = snapshot.metadata.clone().unwrap_or_default();
    assert!(metadata.index() > 0, "a snapshot must have a log index");
    let data = Bytes::from(snapshot.encode_to_vec());
    let crc = Some(crc32c::crc32c(&data));
    let file = snappb::Snapshot { crc, data: Some(data) }.encode_to_vec();
    let (term, index) = (Term(metadata.term()), LogIndex(metadata.index()));
    Marshalled { term, index, file }
}

impl Snapshots {
    /// Manages the snapshot files in `dir`, which must exist.
    pub fn new(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>) -> Self {
        Self { disk, dir: dir.into() }
    }

    /// The path of the snapshot file for a term and index.
    pub fn path(&self, term: Term, index: LogIndex) -> PathBuf {
        self.dir.join(format!("{:016x}-{:016x}.snap", term.0, index.0))
    }

    /// Writes a snapshot file and makes it durable. Panics if the snapshot's index is 0.
    pub fn save(&self, snapshot: &raftpb::Snapshot) -> Result<PathBuf, Error> {
        self.save_marshalled(&marshal(snapshot), &|| {})
    }

    /// Like [`Self::save`], for an encoded snapshot. Calls `on_sync` after each sync.
    pub fn save_marshalled(
        &self,
        marshalled: &Marshalled,
        on_sync: &dyn Fn(),
    ) -> Result<PathBuf, Error> {
        let Marshalled { term, index, file } = marshalled;
        let path = self.path(*term, *index);
        if let Err(source) = self.write(&path, file, on_sync) {
            // Remove the partial file, which is useless. Report the write error, not a removal
            // error.
            self.disk.remove(&path).unwrap_or_default();
            return Err(Error { path, action: "write", source });
        }
        Ok(path)
    }

    fn write(&self, path: &Path, bytes: &[u8], on_sync: &dyn Fn()) -> io::Result<()> {
        let file = self.disk.open(path, Open::Truncate)?;
        file.write_all_at(bytes, 0)?;
        file.sync_data()?;
        on_sync();
        self.disk.sync_dir(&self.dir)?;
        on_sync();
        Ok(())
    }

    /// Reads the snapshot that a WAL record refers to. The inner error says why it is invalid.
    pub fn read_recorded(
        &self,
        record: &walpb::Snapshot,
    ) -> Result<Result<raftpb::Snapshot, String>, Error> {
        self.read(&self.path(Term(record.term()), LogIndex(record.index())))
    }

    /// Reads every snapshot file, oldest first, without changing anything. Returns each path with
    /// its snapshot or the reason why the file is invalid.
    #[expect(clippy::type_complexity, reason = "a list of names with what they lead to")]
    pub fn read_all(&self) -> Result<Vec<(PathBuf, Result<raftpb::Snapshot, String>)>, Error> {
        let names = self.names(".snap", 2)?.into_iter().map(|name| self.dir.join(name));
        names.map(|path| self.read(&path).map(|read| (path, read))).collect()
    }

    /// Reads one file. The outer error is an I/O error; the inner error reports invalid content.
    fn read(&self, path: &Path) -> Result<Result<raftpb::Snapshot, String>, Error> {
        let read = || -> io::Result<Option<Vec<u8>>> {
            let file = self.disk.open(path, Open::Read)?;
            let len = file.len()?;
            if len > FILE_BYTES_MAX {
                return Ok(None);
            }
            let mut bytes = vec![0; len as usize];
            file.read_exact_at(&mut bytes, 0)?;
            Ok(Some(bytes))
        };
        match read() {
            Ok(Some(bytes)) => Ok(parse(bytes.into())),
            Ok(None) => Ok(Err(format!("the file exceeds {FILE_BYTES_MAX} bytes"))),
            Err(source) => Err(Error { path: path.to_owned(), action: "read", source }),
        }
    }

    /// All but the newest `keep` snapshots and the newest `keep` received databases. Snapshots
    /// beyond `recorded` are ignored, because a restart may not find their WAL records.
    pub fn obsolete(&self, keep: usize, recorded: LogIndex) -> Result<Vec<PathBuf>, Error> {
        let kinds = [self.by_index(".snap", 2, |index| index <= recorded)?, self.received(..)?];
        let oldest = |mut paths: Vec<PathBuf>| {
            paths.truncate(paths.len().saturating_sub(keep));
            paths
        };
        Ok(kinds.into_iter().flat_map(oldest).collect())
    }

    /// The databases that were received with a snapshot at one of these indexes.
    pub fn received(&self, indexes: impl RangeBounds<LogIndex>) -> Result<Vec<PathBuf>, Error> {
        self.by_index(".snap.db", 1, |index| indexes.contains(&index))
    }

    /// Removes snapshots beyond `newest`, whose WAL records were lost in a crash. They are never
    /// read, and they would make etcd's purge remove a snapshot that is still needed.
    pub fn remove_unrecorded(&self, newest: LogIndex) -> Result<Vec<PathBuf>, Error> {
        let paths = self.by_index(".snap", 2, |index| index > newest)?;
        for path in &paths {
            let failed = |source| Error { path: path.clone(), action: "remove", source };
            self.disk.remove(path).map_err(failed)?;
        }
        if !paths.is_empty() {
            let failed = |source| Error { path: self.dir.clone(), action: "sync", source };
            self.disk.sync_dir(&self.dir).map_err(failed)?;
        }
        Ok(paths)
    }

    /// The paths of the files of one kind whose log index matches.
    fn by_index(
        &self,
        suffix: &str,
        numbers: usize,
        matches: impl Fn(LogIndex) -> bool,
    ) -> Result<Vec<PathBuf>, Error> {
        let mut names = self.names(suffix, numbers)?;
        names.retain(|name| index_of(name, suffix).is_some_and(&matches));
        Ok(names.iter().map(|name| self.dir.join(name)).collect())
    }

    /// Lists, in sorted order, the files named with `numbers` hexadecimal numbers and `suffix`.
    fn names(&self, suffix: &str, numbers: usize) -> Result<Vec<PathBuf>, Error> {
        let listed = self.disk.list(&self.dir).map_err(|source| Error {
            path: self.dir.clone(),
            action: "list",
            source,
        })?;
        let matches = |name: &PathBuf| {
            let stem = name.to_str().and_then(|name| name.strip_suffix(suffix));
            stem.is_some_and(|stem| {
                stem.split('-').count() == numbers
                    && stem.split('-').all(|part| hex(part).is_some())
            })
        };
        Ok(listed.into_iter().filter(matches).collect())
    }
}

/// The log index of a file, which is the last number in its name.
fn index_of(name: &Path, suffix: &str) -> Option<LogIndex> {
    let stem = name.to_str()?.strip_suffix(suffix)?;
    hex(stem.rsplit('-').next()?).map(LogIndex)
}

/// Decodes a snapshot file and verifies its checksum.
fn parse(bytes: Bytes) -> Result<raftpb::Snapshot, String> {
    let file: snappb::Snapshot =
        proto::decode(bytes).map_err(|error| format!("not a snapshot: {error}"))?;
    let (crc, data) = (file.crc(), file.data.unwrap_or_default());
    if crc == 0 || data.is_empty() {
        return Err("the snapshot has no data or no checksum".into());
    }
    let found = crc32c::crc32c(&data);
    if found != crc {
        return Err(format!("its checksum is {found:08x}, not {crc:08x}"));
    }
    let snapshot: raftpb::Snapshot =
        proto::decode(data).map_err(|error| format!("not a snapshot: {error}"))?;
    if snapshot.metadata.as_ref().is_none_or(|metadata| metadata.index() == 0) {
        return Err("the snapshot has no log index".into());
    }
    Ok(snapshot)
}

/// The cluster membership as of one log index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Document {
    /// The applied index.
    pub index: LogIndex,
    /// The current members of the cluster.
    pub members: Vec<Member>,
    /// The IDs of removed members, which must never be reused.
    pub removed: Vec<MemberId>,
    /// The cluster version, once it has been decided.
    pub cluster_version: Option<String>,
}

/// Encodes the membership in the JSON format of etcd's v2 store, so that etcd 3.6 can start from
/// it. This is the data of `.snap` files and of snapshots sent to other members.
pub fn document(content: &Document) -> Bytes {
    let index = content.index.0;
    let node = |path: &str, value: &str, children: Option<Map<String, Value>>| {
        json!({
            "Path": path, "CreatedIndex": index, "ModifiedIndex": index,
            "ExpireTime": NEVER, "Value": value, "Children": children,
        })
    };
    let leaf = |path: &str, value: &str| node(path, value, None);
    let directory = |path: &str, children| node(path, "", Some(children));
    let mut members = Map::new();
    for member in &content.members {
        let path = format!("/0/members/{}", member.id);
        let mut values = Map::new();
        let attribute = format!("{path}/raftAttributes");
        let value = raft_attributes(member).to_string();
        values.insert("raftAttributes".into(), leaf(&attribute, &value));
        if !member.client_urls.is_empty() {
            let attribute = format!("{path}/attributes");
            let value = json!({ "name": member.name, "clientURLs": member.client_urls });
            values.insert("attributes".into(), leaf(&attribute, &value.to_string()));
        }
        members.insert(member.id.to_string(), directory(&path, values));
    }
    let mut removed = Map::new();
    for id in &content.removed {
        removed.insert(id.to_string(), leaf(&format!("/0/removed_members/{id}"), ""));
    }
    let mut cluster = Map::new();
    cluster.insert("members".into(), directory("/0/members", members));
    cluster.insert("removed_members".into(), directory("/0/removed_members", removed));
    if let Some(version) = &content.cluster_version {
        cluster.insert("version".into(), leaf("/0/version", version));
    }
    let mut root = Map::new();
    root.insert("0".into(), directory("/0", cluster));
    root.insert("1".into(), directory("/1", Map::new()));
    let document = json!({
        "Root": directory("/", root), "CurrentIndex": index, "CurrentVersion": 2,
    });
    Bytes::from(document.to_string())
}

/// Go's zero time, which means that a key never expires.
const NEVER: &str = "0001-01-01T00:00:00Z";

fn raft_attributes(member: &Member) -> Value {
    let mut value = json!({ "peerURLs": member.peer_urls });
    if member.is_learner {
        value["isLearner"] = Value::Bool(true);
    }
    value
}

#[cfg(test)]
mod tests {
    use base::Rng;
    use expect_test::expect;

    use super::*;
    use crate::disk::SimDisk;

    fn snapshots() -> (SimDisk, Snapshots) {
        let disk = SimDisk::new(0);
        disk.create_dir_all(Path::new("/snap")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        (disk.clone(), Snapshots::new(Arc::new(disk), "/snap"))
    }

    fn snapshot(term: u64, index: u64) -> raftpb::Snapshot {
        let conf_state = Some(raftpb::ConfState { voters: vec![1], ..Default::default() });
        let metadata =
            raftpb::SnapshotMetadata { conf_state, index: Some(index), term: Some(term) };
        raftpb::Snapshot { data: Some(Bytes::from_static(b"{}")), metadata: Some(metadata) }
    }

    fn record(term: u64, index: u64) -> walpb::Snapshot {
        walpb::Snapshot { index: Some(index), term: Some(term), conf_state: None }
    }

    #[test]
    fn a_recorded_snapshot_is_read_unless_it_is_broken_or_missing() {
        let (disk, files) = snapshots();
        for index in [10, 20, 30, 40] {
            files.save(&snapshot(2, index)).unwrap();
        }
        assert_eq!(disk.image(&mut Rng::new(0)), disk.live_image(), "saved is durable");
        disk.corrupt(&files.path(Term(2), LogIndex(30)), 12, 1).unwrap();
        assert_eq!(files.read_recorded(&record(2, 20)).unwrap(), Ok(snapshot(2, 20)));
        let reason = files.read_recorded(&record(2, 30)).unwrap().unwrap_err();
        assert!(reason.starts_with("its checksum is "));
        assert!(files.read_recorded(&record(1, 40)).is_err());
    }

    #[test]
    fn every_damaged_file_is_noticed() {
        let (disk, files) = snapshots();
        let path = files.save(&snapshot(2, 10)).unwrap();
        let bytes = disk.read(&path).unwrap();
        let mut refused = 0;
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            match parse(damaged.into()) {
                // Four bits of the last byte of a checksum are unused.
                Ok(found) => assert_eq!(found, snapshot(2, 10), "bit {bit}"),
                Err(_) => refused += 1,
            }
        }
        assert!(refused >= bytes.len() * 8 - 4);
        for cut in 0..bytes.len() {
            assert!(parse(bytes[..cut].to_vec().into()).is_err());
        }
    }

    #[test]
    fn the_oldest_are_purged() {
        let (disk, files) = snapshots();
        for index in 1..=7 {
            files.save(&snapshot(1, index)).unwrap();
            let received = format!("/snap/{index:016x}.snap.db");
            disk.open(Path::new(&received), Open::Create).unwrap();
        }
        let other = disk.open(Path::new("/snap/db"), Open::Create).unwrap();
        drop(other);
        let released = files.received(..LogIndex(3)).unwrap();
        assert_eq!(released.len(), 2);
        released.iter().for_each(|path| disk.remove(path).unwrap());
        let removed = files.obsolete(4, LogIndex(7)).unwrap();
        let names: Vec<_> = removed.iter().map(|path| path.display().to_string()).collect();
        assert_eq!(
            names,
            [
                "/snap/0000000000000001-0000000000000001.snap",
                "/snap/0000000000000001-0000000000000002.snap",
                "/snap/0000000000000001-0000000000000003.snap",
                "/snap/0000000000000003.snap.db",
            ]
        );
    }

    #[test]
    fn an_unrecorded_snapshot_does_not_displace_the_recorded_one() {
        let (_, files) = snapshots();
        for index in [10, 20, 30] {
            files.save(&snapshot(1, index)).unwrap();
        }
        let older = [10, 20].map(|index| files.path(Term(1), LogIndex(index)));
        assert_eq!(files.obsolete(1, LogIndex(20)).unwrap(), older[..1]);
        assert_eq!(files.obsolete(1, LogIndex(30)).unwrap(), older);
    }

    #[test]
    fn unrecorded_snapshots_are_removed() {
        let (disk, files) = snapshots();
        for index in [1, 16, 17] {
            files.save(&snapshot(1, index)).unwrap();
        }
        let removed = files.remove_unrecorded(LogIndex(16)).unwrap();
        assert_eq!(removed, [files.path(Term(1), LogIndex(17))]);
        assert_eq!(disk.list(Path::new("/snap")).unwrap().len(), 2);
    }

    #[test]
    fn a_full_disk_leaves_no_broken_file() {
        let (disk, files) = snapshots();
        disk.set_capacity(Some(10));
        let error = files.save(&snapshot(1, 1)).unwrap_err().to_string();
        let path = "/snap/0000000000000001-0000000000000001.snap: cannot write: ";
        assert!(error.starts_with(path), "{error}");
        assert!(disk.list(Path::new("/snap")).unwrap().is_empty());
    }

    #[test]
    fn the_document_is_etcds() {
        let member = Member {
            id: MemberId(0xab),
            name: "a \"quoted\" name".into(),
            peer_urls: vec!["http://p:1".into()],
            client_urls: vec!["http://c:1".into()],
            is_learner: false,
        };
        let learner = Member {
            id: MemberId(0xcd),
            peer_urls: vec!["http://q:1".into()],
            is_learner: true,
            ..Member::default()
        };
        let content = Document {
            index: LogIndex(9),
            members: vec![member, learner],
            removed: vec![MemberId(0xef)],
            cluster_version: Some("3.7.0".into()),
        };
        let text = String::from_utf8(document(&content).to_vec()).unwrap();
        let values: Value = serde_json::from_str(&text).unwrap();
        let at =
            |path: &str| values.pointer(path).and_then(Value::as_str).unwrap_or("-").to_owned();
        expect![[r#"{"peerURLs":["http://p:1"]}"#]].assert_eq(&at(
            "/Root/Children/0/Children/members/Children/ab/Children/raftAttributes/Value",
        ));
        expect![[r#"{"clientURLs":["http://c:1"],"name":"a \"quoted\" name"}"#]].assert_eq(&at(
            "/Root/Children/0/Children/members/Children/ab/Children/attributes/Value",
        ));
        expect![[r#"{"isLearner":true,"peerURLs":["http://q:1"]}"#]].assert_eq(&at(
            "/Root/Children/0/Children/members/Children/cd/Children/raftAttributes/Value",
        ));
        assert_eq!(
            at("/Root/Children/0/Children/members/Children/cd/Children/attributes/Value"),
            "-"
        );
        assert_eq!(at("/Root/Children/0/Children/removed_members/Children/ef/Value"), "");
        assert_eq!(at("/Root/Children/0/Children/version/Value"), "3.7.0");
        assert_eq!(at("/Root/Children/1/Path"), "/1");
        assert_eq!(values["CurrentIndex"], 9);
    }
}
