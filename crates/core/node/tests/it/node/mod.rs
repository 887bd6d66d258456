//! Runs the scripts that drive a node and play the part of its workers.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

mod script;

use std::path::Path;

test_each_file::test_each_path! { in "./crates/core/node/testscripts/node" as scripts => run_script }

fn run_script(path: &Path) {
    goldenscript::run(&mut script::Runner::default(), path).unwrap();
}
