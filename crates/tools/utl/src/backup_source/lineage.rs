//! Tells which timelines at a location descend from which.

use std::collections::BTreeMap;

use backup::{Descriptor, Parent, RestoreError, Timeline, TimelineId};
use cli::failure::{Outcome, fail};

use super::Source;

/// The readable descriptors of the timelines at a location.
pub struct Lineage(pub BTreeMap<TimelineId, Descriptor>);

impl Lineage {
    /// Reads the descriptors. A timeline in a newer format counts as one of unknown origin.
    pub fn read(source: &Source) -> Outcome<Self> {
        let mut all = BTreeMap::new();
        for timeline in &source.timelines {
            match source.archive.descriptor(timeline) {
                Ok(descriptor) => all.extend(descriptor.map(|it| (timeline.id, it))),
                Err(RestoreError::NewerFormat { .. }) => {}
                Err(error) => return Err(fail(error)),
            }
        }
        Ok(Self(all))
    }

    /// The parent of timeline `id`, the parent of that, and so on, as far as they are known.
    pub fn ancestors(&self, id: TimelineId) -> impl Iterator<Item = &Parent> {
        let parent = |id: TimelineId| self.0.get(&id)?.parent.as_ref();
        // The limit ends a cycle of parents.
        std::iter::successors(parent(id), move |it| parent(it.timeline)).take(self.0.len())
    }

    /// Whether `ancestor` is the parent of timeline `id`, or an ancestor of that parent.
    pub fn descends(&self, id: TimelineId, ancestor: TimelineId) -> bool {
        self.ancestors(id).any(|parent| parent.timeline == ancestor)
    }
}

/// The timeline that has replaced all others: it descends from each or begins above its revisions,
/// and none has changed since.
pub(super) fn current<'a>(all: &'a [Timeline], lineage: &Lineage) -> Option<&'a Timeline> {
    all.iter().find(|timeline| {
        let Some(first) = timeline.bases.first().map(|base| base.parts) else { return false };
        all.iter().filter(|other| other.id != timeline.id).all(|other| {
            other.last_change_ms() < first.time_ms
                && !lineage.descends(other.id, timeline.id)
                && (lineage.descends(timeline.id, other.id)
                    || other.highest_revision() < first.revision)
        })
    })
}
