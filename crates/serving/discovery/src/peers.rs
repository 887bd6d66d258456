//! Queries other members for their member list, their versions, and the downgrade status.
//!
//! *Invariants.* Every request has a timeout. Member lists and versions are requested from all
//! members in parallel; for versions, one member's addresses are tried in order.
//!
//! *Absent.* Acting on the responses, which `bootstrap` and the node do.
//!
//! *Contract.* `server/etcdserver/cluster_util.go` of etcd v3.7.

use std::time::Duration;

use base::MemberId;
use net::Url;
use peer::Client;
use peer::client::{ClientError, Cluster, Versions};
use tokio::task::JoinSet;

/// A member's ID and peer URLs.
pub type Address = (MemberId, Vec<String>);

/// Sends `GET /members` to all `urls`, and returns the responses in order of arrival.
pub async fn clusters(
    client: &Client,
    urls: &[Url],
    within: Duration,
    logs_failures: bool,
) -> Vec<Cluster> {
    let mut asked = ask_members(client, urls, within);
    let mut clusters = Vec::new();
    while let Some(cluster) = next_cluster(&mut asked, logs_failures).await {
        clusters.push(cluster);
    }
    clusters
}

/// Sends `GET /members` to all `urls`, and returns the first response that lists any members.
pub async fn first_cluster(
    client: &Client,
    urls: &[Url],
    within: Duration,
    logs_failures: bool,
) -> Option<Cluster> {
    let mut asked = ask_members(client, urls, within);
    while let Some(cluster) = next_cluster(&mut asked, logs_failures).await {
        if !cluster.members.is_empty() {
            return Some(cluster);
        }
    }
    None
}

/// A peer URL and its response to `GET /members`.
type Queried = (Url, Result<Cluster, ClientError>);

fn ask_members(client: &Client, urls: &[Url], within: Duration) -> JoinSet<Queried> {
    let mut asked = JoinSet::new();
    for url in urls {
        let (client, url) = (client.clone(), url.clone());
        asked.spawn(async move {
            let response = client.members(&url, within).await;
            (url, response)
        });
    }
    asked
}

async fn next_cluster(asked: &mut JoinSet<Queried>, logs_failures: bool) -> Option<Cluster> {
    while let Some(response) = asked.join_next().await {
        match response {
            Ok((_, Ok(cluster))) => return Some(cluster),
            Ok((url, Err(error))) if logs_failures => {
                let msg = match error {
                    ClientError::Call(_) => "failed to get cluster response",
                    _ => "failed to unmarshal cluster response",
                };
                let address = format!("{url}/members");
                logging::warn(msg).field("address", &address).text("error", &error).emit();
            }
            // Skip the failure. If the task panicked, the panic hook has already logged that.
            Ok(_) | Err(_) => {}
        }
    }
    None
}

/// Asks each member for its versions. A member that does not respond gets `None`.
pub async fn versions(
    client: &Client,
    members: &[Address],
    within: Duration,
) -> Vec<(MemberId, Option<Versions>)> {
    ask_versions(client, members, within, true).await
}

/// Like [`versions`], but can suppress the log lines for members that are expected to be down.
pub(crate) async fn ask_versions(
    client: &Client,
    members: &[Address],
    within: Duration,
    logs_failures: bool,
) -> Vec<(MemberId, Option<Versions>)> {
    let mut asked = JoinSet::new();
    for (id, urls) in members.iter().cloned() {
        let client = client.clone();
        asked.spawn(async move { (id, version(&client, id, &urls, within, logs_failures).await) });
    }
    let mut versions = asked.join_all().await;
    versions.sort_by_key(|(id, _)| *id);
    versions
}

async fn version(
    client: &Client,
    id: MemberId,
    urls: &[String],
    within: Duration,
    logs_failures: bool,
) -> Option<Versions> {
    let mut last = "the member has no valid peer URL".to_owned();
    for url in readable(urls) {
        match client.version(&url, within).await {
            Ok(versions) => return Some(versions),
            Err(error) if logs_failures => last = unreached(&url, "/version", id, &error),
            Err(_) => {}
        }
    }
    if logs_failures {
        logging::warn("failed to get version")
            .text("remote-member-id", &id)
            .field("error", &last)
            .emit();
    }
    None
}

/// Whether a downgrade is in progress, according to the first member that responds.
pub async fn downgrade_enabled(client: &Client, members: &[Address], within: Duration) -> bool {
    for (id, urls) in members {
        let mut last = "the member has no valid peer URL".to_owned();
        for url in readable(urls) {
            match client.downgrade_enabled(&url, within).await {
                Ok(is_enabled) => return is_enabled,
                Err(error) => last = unreached(&url, "/downgrade/enabled", *id, &error),
            }
        }
        logging::warn("failed to get downgrade enabled status")
            .text("remote-member-id", id)
            .field("error", &last)
            .emit();
    }
    false
}

/// Parses a member's peer URLs, and skips those that are invalid.
pub fn readable(urls: &[String]) -> impl Iterator<Item = Url> + '_ {
    urls.iter().filter_map(|url| Url::parse(url).ok())
}

fn unreached(url: &Url, path: &str, id: MemberId, error: &ClientError) -> String {
    let msg = match error {
        ClientError::Call(_) => "failed to reach the peer URL",
        _ => "failed to unmarshal response",
    };
    let error = error.to_string();
    logging::warn(msg)
        .field("address", &format!("{url}{path}"))
        .text("remote-member-id", &id)
        .field("error", &error)
        .emit();
    error
}
