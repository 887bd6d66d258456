//! The archive, with the name and the layout of etcd's.
//!
//! *Invariants.* Each program is a separate copy of the binary. With hard links, `tar` could not
//! extract a single program by name, which many installation scripts do.
//!
//! *Contract.* `scripts/build-binary.sh` of etcd v3.7.

use std::path::Path;

use anyhow::Result;

use super::stage::{DOCUMENTS, PROGRAMS};
use super::{Staged, tool};

/// Writes the archive into `out`. `work` is an empty directory.
pub(super) fn build(staged: &Staged, work: &Path, out: &Path) -> Result<()> {
    let name = format!("etcd-v{}-linux-{}", staged.etcd_version, staged.arch.name());
    let top = work.join(&name);
    for program in PROGRAMS {
        tool::link(&staged.binary(), &top.join(program))?;
    }
    for document in tool::list(&staged.tree.join(DOCUMENTS))? {
        tool::link(&document, &top.join(document.file_name().unwrap_or_default()))?;
    }
    for directory in ["share/man", "share/bash-completion", "share/zsh", "share/fish"] {
        tool::link(&staged.tree.join(directory), &top.join(directory))?;
    }
    let archive = out.join(format!("{name}.tar"));
    tool::output(staged.tar(work, &archive, 0).args(["--hard-dereference", &name]))?;
    staged.gzip(&archive).map(drop)
}
