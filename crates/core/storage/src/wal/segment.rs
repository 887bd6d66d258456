//! WAL segment files: naming, listing, opening and locking them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::LogIndex;

use super::error::{Context, Error};
use super::etcd2;
use crate::disk::{Disk, File, LOST_AND_FOUND, Lock, Open};
use crate::side_file::SideFile;

/// The file names for spare segments. They alternate, so that a new spare never has the name of the
/// previous spare.
pub(super) const SPARES: [&str; 2] = ["0.tmp", "1.tmp"];

/// The numbers in a segment's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    /// The position of the segment in the WAL, counted from 0.
    pub(super) sequence: u64,
    /// The index of the first entry that the segment is expected to hold.
    pub(super) first: LogIndex,
}

impl Name {
    pub(super) fn path(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{:016x}-{:016x}.wal", self.sequence, self.first.0))
    }

    fn parse(name: &Path) -> Option<Self> {
        let (sequence, first) = name.to_str()?.strip_suffix(".wal")?.split_once('-')?;
        // Reject `u64::MAX`, because the next segment's number would overflow.
        let sequence = hex(sequence).filter(|sequence| *sequence < u64::MAX)?;
        Some(Self { sequence, first: LogIndex(hex(first)?) })
    }
}

/// Parses exactly 16 hexadecimal digits, the form of numbers in WAL and snapshot file names.
pub(crate) fn hex(digits: &str) -> Option<u64> {
    let plain = digits.len() == 16 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if plain { u64::from_str_radix(digits, 16).ok() } else { None }
}

/// An open segment.
pub(super) struct Segment {
    pub(super) name: Name,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn File>,
    /// The converted content to read instead of the file, if etcd 2 wrote the segment ([`etcd2`]).
    pub(super) converted: Option<Arc<[u8]>>,
}

/// All segments in a directory, ascending. Other files (`0.tmp`, `*.broken`) are skipped.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<Name>> {
    if !disk.exists(dir)? {
        return Ok(Vec::new());
    }
    let mut names: Vec<Name> =
        disk.list(dir)?.iter().filter_map(|name| Name::parse(name)).collect();
    names.sort_unstable();
    Ok(names)
}

/// Finds a file in `dir` that an interrupted WAL creation cannot have left: anything but a segment,
/// a spare or the stamps. The copy of a torn segment counts too, because it proves that a WAL
/// existed. If `dir` is not a directory, returns `dir` itself.
pub(crate) fn foreign_file(disk: &dyn Disk, dir: &Path) -> io::Result<Option<PathBuf>> {
    if !disk.exists(dir)? {
        return Ok(None);
    }
    let names = match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(Some(dir.into())),
        names => names?,
    };
    let is_spare = |name: &Path| SPARES.iter().any(|spare| name == Path::new(spare));
    let is_side_file = |name: &Path| name.to_str().is_some_and(SideFile::is_in_wal);
    let is_own =
        |name: &PathBuf| Name::parse(name).is_some() || is_spare(name) || is_side_file(name);
    let is_foreign = |name: &PathBuf| !is_own(name) && name != LOST_AND_FOUND;
    Ok(names.into_iter().find(is_foreign).map(|name| dir.join(name)))
}

/// Selects the consecutive segments that hold all entries after `index`.
pub(super) fn needed(names: Vec<Name>, dir: &Path, index: LogIndex) -> Result<Vec<Name>, Error> {
    // Search from the newest: after an overwrite, a later segment may start at a lower index.
    let Some(start) = names.iter().rposition(|name| name.first <= index) else {
        return Err(Error::NoSegment { dir: dir.to_owned(), index });
    };
    check_sequence(&names[start..], dir)?;
    Ok(names[start..].to_vec())
}

/// Fails if the segments' sequence numbers have a gap.
pub(super) fn check_sequence(names: &[Name], dir: &Path) -> Result<(), Error> {
    for pair in names.windows(2) {
        let expected = pair[0].sequence + 1;
        if pair[1].sequence != expected {
            return Err(Error::MissingSegment { path: pair[1].path(dir), expected });
        }
    }
    Ok(())
}

/// Removes the spare segments that a killed process left behind.
pub(super) fn remove_spares(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    for name in SPARES {
        let path = dir.join(name);
        if disk.exists(&path).context("check for", &path)? {
            disk.remove(&path).context("remove", &path)?;
        }
    }
    Ok(())
}

