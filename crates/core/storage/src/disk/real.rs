//! The implementation of [`Disk`] on the operating system's file system.
//!
//! *Invariants.* New files have mode 0600 and new directories 0700. Descriptors close on exec.
//!
//! *Contract.* `client/pkg/fileutil` of etcd v3.7: which lock guards which file, and the fallbacks
//! for file systems without preallocation or open file description locks.

use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::closing::ClosedAside;
use platform::{Seek, lock_description, seek, unlock_description};
use rustix::io::{pwritev, retry_on_intr};

use super::{Disk, File, Lock, Open};

/// The real file system.
#[derive(Debug, Default, Clone, Copy)]
pub struct Real;

const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

impl Disk for Real {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        match how {
            Open::Read => {}
            Open::Write => _ = options.write(true),
            Open::Create => _ = options.write(true).create(true).truncate(false),
            Open::Truncate => _ = options.write(true).create(true).truncate(true),
        }
        let file = options.open(path)?;
        if matches!(how, Open::Create | Open::Truncate) {
            platform::owner::inherit(path);
        }
        // The kernel lets a directory be opened for reading and even reports a length for it.
        if how == Open::Read && file.metadata()?.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        Ok(Arc::new(RealFile(file.into())))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        platform::owner::create_dir_all(path, DIRECTORY_MODE)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            names.push(PathBuf::from(entry?.file_name()));
        }
        names.sort_unstable();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // `Path::parent` returns the empty path for a relative path with one component.
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        fs::File::open(path)?.sync_all()
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        platform::free_bytes(path).ok()
    }
}

struct RealFile(ClosedAside);

impl Drop for RealFile {
    /// Closing alone would not release a lock while a child process that another thread has forked
    /// still has a copy of the descriptor.
    fn drop(&mut self) {
        let _unsupported = (unlock_description(&self.0), self.0.unlock());
    }
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn unwritten(&self, offset: u64) -> io::Result<Range<u64>> {
        let len = self.len()?;
        // Seeking moves the file position, which is harmless because all I/O uses explicit offsets.
        let Some(start) = seek(&self.0, offset, Seek::Hole)?.filter(|at| *at < len) else {
            return Ok(len..len);
        };
        let end = seek(&self.0, start, Seek::Data)?.unwrap_or(len);
        Ok(start..end.max(start))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn write_parts_at(&self, parts: &[&[u8]], mut offset: u64) -> io::Result<()> {
        let parts = parts.iter().filter(|part| !part.is_empty());
        let mut slices = Vec::from_iter(parts.map(|part| IoSlice::new(part)));
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            let written = retry_on_intr(|| pwritev(&*self.0, rest, offset))?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut rest, written);
            offset += written as u64;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        allocate_by(&self.0, len, platform::reserve)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn forget(&self, offset: u64, len: u64) {
        // This is only a hint. If it fails, the next read comes from the kernel's cache.
        let _refused = platform::drop_cached(&self.0, offset, len);
    }

    fn prefetch(&self, offset: u64, len: u64) {
        let _refused = platform::prefetch(&self.0, offset, len);
    }

    fn try_lock(&self, lock: Lock) -> io::Result<()> {
        match lock {
            Lock::Ofd => lock_or_flock(&self.0, false, lock_description),
            Lock::OfdShared => lock_or_flock(&self.0, true, lock_description),
            Lock::Flock => flock(&self.0, false),
            Lock::FlockShared => flock(&self.0, true),
        }
    }
}

/// Extends the file with `reserve`. Without preallocation, it falls back to a sparse file, which
/// may run out of space later.
fn allocate_by(
    file: &fs::File,
    len: u64,
    reserve: impl FnOnce(&fs::File, Range<u64>) -> io::Result<()>,
) -> io::Result<()> {
    // XFS and ZFS demand free space for the whole range, even for blocks that the file already has.
    let added = file.metadata()?.len()..len;
    if added.is_empty() {
        return Ok(());
    }
    match reserve(file, added) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => file.set_len(len),
        result => result,
    }
}

/// Takes a lock with `lock`, or with `flock` where the system lacks or forbids that kind of lock.
fn lock_or_flock(
    file: &fs::File,
    shared: bool,
    lock: impl FnOnce(&fs::File, bool) -> io::Result<()>,
) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};

    match lock(file, shared) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            flock(file, shared)
        }
        result => result,
    }
}

