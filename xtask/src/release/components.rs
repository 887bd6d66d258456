//! Lists the third-party code in a static binary, for the licence notices and the SBOM.
//!
//! *Absent.* Build scripts, procedural macros and their dependencies, which are not linked. The C
//! libraries AWS-LC and jemalloc appear as the crates that contain them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::{Staged, tool};
use crate::job::cargo;

/// How many levels of a crate's subdirectories are searched for licences. The crates that bundle
/// a C library keep its licence one level down.
const LICENCE_DEPTH_MAX: usize = 1;

/// The list of the npm packages in the console's bundle. The console's build writes it, so that a
/// release does not need Node.js.
const NPM_PACKAGES: &str = "web/dist/packages.json";

/// The field names of Kubernetes objects, which are derived from Kubernetes' source.
const KUBERNETES_TABLE: &str = "crates/tools/ctl/src/explore/kubernetes/table.json";

/// A library that is linked into the binary.
pub(super) struct Component {
    pub(super) name: String,
    pub(super) version: String,
    /// An SPDX licence expression.
    pub(super) licence: String,
    /// The package URL, by which scanners look up vulnerabilities.
    pub(super) purl: String,
    /// Its copyright notices and licence texts.
    pub(super) notices: Vec<String>,
}

/// Lists the system's libraries, the crates by name, the npm packages and Kubernetes' table.
pub(super) fn list(staged: &Staged) -> Result<Vec<Component>> {
    let mut components = vec![glibc(staged)?, standard_library(staged)?];
    components.extend(crates(staged)?);
    components.extend(npm_packages(&staged.root)?);
    components.push(kubernetes_table(&staged.root)?);
    Ok(components)
}

/// Describes glibc by the package that provides it, so that its exact source can be found.
fn glibc(staged: &Staged) -> Result<Component> {
    let arch = staged.arch.name();
    let (package, qualified) = match staged.arch.is_native() {
        true => ("libc6-dev".to_owned(), format!("libc6-dev:{arch}")),
        false => (format!("libc6-dev-{arch}-cross"), format!("libc6-dev-{arch}-cross")),
    };
    let query = ["--show", "--showformat=${Version}", &qualified];
    let version = tool::output(Command::new("dpkg-query").args(query))?;
    let system = tool::read(Path::new("/etc/os-release"))?;
    let vendor = system.lines().find_map(|line| line.strip_prefix("ID=")).unwrap_or("debian");
    let encoded = version.replace('+', "%2B");
    Ok(Component {
        name: "glibc".to_owned(),
        purl: format!("pkg:deb/{vendor}/{package}@{encoded}?arch={arch}&upstream=glibc"),
        version,
        licence: "LGPL-2.1-or-later".to_owned(),
        notices: vec![
            tool::read(Path::new(&format!("/usr/share/doc/{package}/copyright")))?,
            tool::read(Path::new("/usr/share/common-licenses/LGPL-2.1"))?,
        ],
    })
}

fn standard_library(staged: &Staged) -> Result<Component> {
    let line = tool::output(Command::new("rustc").arg("--version").current_dir(&staged.root))?;
    let version = line.split(' ').nth(1).context("rustc printed no version")?.to_owned();
    Ok(Component {
        name: "rust-std".to_owned(),
        purl: format!("pkg:generic/rust-std@{version}"),
        version,
        licence: "MIT OR Apache-2.0".to_owned(),
        notices: vec![tool::read(Path::new("/usr/share/common-licenses/Apache-2.0"))?],
    })
}

fn crates(staged: &Staged) -> Result<Vec<Component>> {
    let target = staged.arch.target();
    let features = if has_jemalloc(staged)? { "--features=jemalloc" } else { "--features=" };
    let run = |words: &[&str]| {
        let mut command = Command::new(cargo());
        tool::output(command.args(words).args(["--locked", features]).current_dir(&staged.root))
    };
    // Only `tree` resolves features as a build does, and only `metadata` knows the directories.
    let tree =
        run(&["tree", "--edges=normal,no-proc-macro", "--prefix=none", "--target", &target])?;
    let linked: BTreeSet<(&str, &str)> = tree.lines().filter_map(name_and_version).collect();
    let metadata = run(&["metadata", "--format-version=1", "--filter-platform", &target])?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let mut components = Vec::new();
    for package in metadata["packages"].as_array().context("cargo listed no packages")? {
        let field = |key: &str| {
            package[key].as_str().with_context(|| format!("{} has no {key}", package["id"]))
        };
        let (name, version) = (field("name")?, field("version")?);
        // The workspace's own crates have no source.
        if package["source"].is_null() || !linked.contains(&(name, version)) {
            continue;
        }
        let directory = Path::new(field("manifest_path")?).with_file_name("");
        let files = licence_files(&directory, LICENCE_DEPTH_MAX)?;
        // Old crates separate alternatives by a slash.
        let licence = field("license")?.replace(" / ", "/").replace('/', " OR ");
        let notices = match files.is_empty() {
            true => standard_notices(name, &licence, &package["authors"])?,
            false => files.iter().map(|path| tool::read(path)).collect::<Result<_>>()?,
        };
        components.push(Component {
            name: name.to_owned(),
            version: version.to_owned(),
            licence,
            purl: format!("pkg:cargo/{name}@{}", version.replace('+', "%2B")),
            notices,
        });
    }
    components.sort_by(|a, b| (&a.name, &a.version).cmp(&(&b.name, &b.version)));
    Ok(components)
}

