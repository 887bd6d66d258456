//! Checks that the targeted etcd release is named in only one file, and that the Go modules and
//! the example pod use the same release.

use super::{File, Finding, web};

/// The file that names the targeted etcd release.
const HOME: &str = "crates/core/base/src/etcd.rs";

/// The Go module files that select an etcd release, each with the module that it must require.
const GO_MODULES: [(&str, &str); 4] = [
    ("compat/etcd37/go.mod", "go.etcd.io/etcd/server/v3"),
    ("compat/go.mod", "go.etcd.io/etcd/server/v3"),
    ("compat/rivals/go.mod", "go.etcd.io/etcd/client/v3"),
    ("examples/go/go.mod", "go.etcd.io/etcd/client/v3"),
];

/// The static pod whose image tag must be the release, because `kubeadm upgrade` parses it.
const POD: &str = "deploy/kubernetes/etcd.yaml";

/// The files that may name a release: records of history or measurements, and lists of modules.
const HISTORY: [&str; 7] = [
    "CHANGELOG.md",
    "compat/etcd37/go.",
    "compat/rivals/go.",
    "compat/go.",
    "examples/go/go.",
    "docs/internals/performance.md",
    "Cargo.lock",
];

pub(super) fn check(files: &[File]) -> Vec<Finding> {
    let Some(home) = files.iter().find(|file| file.path == HOME) else { return Vec::new() };
    let Some(release) = read(&home.text) else {
        return vec![
            home.finding(1, "no `release!(MAJOR, MINOR, PATCH)`: name the targeted etcd release"),
        ];
    };
    let mut findings = Vec::new();
    for file in files {
        if let Some((_, module)) = GO_MODULES.iter().find(|(path, _)| file.path == *path) {
            let wanted = format!("{module} v{release}");
            if !file.text.lines().any(|line| line.trim() == wanted) {
                findings
                    .push(file.finding(1, format!("require the targeted etcd release, {release}")));
            }
        }
        if file.path == POD {
            let tag = format!("v{release}-quorate.{}", env!("CARGO_PKG_VERSION"));
            if !file.text.contains(&format!("/etcd:{tag}\n")) {
                findings.push(file.finding(1, format!("use the image tag {tag}")));
            }
            continue;
        }
        let is_history = HISTORY.iter().any(|start| file.path.starts_with(start));
        if file.path == HOME || is_history || web::is_tool_output(&file.path) {
            continue;
        }
        for (index, line) in file.text.lines().enumerate() {
            if line.contains(&release) {
                let advice = "hard-coded etcd release: use `base::etcd`, or write only MAJOR.MINOR";
                findings.push(file.finding(index + 1, advice));
            }
        }
    }
    findings
}

/// Extracts the release as `MAJOR.MINOR.PATCH`.
fn read(text: &str) -> Option<String> {
    let numbers =
        text.lines().find_map(|line| line.strip_prefix("release!(")?.strip_suffix(");"))?;
    let numbers: Vec<&str> = numbers.split(',').map(str::trim).collect();
    (numbers.len() == 3).then(|| numbers.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_stands_in_one_place() {
        let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
        let home = || file(HOME, "release!(3, 9, 5);\n");
        for (path, module) in GO_MODULES {
            let requiring = |patch| file(path, &format!("\t{module} v3.9.{patch}\n"));
            assert_eq!(check(&[home(), requiring(5), file("CHANGELOG.md", "3.9.5")]), []);
            let found = check(&[home(), requiring(4), file("a.md", "x\nof 3.9.5\n")]);
            let positions: Vec<_> =
                found.iter().map(|found| (found.file.as_str(), found.line)).collect();
            assert_eq!(positions, [(path, 1), ("a.md", 2)]);
        }
        let current = concat!("v3.9.5-quorate.", env!("CARGO_PKG_VERSION"));
        let pod = |tag| check(&[home(), file(POD, &format!("image: a/etcd:{tag}\n"))]).len();
        assert_eq!([current, "v3.9.5-quorate.0.1.0", "3.9.5-0"].map(pod), [0, 1, 1]);
        assert_eq!(check(&[file(HOME, "")]).len(), 1);
    }
}