fn flock(file: &fs::File, shared: bool) -> io::Result<()> {
    if shared { Ok(file.try_lock_shared()?) } else { Ok(file.try_lock()?) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn locks_exclude_within_the_process_and_end_with_the_handle() {
        let dir = tempfile::tempdir().unwrap();
        for lock in [Lock::Ofd, Lock::Flock] {
            let path = dir.path().join(format!("{lock:?}"));
            let first = Real.open(&path, Open::Create).unwrap();
            let second = Real.open(&path, Open::Write).unwrap();
            first.try_lock(lock).unwrap();
            assert_eq!(second.try_lock(lock).unwrap_err().kind(), io::ErrorKind::WouldBlock);
            // Closing another descriptor must not release the lock, as it would a POSIX lock.
            drop(Real.open(&path, Open::Read).unwrap());
            assert_eq!(second.try_lock(lock).unwrap_err().kind(), io::ErrorKind::WouldBlock);
            drop(first);
            second.try_lock(lock).unwrap();
        }
    }

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_a_lock() {
        let path = tempfile::NamedTempFile::new().unwrap();
        for lock in [Lock::Ofd, Lock::Flock] {
            let first = RealFile(path.reopen().unwrap().into());
            first.try_lock(lock).unwrap();
            let _inherited = first.0.try_clone().unwrap();
            drop(first);
            RealFile(path.reopen().unwrap().into()).try_lock(lock).unwrap();
        }
    }

    #[test]
    fn without_description_locks_flock_excludes_other_processes() {
        use nix::errno::Errno;

        let path = tempfile::NamedTempFile::new().unwrap();
        let lock = |errno: Errno| {
            let file = path.reopen().unwrap();
            lock_or_flock(&file, false, |_, _| Err(errno.into())).map(|()| file)
        };
        for errno in [Errno::EINVAL, Errno::ENOSYS, Errno::EOPNOTSUPP, Errno::EPERM] {
            let _held = lock(errno).unwrap();
            assert_eq!(lock(errno).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        }
        // A lock that another process holds is not bypassed with a lock of the other kind.
        assert_eq!(lock(Errno::EAGAIN).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn other_systems_allocate_and_lock_with_the_fallbacks() {
        use platform::portable;

        let path = tempfile::NamedTempFile::new().unwrap();
        let (first, second) = (path.reopen().unwrap(), path.reopen().unwrap());
        for len in [1 << 20, 10] {
            allocate_by(&first, len, portable::reserve).unwrap();
            assert_eq!(first.metadata().unwrap().len(), 1 << 20);
        }
        let lock = |file| lock_or_flock(file, false, portable::lock_description);
        lock(&first).unwrap();
        assert_eq!(lock(&second).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn readers_share_and_keep_writers_out() {
        let dir = tempfile::tempdir().unwrap();
        for (shared, alone) in [(Lock::FlockShared, Lock::Flock), (Lock::OfdShared, Lock::Ofd)] {
            let path = dir.path().join(format!("{alone:?}"));
            let first = Real.open(&path, Open::Create).unwrap();
            let second = Real.open(&path, Open::Read).unwrap();
            let writer = Real.open(&path, Open::Write).unwrap();
            first.try_lock(shared).unwrap();
            second.try_lock(shared).unwrap();
            drop(first);
            assert_eq!(writer.try_lock(alone).unwrap_err().kind(), io::ErrorKind::WouldBlock);
            drop(second);
            writer.try_lock(alone).unwrap();
        }
    }

    #[test]
    fn allocation_extends_and_never_cuts() {
        let dir = tempfile::tempdir().unwrap();
        let file = Real.open(&dir.path().join("a"), Open::Create).unwrap();
        file.write_all_at(b"abc", 0).unwrap();
        file.allocate(1 << 20).unwrap();
        assert_eq!(file.len().unwrap(), 1 << 20);
        file.allocate(10).unwrap();
        assert_eq!(file.len().unwrap(), 1 << 20);
        let mut bytes = [1; 5];
        file.read_exact_at(&mut bytes, 0).unwrap();
        assert_eq!(&bytes, b"abc\0\0");
        let end = file.read_exact_at(&mut bytes, (1 << 20) - 4).unwrap_err();
        assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_file_that_grows_reserves_only_what_it_adds() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(4096).unwrap();
        let reserved = [8192, 4096, 10].map(|len| {
            let mut reserved = None;
            let note = |_: &fs::File, range| {
                reserved = Some(range);
                Ok(())
            };
            allocate_by(&file, len, note).unwrap();
            reserved
        });
        assert_eq!(reserved, [Some(4096..8192), None, None]);
    }

    #[test]
    fn holes_never_include_written_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let file = Real.open(&dir.path().join("a"), Open::Create).unwrap();
        file.allocate(1 << 22).unwrap();
        file.write_all_at(b"head", 0).unwrap();
        file.write_all_at(b"far", 3 << 20).unwrap();
        // Which holes are reported depends on the file system, but written bytes are never a hole.
        for from in [0, 4, 1 << 20, 3 << 20, (3 << 20) + 2, (1 << 22) - 1, 1 << 22] {
            let hole = file.unwritten(from).unwrap();
            assert!(from <= hole.start && hole.start <= hole.end && hole.end <= 1 << 22);
            assert!(!hole.contains(&3) && !hole.contains(&(3 << 20)), "{hole:?} from {from}");
        }
    }

    #[test]
    fn names_modes_and_order() {
        let dir = tempfile::tempdir().unwrap();
        let (inner, mode) = (dir.path().join("x/y"), |path: &Path| {
            fs::metadata(path).unwrap().permissions().mode() & 0o777
        });
        Real.create_dir_all(&inner).unwrap();
        for name in ["b", "a", "c"] {
            Real.open(&inner.join(name), Open::Truncate).unwrap();
        }
        assert_eq!((mode(&inner), mode(&inner.join("a"))), (0o700, 0o600));
        Real.rename(&inner.join("c"), &inner.join("0")).unwrap();
        Real.remove(&inner.join("b")).unwrap();
        Real.sync_dir(&inner).unwrap();
        Real.sync_dir(Path::new("log").parent().unwrap()).unwrap();
        assert_eq!(Real.list(&inner).unwrap(), [PathBuf::from("0"), PathBuf::from("a")]);
        assert!(Real.open(&inner.join("b"), Open::Write).is_err());
        for how in [Open::Read, Open::Write] {
            let refused = Real.open(&inner, how).err().map(|error| error.kind());
            assert_eq!(refused, Some(io::ErrorKind::IsADirectory));
        }
        Real.remove_dir_all(&dir.path().join("x")).unwrap();
        assert!(!Real.exists(&inner).unwrap());
    }

    #[test]
    fn more_parts_than_one_system_call_takes_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let bytes = Vec::from_iter((0..251).cycle().take(10_000));
        let parts = Vec::from_iter(bytes.chunks(3).flat_map(|part| [part, &[]]));
        Real.open(&path, Open::Create).unwrap().write_parts_at(&parts, 5).unwrap();
        assert_eq!(fs::read(&path).unwrap()[5..], bytes);
    }
}
