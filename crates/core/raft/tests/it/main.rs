//! Tests of the raft core: scripts for a single member, the scripts of go.etcd.io/raft, seeded
//! simulations of whole groups, and random messages.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test fails by it, and says more")]

mod election_timeouts;
mod random_messages;
mod script;
mod sim;
mod upstream;

use std::path::Path;

test_each_file::test_each_path! { in "./crates/core/raft/testscripts" as scripts => run_script }

fn run_script(path: &Path) {
    goldenscript::run(&mut script::Runner::default(), path).unwrap();
}
