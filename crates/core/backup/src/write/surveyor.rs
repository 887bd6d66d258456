//! The worker that summarizes the other timelines at the location, so that the member can report
//! those with writes which its cluster lacks.
//!
//! *Invariants.*
//! 1. Only the member that uploads makes surveys. It has compared its log with its timeline, so a
//!    member that lags never reports lost writes.
//! 2. A survey costs one request if the location has no other timeline. Its cost never depends on
//!    the log before the newest base of a timeline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ClusterId, LogIndex, Moment};

use super::state::{Backup, Streaming};
use super::{Failure, Source, tail};
use crate::name::{Segment, TimelineId};
use crate::read::{Archive, RestoreError};
use crate::timeline::{Descriptor, Timeline};
use crate::{history, record};

/// The pause between two turns, most of which do nothing.
const TURN_INTERVAL: Duration = Duration::from_millis(500);

/// The time between two surveys. Beside other timelines it doubles from the first value, because
/// only a second look shows that another cluster still writes.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The limit while a finding needs action, so that an operator soon sees the effect of a remedy.
const INTERVAL_MAX_ALARMED: Duration = Duration::from_secs(30);

/// Keeps the result of [`Backup::history`] current.
pub struct Surveyor {
    backup: Arc<Backup>,
    source: Arc<dyn Source>,
    archive: Archive,
    /// The member's own timeline as it was first seen. This stands in for its first base.
    own: Option<history::Timeline>,
    /// The summary of each other timeline, and the start of its last segment.
    others: BTreeMap<TimelineId, (history::Timeline, LogIndex)>,
    /// A descriptor never changes, so it is requested once, even if the store refuses it.
    descriptors: BTreeMap<TimelineId, Option<Descriptor>>,
    due: Moment,
    interval: Duration,
}

impl Surveyor {
    /// Creates the worker. `archive` needs no secret key.
    pub fn new(backup: Arc<Backup>, source: Arc<dyn Source>, archive: Archive) -> Self {
        let (own, others, descriptors, due) = Default::default();
        Self { backup, source, archive, own, others, descriptors, due, interval: INTERVAL_MIN }
    }

    /// Makes a survey if one is due, and returns the time until the next turn.
    pub fn turn(&mut self) -> Duration {
        let Some(stream) = self.backup.state.lock().streaming else { return TURN_INTERVAL };
        if self.own.is_none_or(|own| own.id != stream.timeline.0) {
            (self.own, self.due, self.interval) = Default::default();
        }
        if self.backup.clock.now() < self.due {
            return TURN_INTERVAL;
        }
        self.interval = self.interval.saturating_mul(2).clamp(INTERVAL_MIN, INTERVAL_MAX);
        // A failure keeps the last result. The other workers report that the store is unusable.
        if let Ok(history) = self.survey(stream) {
            if history.findings().iter().any(|finding| !finding.is_advice) {
                self.interval = self.interval.min(INTERVAL_MAX_ALARMED);
            } else if self.others.is_empty() {
                self.interval = INTERVAL_MAX;
            }
            self.backup.state.lock().history = Some(history);
        }
        self.due = self.backup.clock.now() + self.interval;
        TURN_INTERVAL
    }

    fn survey(&mut self, stream: Streaming) -> Result<history::Archive, Failure> {
        let (id, now_ms) = (stream.timeline, self.backup.clock.unix_ms());
        let seen = *self.own.get_or_insert_with(|| history::Timeline {
            id: id.0,
            first_revision: stream.uploaded.revision,
            began_ms: now_ms,
            ..history::Timeline::default()
        });
        let folders = self.archive.bucket.folders()?;
        let mut ids: Vec<TimelineId> = folders.iter().filter_map(|it| it.parse().ok()).collect();
        ids.retain(|other| *other != id);
        self.others.retain(|other, _| ids.contains(other));
        for other in ids {
            self.refresh(other)?;
        }
        let mut own = if self.others.is_empty() { seen } else { self.describe_own(seen)? };
        let ClusterId(cluster) = self.source.identity().1;
        own.cluster = Some(cluster);
        let uploaded = self.backup.state.lock().streaming.filter(|it| it.timeline == id);
        (own.last_revision, own.changed_ms) =
            (uploaded.unwrap_or(stream).uploaded.revision, now_ms);
        Ok(history::Archive {
            timelines: self.others.values().map(|(summary, _)| *summary).chain([own]).collect(),
            own: Some(id.0),
            listed_ms: now_ms,
            ..history::Archive::default()
        })
    }

    /// Summarizes another timeline, unless it has no new segment.
    fn refresh(&mut self, id: TimelineId) -> Result<(), Failure> {
        let bucket = &*self.archive.bucket;
        if let Some((_, last)) = self.others.get(&id) {
            let (directory, name) = Segment::names_after(id, last.next());
            if bucket.list_after(&directory, &name)?.is_empty() {
                return Ok(());
            }
        }
        let timeline = tail::from_last_base(bucket, id, LogIndex(0))?;
        if timeline.end().is_some() {
            let last = timeline.segments.last().map(|it| it.parts.from.index).unwrap_or_default();
            let summary = timeline.summary(self.descriptor(&timeline)?.as_ref());
            self.others.insert(id, (summary, last));
        }
        Ok(())
    }

    /// The origin and the beginning of the member's own timeline.
    fn describe_own(&mut self, seen: history::Timeline) -> Result<history::Timeline, Failure> {
        let id = TimelineId(seen.id);
        let bases = Timeline::of(id, self.archive.bucket.list(&format!("{id}/base"))?);
        let own = if bases.end().is_some() { bases.summary(None) } else { seen };
        let parent = match self.descriptor(&Timeline { has_descriptor: true, ..bases })? {
            Some(descriptor) => descriptor.parent,
            // A member needs no permission to read. Only the founders of a timeline have this.
            None => record::read(&*self.backup.disk, &self.backup.dir.member())?.parent,
        };
        let parent = parent.filter(|parent| parent.timeline != id);
        Ok(history::Timeline { parent: parent.as_ref().map(Into::into), ..own })
    }

    fn descriptor(&mut self, timeline: &Timeline) -> Result<Option<Descriptor>, RestoreError> {
        if timeline.has_descriptor && !self.descriptors.contains_key(&timeline.id) {
            self.descriptors.insert(timeline.id, self.archive.known_descriptor(timeline)?);
        }
        Ok(self.descriptors.get(&timeline.id).cloned().flatten())
    }
}
