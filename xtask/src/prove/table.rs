//! The latest run of each proof: one table for the qualification, and one for the other proofs.

use std::path::Path;

use anyhow::{Context, Result};

use super::qualify;

/// The page that contains the tables.
pub(crate) const PAGE: &str = "docs/internals/evidence.md";

const HEADING: &str = "| `cargo xtask prove …` | size | result | commit |\n|---|---|---|---|\n";
const FAILED: &str = "**failed**";

/// What the page says about a run.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Recorded<'a> {
    pub(super) commit: &'a str,
    pub(super) has_passed: bool,
}

impl<'a> Recorded<'a> {
    /// Finds the run of exactly this command. One with uncommitted changes does not count.
    pub(super) fn find(page: &'a str, command: &str) -> Option<Self> {
        let row = page.lines().find(|row| row.starts_with(&format!("| `{command}` |")))?;
        let (_, commit) = row.strip_suffix("` |")?.rsplit_once('`')?;
        Some(Self { commit, has_passed: !row.contains(FAILED) })
    }
}

/// One run of a proof.
pub(super) struct Row<'a> {
    pub(super) name: &'a str,
    pub(super) flags: &'a [&'a str],
    pub(super) sizes: Vec<String>,
    /// An error says why the run failed.
    pub(super) passed_tests: Result<usize, String>,
    pub(super) commit: String,
}

impl Row<'_> {
    /// Replaces the earlier run of the same proof.
    pub(super) fn write(&self, root: &Path) -> Result<()> {
        let path = root.join(PAGE);
        let page = self.insert_into(&std::fs::read_to_string(&path).context(PAGE)?)?;
        std::fs::write(&path, page).context(PAGE)
    }

    fn insert_into(&self, page: &str) -> Result<String> {
        let (at, _) = (page.match_indices(HEADING).nth(usize::from(!qualify::includes(self.name))))
            .with_context(|| format!("{PAGE} needs two tables with the heading {HEADING:?}"))?;
        let (before, rest) = page.split_at(at + HEADING.len());
        let new = self.line();
        let mut rows: Vec<&str> =
            rest.split_inclusive('\n').take_while(|line| line.starts_with('|')).collect();
        let after = &rest[rows.concat().len()..];
        rows.retain(|row| {
            row.trim_start_matches("| `").split([' ', '`']).next() != Some(self.name)
        });
        rows.push(&new);
        rows.sort_unstable();
        Ok([before, &rows.concat(), after].concat())
    }

    fn line(&self) -> String {
        let command = [&[self.name], self.flags].concat().join(" ");
        // A run may fail before its Go tests have reported their sizes.
        let none = if self.passed_tests.is_ok() { "fixed" } else { "unknown" };
        let sizes = if self.sizes.is_empty() { none.to_owned() } else { self.sizes.join(", ") };
        let result = match &self.passed_tests {
            Err(cause) => format!("{FAILED}: {}", cause.replace(['|', '\n'], " ")),
            Ok(0 | 1) => "passed".to_owned(),
            Ok(tests) => format!("{tests} tests passed"),
        };
        format!("| `{command}` | {sizes} | {result} | {} |\n", self.commit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_run_replaces_only_the_row_of_its_proof() {
        let page = |row| {
            format!("{HEADING}\nBefore.\n\n{HEADING}{row}\n| `fuzz-sockets` | x |\n\nAfter.\n")
        };
        let row = Row {
            name: "fuzz",
            flags: &["7"],
            sizes: vec!["seconds: 3".to_owned()],
            passed_tests: Err("TestA|b".to_owned()),
            commit: "abc".to_owned(),
        };
        assert_eq!(
            row.insert_into(&page("| `fuzz` | fixed | passed | old |")).unwrap(),
            page("| `fuzz 7` | seconds: 3 | **failed**: TestA b | abc |")
        );
        assert!(row.insert_into("No table.").is_err());
        assert!(row.insert_into(include_str!("../../../docs/internals/evidence.md")).is_ok());
    }

    #[test]
    fn a_run_of_the_qualification_is_read_back_from_the_first_table() {
        let write = |passed_tests, commit: &str| {
            let commit = commit.to_owned();
            let row = Row { name: "soak", flags: &["--dist"], sizes: vec![], passed_tests, commit };
            row.insert_into(&format!("{HEADING}\n{HEADING}")).unwrap()
        };
        let (passed, failed) = (write(Ok(2), "`ab`"), write(Err("`a`".to_owned()), "`ab`"));
        assert!(passed.ends_with(HEADING));
        let recorded = |has_passed| Some(Recorded { commit: "ab", has_passed });
        assert_eq!(Recorded::find(&passed, "soak --dist"), recorded(true));
        assert_eq!(Recorded::find(&failed, "soak --dist"), recorded(false));
        assert_eq!(Recorded::find(&passed, "soak"), None);
        assert_eq!(Recorded::find(&write(Ok(2), "`ab` with changes"), "soak --dist"), None);
    }
}
