//! Checks that a member which starts with data belongs to the same cluster as its peers.

use std::time::Duration;

use base::{ClusterId, MemberId};
use config::Config;
use discovery::peers;
use member::Member;
use net::Url;
use peer::client::Cluster;
use tokio::sync::mpsc;

use crate::state::members::other_members;

/// The timeout for another member to send its member list.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Stops the process if its data directory belongs to one cluster while a different cluster lists
/// its peer address. The members of the two clusters would reject each other forever.
///
/// The check requires a quorum of the other cluster to respond, and no member of this cluster.
pub(crate) async fn detect(member: Member, config: Config, found: mpsc::Sender<String>) {
    let Some(client) = member.peers() else { return };
    let named = config::InitialCluster::parse(&config.initial_cluster).unwrap_or_default();
    let mut urls = named.urls_of_others(&config.name);
    let known = other_members(&member).into_iter().flat_map(|(_, urls)| urls);
    urls.extend(known.filter_map(|url| Url::parse(&url).ok()));
    urls.retain(|url| !config.initial_advertise_peer_urls.contains(url));
    urls.sort_by_key(Url::to_string);
    urls.dedup();
    if urls.is_empty() {
        return;
    }
    let clusters = peers::clusters(&client, &urls, MEMBERS_TIMEOUT, false).await;
    let own: Vec<String> = config.initial_advertise_peer_urls.iter().map(Url::to_string).collect();
    if let Some((cluster, claimed)) = foreign_cluster(member.cluster_id(), &own, &clusters) {
        let line = format!(
            "data directory {} belongs to member {} of cluster {}, but the members at its peers' \
             addresses form cluster {cluster}, which knows {} as member {claimed}: start the \
             member with its correct --data-dir, or stop the others if they have lost their data. \
             Keep this directory, which may hold the only copy; if their data is right, move it \
             aside and add the member again",
            config.data_dir,
            member.id(),
            member.cluster_id(),
            own.join(",")
        );
        drop(found.try_send(line));
    }
}

/// Returns the other cluster that lists this member's address, and the member ID it expects there.
fn foreign_cluster(
    own: ClusterId,
    urls: &[String],
    clusters: &[Cluster],
) -> Option<(ClusterId, MemberId)> {
    if clusters.iter().any(|cluster| cluster.id == own) {
        return None;
    }
    let other = clusters.first()?;
    let expected = other
        .members
        .iter()
        .find(|member| member.peer_urls.iter().any(|url| urls.contains(url)))?;
    let voters = other.members.iter().filter(|member| !member.is_learner).count();
    let agree = clusters.iter().filter(|cluster| cluster.id == other.id).count();
    (agree > voters / 2).then_some((other.id, expected.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(id: u64) -> Cluster {
        let member = |id: u64| peer::client::Member {
            id: MemberId(id),
            peer_urls: vec![format!("http://m{id}:2380")],
            is_learner: false,
            name: String::new(),
            client_urls: Vec::new(),
        };
        Cluster {
            id: ClusterId(id),
            members: (1..=3).map(member).collect(),
            origin: None,
            applied: None,
        }
    }

    #[test]
    fn only_a_quorum_of_another_cluster_counts() {
        let own = ["http://m1:2380".to_owned()];
        let judge = |clusters: &[Cluster]| foreign_cluster(ClusterId(7), &own, clusters);
        let two = [cluster(8), cluster(8)];
        assert_eq!(judge(&two), Some((ClusterId(8), MemberId(1))));
        assert_eq!(judge(&two[..1]), None, "a single foreign member is not a quorum");
        assert_eq!(
            judge(&[cluster(8), cluster(7), cluster(8)]),
            None,
            "a member of the own cluster answers"
        );
        assert_eq!(judge(&[cluster(8), cluster(9)]), None, "the foreign members disagree");
        let elsewhere = ["http://m9:2380".to_owned()];
        assert_eq!(
            foreign_cluster(ClusterId(7), &elsewhere, &two),
            None,
            "the other cluster does not list this address"
        );
        assert_eq!(judge(&[]), None);
    }
}
