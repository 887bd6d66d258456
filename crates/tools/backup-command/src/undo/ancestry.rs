//! Decides whether a moment of a timeline is the past of a running cluster.
//!
//! Cluster IDs repeat, so the revision counts too: a backup has only committed writes, and was
//! listed before the cluster was read, so a cluster is never behind its own timeline. Of several
//! timelines that remain possible, those that have kept up with the cluster are preferred.
//!
//! *Absent.* An unrelated cluster that has the same ID and is ahead of the timeline, which
//! [`witness`](super::witness) recognizes by its keys.

use std::ops::RangeInclusive;

use backup::{TimelineId, history};
use base::ClusterId;

pub(super) const CHECK_FLAGS: &str = "check --endpoints and --backup-from";

/// The state that the user has chosen.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) timeline: TimelineId,
    pub(super) revision: i64,
    /// Whether it was chosen by a time.
    pub(super) is_time: bool,
}

/// A reason to doubt that a state is the cluster's past, followed by the remedy.
pub(super) enum Doubt {
    /// The cluster has nothing to do with the timeline.
    Cluster(String),
    /// The cluster may have left the timeline before that state.
    Fork(String),
}

/// The reason to doubt that `wanted` is the past of a cluster, if there is one. `cluster` has its
/// ID, and its revisions before the wait for the upload and after the last listing.
pub(super) fn judge(
    history: &history::Archive,
    wanted: Wanted,
    (cluster, revisions): (ClusterId, RangeInclusive<i64>),
) -> Option<Doubt> {
    let (id, revision, own) = (wanted.timeline, *revisions.end(), cluster);
    let cluster_of = |id: TimelineId| history.timeline(id.0)?.cluster.map(ClusterId);
    let ends = history.timelines.iter().map(|it| (TimelineId(it.id), it.last_revision));
    let related = ends.filter(|(other, _)| *other == id || history.descends(other.0, id.0));
    let mut possible: Vec<_> = related.filter(|it| cluster_of(it.0) == Some(own)).collect();
    let Some(&(nearest, end)) = possible.iter().min_by_key(|(_, end)| *end) else {
        return Some(Doubt::Cluster(match cluster_of(id) {
            Some(cluster) => format!(
                "timeline {id} is of cluster {cluster}, but this is cluster {own}, which has no \
                 timeline here that descends from it; {CHECK_FLAGS}"
            ),
            None => format!(
                "timeline {id} has no readable timeline.json, so its cluster is unknown; \
                 {CHECK_FLAGS}"
            ),
        }));
    };
    let behind = |ahead: TimelineId, reached: i64| {
        (revision < reached).then(|| {
            Doubt::Cluster(format!(
                "the cluster is only at revision {revision}, but timeline {ahead} has revision \
                 {reached}, so this cluster has another history; {CHECK_FLAGS}"
            ))
        })
    };
    possible.retain(|(_, end)| *end <= revision);
    if possible.iter().any(|(_, end)| revisions.contains(end)) {
        possible.retain(|(_, end)| revisions.contains(end));
    }
    let mut descendants = possible.iter().filter(|(other, _)| *other != id);
    behind(nearest, end)
        .or_else(|| descendants.find_map(|(child, _)| fork(history, *child, wanted)))
        .or_else(|| behind(id, wanted.revision))
}

/// The doubt about `wanted` if the cluster writes to `child`, a descendant of that timeline.
fn fork(history: &history::Archive, child: TimelineId, wanted: Wanted) -> Option<Doubt> {
    let Wanted { timeline, revision, is_time } = wanted;
    let branch = history.ancestors(child.0).find(|it| it.timeline == timeline.0)?;
    let (at, limit) = match branch.revision {
        // A time is before the fork only if a common write follows it.
        Some(last) if revision < last || (revision == last && !is_time) => return None,
        Some(last) => (format!("revision {last}"), format!("up to {last}")),
        None => ("an unknown revision".to_owned(), "that the cluster has not compacted".to_owned()),
    };
    Some(Doubt::Fork(format!(
        "this cluster seems to write timeline {child}, which left timeline {timeline} after {at}, \
         so the requested moment may not be its past; pass --timeline {child}, or a common \
         --revision {limit}"
    )))
}

