//! Decides whether a running cluster is the one whose history a timeline holds.
//!
//! *Absent.* Telling apart two clusters with the same ID, which have the same peer URLs and token.

use std::collections::BTreeMap;

use backup::{Descriptor, Timeline, TimelineId};
use base::ClusterId;
use cli::failure::{Outcome, fail};
use utl::backup_source::Source;

type Descriptors = BTreeMap<TimelineId, Descriptor>;

/// The reason to doubt that `timeline` is the past of `cluster`, if there is one.
pub(super) fn doubt(
    source: &Source,
    timeline: &Timeline,
    cluster: ClusterId,
) -> Outcome<Option<String>> {
    let read = |timeline: &Timeline| source.archive.descriptor(timeline).map_err(fail);
    let (id, own) = (timeline.id, cluster.to_string());
    let reason = match read(timeline)? {
        Some(Descriptor { cluster, .. }) if cluster == own => return Ok(None),
        Some(Descriptor { cluster, .. }) => format!(
            "timeline {id} is of cluster {cluster}, but this is cluster {own}, which has no \
             timeline here that descends from it"
        ),
        None => format!("timeline {id} has no readable timeline.json, so its cluster is unknown"),
    };
    let mut all = Descriptors::new();
    for other in &source.timelines {
        all.extend(read(other)?.map(|descriptor| (other.id, descriptor)));
    }
    Ok((!descends(&all, &own, id)).then_some(reason))
}

/// Whether a timeline of `cluster` has `ancestor` among its ancestors.
fn descends(all: &Descriptors, cluster: &str, ancestor: TimelineId) -> bool {
    let parent = |id: &TimelineId| Some(all.get(id)?.parent.as_ref()?.timeline);
    all.iter().filter(|(_, descriptor)| descriptor.cluster == cluster).any(|(id, _)| {
        // The limit ends a cycle of parents.
        std::iter::successors(parent(id), parent).take(all.len()).any(|id| id == ancestor)
    })
}

#[cfg(test)]
mod tests {
    use backup::Parent;

    use super::*;

    #[test]
    fn a_cluster_descends_only_from_its_ancestors() {
        // Timeline 1 was deleted, and the timelines 5 and 6 name each other.
        let timelines = [(2, "b", 1), (3, "c", 2), (4, "d", 2), (5, "e", 6), (6, "f", 5)];
        let all = Descriptors::from(timelines.map(|(id, cluster, parent)| {
            let parent =
                Parent { timeline: TimelineId(parent), revision: None, reason: "restored".into() };
            let parent = Some(parent);
            (TimelineId(id), Descriptor { format: 1, cluster: cluster.to_owned(), parent })
        }));
        let ancestors = |cluster| -> Vec<u64> {
            (1..=4).filter(|id| descends(&all, cluster, TimelineId(*id))).collect()
        };
        assert_eq!(["b", "c", "e", "x"].map(ancestors), [vec![1], vec![1, 2], vec![], vec![]]);
    }
}
