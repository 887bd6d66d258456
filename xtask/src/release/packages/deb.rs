//! Builds the Debian package with `dpkg-deb`. The definitions are in `deploy/debian`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::{DOCUMENTS, compress, copy_common_files, package_version, regular_files};
use crate::release::{Staged, tool};

/// Debian requires an address. This one is reserved, and reaches nobody.
const MAINTAINER: &str = "Quorate maintainers <maintainers@quorate.invalid>";

/// The definitions that are installed, and their paths in the package.
const INSTALLED: [(&str, &str); 5] = [
    ("default", "etc/default/etcd"),
    ("etcd.service", "lib/systemd/system/etcd.service"),
    ("changelog", "usr/share/doc/quorate/changelog.Debian"),
    ("copyright", "usr/share/doc/quorate/copyright"),
    ("lintian-overrides", "usr/share/lintian/overrides/quorate"),
];

/// The maintainer scripts.
const SCRIPTS: [&str; 4] = ["preinst", "postinst", "prerm", "postrm"];

/// Assembles the package in `root` and writes it into `out`.
pub(super) fn build(staged: &Staged, root: &Path, out: &Path) -> Result<()> {
    copy_common_files(staged, root)?;
    let definitions = Definitions::new(staged)?;
    for (name, path) in INSTALLED {
        tool::write(&root.join(path), definitions.render(name)?)?;
    }
    // The settings may get the credentials of the backup's store.
    tool::set_mode(&root.join("etc/default/etcd"), 0o600)?;
    follow_debian_layout(staged, root)?;
    write_control_files(&definitions, root)?;

    let name = format!("quorate_{}-1_{}.deb", package_version(staged.version), staged.arch.name());
    let compression = if staged.fast { ["-Zgzip", "-z1"] } else { ["-Zxz", "-z6"] };
    let mut command = staged.command("dpkg-deb");
    command.arg("--root-owner-group").args(compression);
    tool::output(command.arg("--build").arg(root).arg(out.join(name))).map(drop)
}

/// Moves the files for which Debian's policy prescribes another name or place.
fn follow_debian_layout(staged: &Staged, root: &Path) -> Result<()> {
    let zsh = root.join("usr/share/zsh");
    fs::rename(zsh.join("site-functions"), zsh.join("vendor-completions"))?;
    let documents = root.join(DOCUMENTS);
    // The file `copyright` refers to the system's copy of the licence.
    fs::remove_file(documents.join("LICENSE"))?;
    fs::rename(documents.join("CHANGELOG.md"), documents.join("changelog"))?;
    compress(staged, &documents.join("changelog"))?;
    compress(staged, &documents.join("changelog.Debian"))
}

/// Writes the directory `DEBIAN`, which describes the files that are in `root` by now.
fn write_control_files(definitions: &Definitions<'_>, root: &Path) -> Result<()> {
    let files = regular_files(root)?;
    let mut size_kib = 0;
    for file in &files {
        size_kib += fs::metadata(root.join(file))?.len().div_ceil(1024);
    }
    // dpkg keeps the checksums of configuration files elsewhere.
    let checked = files.iter().filter(|file| !file.starts_with("etc"));
    let sums = tool::output(definitions.staged.command("md5sum").current_dir(root).args(checked))?;

    let directory = root.join("DEBIAN");
    let control = definitions.render("control")?.replace("@INSTALLED_SIZE@", &size_kib.to_string());
    tool::write(&directory.join("control"), control)?;
    tool::write(&directory.join("md5sums"), format!("{}\n", sums.trim_end()))?;
    tool::write(&directory.join("conffiles"), definitions.render("conffiles")?)?;
    for name in SCRIPTS {
        tool::write(&directory.join(name), definitions.render(name)?)?;
        tool::set_mode(&directory.join(name), 0o755)?;
    }
    Ok(())
}

/// The files of `deploy/debian`, and the values of their `@PLACEHOLDERS@`.
struct Definitions<'a> {
    staged: &'a Staged,
    values: Vec<(&'static str, String)>,
}

impl<'a> Definitions<'a> {
    fn new(staged: &'a Staged) -> Result<Self> {
        let moment = format!("--date=@{}", staged.epoch);
        let date = tool::output(staged.command("date").args(["--rfc-email", &moment]))?;
        let values = vec![
            ("@VERSION@", package_version(staged.version)),
            ("@ETCD_VERSION@", package_version(&staged.etcd_version)),
            ("@ARCH@", staged.arch.name().to_owned()),
            ("@MAINTAINER@", MAINTAINER.to_owned()),
            ("@DATE@", date.trim_end().to_owned()),
        ];
        let mut definitions = Self { staged, values };
        let default = definitions.render("default")?;
        definitions.values.push(("@DEFAULT@\n", default));
        Ok(definitions)
    }

    fn render(&self, name: &str) -> Result<String> {
        let path = self.staged.root.join("deploy/debian").join(name);
        let text =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(self.values.iter().fold(text, |text, (key, value)| text.replace(key, value)))
    }
}
