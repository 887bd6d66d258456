//! Packages the binary that CI has built, and installs and runs the artifacts.
//!
//! *Absent.* The optimized build, arm64, reproducibility and the slow tests; see `cargo xtask prove
//! release`.

use std::path::Path;

use anyhow::{Result, ensure};

use super::{Outcome, need};
use crate::job::{Counts, Job};
use crate::release;

/// The programs that this step needs. `.ci/run` installs them.
const TOOLS: [&str; 9] =
    ["go", "curl", "dpkg-deb", "groff", "kubeadm", "mmdebstrap", "rpmbuild", "skopeo", "umoci"];

/// The script that runs a program as root.
const AS_ROOT: &str = "scripts/as-root";

pub(super) fn run(root: &Path) -> Result<Outcome> {
    need!(TOOLS);
    if !Job::new(&root.join(AS_ROOT).to_string_lossy(), &["true"]).is_possible(root) {
        return Ok(Outcome::Skipped(
            "installing packages needs root, or sudo without a password".into(),
        ));
    }
    release::run(root, &["--relink", "--fast"])?;
    Ok(Outcome::Done(test_artifacts(root, "packaging")?))
}

/// Runs a package of `compat/` as root, with the build tag of the same name.
pub(super) fn test_artifacts(root: &Path, package: &str) -> Result<Counts> {
    let (tags, exec) = (format!("-tags={package}"), format!("-exec=../../{AS_ROOT}"));
    let path = format!("./{package}");
    // The comparison step has vetted these packages.
    let words = ["test", "-v", "-vet=off", "-count=1", "-parallel=4", &tags, &exec, &path];
    let counts = Job::new("go", &words)
        .env("QUORATE_ARTIFACTS", &root.join(release::ARTIFACTS).to_string_lossy())
        .quietly(&root.join(format!("target/{package}.log")))
        .run(&root.join("compat"))?;
    ensure!(counts.skipped.is_empty(), "skipped: {}", counts.skipped.join(", "));
    Ok(counts)
}
