//! Finds the timelines in which a copy or a successor of the cluster has gone on.

use backup::Timeline;

use super::report::Successor;
use crate::backup_source::{Lineage, Source, format_time, last_change_ms};

/// The descendants of `timeline` with writes that a history which ends at `revision` lacks.
pub(super) fn find(
    source: &Source,
    lineage: &Lineage,
    timeline: &Timeline,
    revision: i64,
) -> Vec<Successor> {
    let mut found = Vec::new();
    for other in source.timelines.iter().filter(|it| lineage.descends(it.id, timeline.id)) {
        let Some(parent) = lineage.0.get(&other.id).and_then(|it| it.parent.as_ref()) else {
            continue;
        };
        let (highest, changed_ms) = (other.highest_revision().0, last_change_ms(other));
        // A descendant that has branched off earlier can have newer writes with lower revisions.
        let start = parent.revision.or(other.bases.first().map(|base| base.parts.revision.0));
        let is_newer = start < Some(highest) && changed_ms > last_change_ms(timeline);
        if highest > revision || is_newer {
            found.push(Successor {
                timeline: other.id,
                reason: parent.reason.clone(),
                revision: highest,
                time: format_time(changed_ms),
            });
        }
    }
    found
}
