//! Raises the limit of open files, which bounds the number of client connections.
//!
//! *Contract.* Go's runtime raises the limit in the same way when etcd starts.

use rustix::process::{Resource, getrlimit};

/// Raises the soft limit of open files to the hard limit. The usual soft limit of 1024 exists only
/// for programs that use `select`.
pub fn raise_limit() {
    let current = getrlimit(Resource::Nofile).current;
    // A failure is harmless: the old limit stays in effect, and the log line shows it.
    let _refused = platform::raise_descriptor_limit();
    logging::info("set the limit of open files")
        .field("from", &current)
        .field("to", &getrlimit(Resource::Nofile).current)
        .emit();
}
