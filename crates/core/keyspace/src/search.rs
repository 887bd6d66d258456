//! Searches a text with a regular expression, at a bounded cost.
//!
//! A search cannot be interrupted. In the worst case it takes one step for each byte of the text
//! and each position in the pattern, which is minutes for a large repetition count and a large
//! value. Such combinations use only a lazy DFA, which is fast for ordinary patterns and gives up
//! on the others.

use regex_automata::hybrid;
use regex_automata::nfa::thompson;
use regex_automata::{Input, meta, util};
use regex_syntax::hir::{Hir, HirKind};

use crate::PatternError;

/// The limit for each compiled form of a pattern, and for the cache of each automaton.
const COMPILED_BYTES_MAX: usize = 4 << 20;

/// The memory to reserve for a search. Few patterns come near it.
pub const PATTERN_MEMORY_BYTES_MAX: usize = 4 * COMPILED_BYTES_MAX;

/// The most steps of a search that cannot give up. They take about a second.
const STEPS_MAX: usize = 50_000_000;

/// How often the lazy DFA may fill its cache within one text before it gives up.
const CACHE_CLEARS_MAX: usize = 2;

#[derive(Debug)]
pub(crate) struct Search {
    source: String,
    syntax: util::syntax::Config,
    /// The number of positions in the pattern, with all repetitions written out.
    positions: usize,
    complete: meta::Regex,
    /// Built for the first long text.
    bounded: Option<Box<hybrid::regex::Regex>>,
}

impl Search {
    pub(crate) fn new(source: String, ignore_case: bool) -> Result<Self, PatternError> {
        let syntax = util::syntax::Config::new().utf8(false).case_insensitive(ignore_case);
        let hir = util::syntax::parse_with(&source, &syntax).map_err(describe)?;
        let config = meta::Config::new()
            .utf8_empty(false)
            .which_captures(thompson::WhichCaptures::Implicit)
            .nfa_size_limit(Some(COMPILED_BYTES_MAX))
            .hybrid_cache_capacity(COMPILED_BYTES_MAX);
        let built = meta::Builder::new().configure(config).build_from_hir(&hir);
        let complete = built.map_err(|_| PatternError::TooLarge)?;
        Ok(Self { source, syntax, positions: positions(&hir), complete, bounded: None })
    }

    /// An upper bound for the steps that a text of this length takes.
    pub(crate) fn steps(&self, bytes: usize) -> usize {
        self.positions.saturating_mul(bytes)
    }

    /// The start of the first match.
    pub(crate) fn find(&mut self, text: &[u8]) -> Result<Option<usize>, PatternError> {
        if self.steps(text.len()) <= STEPS_MAX {
            return Ok(self.complete.find(text).map(|found| found.start()));
        }
        let too_costly = PatternError::TooCostly(text.len());
        if self.bounded.is_none() {
            self.bounded = self.build_bounded();
        }
        let Some(bounded) = &self.bounded else { return Err(too_costly) };
        let found = bounded.try_search(&mut bounded.create_cache(), &Input::new(text));
        found.map(|found| found.map(|found| found.start())).map_err(|_| too_costly)
    }

    fn build_bounded(&self) -> Option<Box<hybrid::regex::Regex>> {
        let nfa = thompson::Config::new().utf8(false).nfa_size_limit(Some(COMPILED_BYTES_MAX));
        let dfa = hybrid::dfa::Config::new()
            .unicode_word_boundary(true)
            .cache_capacity(COMPILED_BYTES_MAX)
            .minimum_cache_clear_count(Some(CACHE_CLEARS_MAX));
        let mut builder = hybrid::regex::Builder::new();
        builder.syntax(self.syntax).thompson(nfa).dfa(dfa).build(&self.source).ok().map(Box::new)
    }
}

/// The recursion is bounded, because the parser limits the nesting of a pattern.
fn positions(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(capture) => positions(&capture.sub),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1);
            positions(&repetition.sub).saturating_mul(copies as usize)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(positions).fold(0, usize::saturating_add)
        }
    }
}

fn describe(error: regex_syntax::Error) -> PatternError {
    // The library draws the pattern over several lines, and names the cause in the last one.
    let text = error.to_string();
    let cause = text.lines().last().unwrap_or_default();
    PatternError::Syntax(cause.trim_start_matches("error: ").to_owned())
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;

    #[test]
    fn a_long_text_is_searched_unless_the_pattern_is_too_costly() {
        let mut rng = Rng::new(1);
        let mut text: Vec<u8> = (0..1_000_000).map(|_| b'a' + rng.below(2) as u8).collect();
        text.extend([b"\xff", &[b'7'; 64][..]].concat());
        let find = |source: &str| Search::new(source.to_owned(), false).unwrap().find(&text);
        assert_eq!(find("[0-9]{64}"), Ok(Some(1_000_001)));
        assert_eq!(find("[0-9]{65}"), Ok(None));
        assert_eq!(find("[ab]*a[ab]{2000}[cd]"), Err(PatternError::TooCostly(text.len())));
    }
}
