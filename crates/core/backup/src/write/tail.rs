//! Lists the newest part of a timeline, at a cost that does not depend on its older segments. A
//! store that refuses deletions gains a segment every second.
//!
//! *Invariants.* A partial listing may understate what can be restored, but never overstates it.

use base::LogIndex;

use super::state::Restorable;
use crate::bucket::{Bucket, BucketError, Object};
use crate::name::{Base, Segment, TimelineId};
use crate::timeline::Timeline;

/// Stores list only forwards. So a search starts this many entries early, and multiplies that
/// distance until it finds a segment.
const DISTANCE_MIN: u64 = 64;
const DISTANCE_FACTOR: u64 = 8;

/// Lists the bases, and the log from the last segment that begins at or before `index`.
pub(super) fn from_index(
    bucket: &dyn Bucket,
    id: TimelineId,
    index: LogIndex,
) -> Result<Timeline, BucketError> {
    with_log(bucket, id, bucket.list(&format!("{id}/base"))?, index)
}

/// Lists the bases, the hashes, and the log from the newest base, or from `index` without a base.
pub(super) fn from_last_base(
    bucket: &dyn Bucket,
    id: TimelineId,
    index: LogIndex,
) -> Result<Timeline, BucketError> {
    let mut objects = bucket.list(&format!("{id}/base"))?;
    let last = objects.iter().filter_map(|it| Base::parse(id, &it.name)).max();
    objects.extend(bucket.list(&format!("{id}/hash"))?);
    with_log(bucket, id, objects, last.map_or(index, |base| base.at.index))
}

fn with_log(
    bucket: &dyn Bucket,
    id: TimelineId,
    mut objects: Vec<Object>,
    index: LogIndex,
) -> Result<Timeline, BucketError> {
    let mut distance = DISTANCE_MIN;
    loop {
        let start = LogIndex(index.get().saturating_sub(distance));
        // The descriptor sorts after the log, so this request finds it too.
        let log = bucket.list_after(&id.to_string(), &Segment::names_after(id, start).1)?;
        let mut segments = log.iter().filter_map(|it| Segment::parse(id, &it.name));
        if start.get() == 0 || segments.any(|segment| segment.from.index <= index) {
            objects.extend(log);
            return Ok(Timeline::of(id, objects));
        }
        distance = distance.saturating_mul(DISTANCE_FACTOR);
    }
}

/// The newest entry that a partial listing shows to be restorable. `known` was restorable earlier,
/// and stands in for the log that was not listed.
pub(super) fn restorable(timeline: &Timeline, known: Option<Restorable>) -> Option<Restorable> {
    let (listed, end) = (Restorable::from(timeline.ranges().pop()?), timeline.end()?.at.index);
    let known = known.filter(|known| (listed.index..=end.get()).contains(&known.index));
    let mut newest = known.unwrap_or(listed);
    for segment in timeline.segments.iter().map(|it| it.parts) {
        if segment.continues(LogIndex(newest.index)) {
            let revision = newest.revision.max(segment.revision.get());
            newest = Restorable { index: segment.to.index.get(), revision };
        }
    }
    Some(newest)
}
