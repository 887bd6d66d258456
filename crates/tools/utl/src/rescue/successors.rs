//! Finds the timelines in which a copy or a successor of the cluster has gone on.

use backup::Timeline;

use super::report::Successor;
use crate::backup_source::{Lineage, format_time};

/// The possible descendants of `timeline` that may have writes which a history that ends at
/// `revision` lacks.
pub(super) fn find(
    timelines: &[Timeline],
    lineage: &Lineage,
    timeline: &Timeline,
    revision: i64,
) -> Vec<Successor> {
    let mut found = Vec::new();
    for other in timelines.iter().filter(|it| it.id != timeline.id) {
        let Some(parent) = lineage.ancestors(other.id).next() else { continue };
        let (highest, changed_ms) = (other.highest_revision().0, other.last_change_ms());
        let is_descent_proven = lineage.descends(other.id, timeline.id);
        // An ancestor without a descriptor may be a child, unless `timeline` descends from it.
        let may_descend = lineage.ancestors(other.id).last().is_some_and(|oldest| {
            !lineage.0.contains_key(&oldest.timeline)
                && !lineage.descends(timeline.id, oldest.timeline)
        });
        // A descendant that has branched off earlier can have newer writes with lower revisions.
        // The times of two clusters cannot rule that out.
        let bases = other.bases.iter().map(|base| base.parts.revision.0);
        let lowest = bases.chain(other.segments.iter().map(|it| it.parts.revision.0)).min();
        let is_newer = parent.revision.or(lowest) < Some(highest);
        let is_lacking = highest > revision || is_newer;
        let may_be_bumped = matches!(parent.reason.as_str(), "restored" | "rescued");
        if is_lacking && (is_descent_proven || may_descend) {
            found.push(Successor {
                timeline: other.id,
                reason: parent.reason.clone(),
                revision: highest,
                time: format_time(changed_ms),
                is_descent_proven,
                has_writes: !may_be_bumped || lowest < Some(highest),
                has_base: !other.bases.is_empty(),
            });
        }
    }
    found
}
