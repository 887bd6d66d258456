//! The seed and the size of a run, and how they fill in the commands of a proof.
//!
//! | in a command | meaning |
//! |---|---|
//! | `SEED` | the seed |
//! | `200/4` | 200 at full size, and at least 4 in a smaller run |
//! | `SEED+200/4` | a range of that many seeds |
//! | `QQQ,QQE/QQE` | the second part in a trial, and otherwise the first |

use anyhow::{Context, Result};

const USAGE: &str =
    "usage: cargo xtask prove [NAME [SEED] [--small | --percent N] [--built] [--dist]]";
const SEED_RANGE: &str = "SEED+";

/// The command line after the name of the proof.
pub(super) struct Options {
    seed: u64,
    /// The size relative to a full run; 0 in a trial.
    percent: u32,
    /// Whether the binary under test exists already.
    pub(super) is_built: bool,
    /// Whether the published binary is tested, also where the proof would take that of `release`.
    pub(super) is_dist: bool,
}

impl Options {
    pub(super) fn parse(words: &[&str]) -> Result<Options> {
        let mut options = Options { seed: 1, percent: 100, is_built: false, is_dist: false };
        let mut words = words.iter();
        while let Some(&word) = words.next() {
            match word {
                "--built" => options.is_built = true,
                "--dist" => options.is_dist = true,
                "--small" => options.percent = 0,
                "--percent" => {
                    options.percent = words.next().and_then(|it| it.parse().ok()).context(USAGE)?;
                }
                seed => options.seed = seed.parse().ok().context(USAGE)?,
            }
        }
        Ok(options)
    }

    pub(super) fn is_trial(&self) -> bool {
        self.percent == 0
    }

    /// The size in this run, if the text is a pair of numbers.
    pub(super) fn number(&self, text: &str) -> Option<u64> {
        let (full, least) = text.trim_start_matches(SEED_RANGE).split_once('/')?;
        let scaled = (full.parse::<u64>().ok()? * u64::from(self.percent)).div_ceil(100);
        Some(scaled.max(least.parse().ok()?))
    }

    /// Fills in an argument. Paths and patterns stay as they are.
    pub(super) fn argument(&self, word: &str) -> String {
        let is_sized = word.trim_start_matches(SEED_RANGE).starts_with(char::is_numeric);
        if is_sized { self.setting(word) } else { word.to_owned() }
    }

    /// Fills in the value of a variable.
    pub(super) fn setting(&self, value: &str) -> String {
        match (self.number(value), value.split_once('/')) {
            (Some(count), _) if value.starts_with(SEED_RANGE) => {
                format!("{}..{}", self.seed, self.seed.saturating_add(count))
            }
            (Some(number), _) => number.to_string(),
            _ if value == "SEED" => self.seed.to_string(),
            // Such a slash belongs to a path.
            (None, None | Some(("" | "." | "..", _))) => value.to_owned(),
            (None, Some((full, trial))) => if self.is_trial() { trial } else { full }.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_follow_the_seed_and_the_size() {
        for (flags, value, expected) in [
            ("7", "SEED", "7"),
            ("7", "200/4", "200"),
            ("--small", "200/4", "4"),
            ("--percent 10", "200/4", "20"),
            ("--percent 1", "200/4", "4"),
            ("5000 --percent 50", "SEED+200/4", "5000..5100"),
            ("--percent 10", "QQQ,QQE/QQE", "QQQ,QQE"),
            ("--small", "QQQ,QQE/QQE", "QQE"),
            ("--small", "../a/b", "../a/b"),
            ("--small", "/a/b", "/a/b"),
        ] {
            let options = Options::parse(&Vec::from_iter(flags.split(' '))).unwrap();
            assert_eq!(options.setting(value), expected, "{flags}");
            assert_eq!(options.argument("scripts/a.sh"), "scripts/a.sh");
        }
    }

    #[test]
    fn a_wrong_command_line_gets_the_usage() {
        for words in [&["--percent"][..], &["--percent", "half"], &["--quick"]] {
            assert_eq!(Options::parse(words).err().unwrap().to_string(), USAGE);
        }
    }
}
