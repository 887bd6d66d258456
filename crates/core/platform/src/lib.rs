//! The real clock, small files, the closing of removed files, and the system calls that only Linux
//! has, with fallbacks for other Unix systems.
//!
//! `linux` and [`portable`] define the same items, and the crate exports those of the target
//! system. The fallbacks are compiled and tested on Linux too.
//!
//! *Invariants.* 1. No other crate of the product uses an interface that only Linux has;
//! `cargo xtask tidy` checks this. 2. A fallback may lose speed or diagnostics, but never
//! durability or mutual exclusion.
//!
//! *Absent.* Syncing files: on macOS, `sync_data` and `sync_all` of the standard library already
//! use `F_FULLFSYNC`, as etcd does. Windows.

#[cfg(target_os = "linux")]
mod linux;
pub mod portable;

pub mod cgroup;
pub mod clock;
pub mod closing;
pub mod file;
pub mod others;
pub mod owner;
pub mod password;
pub mod text;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _};
use std::str::FromStr;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(not(target_os = "linux"))]
use portable as system;
pub use system::{
    BlockedSignals, adopt_orphans, descendants, drop_cached, interface_index, is_network_absent,
    limit_unsent, lock_description, lock_memory, minimize_timer_slack, open_descriptors,
    own_executable, prefetch, process_group, read_proc, reserve, seek, thread_ids, unix_address,
    unlock_description,
};

/// What [`seek`] looks for in a sparse file.
#[derive(Debug, Clone, Copy)]
pub enum Seek {
    /// A range that was never written. The end of the file counts as a hole.
    Hole,
    /// A range that was written.
    Data,
}

/// The `stat` file of a process or a thread in proc(5): `ID (NAME) STATE PARENT GROUP ...`.
#[derive(Debug)]
pub struct Stat {
    /// The name, which may contain spaces and parentheses.
    pub name: String,
    after_name: String,
}

impl Stat {
    /// Reads the file in `directory`, which is relative to `/proc`.
    pub fn read(directory: impl Display) -> Option<Self> {
        let text = read_proc(&format!("{directory}/stat")).ok()?;
        let (name, after_name) = text.split_once('(')?.1.rsplit_once(')')?;
        Some(Self { name: name.to_owned(), after_name: after_name.to_owned() })
    }

    /// A field after the name, by its number in proc(5). The state is number 3.
    pub fn field<T: FromStr>(&self, number: usize) -> Option<T> {
        self.after_name.split_whitespace().nth(number.checked_sub(3)?)?.parse().ok()
    }
}

/// The operating system under the name that Go uses.
pub fn go_os() -> &'static str {
    go_name(std::env::consts::OS)
}

/// The CPU architecture under the name that Go uses.
pub fn go_arch() -> &'static str {
    go_name(std::env::consts::ARCH)
}

fn go_name(rust_name: &str) -> &str {
    match rust_name {
        "macos" => "darwin",
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The host name of the machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The IPv4 routing table in the format of `/proc/net/route`. An error names that file.
pub fn routing_table() -> io::Result<String> {
    read_proc("net/route")
        .map_err(|error| io::Error::new(error.kind(), format!("/proc/net/route: {error}")))
}

/// Raises the soft limit of open files as far as the system allows.
pub fn raise_descriptor_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let current = system::highest_descriptor_limit(limit);
    Ok(setrlimit(Resource::Nofile, Rlimit { current, ..limit })?)
}

/// The space that this user can still use on the file system of `path`. Fails with `Unsupported`
/// for one that reports no size, such as ramfs and many FUSE mounts.
pub fn free_bytes(path: &std::path::Path) -> io::Result<u64> {
    let space = rustix::fs::statvfs(path)?;
    if space.f_blocks == 0 {
        return Err(io::ErrorKind::Unsupported.into());
    }
    Ok(space.f_bavail.saturating_mul(space.f_frsize))
}

/// Fills `bytes` with cryptographically secure random bytes.
pub fn fill_random(bytes: &mut [u8]) -> io::Result<()> {
    fill_random_by(bytes, system::getrandom)
}

fn fill_random_by(
    bytes: &mut [u8],
    getrandom: fn(&mut [u8]) -> io::Result<usize>,
) -> io::Result<()> {
    // The call may be interrupted, missing from the kernel, or forbidden by a sandbox.
    if getrandom(bytes).is_ok_and(|filled| filled == bytes.len()) {
        return Ok(());
    }
    File::open("/dev/urandom")?.read_exact(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systems_have_the_names_that_go_uses() {
        let names = ["linux", "macos", "x86_64", "aarch64"].map(go_name);
        assert_eq!(names, ["linux", "darwin", "amd64", "arm64"]);
    }

    #[test]
    fn random_bytes_do_not_need_the_system_call() {
        let draw = || {
            let mut bytes = [0; 16];
            fill_random_by(&mut bytes, portable::getrandom).unwrap();
            bytes
        };
        assert_ne!(draw(), draw());
    }
}
