//! Checks documents and other text: links resolve, named files exist, and no path is specific to
//! one machine.

use super::{File, Finding};

/// The prefixes of machine-specific paths. They are split so that this file passes the check.
const MACHINE_PATHS: [&str; 4] =
    [concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/wo", "rk/"), concat!("/Us", "ers/")];

/// The only source of crates.
const REGISTRY: &str = "registry+https://github.com/rust-lang/crates.io-index";

/// A path in backquotes must exist if it starts with one of these directories.
const TREES: [&str; 6] = ["compat/", "crates/", "docs/", "src/", "web/", "xtask/"];

/// Reports machine-specific paths and crate registries other than crates.io.
pub(super) fn check_machine_paths(file: &File) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, line) in file.text.lines().enumerate() {
        if MACHINE_PATHS.iter().any(|path| names(line, path)) {
            let advice =
                "machine-specific path: use a path relative to the repository, or a variable";
            findings.push(file.finding(index + 1, advice));
        }
        let registry = line.contains("registry+") && file.path.ends_with("Cargo.lock");
        if registry && !line.contains(REGISTRY) {
            let advice = "another registry: generate the lock file against crates.io";
            findings.push(file.finding(index + 1, advice));
        }
        if file.path.starts_with(".cargo/") && line.trim_start().starts_with("[source") {
            let advice = "another registry: keep mirrors in the configuration of the machine";
            findings.push(file.finding(index + 1, advice));
        }
    }
    findings
}

/// Whether `line` contains a path that starts with `path`; a match inside a path is ignored.
fn names(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(at, _)| {
        let before = line[..at].chars().last();
        !before.is_some_and(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '/' | '>'))
    })
}

/// Reports links and backquoted paths that point to missing files.
pub(super) fn check_links(file: &File, paths: &[String]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut in_code = false;
    for (index, line) in file.text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
            continue;
        }
        if in_code {
            continue;
        }
        for target in links(line) {
            let target = target.split('#').next().unwrap_or_default();
            let elsewhere = target.contains("://") || target.starts_with("mailto:");
            if target.is_empty() || elsewhere {
                continue;
            }
            if !exists(&resolve(&file.path, target), paths) {
                let advice = format!("link to `{target}`, which does not exist: fix or remove it");
                findings.push(file.finding(index + 1, advice));
            }
        }
        for named in line.split('`').skip(1).step_by(2) {
            if is_path(named) && !exists(named.trim_end_matches('/'), paths) {
                let advice = format!("`{named}` does not exist: update the path");
                findings.push(file.finding(index + 1, advice));
            }
        }
    }
    findings
}

/// Returns the targets of the Markdown links `[text](target)` in a line.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| {
        let target = rest.split(')').next()?;
        // Drop the optional title after the target.
        target.split_whitespace().next()
    })
}

/// Whether `text` is a repository path without patterns or placeholders.
fn is_path(text: &str) -> bool {
    TREES.iter().any(|tree| text.starts_with(tree))
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
        && text.contains('.')
}

/// Resolves the link `target` relative to the document `from`.
fn resolve(from: &str, target: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    if target.starts_with('/') {
        parts.clear();
    }
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

fn exists(path: &str, paths: &[String]) -> bool {
    let folder = format!("{path}/");
    path.is_empty() || paths.iter().any(|known| known == path || known.starts_with(&folder))
}

/// Checks that every proto file has a header and is compiled.
pub(super) fn check_protos(files: &[File]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let codegen = files.iter().find(|file| file.path == "xtask/src/codegen.rs");
    for file in files.iter().filter(|file| file.path.ends_with(".proto")) {
        if !file.text.starts_with("//") {
            let advice = "no header: begin with `//` and which of etcd's packages this describes";
            findings.push(file.finding(1, advice));
        }
        let name = file.path.rsplit('/').next().unwrap_or_default();
        if codegen.is_some_and(|codegen| !codegen.text.contains(&format!("\"{name}\""))) {
            let advice = "not compiled: name it in xtask/src/codegen.rs, or remove it";
            findings.push(file.finding(1, advice));
        }
    }
    findings
}
