//! The packaged Helm chart. `helm package` would make Helm a tool of the build, and is not
//! reproducible in every version.

use std::path::Path;

use anyhow::Result;

use super::{Staged, tool};

/// Writes the chart into `out`, with the files that the manual uses beside it. `work` is an empty
/// directory.
pub(super) fn build(staged: &Staged, work: &Path, out: &Path) -> Result<()> {
    let (source, top) = (staged.root.join("deploy/helm"), work.join("quorate"));
    copy_all(&source.join("quorate"), &top)?;
    for name in ["from-bitnami.yaml", "volume-pod.yaml"] {
        tool::copy(&source.join(name), &top.join(name))?;
    }
    let archive = work.join("chart.tar");
    tool::output(staged.tar(work, &archive, 0).arg("quorate"))?;
    tool::copy(&staged.gzip(&archive)?, &out.join(format!("quorate-{}.tgz", staged.version)))
}

/// Copies a file or a directory, with modes that do not depend on the checkout.
fn copy_all(from: &Path, to: &Path) -> Result<()> {
    if !from.is_dir() {
        return tool::copy(from, to);
    }
    for entry in tool::list(from)? {
        copy_all(&entry, &to.join(entry.file_name().unwrap_or_default()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::super::Arch;
    use super::*;

    #[test]
    fn the_archive_has_the_entire_chart_in_one_directory() {
        let [work, out] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let staged = Staged {
            root: Path::new(env!("CARGO_MANIFEST_DIR")).join(".."),
            tree: work.path().to_owned(),
            arch: Arch::ALL[0],
            version: "1.2.3",
            etcd_version: String::new(),
            epoch: 1,
            fast: true,
        };
        build(&staged, work.path(), out.path()).unwrap();
        tool::output(Command::new("tar").args(["-xzf", "quorate-1.2.3.tgz"]).current_dir(&out))
            .unwrap();
        let (source, top) = (staged.root.join("deploy/helm/quorate"), out.path().join("quorate"));
        for name in ["from-bitnami.yaml", "volume-pod.yaml"] {
            std::fs::remove_file(top.join(name)).unwrap();
        }
        tool::output(Command::new("diff").arg("--recursive").args([source, top])).unwrap();
    }
}
