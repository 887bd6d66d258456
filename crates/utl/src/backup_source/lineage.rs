//! Tells which timelines at a location descend from which.

use std::collections::BTreeMap;

use backup::{Descriptor, RestoreError, TimelineId};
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

    /// Whether `ancestor` is the parent of timeline `id`, or an ancestor of that parent.
    pub fn descends(&self, id: TimelineId, ancestor: TimelineId) -> bool {
        let parent = |id: &TimelineId| Some(self.0.get(id)?.parent.as_ref()?.timeline);
        // The limit ends a cycle of parents.
        std::iter::successors(parent(&id), parent).take(self.0.len()).any(|id| id == ancestor)
    }
}