/// Opens each of the named segments with [`open`].
pub(super) fn open_all(
    disk: &dyn Disk,
    dir: &Path,
    names: &[Name],
    how: Open,
) -> Result<Vec<Segment>, Error> {
    names.iter().map(|name| open(disk, dir, name, how)).collect()
}

/// Opens a segment. Writing takes its lock; reading needs none.
pub(super) fn open(disk: &dyn Disk, dir: &Path, name: &Name, how: Open) -> Result<Segment, Error> {
    let path = name.path(dir);
    let file = disk.open(&path, how).context("open", &path)?;
    if how == Open::Write {
        lock(&*file, &path)?;
    }
    let converted = etcd2::converted(&*file).context("read", &path)?;
    Ok(Segment { name: name.clone(), path, file, converted })
}

/// Takes the same exclusive lock on a segment that etcd takes.
pub(super) fn lock(file: &dyn File, path: &Path) -> Result<(), Error> {
    take_lock(file, path, Lock::Ofd)
}

/// Takes an exclusive or shared lock on a segment.
pub(super) fn take_lock(file: &dyn File, path: &Path, lock: Lock) -> Result<(), Error> {
    match file.try_lock(lock) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(Error::Locked { path: path.to_owned() })
        }
        other => other.context("lock", path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::SimDisk;

    fn names(all: &[(u64, u64)]) -> Vec<Name> {
        all.iter()
            .map(|(sequence, first)| Name { sequence: *sequence, first: LogIndex(*first) })
            .collect()
    }

    #[test]
    fn names_are_etcds() {
        let name = Name { sequence: 26, first: LogIndex(0x1_0000) };
        let path = name.path(Path::new("/w"));
        assert_eq!(path, Path::new("/w/000000000000001a-0000000000010000.wal"));
        assert_eq!(Name::parse(Path::new(path.file_name().unwrap())), Some(name));
        for other in [
            "0.tmp",
            "000000000000001a-0000000000010000.wal.broken",
            "1-2.wal",
            "db",
            "+00000000000001a-0000000000010000.wal",
            "ffffffffffffffff-0000000000010000.wal",
        ] {
            assert_eq!(Name::parse(Path::new(other)), None, "{other}");
        }
    }

    #[test]
    fn only_leftovers_of_wal_creation_may_be_replaced() {
        let dir = Path::new("/w");
        let found = |names: &[&str]| {
            let disk = SimDisk::new(0);
            disk.create_dir_all(dir).unwrap();
            for name in names {
                disk.open(&dir.join(name), Open::Create).unwrap();
            }
            foreign_file(&disk, dir).unwrap()
        };
        let segment = "0000000000000000-0000000000000000.wal";
        assert_eq!(foreign_file(&SimDisk::new(0), dir).unwrap(), None);
        assert_eq!(found(&[]), None);
        assert_eq!(found(&["0.tmp", "1.tmp", segment, "lost+found"]), None);
        let broken = format!("{segment}.broken");
        for other in ["2.tmp", "00.tmp", "thesis.tmp", &broken, "db"] {
            assert_eq!(found(&["0.tmp", other]), Some(dir.join(other)), "{other}");
        }
    }

    #[test]
    fn the_newest_segment_that_may_hold_the_entry_is_first() {
        let all = names(&[(0, 0), (1, 101), (2, 56), (3, 90)]);
        let pick =
            |index| needed(all.clone(), Path::new("/w"), LogIndex(index)).unwrap()[0].sequence;
        assert_eq!(
            [pick(0), pick(55), pick(56), pick(89), pick(90), pick(500)],
            [0, 0, 2, 2, 3, 3]
        );
        let gap = needed(names(&[(4, 0), (6, 10)]), Path::new("/w"), LogIndex(5)).unwrap_err();
        assert_eq!(
            gap.to_string(),
            format!(
                "/w/0000000000000006-000000000000000a.wal: a segment is missing before this one, \
                 number 0000000000000005; {}",
                crate::REMEDY
            ),
        );
        let none = needed(names(&[(4, 7)]), Path::new("/w"), LogIndex(5)).unwrap_err();
        let text =
            format!("/w: no segment holds the entry after snapshot index 5; {}", crate::REMEDY);
        assert_eq!(none.to_string(), text);
    }
}
