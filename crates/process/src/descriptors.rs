//! The limit of open files, which bounds the connections of clients.
//!
//! *Contract.* Go's `os` package, which does the same before etcd begins.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use telemetry::log;

/// Raises the limit as far as this process may. What is usual, 1024, is for programs that wait with
/// `select`, which knows no others.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // Where that fails the limit stays, and the line has its value.
    let _refused = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    log::info("set the limit of open files")
        .field("from", &current)
        .field("to", &getrlimit(Resource::Nofile).current)
        .emit();
}
