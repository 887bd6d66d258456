//! Uses the log of a timeline without a base, on a database that comes from elsewhere.

use base::{LogIndex, Revision};

use super::error::RestoreError;
use super::replay::Batch;
use super::restore::Plan;
use super::{Archive, OnProgress, Restored, Scratch, Target};
use crate::bucket::Object;
use crate::name::{Base, Position, Segment, TimelineId, Tracker};
use crate::segment::Decoder;
use crate::timeline::{Listed, Timeline};

impl Archive {
    /// The position after entry `index`, according to an intact segment that has the next entry.
    /// `None` if no segment has that entry.
    pub fn position_at(
        &self,
        timeline: &Timeline,
        index: LogIndex,
    ) -> Result<Option<Position>, RestoreError> {
        let mut result = Ok(None);
        for segment in timeline.segments.iter().filter(|it| it.parts.continues(index)) {
            result = self.seek(timeline.id, segment, index).map(|(position, ..)| Some(position));
            if !result.as_ref().is_err_and(RestoreError::is_about_one_object) {
                break;
            }
        }
        result
    }

    /// Reads a segment up to `index`. Returns the position there, and the state to read on with.
    pub(super) fn seek(
        &self,
        timeline: TimelineId,
        segment: &Listed<Segment>,
        index: LogIndex,
    ) -> Result<(Position, Decoder, Batch), RestoreError> {
        let (mut decoder, mut batch) = (self.segment(timeline, segment)?, Batch::default());
        let mut tracker = Tracker::at(segment.parts.from);
        let damaged = |what| RestoreError::damaged(&segment.object.name, what);
        while tracker.index() < index
            && let Some(record) = decoder.next().map_err(damaged)?
        {
            batch.take(record).into_iter().for_each(|entry| tracker.advance(entry));
        }
        Ok((tracker.position(), decoder, batch))
    }

    /// Like [`Self::restore`], but starts from the database that is already in the scratch file,
    /// whose position and revision are `start`.
    pub fn resume(
        &self,
        timeline: &Timeline,
        start: (Position, Revision),
        target: Target,
        scratch: Scratch<'_>,
        progress: OnProgress<'_>,
    ) -> Result<Restored, RestoreError> {
        let (at, revision) = start;
        let parts = Base { at, revision, time_ms: 0, is_encrypted: false };
        let object =
            Object { name: "the local state".to_owned(), size: 0, modified_ms: Default::default() };
        let base = &Listed { parts, object };
        let (target, _) = self.resolve(timeline, target)?;
        let plan = Plan { timeline, base, is_local: true, target, hashes: Vec::new() };
        Ok(self.restore_from(plan, scratch, progress)?.0)
    }
}
