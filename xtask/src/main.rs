//! Repository automation: `cargo xtask <task>`.

#![allow(clippy::print_stdout, clippy::print_stderr)]

mod ci;
mod cluster;
#[cfg(feature = "codegen")]
mod codegen;
mod count;
mod dist;
mod fuzz;
mod go_tests;
mod job;
mod prove;
mod release;
mod subject;
#[cfg(feature = "codegen")]
mod tables;
mod test_build;
mod tidy;
mod tools;
mod upstream;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, bail};

const USAGE: &str = "usage: cargo xtask TASK
  test [ARGUMENTS]     run `cargo test --workspace`, reusing the libraries of the release build
  test SUBJECT [--rust]  build incrementally, and run the Rust and Go tests of one subject
  subjects             list the subjects
  ci [PART]            run all checks that a change must pass, or a part: source, rust, compat,
                       clients, packages, lint
  lint                 run the checks that only read the source: format, clippy, docs, licences
  tidy                 check the project's own style rules
  cluster [MEMBERS]    run three members on 2379, 22379 and 32379, until ctrl-c
  dist                 build the release binary and its symbol file in target/dist/
  release [FLAGS]      make archives, packages and images in target/release-artifacts/
    --arch amd64|arm64  --profile dist|release  --relink  --binary PATH  --out DIR  --fast  --twice
  codegen              generate the Rust code of the wire messages from crates/core/proto/proto
  count [--write]      compare instruction counts with xtask/instructions.txt; needs valgrind
  fuzz SECONDS [TARGET ...]  coverage-guided fuzzing of the sockets: grpc, gateway, v2, peer
  upstream VERSION     list the differences from an etcd release; needs Go and a release build
  prove [NAME [SEED]]  run a full-size check and record it in docs/internals/evidence.md
    --small for a trial  --percent N for a part of the full size
    --built to use the binary in target/dist/ or target/release/ as it is
    --dist to test the binary of `cargo xtask dist` in every check
  qualify [--since COMMIT] [NAME ...]  run the checks that a release needs, or continue them";

/// The root of the workspace.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is inside the workspace").into()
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

/// Rebuilds and reruns this program with the feature that compiles proto files.
#[cfg(not(feature = "codegen"))]
fn codegen() -> Result<()> {
    let words = ["run", "--quiet", "-p", "xtask", "--features", "codegen", "--", "codegen"];
    job::Job::cargo(&words).run(&root()).map(drop)
}

fn run(words: &[&str]) -> Result<()> {
    match words {
        ["ci"] => ci::run(&root(), None),
        ["lint"] | ["ci", "lint"] => ci::run_lint(&root()),
        ["ci", part] => ci::run(&root(), Some(part)),
        ["subjects"] => {
            for (name, words) in subject::SUBJECTS {
                println!("{name:12} {}", words.join(", "));
            }
            Ok(())
        }
        ["test", name, rest @ ..]
            if let (Some(chosen), [] | ["--rust"]) = (subject::words(name), rest) =>
        {
            subject::run(&root(), chosen, !rest.is_empty())
        }
        ["test", words @ ..] => subject::run_filtered(&root(), words),
        ["tidy"] => tidy::run(&root()),
        ["cluster"] => cluster::run(&root(), "3"),
        ["cluster", members] => cluster::run(&root(), members),
        ["codegen"] => codegen(),
        ["dist"] => dist::run(&root()),
        ["release", words @ ..] => release::run(&root(), words),
        ["count"] => count::run(&root()),
        ["count", "--write"] => count::renew(&root()),
        ["fuzz", seconds, targets @ ..] => fuzz::run(&root(), seconds, targets),
        ["upstream", version] => upstream::run(&root(), version),
        ["prove", words @ ..] => prove::run(&root(), words),
        ["qualify", words @ ..] => prove::qualify::run(&root(), words),
        _ => bail!("{USAGE}"),
    }
}
