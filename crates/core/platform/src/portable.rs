//! The fallbacks for Unix systems other than Linux.
//!
//! Where a system has no equivalent, the function reports `Unsupported`. Its callers handle that
//! error on Linux too, where a file system or a sandbox may lack the same feature.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;

use nix::sys::signal::{SigSet, SigmaskHow};
use rustix::process::{Pid, Rlimit};

use crate::Seek;

/// `OPEN_MAX` of macOS. The hard limit of open files there is "unlimited", but some releases reject
/// a soft limit above this number.
const DESCRIPTORS_MAX: u64 = 10_240;

fn unsupported<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux supports this"))
}

/// Fails with `Unsupported`. The caller extends the file without reserving space.
pub fn reserve(_file: &File, _range: Range<u64>) -> io::Result<()> {
    unsupported()
}

/// Reports no holes, so the caller reads the entire file.
pub fn seek(_file: &File, _offset: u64, _what: Seek) -> io::Result<Option<u64>> {
    Ok(None)
}

/// Fails with `Unsupported`. Scattered pages are read one at a time.
pub fn prefetch(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    unsupported()
}

/// Fails with `Unsupported`. Later reads may come from the kernel's cache.
pub fn drop_cached(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    unsupported()
}

/// Fails with `Unsupported`. The caller uses `flock`, as etcd does on these systems.
pub fn lock_description(_file: &File, _shared: bool) -> io::Result<()> {
    unsupported()
}

/// Fails with `Unsupported`.
pub fn unlock_description(_file: &File) -> io::Result<()> {
    unsupported()
}

/// Fails with `Unsupported`, because `/proc` is missing or has other formats.
pub fn read_proc(_name: &str) -> io::Result<String> {
    unsupported()
}

/// Fails with `Unsupported`.
pub fn thread_ids() -> io::Result<Vec<u64>> {
    unsupported()
}

/// The number of open descriptors of this process, or 0 if they cannot be listed.
pub fn open_descriptors() -> usize {
    fs::read_dir("/dev/fd").map_or(0, Iterator::count)
}

/// The path from which this program was started. Its file may have been replaced since.
pub fn own_executable() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Does nothing, because only [`descendants`] could find an adopted process.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

/// Fails with `Unsupported`.
pub fn descendants() -> io::Result<Vec<Pid>> {
    unsupported()
}

/// The process group of a process.
pub fn process_group(id: Pid) -> Option<i32> {
    rustix::process::getpgid(Some(id)).ok().map(Pid::as_raw_pid)
}

/// The highest soft limit of open files that the system is known to accept. `None` is unlimited.
pub fn highest_descriptor_limit(limit: Rlimit) -> Option<u64> {
    limit.maximum.or(limit.current.map(|current| current.max(DESCRIPTORS_MAX)))
}

/// Fails with `Unsupported`, because macOS does not implement `mlockall`.
pub fn lock_memory() -> io::Result<()> {
    unsupported()
}

/// Fails with `Unsupported`.
pub fn minimize_timer_slack() -> io::Result<()> {
    unsupported()
}

/// Fails with `Unsupported`.
pub fn limit_unsent(_socket: BorrowedFd<'_>, _bytes: u32) -> io::Result<()> {
    unsupported()
}

/// Fails with `Unsupported`. The caller reads `/dev/urandom`.
pub fn getrandom(_bytes: &mut [u8]) -> io::Result<usize> {
    unsupported()
}

/// The address of a Unix socket. A name in the abstract namespace (`@name`) is `Unsupported`.
pub fn unix_address(name: &str) -> io::Result<SocketAddr> {
    if name.starts_with('@') { unsupported() } else { SocketAddr::from_pathname(name) }
}

/// Finds no interface, so an IPv6 zone must be given as a number.
pub fn interface_index(_name: &str) -> Option<u32> {
    None
}

/// Returns false, because only Linux defines `ENONET`.
pub fn is_network_absent(_error: &io::Error) -> bool {
    false
}

/// Blocks signals on this thread. A signal that arrives meanwhile takes effect when this value is
/// dropped.
#[derive(Debug)]
pub struct BlockedSignals {
    mask_before: SigSet,
}

impl BlockedSignals {
    /// Blocks `signals`.
    pub fn new(signals: &SigSet) -> io::Result<Self> {
        Ok(Self { mask_before: signals.thread_swap_mask(SigmaskHow::SIG_BLOCK)? })
    }

    /// Returns false at once, because there is no portable way to wait for a signal or for input.
    pub fn arrives_before(&self, _input: BorrowedFd<'_>) -> io::Result<bool> {
        Ok(false)
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // Setting a mask that the system itself returned cannot fail.
        let _ = self.mask_before.thread_set_mask();
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::Signal;

    use super::*;

    #[test]
    fn the_descriptor_limit_is_raised_and_never_lowered() {
        let highest = |current, maximum| highest_descriptor_limit(Rlimit { current, maximum });
        assert_eq!(highest(Some(256), None), Some(DESCRIPTORS_MAX));
        assert_eq!(highest(Some(256), Some(4_096)), Some(4_096));
        assert_eq!(highest(Some(65_536), None), Some(65_536));
        assert_eq!(highest(None, None), None);
    }

    #[test]
    fn open_descriptors_are_counted() {
        let files: Vec<File> = (0..32).map(|_| tempfile::tempfile().unwrap()).collect();
        assert!(open_descriptors() >= files.len());
    }

    #[test]
    fn an_abstract_name_is_not_taken_for_a_path() {
        assert_eq!(unix_address("@name").unwrap_err().kind(), io::ErrorKind::Unsupported);
        assert_eq!(unix_address("name").unwrap().as_pathname(), Some("name".as_ref()));
    }

    #[test]
    fn signals_are_blocked_until_the_guard_is_dropped() {
        let is_blocked = || SigSet::thread_get_mask().unwrap().contains(Signal::SIGUSR2);
        let guard = BlockedSignals::new(&Signal::SIGUSR2.into()).unwrap();
        assert!(is_blocked());
        drop(guard);
        assert!(!is_blocked());
    }
}
