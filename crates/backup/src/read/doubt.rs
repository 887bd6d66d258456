//! Finds out whether writes that the backup places after a requested time may have come before it.
//!
//! *Invariants.* Entries are committed in order. So the first entry that is known to be later than
//! the requested time ends the search.

use base::{LogIndex, Revision};

use super::Archive;
use super::error::RestoreError;
use super::replay::{Batch, Replay};
use crate::timeline::Timeline;

/// A span in which writes happened at unknown times. The restored state has none of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Doubt {
    /// The start of the span, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// The end of the span.
    pub until_ms: u64,
    /// The highest revision that the cluster may have had at the requested time.
    pub last_revision: Revision,
}

impl Archive {
    /// The doubt about a `replay` that has ended at the time `wanted_ms`, if there is any.
    pub(super) fn doubt(
        &self,
        timeline: &Timeline,
        replay: &Replay,
        wanted_ms: u64,
    ) -> Result<Option<Doubt>, RestoreError> {
        let mut doubt =
            Doubt { from_ms: replay.time_ms, until_ms: wanted_ms, last_revision: replay.revision };
        if let Some(next) = replay.next_batch {
            let Some(earliest_ms) = next.earliest_ms.filter(|it| *it <= wanted_ms) else {
                return Ok(None);
            };
            doubt.from_ms = doubt.from_ms.max(earliest_ms);
        }
        self.extend(&mut doubt, timeline, replay.tracker.index(), wanted_ms)?;
        Ok((doubt.last_revision > replay.revision).then_some(doubt))
    }

    /// Extends `doubt` over the entries after `index` that may be as old as `wanted_ms`.
    fn extend(
        &self,
        doubt: &mut Doubt,
        timeline: &Timeline,
        mut index: LogIndex,
        wanted_ms: u64,
    ) -> Result<(), RestoreError> {
        let mut include = |revision, time_ms| {
            doubt.last_revision = doubt.last_revision.max(revision);
            doubt.until_ms = doubt.until_ms.max(time_ms);
        };
        loop {
            let next = timeline.segments.iter().filter(|it| it.parts.continues(index));
            let Some(segment) = next.max_by_key(|it| it.parts.to.index) else {
                // Nothing is known about the times in a gap.
                let later = timeline.ends().filter(|end| end.at.index > index);
                if let Some(end) = later.min_by_key(|end| end.at.index) {
                    include(end.revision, end.time_ms);
                }
                return Ok(());
            };
            let mut decoder = match self.segment(timeline.id, segment) {
                Ok(decoder) => Some(decoder),
                Err(error) if error.is_about_one_object() => None,
                Err(error) => return Err(error),
            };
            let mut batch = Batch::default();
            while let Some(Ok(Some(record))) = decoder.as_mut().map(|it| it.next()) {
                if batch.take(record).is_some_and(|entry| entry.index() > index.get()) {
                    if batch.earliest_ms.is_none_or(|earliest_ms| earliest_ms > wanted_ms) {
                        return Ok(());
                    }
                    include(batch.revision, batch.time_ms);
                }
            }
            // This also covers the entries that could not be read.
            include(segment.parts.revision, segment.parts.time_ms);
            index = segment.parts.to.index;
        }
    }
}
