//! Raises the limit of open files, which bounds the number of client connections.
//!
//! *Contract.* Go's runtime raises the limit in the same way when etcd starts.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use telemetry::log;

/// Raises the soft limit of open files to the hard limit. The usual soft limit of 1024 exists only
/// for programs that use `select`.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // A failure is harmless: the old limit stays in effect, and the log line shows it.
    let _refused = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    log::info("set the limit of open files")
        .field("from", &current)
        .field("to", &getrlimit(Resource::Nofile).current)
        .emit();
}
