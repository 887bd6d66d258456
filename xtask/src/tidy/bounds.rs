//! Checks that the page of bounds lists every bound of the serving crates, that each bound is used,
//! and that the tests which the page names exist.
//!
//! *Absent.* Whether a test really reaches its bound. That is a matter for review.

use std::collections::BTreeMap;

use super::{File, Finding, source};

const PAGE: &str = "docs/internals/bounds.md";

/// Every constant and public field in these files is a bound.
const LIMITS: [&str; 2] = ["base/limits.rs", "server/settings/capacities.rs"];

/// Below these paths, a constant is a bound if its name has `_MAX` and it is not a duration.
const SCOPE: [&str; 17] = [
    "raft/",
    "node/",
    "worker/",
    "member/",
    "peer/",
    "net/",
    "http2/",
    "grpc/",
    "logging/",
    "telemetry/",
    "process/",
    "proxies/",
    "server/",
    "store/auth/",
    "store/lease/",
    "store/v2/",
    "store/watch/",
];

pub(super) fn check(files: &[File]) -> Vec<Finding> {
    // A missing page is reported as a broken link.
    let Some(page) = files.iter().find(|file| file.path == PAGE) else { return Vec::new() };
    let mut unlisted = bounds(files);
    let mut findings = Vec::new();
    for ((_, name), (file, line)) in &unlisted {
        // The compiler does not report unused constants that are public.
        let mentions =
            files.iter().filter(|it| short_path(it).is_some()).flat_map(|it| it.text.matches(name));
        if file.text.contains(&format!("pub const {name}:")) && mentions.count() < 2 {
            findings.push(file.finding(*line, format!("`{name}` is not used: remove it")));
        }
    }
    for (line, row) in (1..)
        .zip(page.text.lines())
        .filter(|(_, row)| row.starts_with("| ") && row.contains(".rs`"))
    {
        let cells: Vec<_> = row.trim_matches('|').split('|').collect();
        let mut path = "";
        for name in quoted(cells[0]) {
            if name.ends_with(".rs") {
                path = name;
            } else if unlisted.remove(&(path.to_owned(), name.to_owned())).is_none() {
                let advice = format!("`{name}` is no bound of `{path}`, or is repeated: remove it");
                findings.push(page.finding(line, advice));
            }
        }
        let Some(tests) = cells.get(2) else { continue };
        if quoted(tests).next().is_none() {
            findings.push(page.finding(line, "no test: name one"));
        }
        for test in quoted(tests).filter(|test| !has_test(files, test)) {
            findings.push(page.finding(line, format!("no test `{test}`: correct the name")));
        }
    }
    for ((_, name), (file, line)) in unlisted {
        findings.push(file.finding(line, format!("the bound `{name}`: add it to {PAGE}")));
    }
    findings
}

/// The path of a product source file from its crate on, without `src/`, as the page writes it.
fn short_path(file: &File) -> Option<String> {
    let (folder, rest) = file.path.strip_prefix("crates/")?.split_once("/src/")?;
    let name = folder.rsplit('/').next()?;
    let is_product = rest.ends_with(".rs") && !rest.contains("tests") && !rest.ends_with("fuzz.rs");
    is_product.then(|| format!("{name}/{rest}"))
}

/// The file and line of each bound, by short path and name.
fn bounds(files: &[File]) -> BTreeMap<(String, String), (&File, usize)> {
    let is_in_scope = |path: &String| SCOPE.iter().chain(&LIMITS).any(|it| path.starts_with(it));
    let mut bounds = BTreeMap::new();
    for file in files {
        let Some(path) = short_path(file).filter(is_in_scope) else { continue };
        let has_only_bounds = LIMITS.contains(&path.as_str());
        for (number, line) in (1..).zip(source::lines(&file.text)).filter(|(_, it)| !it.is_test) {
            let field = line.code.split_once(" pub ").filter(|_| has_only_bounds);
            if let Some((_, declared)) = line.code.split_once("const ").or(field)
                && let Some((name, kind)) = declared.split_once(": ")
                && (has_only_bounds || name.contains("_MAX") && !kind.starts_with("Duration"))
            {
                bounds.insert((path.clone(), name.to_owned()), (file, number));
            }
        }
    }
    bounds
}

fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// Whether a Rust test, a Go test, a golden script or a scenario of the simulator has this name.
fn has_test(files: &[File], name: &str) -> bool {
    let (rust, go) = (format!("fn {name}()"), format!("func {name}(t *testing.T)"));
    let script = format!("/testscripts/{name}");
    let scenario = format!("name: {name:?}");
    files.iter().any(|File { path, text }| {
        path.ends_with(&script)
            || path.starts_with("crates/testing/sim/") && text.contains(&scenario)
            || path.ends_with(".rs") && text.contains(&rust)
            || path.ends_with("_test.go") && text.contains(&go)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_rows_and_tests_must_agree() {
        let code = "const A_MAX: u8 = 1;\npub const B_MAX: u8 = 1;\nconst C_MAX: Duration = D;\n\
                    #[test]\nfn full() { const D_MAX: u8 = 1; }\n";
        let page = "| `net/a.rs` `A_MAX` | waits | `full`, `gone` |\n\
                    | `net/b.rs` `B_MAX` | waits | |\n";
        let files = [("crates/serving/net/src/a.rs", code), (PAGE, page)]
            .map(|(path, text)| File { path: path.to_owned(), text: text.to_owned() });
        let found = check(&files);
        let expected = [
            "a.rs:2: `B_MAX` is not used",
            "md:1: no test `gone`",
            "md:2: `B_MAX` is no bound of `net/b.rs`",
            "md:2: no test:",
            "a.rs:2: the bound `B_MAX`",
        ];
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.to_string().contains(expected), "{found}");
        }
    }
}
