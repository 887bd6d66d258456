//! The implementations for Linux.

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, FcntlArg, PosixFadviseAdvice, fallocate, fcntl, posix_fadvise};
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::SigSet;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::{Whence, lseek64};
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Pid, Rlimit, getpid, set_child_subreaper};
use rustix::rand::GetRandomFlags;

use crate::{Seek, Stat, portable};

/// Reserves disk space for a range that is not empty, and extends the file to its end. Fails with
/// `Unsupported` if the file system cannot do that.
pub fn reserve(file: &File, range: Range<u64>) -> io::Result<()> {
    let (offset, len) = (signed(range.start)?, signed(range.end - range.start)?);
    reserve_by(|| fallocate(file, FallocateFlags::empty(), offset, len))
}

fn reserve_by(mut fallocate: impl FnMut() -> nix::Result<()>) -> io::Result<()> {
    /// Some file systems undo an interrupted call, so frequent signals could prevent all progress.
    const ATTEMPTS_MAX: usize = 8;

    for _ in 0..ATTEMPTS_MAX {
        match fallocate() {
            Err(Errno::EINTR) => {}
            Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => break,
            result => return Ok(result?),
        }
    }
    Err(io::ErrorKind::Unsupported.into())
}

/// Finds the next hole or data at or after `offset`, and moves the file position there. Returns
/// `None` if there is none or the file system cannot say. Preallocated space that was never written
/// is a hole, except where it is in the page cache.
pub fn seek(file: &File, offset: u64, what: Seek) -> io::Result<Option<u64>> {
    let whence = match what {
        Seek::Hole => Whence::SeekHole,
        Seek::Data => Whence::SeekData,
    };
    match lseek64(file, signed(offset)?, whence) {
        Ok(at) => Ok(u64::try_from(at).ok()),
        Err(Errno::ENXIO | Errno::EINVAL | Errno::EOPNOTSUPP | Errno::ENOSYS | Errno::EPERM) => {
            Ok(None)
        }
        Err(errno) => Err(errno.into()),
    }
}

/// Asks the kernel to drop the synced part of this range from its cache.
pub fn drop_cached(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let advice = PosixFadviseAdvice::POSIX_FADV_DONTNEED;
    Ok(posix_fadvise(file, signed(offset)?, signed(len)?, advice)?)
}

/// Asks the kernel to start reading this range into its cache.
pub fn prefetch(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let advice = PosixFadviseAdvice::POSIX_FADV_WILLNEED;
    Ok(posix_fadvise(file, signed(offset)?, signed(len)?, advice)?)
}

fn signed(offset: u64) -> io::Result<i64> {
    i64::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput.into())
}

/// Takes an open file description (OFD) lock on the entire file. Unlike a POSIX lock, it also
/// excludes other descriptors in this process and survives when they are closed.
pub fn lock_description(file: &File, shared: bool) -> io::Result<()> {
    set_lock(file, if shared { libc::F_RDLCK } else { libc::F_WRLCK })
}

/// Releases the lock of [`lock_description`], also for all copies of the descriptor.
pub fn unlock_description(file: &File) -> io::Result<()> {
    set_lock(file, libc::F_UNLCK)
}

fn set_lock(file: &File, kind: libc::c_int) -> io::Result<()> {
    let range = libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    match fcntl(file, FcntlArg::F_OFD_SETLK(&range)) {
        Ok(_) => Ok(()),
        Err(Errno::EAGAIN | Errno::EACCES) => Err(io::ErrorKind::WouldBlock.into()),
        Err(errno) => Err(errno.into()),
    }
}

/// Reads a file of proc(5). `name` is relative to `/proc`.
pub fn read_proc(name: &str) -> io::Result<String> {
    // The name of a process may contain any byte.
    Ok(String::from_utf8_lossy(&fs::read(format!("/proc/{name}"))?).into_owned())
}

/// The IDs of the threads of this process.
pub fn thread_ids() -> io::Result<Vec<u64>> {
    let tasks = fs::read_dir("/proc/self/task")?.flatten();
    Ok(tasks.filter_map(|task| task.file_name().to_str()?.parse().ok()).collect())
}

