//! Decides whether a running cluster is the one whose history a timeline holds.
//!
//! Cluster IDs repeat, so the revision counts too: a backup has only committed writes, and was
//! listed before the cluster was read, so a cluster is never behind its own timeline.
//!
//! *Absent.* Recognizing an unrelated cluster that has the same ID and is ahead of the timeline.

use backup::{Timeline, TimelineId};
use base::ClusterId;
use cli::failure::Outcome;
use utl::backup_source::{Lineage, Source};

/// The reason to doubt that revision `moment` of `timeline` is the past of the cluster with this ID
/// and revision, if there is one.
pub(super) fn doubt(
    source: &Source,
    timeline: &Timeline,
    moment: i64,
    cluster: (ClusterId, i64),
) -> Outcome<Option<String>> {
    let ends: Vec<_> = source.timelines.iter().map(|it| (it.id, it.highest_revision().0)).collect();
    Ok(judge(&Lineage::read(source)?, &ends, (timeline.id, moment), cluster))
}

/// Like [`doubt`]. `ends` has the highest revision of each timeline.
fn judge(
    lineage: &Lineage,
    ends: &[(TimelineId, i64)],
    (id, moment): (TimelineId, i64),
    (cluster, revision): (ClusterId, i64),
) -> Option<String> {
    let own = cluster.to_string();
    let cluster_of = |id| lineage.0.get(&id).map(|descriptor| &descriptor.cluster);
    let related = ends.iter().filter(|(other, _)| *other == id || lineage.descends(*other, id));
    let possible = related.filter(|(other, _)| cluster_of(*other) == Some(&own));
    let Some((nearest, end)) = possible.min_by_key(|(_, end)| *end) else {
        return Some(match cluster_of(id) {
            Some(cluster) => format!(
                "timeline {id} is of cluster {cluster}, but this is cluster {own}, which has no \
                 timeline here that descends from it"
            ),
            None => {
                format!("timeline {id} has no readable timeline.json, so its cluster is unknown")
            }
        });
    };
    let (ahead, reached) = if revision < *end { (*nearest, *end) } else { (id, moment) };
    (revision < reached).then(|| {
        format!(
            "the cluster is only at revision {revision}, but timeline {ahead} has revision \
             {reached}, so this cluster has another history"
        )
    })
}

#[cfg(test)]
mod tests {
    use backup::{Descriptor, Parent};

    use super::*;

    /// Each timeline with its cluster, its parent and its highest revision. Timeline 1 was deleted,
    /// and the timelines 5 and 6 name each other.
    const TIMELINES: [(u64, u64, u64, i64); 5] =
        [(2, 0xb, 1, 20), (3, 0xc, 2, 30), (4, 0xd, 2, 8), (5, 0xe, 6, 1), (6, 0xf, 5, 1)];

    fn accepts(timeline: u64, moment: i64, cluster: u64, revision: i64) -> bool {
        let lineage = Lineage(From::from(TIMELINES.map(|(id, cluster, parent, _)| {
            let parent =
                Parent { timeline: TimelineId(parent), revision: None, reason: "restored".into() };
            let cluster = ClusterId(cluster).to_string();
            (TimelineId(id), Descriptor { format: 1, cluster, parent: Some(parent) })
        })));
        let ends = TIMELINES.map(|(id, _, _, end)| (TimelineId(id), end));
        let past = (TimelineId(timeline), moment);
        judge(&lineage, &ends, past, (ClusterId(cluster), revision)).is_none()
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