#[cfg(test)]
mod tests {
    use backup::history::{Branch, Cause, Timeline};

    use super::*;

    /// Each timeline with its cluster, its parent and its highest revision. Timeline 1 was deleted,
    /// and the timelines 5 and 6 name each other.
    const TIMELINES: [(u64, u64, u64, i64); 5] =
        [(2, 0xb, 1, 20), (3, 0xc, 2, 30), (4, 0xd, 2, 8), (5, 0xe, 6, 1), (6, 0xf, 5, 1)];

    /// Judges a cluster whose revision does not change. All timelines have left their parents after
    /// revision `fork`.
    fn verdict(
        timelines: &[(u64, u64, u64, i64)],
        fork: Option<i64>,
        (timeline, moment, is_time): (u64, i64, bool),
        (cluster, revision): (u64, i64),
    ) -> Option<Doubt> {
        let summary = |&(id, cluster, parent, last_revision)| {
            let parent = Some(Branch { timeline: parent, revision: fork, cause: Cause::Restored });
            Timeline { id, cluster: Some(cluster), parent, last_revision, ..Timeline::default() }
        };
        let timelines = timelines.iter().map(summary).collect();
        let wanted = Wanted { timeline: TimelineId(timeline), revision: moment, is_time };
        let cluster = (ClusterId(cluster), revision..=revision);
        judge(&history::Archive { timelines, ..Default::default() }, wanted, cluster)
    }

    fn accepts(timeline: u64, moment: i64, cluster: u64, revision: i64) -> bool {
        verdict(&TIMELINES, Some(9), (timeline, moment, false), (cluster, revision)).is_none()
    }

    #[test]
    fn a_parent_is_the_past_only_up_to_the_fork() {
        let accepts = |fork, moment, is_time| {
            verdict(&TIMELINES, fork, (2, moment, is_time), (0xc, 30)).is_none()
        };
        assert_eq!([2, 3, 4].map(|at| accepts(Some(3), at, false)), [true, true, false]);
        // The parent may have stayed at the fork's revision while the child was writing.
        assert_eq!([2, 3, 4].map(|at| accepts(Some(3), at, true)), [true, false, false]);
        assert!(!accepts(None, 2, false));
    }

    #[test]
    fn the_revision_distinguishes_a_cluster_from_its_copy() {
        let is_original = |copy, revision| {
            let timelines = [(2, 0xb, 1, 10), (3, 0xb, 2, copy)];
            verdict(&timelines, None, (2, 8, true), (0xb, revision)).is_none()
        };
        assert!(is_original(4, 10) && is_original(12, 10) && is_original(12, 11));
        assert!(!is_original(12, 12) && !is_original(10, 10) && !is_original(4, 11));
    }

    #[test]
    fn a_cluster_has_only_its_own_timeline_and_its_ancestors_as_its_past() {
        let past =
            |cluster| -> Vec<u64> { (1..=4).filter(|id| accepts(*id, 1, cluster, 99)).collect() };
        assert_eq!([0xb, 0xc, 0xe, 0xa].map(past), [vec![1, 2], vec![1, 2, 3], vec![], vec![]]);
    }

    #[test]
    fn a_cluster_with_the_same_id_is_refused_if_it_is_behind() {
        assert_eq!([3, 19, 20].map(|revision| accepts(2, 4, 0xb, revision)), [false, false, true]);
        // This descendant is behind its parent, which matters only for a later moment.
        assert_eq!([8, 9].map(|moment| accepts(2, moment, 0xd, 8)), [true, false]);
    }
}