/// The number of open descriptors of this process, or 0 if they cannot be listed.
pub fn open_descriptors() -> usize {
    fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

/// A path that starts this program again, even if its file has been replaced or deleted.
pub fn own_executable() -> io::Result<PathBuf> {
    let path = PathBuf::from("/proc/self/exe");
    fs::metadata(&path).map(|_| path)
}

/// Makes this process the parent of every descendant whose own parent exits.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// The children of this process, their children, and so on. A parent comes before its children.
pub fn descendants() -> io::Result<Vec<Pid>> {
    if fs::read_link("/proc/self")? != Path::new(&std::process::id().to_string()) {
        return Err(io::Error::other("/proc belongs to another PID namespace"));
    }
    let with_parent = |entry: fs::DirEntry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        Some((id, Pid::from_raw(Stat::read(id)?.field(4)?)?))
    };
    let mut others: Vec<_> = fs::read_dir("/proc")?.flatten().filter_map(with_parent).collect();
    let (mut found, mut next) = (vec![getpid()], 0);
    while let Some(&parent) = found.get(next) {
        found.extend(others.extract_if(.., |other| other.1 == parent).map(|(id, _)| id));
        next += 1;
    }
    Ok(found.split_off(1))
}

/// The process group of a process. It is 0 if the group began outside this PID namespace.
pub fn process_group(id: Pid) -> Option<i32> {
    Stat::read(id)?.field(5)
}

pub(crate) fn highest_descriptor_limit(limit: Rlimit) -> Option<u64> {
    limit.maximum
}

/// Locks the current and future memory of the process, each page on first use.
pub fn lock_memory() -> io::Result<()> {
    Ok(mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)?)
}

/// Makes the timeouts of this thread as precise as possible. By default, the kernel may delay them
/// by 50 microseconds.
pub fn minimize_timer_slack() -> io::Result<()> {
    Ok(rustix::thread::set_current_timer_slack(Some(NonZeroU64::MIN))?)
}

/// Makes writes to a TCP socket block while it holds this many bytes that it has not sent yet.
pub fn limit_unsent(socket: BorrowedFd<'_>, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(&socket).set_tcp_notsent_lowat(bytes)
}

pub(crate) fn getrandom(bytes: &mut [u8]) -> io::Result<usize> {
    Ok(rustix::rand::getrandom(bytes, GetRandomFlags::empty())?)
}

/// The address of a Unix socket. A name that begins with `@` is in the abstract namespace.
pub fn unix_address(name: &str) -> io::Result<SocketAddr> {
    match name.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}

/// The index of the network interface with this name.
pub fn interface_index(name: &str) -> Option<u32> {
    let name = Some(name).filter(|name| !name.is_empty() && !name.contains('/'))?;
    fs::read_to_string(format!("/sys/class/net/{name}/ifindex")).ok()?.trim().parse().ok()
}

/// Whether `error` is `ENONET`, which other systems do not define.
pub fn is_network_absent(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ENONET)
}

/// Blocks signals on this thread until dropped, and reports their arrival.
#[derive(Debug)]
pub struct BlockedSignals {
    queue: SignalFd,
    _mask: portable::BlockedSignals,
}

impl BlockedSignals {
    /// Blocks `signals`.
    pub fn new(signals: &SigSet) -> io::Result<Self> {
        let queue = SignalFd::with_flags(signals, SfdFlags::SFD_CLOEXEC)?;
        Ok(Self { queue, _mask: portable::BlockedSignals::new(signals)? })
    }

    /// Waits until `input` is readable or a signal arrives. Returns true for a signal, and consumes
    /// it.
    pub fn arrives_before(&self, input: BorrowedFd<'_>) -> io::Result<bool> {
        let mut sources = [self.queue.as_fd(), input].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        loop {
            match poll(&mut sources, PollTimeout::NONE) {
                Err(Errno::EINTR) => {}
                polled => break polled.map(drop)?,
            }
        }
        let is_signal = sources[0].any().unwrap_or(false);
        if is_signal {
            self.queue.read_signal()?;
        }
        Ok(is_signal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_that_is_always_interrupted_counts_as_unsupported() {
        let kind = |errno| reserve_by(|| Err(errno)).unwrap_err().kind();
        assert_eq!(kind(Errno::EINTR), io::ErrorKind::Unsupported);
        assert_eq!(kind(Errno::ENOSPC), io::ErrorKind::StorageFull);
        let mut results = [Err(Errno::EINTR), Ok(())].into_iter();
        reserve_by(|| results.next().unwrap()).unwrap();
    }

    #[test]
    fn the_host_name_is_the_kernels() {
        assert_eq!(crate::host_name(), read_proc("sys/kernel/hostname").unwrap().trim_end());
    }
}
