//! `cargo xtask dist`: builds the release binary, with its symbols in a separate file.
//!
//! *Invariants.* The binary has a debug link to the symbol file. If both are in one directory,
//! debuggers, `perf` and the member's own profiler find the symbols.
//!
//! *Absent.* Archives, packages and images, which `cargo xtask release` makes.

use std::path::Path;

use anyhow::{Context, Result};

use crate::job::Job;

/// Where cargo puts the binary.
const FOLDER: &str = "target/dist";

/// Builds both files.
pub(crate) fn run(root: &Path) -> Result<()> {
    Job::cargo(&["build", "--locked", "--profile", "dist", "--features", "dist"]).run(root)?;
    let folder = root.join(FOLDER);
    // This is a hard link to cargo's own file, which must stay unstripped for the next build.
    let unstripped = folder.join("quorate.whole");
    std::fs::rename(folder.join("quorate"), &unstripped)?;
    let objcopy = |words: &[&str]| Job::new("objcopy", words).run(&folder).map(drop);
    objcopy(&["--only-keep-debug", "quorate.whole", "quorate.debug"])
        .context("cannot split off the symbols; objcopy from binutils is required")?;
    objcopy(&["--strip-debug", "--add-gnu-debuglink=quorate.debug", "quorate.whole", "quorate"])?;
    std::fs::remove_file(unstripped)?;
    for name in ["quorate", "quorate.debug"] {
        let size = std::fs::metadata(folder.join(name))?.len();
        println!("{FOLDER}/{name}: {} MB", size / 1_000_000);
    }
    Ok(())
}
