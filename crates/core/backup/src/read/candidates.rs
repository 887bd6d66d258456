//! Decides which states the cluster may have had at a time, from the time bounds of its entries.
//!
//! ```text
//!  ... certainly before | undecided or contradictory | certainly after ...
//!                     first ────── candidates ───── last
//! ```
//!
//! *Invariants.* Entries are committed in the order of the log. If two bounds contradict that
//! order, one clock was wrong, and neither bound counts.

use std::fmt;

use base::mutant::{Mutant, is_on};
use base::{LogIndex, Revision};

use super::error::RestoreError;
use crate::TOLERANCE_MS;
use crate::timeline::Timeline;

/// The number of crossings that a refusal lists.
const CROSSINGS_MAX: usize = 8;

/// The entries after the previous span, up to `index`, and what is known about their times.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Span {
    pub(super) index: LogIndex,
    pub(super) revision: Revision,
    /// No entry was committed before this time, which is 0 if unknown.
    pub(super) earliest_ms: u64,
    /// All entries were committed by this time.
    pub(super) latest_ms: u64,
    /// Whether another clock has shown a time before `earliest_ms` when the entries existed.
    pub(super) is_refuted: bool,
    /// Whether the entries are known to change nothing that a restore keeps.
    pub(super) is_inert: bool,
}

/// The states that the cluster may have had at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidates {
    /// The revision and the log index of the oldest state.
    pub first: (Revision, LogIndex),
    /// The same for the newest state.
    pub last: (Revision, LogIndex),
    /// The revisions after which the recorded times pass the requested time.
    pub crossings: Vec<Revision>,
    /// A missing or damaged object among the candidates.
    pub cause: Option<RestoreError>,
}

impl fmt::Display for Candidates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, crossings, cause } = self;
        match cause {
            Some(cause) => write!(f, "{cause}")?,
            None => f.write_str("clocks disagreed, or the uploader was stopped or cut off")?,
        }
        write!(f, "; the cluster may have had any revision from {} to {}", first.0, last.0)?;
        write!(f, " (log index {} to {})", first.1, last.1)?;
        if crossings.iter().any(|revision| *revision != first.0) {
            let crossings: Vec<_> = crossings.iter().map(ToString::to_string).collect();
            write!(f, ", and the recorded times point to {}", crossings.join(" or "))?;
        }
        Ok(())
    }
}

/// The only state that the cluster can have had at a time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found {
    pub(super) span: Span,
    /// Whether no entry is known to be later than that time.
    pub(super) is_latest: bool,
}

/// The first span that is certainly after the time, and the candidates that it leaves.
#[derive(Clone, Copy)]
struct Limit {
    earliest_ms: u64,
    last: Span,
    has_changes: bool,
}

/// Takes the spans of a timeline in the order of the log, in constant memory.
#[derive(Clone, Default)]
pub(super) struct Search {
    pub(super) wanted_ms: u64,
    /// Whether states with the same revision count as one.
    wants_only_keys: bool,
    previous: Option<Span>,
    highest_earliest_ms: u64,
    /// The last span that is certainly before the time.
    before: Option<Span>,
    /// Whether the state has changed since `before`.
    has_changes: bool,
    after: Option<Limit>,
    /// Whether any clock puts an entry before the time.
    may_reach_back: bool,
    crossings: Vec<Revision>,
    cause: Option<RestoreError>,
}

impl Search {
    pub(super) fn new(wanted_ms: u64, wants_only_keys: bool) -> Self {
        Self { wanted_ms, wants_only_keys, ..Self::default() }
    }

    /// The index of the last span.
    pub(super) fn index(&self) -> LogIndex {
        self.previous.unwrap_or_default().index
    }

    /// Whether no span so far is certainly after the time.
    pub(super) const fn is_open(&self) -> bool {
        self.after.is_none()
    }

    /// Records why the times of the next entries are unknown.
    pub(super) fn lacks(&mut self, cause: RestoreError) {
        if self.is_open() {
            self.cause.get_or_insert(cause);
        }
    }

    pub(super) fn push(&mut self, span: Span) {
        let earliest_ms = if span.is_refuted { 0 } else { span.earliest_ms };
        let (is_before, is_after) =
            (span.latest_ms <= self.wanted_ms, earliest_ms > self.wanted_ms);
        let contradicts =
            |earlier_ms: u64| earlier_ms.saturating_sub(span.latest_ms) > TOLERANCE_MS;
        self.after.take_if(|limit| is_before || contradicts(limit.earliest_ms));
        if is_after {
            let (last, has_changes) = (self.previous.unwrap_or_default(), self.has_changes);
            self.after.get_or_insert(Limit { earliest_ms, last, has_changes });
        }
        if !is_before {
            self.note_crossing();
        }
        self.has_changes |= !span.is_inert;
        if is_before && !contradicts(self.highest_earliest_ms) {
            (self.before, self.has_changes, self.cause) = (Some(span), false, None);
            self.crossings.clear();
        }
        self.may_reach_back |= is_before || (self.is_open() && span.earliest_ms != 0);
        self.highest_earliest_ms = self.highest_earliest_ms.max(earliest_ms);
        self.previous = Some(span);
    }

    fn note_crossing(&mut self) {
        let previous = self.previous.filter(|it| it.latest_ms <= self.wanted_ms);
        if self.crossings.len() < CROSSINGS_MAX {
            self.crossings.extend(previous.map(|it| it.revision));
            self.crossings.dedup();
        }
    }

    /// Call this once all spans of `timeline` are pushed. Returns the only state that the cluster
    /// can have had at the wanted time, and fails if the backup has none or allows several.
    pub(super) fn finish(mut self, timeline: &Timeline) -> Result<Found, RestoreError> {
        let mut bases = timeline.bases.iter().map(|base| base.parts);
        let oldest = bases.clone().next().ok_or(RestoreError::NoBase(timeline.id))?;
        self.note_crossing();
        let end = (self.previous.unwrap_or_default(), self.has_changes);
        let (last, has_changes) = self.after.map_or(end, |it| (it.last, it.has_changes));
        // The log that leads to a base may be unreadable, or have got its times later.
        let base = bases.rfind(|it| it.at.index <= last.index && it.time_ms <= self.wanted_ms);
        if (base.is_none() && !self.may_reach_back) || last.index < oldest.at.index {
            return Err(RestoreError::TooEarly(oldest));
        }
        match (self.before, self.cause) {
            (Some(span), _) if !has_changes || is_on(Mutant::RestoreOldestCandidate) => {
                let index = base.map_or(span.index, |base| base.at.index.max(span.index));
                Ok(Found { span: Span { index, ..span }, is_latest: self.after.is_none() })
            }
            (Some(span), None) if self.wants_only_keys && span.revision == last.revision => {
                let span = Span { index: last.index, ..span };
                Ok(Found { span, is_latest: self.after.is_none() })
            }
            // A missing key or permission has a remedy of its own.
            (_, Some(cause)) if !cause.is_damage() => Err(cause),
            (before, cause) => Err(RestoreError::Ambiguous(Box::new(Candidates {
                first: before
                    .map_or((oldest.revision, oldest.at.index), |it| (it.revision, it.index)),
                last: (last.revision, last.index),
                crossings: self.crossings,
                cause,
            }))),
        }
    }
}
