//! Repository automation: `cargo xtask <task>`.

#![allow(clippy::print_stdout, clippy::print_stderr)]

mod bench;
mod ci;
mod cluster;
#[cfg(feature = "codegen")]
mod codegen;
mod count;
mod dist;
mod fuzz;
mod job;
#[cfg(feature = "codegen")]
mod jsontable;
mod prove;
mod tidy;
mod upstream;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, bail};

const USAGE: &str = "usage: cargo xtask TASK
  ci                   everything that must hold before a change lands
  lint                 its steps that only read the source: format, clippy, docs, licences
  tidy                 house rules that a program can check
  cluster [MEMBERS]    three members on 2379, 22379 and 32379, until ctrl-c
  dist                 the binary as it is published, and its symbols, in target/dist/
  codegen              the Rust code of the wire messages, from crates/proto/proto
  count [--write]      instructions of hot paths beside bench/instructions.txt; needs valgrind
  bench [FLAGS] [NAME=BINARY ...]  servers under load, in turn: real etcd (needs Go) and
                       target/dist/quorate, or those named, the first being compared with
    --members 1  --rounds 3  --loads put,get
  bench memory         what a million keys take, beside real etcd
  bench snapshot       what writes feel while a member gets a snapshot, beside real etcd
  bench backup         how fast a client gets a snapshot, and what that costs, beside real etcd
  fuzz SECONDS [TARGET ...]  coverage-guided fuzzing of the sockets: grpc, gateway, v2, peer
  upstream VERSION     what a release of etcd has that ours has not; needs Go and a release build
  prove [NAME [SEED]]  a check at full size, told in docs/evidence/NAME.md; --small for a trial";

/// The root of the workspace.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies in the workspace").into()
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match run(&words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(feature = "codegen")]
fn codegen() -> Result<()> {
    codegen::write()
}

/// Builds this program once more, with what compiles proto files.
#[cfg(not(feature = "codegen"))]
fn codegen() -> Result<()> {
    let words = ["run", "--quiet", "-p", "xtask", "--features", "codegen", "--", "codegen"];
    job::Job::cargo(&words).run(&root()).map(drop)
}

fn run(words: &[&str]) -> Result<()> {
    match words {
        ["ci"] => ci::run(&root()),
        ["lint"] => ci::run_lint(&root()),
        ["tidy"] => tidy::run(&root()),
        ["cluster"] => cluster::run(&root(), "3"),
        ["cluster", members] => cluster::run(&root(), members),
        ["codegen"] => codegen(),
        ["dist"] => dist::run(&root()),
        ["count"] => count::run(&root()),
        ["count", "--write"] => count::renew(&root()),
        ["bench", words @ ..] => bench::run(&root(), words),
        ["fuzz", seconds, targets @ ..] => fuzz::run(&root(), seconds, targets),
        ["upstream", version] => upstream::run(&root(), version),
        ["prove", words @ ..] => prove::run(&root(), words),
        _ => bail!("{USAGE}"),
    }
}
