//! Asks the peer ports of the listed members about their data directories and their cluster.

use std::time::Duration;

use net::Url;
use node::join::{Answer, Content, Failure, Membership, Settings, Status, Survey};
use peer::Client;
use peer::client::{CallError, ClientError};
use tokio::task::JoinSet;

use crate::{bootstrap, peers};

/// Asks all listed peer URLs in parallel, until all have answered or `is_enough` holds. Each
/// request has the timeout `within`.
pub async fn ask_all(
    client: &Client,
    settings: &Settings,
    within: Duration,
    is_enough: impl Fn(&Survey) -> bool,
) -> Survey {
    let mut asked = JoinSet::new();
    for url in settings.urls().cloned() {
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
    let members = || async {
        let cluster = client.members(&url, within).await.ok()?;
        Some(Membership { cluster: cluster.id, members: cluster.members })
    };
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

/// Finds a member at `urls` that has read its `--restore-from`, and waits for the other founders.
pub(crate) async fn find_restoring(
    client: &Client,
    urls: &[Url],
    within: Duration,
) -> Option<(Url, Content)> {
    let mut asked = JoinSet::new();
    for url in urls {
        let (client, url) = (client.clone(), url.clone());
        asked.spawn(async move {
            match serde_json::from_slice(&client.join_status(&url, within).await.ok()?).ok()? {
                Status::Empty { restore, .. } => Some((url, restore?)),
                Status::HasData { .. } => None,
            }
        });
    }
    asked.join_all().await.into_iter().flatten().next()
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
