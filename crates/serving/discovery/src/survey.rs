//! Asks the peer ports of the listed members about their data directories and their cluster.

use std::time::Duration;

use config::{ClusterState, Config, InitialCluster};
use net::Url;
use node::start::{Answer, Failure, Membership, Mode, Settings, Status, Survey};
use peer::Client;
use peer::client::{CallError, ClientError, Cluster};
use tokio::task::JoinSet;

use crate::{bootstrap, peers};

/// The settings with which a member decides, if `listed` is its `--initial-cluster`.
pub fn settings(config: &Config, listed: &InitialCluster) -> Settings {
    let texts = |urls: &[Url]| urls.iter().map(Url::to_string).collect();
    let mode = match config.initial_cluster_state {
        _ if !config.restore.from.is_empty() => Mode::Restore,
        _ if config.auto_join.is_enabled => Mode::AutoJoin,
        ClusterState::New => Mode::New,
        ClusterState::Existing => Mode::Existing,
    };
    Settings {
        name: config.name.clone(),
        members: listed.members().map(|(name, urls)| (name.to_owned(), texts(urls))).collect(),
        token: config.initial_cluster_token.clone(),
        election_timeout: Duration::from_millis(config.election_timeout_ms),
        is_replica: config.replica,
        mode,
        nesting: None,
    }
}

/// Asks the peer `urls` in parallel, until all have answered or `is_enough` holds. Each request
/// has the timeout `within`.
pub async fn ask_all(
    client: &Client,
    urls: Vec<String>,
    within: Duration,
    is_enough: impl Fn(&Survey) -> bool,
) -> Survey {
    let mut asked = JoinSet::new();
    for url in urls {
        let client = client.clone();
        asked.spawn(async move {
            let answer = ask(&client, &url, within).await;
            (url, answer.unwrap_or_else(Answer::Unreachable))
        });
    }
    let mut survey = Survey::default();
    while !is_enough(&survey)
        && let Some(answer) = asked.join_next().await
    {
        survey.answers.extend(answer.ok());
    }
    survey
}

async fn ask(client: &Client, url: &str, within: Duration) -> Result<Answer, String> {
    let url = Url::parse(url).map_err(|error| error.to_string())?;
    let members = || async { client.members(&url, within).await.ok().map(membership) };
    let status = match client.join_status(&url, within).await {
        Ok(body) => {
            serde_json::from_slice(&body).map_err(|error| format!("invalid response: {error}"))?
        }
        // etcd, and Quorate without the flag, serve their peer ports only when they have data.
        Err(ClientError::Refused { status: 404, .. }) => {
            // A router answers 404 too, but has no member list.
            let membership = members().await.ok_or_else(|| CallError::NoMember(404).to_string())?;
            return Ok(Answer::Reached {
                status: Status::UNREPORTED,
                membership: Some(membership),
            });
        }
        Err(ClientError::Refused { status, .. }) => return Err(format!("HTTP status {status}")),
        Err(error) => return Err(error.to_string()),
    };
    let membership = match status {
        Status::Empty { .. } => None,
        Status::HasData { .. } => members().await,
    };
    Ok(Answer::Reached { status, membership })
}

fn membership(cluster: Cluster) -> Membership {
    let testimony = cluster.testimony.as_ref().and_then(|json| serde_json::from_str(json).ok());
    Membership {
        cluster: cluster.id,
        members: cluster.members,
        testimony: testimony.unwrap_or_default(),
    }
}

/// Fails if this member cannot work with the versions of the other members. The check precedes the
/// first membership change, so that an incompatible cluster is left as it is.
pub async fn check_versions(
    client: &Client,
    membership: &Membership,
    within: Duration,
) -> Result<(), Failure> {
    let mut members: Vec<_> =
        membership.members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
    let versions = peers::ask_versions(client, &members, within, false).await;
    members.retain(|(id, _)| versions.iter().any(|(other, it)| other == id && it.is_some()));
    let is_downgrading = peers::downgrade_enabled(client, &members, within).await;
    bootstrap::check_versions(&versions, is_downgrading).map_err(Failure::Unsuitable)
}
