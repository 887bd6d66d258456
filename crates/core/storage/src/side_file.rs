//! The table of side files, which Quorate adds to etcd's data directory. etcd ignores them.
//!
//! *Invariants.* Only the table can make a [`SideFile`], so the tools know every file that a member
//! writes.
//!
//! *Absent.* The content of the files, which the module that uses each one defines.

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::datadir::DataDir;
use crate::disk::{Disk, Open, with_suffix};

/// The size limit of a JSON file, which is enough for the IDs of thousands of members.
const BYTES_MAX: u64 = 64 << 10;

/// The suffix of a side file while it is being replaced.
const TEMPORARY: &str = ".tmp";

/// A row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SideFile {
    /// The name of the file.
    pub name: &'static str,
    /// What the file is, in words for an operator.
    pub what: &'static str,
    place: Place,
}

/// The directory of a side file, which decides what the file is copied and removed with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Root,
    Member,
    Wal,
}

macro_rules! table {
    ($($file:ident: $place:ident $name:literal, $what:literal;)*) => {
        $(
            #[doc = concat!("`", $name, "`: ", $what, ".")]
            pub const $file: SideFile = SideFile { name: $name, what: $what, place: Place::$place };
        )*
        const ALL: &[SideFile] = &[$($file),*];
    };
}

table! {
    REMOVED: Root "removed", "the note of a removed member";
    AUTO_JOIN: Member "auto-join", "the record of how a member began";
    BACKUP: Member "backup", "the record of a backup timeline";
    BACKUP_SEEN: Member "backup-seen", "the note that the cluster has had a continuous backup";
    CONTRADICTED: Member "contradicted", "the mark of a member that its leader has contradicted";
    ORIGIN: Member "origin", "the record of a restore";
    QUOTA_ALARM: Member "quota-alarm", "the record of a NOSPACE alarm";
    SUMS: Member "db.sums", "the checksum file of a database";
    TOKENS: Member "tokens", "a table of login tokens";
    STAMPS: Wal "stamps.json", "the stamps of the cluster's founders";
    OLD_STAMPS: Wal "stamps.tmp", "the stamps of the cluster's founders";
}

impl SideFile {
    /// The side file at `path`, which may also be its temporary file.
    pub fn at(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let is_in_member = path.parent().is_some_and(|parent| parent.ends_with("member"));
        let file = ALL.iter().find(|file| file.has_name(name))?;
        // Elsewhere, a plain word such as `backup` is more likely the name of a snapshot.
        (is_in_member || file.place != Place::Member || file.name.contains(['.', '-']))
            .then_some(*file)
    }

    /// Whether a file of this name among the log's segments is a side file.
    pub(crate) fn is_in_wal(name: &str) -> bool {
        ALL.iter().any(|file| file.place == Place::Wal && file.has_name(name))
    }

    fn has_name(self, name: &str) -> bool {
        matches!(name.strip_prefix(self.name), Some("" | TEMPORARY))
    }

    /// The directory of `dir` that holds the file.
    pub fn parent(self, dir: &DataDir) -> PathBuf {
        match self.place {
            Place::Root => dir.root().to_owned(),
            Place::Member => dir.member(),
            Place::Wal => dir.wal().to_owned(),
        }
    }

    /// The path of the file in `dir`.
    pub fn path(self, dir: &DataDir) -> PathBuf {
        self.parent(dir).join(self.name)
    }

    /// Reads the file in `parent` as JSON. A missing file gives the default, and a damaged file the
    /// inner error.
    pub fn read<T: DeserializeOwned + Default>(
        self,
        disk: &dyn Disk,
        parent: &Path,
    ) -> io::Result<serde_json::Result<T>> {
        let path = parent.join(self.name);
        if !disk.exists(&path)? {
            return Ok(Ok(T::default()));
        }
        let file = disk.open(&path, Open::Read)?;
        let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(serde_json::from_slice(&bytes))
    }

    /// Replaces the file in `parent` with `record` as JSON, atomically and durably.
    pub fn write(self, disk: &dyn Disk, parent: &Path, record: &impl Serialize) -> io::Result<()> {
        let path = parent.join(self.name);
        let temporary = with_suffix(&path, TEMPORARY);
        let file = disk.open(&temporary, Open::Truncate)?;
        file.write_all_at(&serde_json::to_vec(record)?, 0)?;
        file.sync_data()?;
        disk.rename(&temporary, &path)?;
        disk.sync_dir(parent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_side_file_is_recognized_in_its_place() {
        let dir = DataDir::new("/d").with_wal("/log");
        for file in ALL {
            let path = file.path(&dir);
            assert_eq!(SideFile::at(&path), Some(*file));
            assert_eq!(SideFile::at(&with_suffix(&path, TEMPORARY)), Some(*file));
        }
        for other in ["/d/backup", "/d/origin.tmp", "/d/member/backup.db", "/d/member/snap/db"] {
            assert_eq!(SideFile::at(Path::new(other)), None, "{other}");
        }
    }
}
