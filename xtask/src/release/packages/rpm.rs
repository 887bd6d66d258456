//! Builds the RPM package with `rpmbuild`. The definitions are in `deploy/rpm`.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::{DOCUMENTS, copy_common_files, package_version};
use crate::release::{Staged, tool};

/// Assembles the package in `work` and writes it into `out`. Both paths must be absolute.
pub(super) fn build(staged: &Staged, work: &Path, out: &Path) -> Result<()> {
    let (definitions, root) = (staged.root.join("deploy/rpm"), work.join("files"));
    copy_common_files(staged, &root)?;
    tool::copy(&definitions.join("etcd.conf"), &root.join("etc/etcd/etcd.conf"))?;
    let unit = root.join("usr/lib/systemd/system/etcd.service");
    tool::copy(&definitions.join("etcd.service"), &unit)?;
    // Licences have their own directory, because a system may be set to install no documents.
    let licences = root.join("usr/share/licenses/quorate");
    fs::create_dir_all(&licences)?;
    for name in ["LICENSE", "THIRD-PARTY-LICENSES"] {
        fs::rename(root.join(DOCUMENTS).join(name), licences.join(name))?;
    }

    let macros = [
        format!("quorate_version {}", package_version(staged.version)),
        format!("quorate_etcd_version {}", package_version(&staged.etcd_version)),
        format!("quorate_files {}", root.display()),
        format!("_topdir {}", work.display()),
        format!("_dbpath {}", work.join("database").display()),
        format!("_rpmdir {}", out.display()),
        "_rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm".to_owned(),
        format!("_binary_payload {}", if staged.fast { "w1.gzdio" } else { "w6.xzdio" }),
        // These three make the package reproducible.
        "_buildhost reproducible".to_owned(),
        "use_source_date_epoch_as_buildtime 1".to_owned(),
        "clamp_mtime_to_source_date_epoch 1".to_owned(),
    ];
    let mut command = staged.command("rpmbuild");
    command.args(["-bb", "--target", &format!("{}-linux", staged.arch.machine())]);
    for definition in &macros {
        command.args(["--define", definition]);
    }
    tool::output(command.arg(definitions.join("quorate.spec"))).map(drop)
}
