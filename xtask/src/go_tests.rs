//! Finds the packages of `compat/` that contain given tests.
//!
//! `go test -run` succeeds if a name matches nothing, so a renamed test would go unnoticed.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};

/// A test function.
pub(crate) struct Test {
    /// The file, below `compat/`.
    pub(crate) path: String,
    pub(crate) name: String,
    has_build_tag: bool,
}

impl Test {
    /// The test's package, as an argument for `go test`.
    pub(crate) fn package(&self) -> String {
        format!("./{}", self.path.split('/').next().unwrap_or_default())
    }
}

/// Lists the tests that need no build tag.
pub(crate) fn untagged(root: &Path) -> Result<Vec<Test>> {
    Ok(Vec::from_iter(list(root)?.into_iter().filter(|test| !test.has_build_tag)))
}

/// Returns the packages with the tests that `pattern` selects, as arguments for `go test`. The
/// pattern has the form `^TestA$` or `^(TestA|TestPrefix.*)$`, and a subtest filter may follow.
/// Fails if one of its alternatives matches no test. Tests with a build tag count only `with_tags`.
pub(crate) fn packages(root: &Path, pattern: &str, with_tags: bool) -> Result<Vec<String>> {
    let tests = if with_tags { list(root)? } else { untagged(root)? };
    let top_level = pattern.split('/').next().unwrap_or_default();
    let mut packages = BTreeSet::new();
    for wanted in top_level.trim_matches(['^', '(', ')', '$']).split('|') {
        let matches = |name: &str| {
            wanted.strip_suffix(".*").map_or(name == wanted, |prefix| name.starts_with(prefix))
        };
        let found = Vec::from_iter(tests.iter().filter(|test| matches(&test.name)));
        ensure!(!found.is_empty(), "no test in compat/ matches `{wanted}`");
        packages.extend(found.iter().map(|test| test.package()));
    }
    Ok(Vec::from_iter(packages))
}

/// Lists the tests, except for those of release artifacts.
fn list(root: &Path) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for directory in std::fs::read_dir(root.join("compat"))? {
        let directory = directory?;
        let package = directory.file_name().to_string_lossy().into_owned();
        if !directory.path().is_dir()
            || ["chart", "kubelet", "packaging"].contains(&package.as_str())
        {
            continue;
        }
        for file in std::fs::read_dir(directory.path())? {
            let file = file?;
            let path = format!("{package}/{}", file.file_name().to_string_lossy());
            if path.ends_with("_test.go") {
                let source = std::fs::read_to_string(file.path())?;
                let has_build_tag =
                    source.starts_with("//go:build") && !source.starts_with("//go:build linux");
                let functions = source.lines().filter_map(|line| line.strip_prefix("func "));
                let names = functions.filter_map(|rest| rest.split_once("(t *testing.T)"));
                tests.extend(names.map(|(name, _)| Test {
                    path: path.clone(),
                    name: name.to_owned(),
                    has_build_tag,
                }));
            }
        }
    }
    Ok(tests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alternative_must_match_a_test() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let found = packages(&root, "^(TestStress|TestBackup.*)$/subtest", false).unwrap();
        assert_eq!(found, ["./backup", "./stress"]);
        let error = packages(&root, "^(TestStress|TestBackup)$", false).unwrap_err();
        assert_eq!(error.to_string(), "no test in compat/ matches `TestBackup`");
        assert!(packages(&root, "^TestSoak$", false).is_err());
    }
}
