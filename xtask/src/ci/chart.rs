//! Lints the Helm chart, and runs its pods with the archive that the packaging step has made.
//!
//! *Absent.* `kube-apiserver`, the takeover and a real kubelet; see `cargo xtask prove chart` and
//! `cargo xtask prove kubelet`.

use std::path::Path;

use anyhow::Result;

use super::{Outcome, packaging};
use crate::job::Job;
use crate::release;

pub(super) fn run(root: &Path) -> Result<Outcome> {
    if !Job::new("helm", &["version"]).is_possible(root) {
        return Ok(Outcome::Skipped("Helm is not installed"));
    }
    if !root.join(release::ARTIFACTS).exists() {
        return Ok(Outcome::Skipped("the packaging step has made no archive"));
    }
    Ok(Outcome::Done(packaging::test_artifacts(root, "chart")?))
}
