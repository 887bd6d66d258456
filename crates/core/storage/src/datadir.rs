//! The layout of a member's files, exactly as in etcd.
//!
//! ```text
//! <data-dir>/member/wal/%016x-%016x.wal        segments of the log: number, first index
//!                       0.tmp, 1.tmp           the next segment
//!                       *.broken               copies of torn segments
//!            member/wal.tmp/                   a log that etcd was creating
//!            member/snap/db                    the database
//!                        %016x-%016x.snap      snapshots of raft: term, index
//!                        %016x.snap.db         a database received: index
//!                        db.tmp*, tmp*         left over from a defragmentation or a transfer
//!            member.tmp/                       a snapshot being restored
//! ```
//!
//! [`crate::side_file`] lists the files that Quorate adds.
//!
//! *Contract.* `server/storage/datadir` of etcd v3.7.

use std::io;
use std::path::{Path, PathBuf};

use base::LogIndex;

use crate::disk::Disk;
use crate::side_file::SUMS;
use crate::wal;

/// The name of the `member` directory while a snapshot is being restored. etcd does not use it.
pub const UNFINISHED: &str = "member.tmp";

/// The path of the checksum file for the database at `path`, if `path` is in a data directory.
pub fn sums_of(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok().filter(|path| path.ends_with("snap/db"))?;
    Some(path.parent()?.with_file_name(SUMS.name))
}

/// The paths in a member's data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataDir {
    root: PathBuf,
    wal: PathBuf,
}

impl DataDir {
    /// Uses the default layout under `root`.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        let root = root.into();
        let wal = root.join("member").join("wal");
        Self { root, wal }
    }

    /// Overrides the WAL directory (`--wal-dir`).
    pub fn with_wal(self, wal: impl Into<PathBuf>) -> Self {
        Self { wal: wal.into(), ..self }
    }

    /// The configured data directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The directory with all of the member's files, except a WAL placed elsewhere.
    pub fn member(&self) -> PathBuf {
        self.root.join("member")
    }

    /// The directory with the WAL segments.
    pub fn wal(&self) -> &Path {
        &self.wal
    }

    /// The directory with the database and the snapshot files.
    pub fn snap(&self) -> PathBuf {
        self.member().join("snap")
    }

    /// The database file.
    pub fn database(&self) -> PathBuf {
        self.snap().join("db")
    }

    /// The page checksum file. It is outside `snap/`, because etcd warns about unknown files there.
    pub fn sums(&self) -> PathBuf {
        SUMS.path(self)
    }

    /// Removes the checksum file. Call this only after the database has been durably replaced;
    /// otherwise a crash could leave a damaged database whose damage can no longer be detected.
    pub fn forget_sums(&self, disk: &dyn Disk) -> io::Result<()> {
        let sums = self.sums();
        if disk.exists(&sums)? { disk.remove(&sums) } else { Ok(()) }
    }

    /// The path of a database that was received with the snapshot at `index` and awaits install.
    pub fn received(&self, index: LogIndex) -> PathBuf {
        self.snap().join(format!("{:016x}.snap.db", index.0))
    }

    /// Whether a WAL exists, which means that the member has been initialized.
    pub fn is_initialized(&self, disk: &dyn Disk) -> io::Result<bool> {
        wal::exists(disk, &self.wal)
    }

    /// Finds any snapshot file or received database. Such files imply that the member had a WAL.
    pub fn some_snapshot(&self, disk: &dyn Disk) -> io::Result<Option<PathBuf>> {
        let snap = self.snap();
        if !disk.exists(&snap)? {
            return Ok(None);
        }
        let is_one = |name: &PathBuf| {
            let text = name.to_string_lossy();
            text.ends_with(".snap") || text.ends_with(".snap.db")
        };
        Ok(disk.list(&snap)?.into_iter().find(is_one).map(|name| snap.join(name)))
    }

    /// Creates the missing directories, except the WAL directory, and syncs their parents. If no
    /// WAL exists yet, also syncs the parents of existing directories, because a killed process may
    /// have created them without syncing.
    pub fn create(&self, disk: &dyn Disk) -> io::Result<()> {
        let is_new = !self.is_initialized(disk)?;
        create_durably(disk, &self.snap(), is_new)?;
        match self.wal.parent() {
            Some(parent) => create_durably(disk, parent, is_new),
            None => Ok(()),
        }
    }

    /// Removes the leftovers of an interrupted WAL creation, defragmentation or snapshot transfer,
    /// and returns their paths. Keeps a temporary WAL directory that contains unrelated files.
    pub fn remove_leftovers(&self, disk: &dyn Disk) -> io::Result<Vec<PathBuf>> {
        let mut removed = Vec::new();
        let unfinished = wal::temporary_dir(&self.wal);
        // With `--wal-dir`, a directory of this name may belong to another program.
        if disk.exists(&unfinished)? && wal::foreign_file(disk, &unfinished)?.is_none() {
            disk.remove_dir_all(&unfinished)?;
            removed.push(unfinished);
        }
        let snap = self.snap();
        if disk.exists(&snap)? {
            for name in disk.list(&snap)? {
                let text = name.to_string_lossy();
                if text.starts_with("db.tmp") || text.starts_with("tmp") {
                    let path = snap.join(&name);
                    disk.remove(&path)?;
                    removed.push(path);
                }
            }
        }
        Ok(removed)
    }
}

