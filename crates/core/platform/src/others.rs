//! Observes other processes without affecting them.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

/// Whether another process holds an exclusive record lock on `file`. No lock is taken.
pub fn is_locked(file: &File) -> io::Result<bool> {
    let mut range = libc::flock {
        l_type: libc::F_RDLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    fcntl(file, FcntlArg::F_GETLK(&mut range))?;
    Ok(range.l_type != libc::F_UNLCK as libc::c_short)
}

/// The directory of a process in proc(5). It does not exist on other systems than Linux.
pub fn process_dir(pid: i64) -> PathBuf {
    format!("/proc/{pid}").into()
}
