//! The offline snapshot commands that were part of etcdctl up to 3.5. `ctl` still accepts them, and
//! runs them through this module.
//!
//! *Contract.* `snapshot status` and `snapshot restore` of etcdctl v3.4 and v3.5.

use cli::command::Arg;
use cli::failure::Outcome;
use cli::flag::Flag;
use cli::tool;

use crate::ROOT;
use crate::snapshot::{describe, restore};

/// The flags of `snapshot restore` in etcdctl 3.4, and those of the bump. etcdutl has them all.
pub static RESTORE_FLAGS: [Flag; 9] = [
    restore::DATA_DIR,
    restore::WAL_DIR,
    restore::INITIAL_CLUSTER,
    restore::INITIAL_CLUSTER_TOKEN,
    restore::PEER_URLS,
    restore::NAME,
    restore::SKIP_HASH_CHECK,
    restore::BUMP_REVISION,
    restore::MARK_COMPACTED,
];

/// Runs a `snapshot status` command line and returns its output in the format of etcdctl 3.5: the
/// key count includes the rows of all buckets, and there is no version column.
pub fn status(line: Vec<Arg>) -> Outcome<String> {
    describe(&tool::resolve(&ROOT, line)?, true)
}

/// Runs an etcdutl command line, given without the program name.
pub async fn perform(line: Vec<Arg>) -> Outcome {
    tool::run(tool::resolve(&ROOT, line)?).await
}
