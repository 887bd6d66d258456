//! Rejects vague words in Rust identifiers where etcd, raft, databases or Rust have a standard
//! term.
//!
//! *Invariants.* Only identifiers are checked, including those in tests; strings and comments are
//! not. Each name is reported once per file, at its first occurrence.

use std::collections::BTreeSet;

use super::source::Line;
use super::{File, Finding};

/// The banned words, each with suggested replacements.
const WORDS: [(&[&str], &str); 11] = [
    (
        &["tell", "tells", "told"],
        "`notify`, `report`, `log`, `send`, `pass`; in a test `expected`, `message`, `line`",
    ),
    (&["say", "says", "said"], "`report`, `log`, `print`, `respond`"),
    (&["hear", "hears", "heard"], "`received`, `read`"),
    (&["inlet", "outlet"], "`queue`, `sender`, `writer`, `reader`, `buffer`"),
    (&["duties", "ground"], "`state`, `tasks`, `ready`, `proposals`"),
    (&["lane", "lanes"], "`queue` of effects, `executor` of a runtime"),
    (&["door", "doors", "knock"], "`port`, `listener`, `connect`"),
    (&["whole"], "`complete`, `full`, `entire`, `all`"),
    (&["kept"], "`retained`, `stored`, `cached`, `held_back`, `history`"),
    (&["nobody", "somebody", "whoever"], "`client`, `caller`, `user`, `member`, `none`, `any`"),
    (&["thing", "things"], "the term for what it is: `entry`, `value`, `file`, `item`"),
];

/// Checks the names of a Rust file.
pub(super) fn check(file: &File, lines: &[Line]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut reported = BTreeSet::new();
    for (index, line) in lines.iter().enumerate() {
        for name in names(&line.code) {
            let Some(instead) = parts(name).iter().find_map(|part| instead_of(part)) else {
                continue;
            };
            if reported.insert(name) {
                let advice = format!("the name `{name}`: use a precise term: {instead}");
                findings.push(file.finding(index + 1, advice));
            }
        }
    }
    findings
}

fn instead_of(part: &str) -> Option<&'static str> {
    let part = part.to_lowercase();
    WORDS.iter().find(|(words, _)| words.contains(&part.as_str())).map(|(_, instead)| *instead)
}

/// Returns the identifiers and keywords in `code`.
fn names(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|name| !name.is_empty())
}

/// The words of a name: `is_HTTPLane2` has `is`, `HTTP`, `Lane` and `2`.
pub(crate) fn parts(name: &str) -> Vec<&str> {
    let chars: Vec<(usize, char)> = name.char_indices().collect();
    let mut parts = Vec::new();
    let mut start = 0;
    for (index, &(at, c)) in chars.iter().enumerate().skip(1) {
        let before = chars[index - 1].1;
        let next_is_lower = chars.get(index + 1).is_some_and(|(_, next)| next.is_lowercase());
        let begins = c == '_'
            || before == '_'
            || c.is_numeric() != before.is_numeric()
            || c.is_uppercase() && (before.is_lowercase() || next_is_lower);
        if begins {
            parts.push(&name[start..at]);
            start = at;
        }
    }
    parts.push(&name[start..]);
    parts.retain(|part| *part != "_");
    parts
}

#[cfg(test)]
mod tests {
    use super::parts;
    use crate::tidy::tests::expect;

    #[test]
    fn names_have_parts() {
        for (name, expected) in [
            ("told", vec!["told"]),
            ("_is_told__", vec!["is", "told"]),
            ("EffectLane", vec!["Effect", "Lane"]),
            ("HTTPLane2x", vec!["HTTP", "Lane", "2", "x"]),
            ("LANES_MAX", vec!["LANES", "MAX"]),
        ] {
            assert_eq!(parts(name), expected, "{name}");
        }
    }

    #[test]
    fn words_in_names() {
        let text = "//! Purpose.\nstruct EffectLane;\nconst DOORS: u8 = 1;\n\
                    fn f(is_told: bool) {\n    g(is_told);\n}\n\
                    #[cfg(test)]\nmod tests {\n    fn nobody_waits() {}\n}\n";
        expect(
            "crates/tools/cli/src/a.rs",
            text,
            &[
                "a.rs:2: the name `EffectLane`: use a precise term: `queue`",
                "a.rs:3: the name `DOORS`",
                "a.rs:4: the name `is_told`",
                "a.rs:9: the name `nobody_waits`",
            ],
        );
    }

    #[test]
    fn strings_comments_and_longer_words_pass() {
        let text = "//! The whole.\n/// Nobody is told.\nfn background(nothing: u8) {\n    \
                    log(\"kept by \\\n    somebody\", nothing); // said\n}\n";
        expect("crates/tools/cli/src/a.rs", text, &[]);
        expect("crates/tools/cli/src/generated/a.rs", "struct Lane;\n", &[]);
    }
}
