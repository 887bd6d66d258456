//! Learns from other members whether their cluster began with a restore.

use std::time::Duration;

use node::origin::Record;
use peer::Client;
use peer::client::Cluster;
use worker::bootstrap::Identity;

use crate::peers::{self, Address};

/// The record of the member that has sent this response.
fn reported(cluster: &Cluster) -> Option<Record> {
    serde_json::from_str(cluster.origin.as_ref()?).ok()
}

/// The record that `joiner` inherits from the members that list it, if any of them has one.
pub async fn inherited(
    client: &Client,
    joiner: Identity,
    members: &[Address],
    within: Duration,
) -> Option<Record> {
    let others = members.iter().filter(|(id, _)| *id != joiner.member);
    let urls: Vec<_> = others.flat_map(|(_, urls)| peers::readable(urls)).collect();
    let mut clusters = peers::clusters(client, &urls, within, false).await;
    clusters.retain(|cluster| {
        cluster.id == joiner.cluster && cluster.members.iter().any(|it| it.id == joiner.member)
    });
    clusters.iter().find_map(|cluster| Some(reported(cluster)?.for_joiner(&cluster.members)))
}