/// Makes the notice of a crate that ships no licence file, from its manifest.
fn standard_notices(name: &str, licence: &str, authors: &Value) -> Result<Vec<String>> {
    if licence.contains(" AND ") || !licence.split(" OR ").any(|choice| choice == "MIT") {
        bail!("{name} has no licence file; add the text of {licence} to `standard_notices`");
    }
    let authors = authors.as_array().into_iter().flatten().filter_map(Value::as_str);
    let holders: String = authors.map(|author| format!("{author}, ")).collect();
    let terms = include_str!("mit.txt");
    Ok(vec![format!("MIT License\n\nCopyright (c) {holders}the contributors to {name}\n\n{terms}")])
}

fn npm_packages(root: &Path) -> Result<Vec<Component>> {
    let list = tool::read(&root.join(NPM_PACKAGES))?;
    let packages: Vec<Value> = serde_json::from_str(&list).context(NPM_PACKAGES)?;
    let mut components = Vec::new();
    for package in &packages {
        let field = |key: &str| {
            let text = package[key].as_str().filter(|text| !text.is_empty());
            text.with_context(|| format!("{NPM_PACKAGES}: {} has no {key}", package["name"]))
        };
        let (name, version) = (field("name")?, field("version")?);
        components.push(Component {
            name: name.to_owned(),
            version: version.to_owned(),
            licence: field("license")?.to_owned(),
            purl: format!("pkg:npm/{}@{}", name.replace('@', "%40"), version.replace('+', "%2B")),
            notices: vec![field("notice")?.to_owned()],
        });
    }
    Ok(components)
}

fn kubernetes_table(root: &Path) -> Result<Component> {
    let table: Value = serde_json::from_str(&tool::read(&root.join(KUBERNETES_TABLE))?)?;
    let field = |key: &str| table[key].as_str().context(KUBERNETES_TABLE);
    Ok(Component {
        name: "k8s.io/api".to_owned(),
        version: field("version")?.to_owned(),
        licence: "Apache-2.0".to_owned(),
        purl: format!("pkg:golang/k8s.io/api@{}", field("version")?),
        notices: vec![field("source")?.to_owned(), tool::read(&root.join("LICENSE"))?],
    })
}

/// Parses a line of `cargo tree`, such as `bytes v1.2.3 (*)`.
fn name_and_version(line: &str) -> Option<(&str, &str)> {
    let mut words = line.split(' ');
    Some((words.next()?, words.next()?.strip_prefix('v')?))
}

fn has_jemalloc(staged: &Staged) -> Result<bool> {
    let mut nm = staged.command(&staged.arch.toolchain_program("nm"));
    Ok(tool::output(nm.arg("--no-sort").arg(staged.binary()))?.contains(" _rjem_"))
}

fn licence_files(directory: &Path, depth: usize) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in tool::list(directory)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        let is_notice = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"]
            .iter()
            .any(|start| name.starts_with(start));
        match (path.is_dir(), is_notice) {
            (true, true) => files.extend(tool::list(&path)?),
            (true, false) if depth > 0 => files.extend(licence_files(&path, depth - 1)?),
            (false, true) => files.push(path),
            _ => {}
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_without_a_licence_file_gets_the_standard_text_or_stops_the_release() {
        let authors = serde_json::json!(["Ann"]);
        let notice = standard_notices("a", "Apache-2.0 OR MIT", &authors).unwrap().concat();
        assert!(notice.contains("(c) Ann, the contributors to a\n\nPermission is hereby granted"));
        assert!(standard_notices("a", "ISC", &authors).is_err());
    }

    /// cargo-deny checks only the crates against this list.
    #[test]
    fn the_bundled_npm_packages_have_licences_that_deny_toml_allows() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let allowed = tool::read(&root.join("deny.toml")).unwrap();
        let packages = npm_packages(&root).unwrap();
        assert!(packages.iter().any(|package| package.purl.starts_with("pkg:npm/preact@")));
        for Component { name, licence, .. } in &packages {
            assert!(allowed.contains(&format!("\n    \"{licence}\",\n")), "{name}: {licence}");
        }
    }
}