/// Creates a directory and its parents, and makes each new directory entry durable. With `all`,
/// also syncs the entries that already existed, where this process is allowed to.
fn create_durably(disk: &dyn Disk, path: &Path, all: bool) -> io::Result<()> {
    let mut names = Vec::new();
    for ancestor in path.ancestors().filter(|ancestor| !ancestor.as_os_str().is_empty()) {
        let is_there = disk.exists(ancestor)?;
        if is_there && !all {
            break;
        }
        names.push((ancestor, is_there));
    }
    disk.create_dir_all(path)?;
    for (name, was_there) in names.into_iter().rev() {
        let synced = match name.parent() {
            Some(parent) if parent.as_os_str().is_empty() => disk.sync_dir(Path::new(".")),
            Some(parent) => disk.sync_dir(parent),
            None => Ok(()),
        };
        match synced {
            // The directory already existed, so its creator was responsible for syncing it.
            Err(error) if was_there && crate::disk::cannot_sync(&error) => {}
            synced => synced?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;
    use crate::disk::{Open, SimDisk};

    #[test]
    fn paths_are_etcds() {
        let dir = DataDir::new("/d");
        assert_eq!(dir.wal(), Path::new("/d/member/wal"));
        assert_eq!(dir.database(), Path::new("/d/member/snap/db"));
        assert_eq!(dir.sums(), Path::new("/d/member/db.sums"));
        assert_eq!(sums_of(&dir.database()), Some(dir.sums()));
        assert_eq!(sums_of(&dir.received(LogIndex(7))), None);
        let received = dir.received(LogIndex(0x1f));
        assert_eq!(received, Path::new("/d/member/snap/000000000000001f.snap.db"));
        assert_eq!(dir.with_wal("/w").wal(), Path::new("/w"));
    }

    #[test]
    fn directories_are_durable_when_made() {
        let disk = SimDisk::new(0);
        let dir = DataDir::new("/a/b").with_wal("/elsewhere/wal");
        dir.create(&disk).unwrap();
        let image = disk.image(&mut Rng::new(0));
        let expected = ["/a", "/a/b", "/a/b/member", "/a/b/member/snap", "/elsewhere"];
        assert_eq!(image.directories, expected.map(PathBuf::from));
        assert!(!dir.is_initialized(&disk).unwrap());
        dir.create(&disk).unwrap();
    }

    #[test]
    fn directories_that_a_killed_process_made_become_durable() {
        let dir = DataDir::new("/a/b");
        let expected = ["/a", "/a/b", "/a/b/member", "/a/b/member/snap"];
        for killed_at in 0..8 {
            let disk = SimDisk::new(0);
            disk.crash_at(killed_at);
            assert!(dir.create(&disk).is_err());
            disk.restart();
            dir.create(&disk).unwrap();
            for draw in 0..8 {
                let image = disk.image(&mut Rng::new(draw));
                assert_eq!(image.directories, expected.map(PathBuf::from), "{killed_at} {draw}");
            }
        }
    }

    #[test]
    fn only_leftovers_are_removed() {
        let disk = SimDisk::new(0);
        let dir = DataDir::new("/a");
        dir.create(&disk).unwrap();
        disk.create_dir_all(Path::new("/a/member/wal.tmp")).unwrap();
        for name in ["db", "db.tmp.123", "tmp9", "0000000000000001.snap.db"] {
            disk.open(&dir.snap().join(name), Open::Create).unwrap();
        }
        let removed = dir.remove_leftovers(&disk).unwrap();
        let expected = ["/a/member/wal.tmp", "/a/member/snap/db.tmp.123", "/a/member/snap/tmp9"];
        assert_eq!(removed, expected.map(PathBuf::from));
        assert_eq!(disk.list(&dir.snap()).unwrap().len(), 2);
    }

    #[test]
    fn an_unrelated_directory_named_like_a_temporary_wal_is_not_removed() {
        let disk = SimDisk::new(0);
        let dir = DataDir::new("/a").with_wal("/x/log");
        dir.create(&disk).unwrap();
        let other = Path::new("/x/log.tmp");
        disk.create_dir_all(other).unwrap();
        let files = ["0000000000000000-0000000000000000.wal", "0.tmp", "precious"];
        for name in files {
            disk.open(&other.join(name), Open::Create).unwrap();
        }
        assert!(dir.remove_leftovers(&disk).unwrap().is_empty());
        assert_eq!(disk.list(other).unwrap().len(), files.len());
        disk.remove(&other.join("precious")).unwrap();
        assert_eq!(dir.remove_leftovers(&disk).unwrap(), [other.to_owned()]);
    }
}
