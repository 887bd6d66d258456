//! The table with the latest run of each proof.

use std::path::Path;

use anyhow::{Context, Result};

/// The page that contains the table.
pub(crate) const PAGE: &str = "docs/internals/evidence.md";

const HEADING: &str = "| `cargo xtask prove …` | size | result | commit |\n|---|---|---|---|\n";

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
        let (before, rest) = page
            .split_once(HEADING)
            .with_context(|| format!("{PAGE} has no table; restore its heading: {HEADING:?}"))?;
        let new = self.line();
        let mut rows: Vec<&str> =
            rest.split_inclusive('\n').take_while(|line| line.starts_with('|')).collect();
        let after = &rest[rows.concat().len()..];
        rows.retain(|row| {
            row.trim_start_matches("| `").split([' ', '`']).next() != Some(self.name)
        });
        rows.push(&new);
        rows.sort_unstable();
        Ok([before, HEADING, &rows.concat(), after].concat())
    }

    fn line(&self) -> String {
        let command = [&[self.name], self.flags].concat().join(" ");
        let sizes = if self.sizes.is_empty() { "fixed".to_owned() } else { self.sizes.join(", ") };
        let result = match &self.passed_tests {
            Err(cause) => format!("**failed**: {}", cause.replace(['|', '\n'], " ")),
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
        let page = |row| format!("Before.\n\n{HEADING}{row}\n| `fuzz-sockets` | x |\n\nAfter.\n");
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
}
