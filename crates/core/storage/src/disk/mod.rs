//! The only interface to the file system, with explicit rules for when data is durable.
//!
//! Production uses [`Real`]. Tests and the simulator use [`SimDisk`], which stores files in memory,
//! tracks what has been synced, and can lose, tear or fail unsynced writes.
//!
//! *Invariants.*
//! 1. Written bytes are durable only after `sync_data` on the file. Creating, renaming or removing
//!    a file is durable only after `sync_dir` on its directory.
//! 2. After a failed `sync_data`, the file's unsynced bytes are undefined and the caller must stop.
//!
//! *Absent.* Memory mapping, buffering and asynchronous I/O.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

mod image;
mod real;
mod sim_disk;

pub use image::{Blob, Image};
pub use real::Real;
pub use sim_disk::SimDisk;

/// The only entry of a freshly formatted ext4 volume. A directory with it still counts as empty.
pub const LOST_AND_FOUND: &str = "lost+found";

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Open {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Opens a file for reading and writing, creating it with mode 0600 if it is missing.
    Create,
    /// Like `Create`, but empties an existing file.
    Truncate,
}

/// Which of etcd's two lock kinds guards a file. On Linux they do not exclude each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lock {
    /// An exclusive open file description (OFD) lock on the entire file. Used for WAL segments.
    Ofd,
    /// A shared OFD lock for readers. The file need not be open for writing.
    OfdShared,
    /// An exclusive `flock`. Used for the database.
    Flock,
    /// A shared `flock` for readers.
    FlockShared,
}

/// A directory tree of files.
pub trait Disk: Send + Sync {
    /// Opens a file.
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>>;
    /// Creates a directory and its missing parents with mode 0700. Succeeds if it already exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// The names in a directory, sorted bytewise.
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
    /// Whether a file or directory of that name exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Renames a file or directory; an existing file of the new name is replaced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and everything in it.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes the entries of a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// The free space on the file system of a directory, if it is known.
    fn free_bytes(&self, _path: &Path) -> Option<u64> {
        None
    }
}

/// Appends `suffix` to a path, as for the name of a temporary file.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Whether a write failed because the disk is full or the user's disk quota is exceeded.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an error means that a directory can never be synced: it belongs to another user or is on
/// a read-only file system, such as a container image.
pub(crate) fn cannot_sync(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported)
}

/// An open file. Positioned reads and writes only; clones of the `Arc` share the descriptor.
pub trait File: Send + Sync {
    /// The file length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `buffer` from `offset`. Fails with `UnexpectedEof` if the file is too short.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Returns the first hole (a range that was never written and reads as zero) at or after
    /// `offset`. Returns an empty range at the end of the file if no hole is known.
    fn unwritten(&self, offset: u64) -> io::Result<Range<u64>>;
    /// Writes all of `bytes` at `offset`, growing the file when needed.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes the concatenation of `parts` at `offset`. A real file needs no copy for this.
    fn write_parts_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        self.write_all_at(&parts.concat(), offset)
    }
    /// Truncates the file, or extends it with zeros, to `len` bytes.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Extends the file to `len` bytes and reserves the disk space for the added bytes.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Makes written bytes and the length durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// Asks the kernel to drop the synced part of this range from its cache, so that the next read
    /// comes from the disk. The kernel may ignore the request.
    fn forget(&self, _offset: u64, _len: u64) {}
    /// Asks the kernel to start reading this range into its cache. It may ignore the request.
    fn prefetch(&self, _offset: u64, _len: u64) {}
    /// Takes the lock, or fails with `WouldBlock` if it is held. Dropping the last `Arc` unlocks.
    fn try_lock(&self, lock: Lock) -> io::Result<()>;
}
