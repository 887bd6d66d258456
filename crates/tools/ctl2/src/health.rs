//! `cluster-health`: checks the health of each member.

use std::time::Duration;

use cli::failure::{Failure, Outcome};
use cli::output::{print, print_line};
use serde::Deserialize;

use super::client::Client;
use super::command::{Call, Command, Flag};
use super::error::{Error, NOT_HEALTHY, SERVER_ERROR};
use super::members::{self, Member, json};
use super::watch::until_interrupted;

/// The interval between two checks with `--forever`.
const INTERVAL: Duration = Duration::from_secs(10);

pub(super) static CLUSTER_HEALTH: Command =
    Command::new("cluster-health", "Ask every member whether it is healthy", "", |call| {
        Box::pin(run(call))
    })
    .with_flags(&[Flag::bool(&["forever", "f"], "Repeat every 10 seconds until interrupted")]);

/// A boolean in JSON, which some etcd versions send as a string.
#[derive(Deserialize)]
#[serde(untagged)]
enum Boolean {
    Text(String),
    Bool(bool),
}

#[derive(Deserialize)]
struct Health {
    health: Option<Boolean>,
}

async fn run(call: &Call) -> Outcome {
    if call.values.bool("forever") {
        until_interrupted(check(call)).await
    } else {
        check(call).await
    }
}

async fn check(call: &Call) -> Outcome {
    let mut client = Client::unsynced(call)?;
    client.remove_timeout();
    let found = match members::list(&mut client).await {
        Ok(found) => found,
        Err(error) => {
            print(b"cluster may be unhealthy: failed to list members\n")?;
            return Err(error.fail(SERVER_ERROR));
        }
    };
    loop {
        let mut healthy = 0;
        for member in &found {
            healthy += usize::from(is_healthy(&client, member).await?);
        }
        print(match healthy {
            all if all == found.len() => b"cluster is healthy\n",
            0 => b"cluster is unavailable\n",
            _ => b"cluster is degraded\n",
        })?;
        if !call.values.bool("forever") {
            let is_fine = healthy == found.len();
            return if is_fine { Ok(()) } else { Err(Failure::silent(NOT_HEALTHY)) };
        }
        print(b"\nnext check after 10 second...\n\n")?;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Tries a member's client URLs until one reports its health, and prints each result.
async fn is_healthy(client: &Client, member: &Member) -> Outcome<bool> {
    let Member { id, client_urls, .. } = member;
    if client_urls.is_empty() {
        print_line(format!("member {id} is unreachable: no available published client urls"))?;
        return Ok(false);
    }
    for url in client_urls {
        match fetch(client, url).await {
            Err(reason) => {
                print_line(format!(
                    "failed to check the health of member {id} on {url}: {reason}"
                ))?;
            }
            Ok(is_healthy) => {
                let state = if is_healthy { "healthy" } else { "unhealthy" };
                print_line(format!("member {id} is {state}: got {state} result from {url}"))?;
                return Ok(is_healthy);
            }
        }
    }
    print_line(format!(
        "member {id} is unreachable: [{}] are all unreachable",
        client_urls.join(" ")
    ))?;
    Ok(false)
}

async fn fetch(client: &Client, url: &str) -> Result<bool, Error> {
    let response = client.fetch(url, "/health").await?;
    Ok(match json::<Health>(&response.body)?.health {
        Some(Boolean::Text(text)) => text == "true",
        Some(Boolean::Bool(boolean)) => boolean,
        None => false,
    })
}
