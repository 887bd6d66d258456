//! The policies that flags choose and the core follows.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

/// How much history automatic compaction retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    /// Retain the revisions written within this period.
    Period(Duration),
    /// Retain this number of revisions.
    Revisions(i64),
}

/// How much a member is preferred as the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "search", derive(Hash))]
pub enum Priority {
    /// The member leads only while no other member can.
    Never,
    /// A higher level is preferred. The default is 0.
    Level(i32),
}

impl Default for Priority {
    fn default() -> Self {
        Self::Level(0)
    }
}

impl FromStr for Priority {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        if text == "never" { Ok(Self::Never) } else { text.parse().map(Self::Level) }
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Never => f.write_str("never"),
            Self::Level(level) => level.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priorities_are_parsed_shown_and_ordered() {
        let texts = ["never", "-2147483648", "-1", "0", "7"];
        let parsed = texts.map(|text| text.parse::<Priority>().unwrap());
        assert!(parsed.is_sorted_by(|low, high| low < high));
        assert_eq!(parsed.map(|priority| priority.to_string()), texts);
        for text in ["", "high", "1.5", "2147483648"] {
            assert!(text.parse::<Priority>().is_err(), "{text}");
        }
    }
}
