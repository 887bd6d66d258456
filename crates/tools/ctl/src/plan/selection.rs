//! The keys that an export or a plan is about.
//!
//! *Invariants.* A key is selected if it has the prefix, and if there are selectors, matches at
//! least one of them. No selector is empty, so an unset variable never selects every key.

use std::cell::RefCell;

use bytes::Bytes;
use cli::command::Call;
use cli::failure::{Outcome, bad_args};
use cli::flag::Flag;
use explore::Span;
use keyspace::Pattern;
use proto::quorate::v1::FindRequest;

use crate::explore::{argument, text};

/// The prefix of an undo.
pub const PREFIX: Flag = Flag::texts("prefix", "Put back the keys that start with this text");
pub(crate) const ONLY_PREFIX: Flag =
    Flag::texts("only-prefix", "Select the keys that start with this text; repeatable");
pub(crate) const ONLY_KEY: Flag = Flag::texts("only-key", "Select this key; repeatable");
pub(crate) const MATCH: Flag =
    Flag::texts("match", "Select the keys that match this regular expression; repeatable");

/// How a selector compares its text with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    Prefix,
    Key,
    Match,
}

impl By {
    /// Each kind, with its flag and its field in an export.
    pub(crate) const ALL: [(By, &str, &str); 3] = [
        (By::Prefix, ONLY_PREFIX.name, "prefix"),
        (By::Key, ONLY_KEY.name, "key"),
        (By::Match, MATCH.name, "match"),
    ];
}

/// A prefix, and the selectors that narrow it.
#[derive(Default)]
pub struct Selection {
    pub(crate) prefix: Bytes,
    pub(crate) selectors: Vec<(By, Bytes)>,
    patterns: RefCell<Vec<Pattern>>,
}

impl Selection {
    /// The error is a reason without the name of a flag or a file.
    pub(crate) fn new(prefix: Bytes, selectors: Vec<(By, Bytes)>) -> Result<Selection, String> {
        let mut patterns = Vec::new();
        for (by, selector) in &selectors {
            if selector.is_empty() {
                return Err("a selected prefix, key or pattern is empty".to_owned());
            } else if *by == By::Match {
                let pattern = selector.clone();
                let request = FindRequest { pattern, is_regex: true, ..FindRequest::default() };
                patterns.push(Pattern::new(&request).map_err(|error| error.to_string())?);
            } else if !selector.starts_with(&prefix) {
                let (selector, prefix) = (text::word(selector), text::word(&prefix));
                return Err(format!("{selector} does not start with the prefix {prefix}"));
            }
        }
        Ok(Selection { prefix, selectors, patterns: RefCell::new(patterns) })
    }

    /// Narrows `prefix` by the flags of `call`.
    pub(crate) fn of(call: &Call, prefix: Bytes) -> Outcome<Selection> {
        let mut selectors = Vec::new();
        for (by, flag, _) in By::ALL {
            for typed in call.values.texts(flag) {
                selectors.push((by, argument(call, typed.as_bytes())?));
            }
        }
        let advice = "check --only-prefix, --only-key and --match";
        Selection::new(prefix, selectors).map_err(|reason| bad_args(format!("{reason}; {advice}")))
    }

    /// The selection of an undo, which has the flag [`PREFIX`] and must not be about all keys.
    pub fn for_undo(call: &Call) -> Outcome<Selection> {
        let prefix = match call.values.texts(PREFIX.name) {
            [] => Bytes::new(),
            [prefix] => argument(call, prefix.as_bytes())?,
            _ => return Err(bad_args("--prefix is given twice; repeat --only-prefix instead")),
        };
        let selection = Selection::of(call, prefix)?;
        if selection.prefix.is_empty() && selection.needs_entire_prefix() {
            return Err(bad_args(
                "--prefix must name a subtree, unless --only-prefix and --only-key name all that \
                 is put back; to put back everything, restore a backup",
            ));
        }
        Ok(selection)
    }

    /// Whether `key` is selected.
    pub fn contains(&self, key: &[u8]) -> Outcome<bool> {
        if !key.starts_with(&self.prefix) {
            return Ok(false);
        }
        for pattern in self.patterns.borrow_mut().iter_mut() {
            if pattern.find(key, &[]).map_err(bad_args)?.is_some() {
                return Ok(true);
            }
        }
        let is_named = |(by, text): &(By, Bytes)| match by {
            By::Prefix => key.starts_with(text),
            By::Key => key == text,
            By::Match => false,
        };
        Ok(self.selectors.is_empty() || self.selectors.iter().any(is_named))
    }

    /// The ranges that hold all selected keys, in order and without overlaps.
    pub fn spans(&self) -> Vec<Span> {
        if self.needs_entire_prefix() {
            return vec![Span::prefix(&self.prefix)];
        }
        let span = |(by, text): &(By, Bytes)| match by {
            By::Key => Span::key(text),
            _ => Span::prefix(text),
        };
        Span::merge(self.selectors.iter().map(span).collect())
    }

    fn needs_entire_prefix(&self) -> bool {
        self.selectors.is_empty() || !self.patterns.borrow().is_empty()
    }
}
