//! Lints the Helm chart, and runs its pods with the archive that the packaging step has made.
//!
//! *Absent.* `kube-apiserver`, the takeover and a real kubelet; see `cargo xtask prove chart` and
//! `cargo xtask prove kubelet`.

use std::path::Path;

use anyhow::Result;

use super::{Outcome, need, packaging};
use crate::release;

pub(super) fn run(root: &Path) -> Result<Outcome> {
    need!(["go", "helm"]);
    if !root.join(release::ARTIFACTS).exists() {
        return Ok(Outcome::Skipped("the packaging step has made no archive".into()));
    }
    Ok(Outcome::Done(packaging::test_artifacts(root, "chart")?))
}
