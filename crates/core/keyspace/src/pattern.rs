//! The pattern of a `FindRequest`. A substring is compiled as a regular expression too, so that
//! both kinds ignore case in the same way.

use std::fmt::Write as _;

use proto::quorate::v1::FindRequest;
use proto::quorate::v1::find_request::Target;
use thiserror::Error;

use crate::search::Search;

/// The longest pattern.
const PATTERN_BYTES_MAX: usize = 16 * 1024;

/// The length of an excerpt, and how much of it precedes the match.
const EXCERPT_BYTES: usize = 160;
const EXCERPT_BYTES_BEFORE: usize = 40;

/// The reasons why a pattern cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PatternError {
    /// The pattern exceeds the length limit.
    #[error("the pattern is longer than {PATTERN_BYTES_MAX} bytes; search for a part of it")]
    TooLong,
    /// The compiled pattern would exceed the memory limit.
    #[error("the regular expression is too large; use smaller repetition counts")]
    TooLarge,
    /// Searching a key or value of this length would take too long.
    #[error(
        "the pattern is too costly for a text of {0} bytes; use smaller repetition counts, and \
         (?-u:\\b) instead of \\b"
    )]
    TooCostly(usize),
    /// The regular expression is not text.
    #[error(r"the regular expression is not UTF-8; write other bytes like (?-u:\xFF)")]
    NotUtf8,
    /// The regular expression has this syntax error.
    #[error("invalid regular expression: {0}")]
    Syntax(String),
}

/// A compiled pattern, and what it is matched against.
#[derive(Debug)]
pub struct Pattern {
    search: Search,
    target: Target,
}

impl Pattern {
    /// Compiles the pattern of a request.
    pub fn new(request: &FindRequest) -> Result<Self, PatternError> {
        if request.pattern.len() > PATTERN_BYTES_MAX {
            return Err(PatternError::TooLong);
        }
        let source = match request.is_regex {
            true => str::from_utf8(&request.pattern).map_err(|_| PatternError::NotUtf8)?.to_owned(),
            false => escape(&request.pattern),
        };
        Ok(Self { search: Search::new(source, request.ignore_case)?, target: request.target() })
    }

    /// Whether the search needs the values.
    pub fn reads_values(&self) -> bool {
        self.target != Target::Keys
    }

    /// Returns `None` if the key does not match. Otherwise returns the excerpt of the value, which
    /// is empty if only the key matches. `value` is ignored unless [`Self::reads_values`].
    pub fn find<'a>(
        &mut self,
        key: &[u8],
        value: &'a [u8],
    ) -> Result<Option<&'a [u8]>, PatternError> {
        if self.reads_values()
            && let Some(start) = self.search.find(value)?
        {
            return Ok(Some(excerpt(value, start)));
        }
        Ok((self.target != Target::Values && self.search.find(key)?.is_some()).then_some(&[]))
    }

    /// An upper bound for the steps that a search of this many bytes takes.
    pub fn steps(&self, bytes: usize) -> usize {
        self.search.steps(bytes)
    }
}

/// A regular expression that matches exactly these bytes.
fn escape(bytes: &[u8]) -> String {
    let mut source = String::new();
    for chunk in bytes.utf8_chunks() {
        source += &regex_syntax::escape(chunk.valid());
        for byte in chunk.invalid() {
            // Writing to a string cannot fail.
            _ = write!(source, r"(?-u:\x{byte:02X})");
        }
    }
    source
}

/// The part of `value` around `position`. No UTF-8 character is cut in two.
fn excerpt(value: &[u8], position: usize) -> &[u8] {
    let boundary = |wanted: usize| {
        let is_boundary = |at: &usize| value.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
        (wanted.saturating_sub(3)..=wanted).rev().find(is_boundary).unwrap_or(wanted)
    };
    let start = boundary(position.saturating_sub(EXCERPT_BYTES_BEFORE));
    &value[start..boundary(value.len().min(start + EXCERPT_BYTES))]
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn request(pattern: &[u8], target: Target) -> FindRequest {
        let pattern = Bytes::copy_from_slice(pattern);
        FindRequest { pattern, target: target.into(), ..FindRequest::default() }
    }

    #[test]
    fn a_substring_matches_only_its_own_bytes() {
        let mut pattern = Pattern::new(&request(b"a.\xff(", Target::Keys)).unwrap();
        assert!(pattern.find(b"xa.\xff(y", b"").unwrap().is_some());
        assert!(pattern.find(b"xab\xff(y", b"a.\xff(").unwrap().is_none());
        let any_case = FindRequest { ignore_case: true, ..request("Ä".as_bytes(), Target::Keys) };
        assert!(Pattern::new(&any_case).unwrap().find("bär".as_bytes(), b"").unwrap().is_some());
    }

    #[test]
    fn the_target_selects_keys_or_values() {
        let find = |target, key, value| {
            Pattern::new(&request(b"x", target))
                .unwrap()
                .find(key, value)
                .unwrap()
                .map(<[u8]>::to_vec)
        };
        assert_eq!(find(Target::Values, b"x", b"v"), None);
        assert_eq!(find(Target::Values, b"k", b"axb"), Some(b"axb".to_vec()));
        assert_eq!(find(Target::KeysAndValues, b"x", b"v"), Some(Vec::new()));
    }

    #[test]
    fn an_excerpt_is_short_and_cuts_no_character() {
        let value = format!("{0}needle{0}", "€".repeat(100));
        let mut pattern = Pattern::new(&request(b"needle", Target::Values)).unwrap();
        let excerpt =
            str::from_utf8(pattern.find(b"k", value.as_bytes()).unwrap().unwrap()).unwrap();
        assert!(excerpt.contains("€needle€") && excerpt.len() <= EXCERPT_BYTES, "{excerpt}");
    }

    #[test]
    fn a_bad_pattern_is_explained_in_one_line() {
        let error = |pattern: &[u8]| {
            Pattern::new(&FindRequest { is_regex: true, ..request(pattern, Target::Keys) }).err()
        };
        assert_eq!(error(b"a("), Some(PatternError::Syntax("unclosed group".to_owned())));
        assert_eq!(error(b"\xff"), Some(PatternError::NotUtf8));
        assert_eq!(error(br"(\w{999}){999}"), Some(PatternError::TooLarge));
        assert_eq!(error(&[b'a'; PATTERN_BYTES_MAX + 1]), Some(PatternError::TooLong));
    }
}
