//! Exchanges the running digests of Quorate members.
//!
//! *Invariants.* All answers of a round belong to one log entry, so lag explains no difference.
//! Neither side reads the database or needs a quorum.

use std::time::{Duration, Instant};

use base::{ClusterId, LogIndex};
use discovery::peers::readable;
use node::requests::divergence::{Data, Round, compare_digests};
use peer::client::ClientError;
use store::Digests;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::state::core::Core;
use crate::state::members::other_members;

/// How long a member waits for the commit of the requested entry.
const COMMIT_WAIT: Duration = Duration::from_secs(1);

const COMMIT_POLL: Duration = Duration::from_millis(50);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A running member keeps no digest.
pub(super) struct Unsupported;

/// This member's digests after entry `at` as JSON, which is `null` if that entry is too old or too
/// new. Returns `None` if this member keeps no digest.
pub(crate) async fn answer(core: &Core, at: LogIndex) -> Option<String> {
    let began = Instant::now();
    while core.store.view().digested()? < at && began.elapsed() < COMMIT_WAIT {
        sleep(COMMIT_POLL).await;
    }
    let role_order = Some(core.store.auth().role_order());
    serde_json::to_string(&core.store.view().digests(at).map(|it| Digests { role_order, ..it }))
        .ok()
}

/// Compares all members at this member's last commit. Returns `None` if it has nothing to compare.
pub(super) async fn ask_all(core: &Core) -> Result<Option<Round>, Unsupported> {
    let at = core.store.view().digested().ok_or(Unsupported)?;
    // The empty store of a member that awaits a repair is at entry 0.
    let own = core.store.view().digests(at).filter(|_| at > LogIndex(0));
    let Some(own) = own else { return Ok(None) };
    let (mut asking, cluster) = (JoinSet::new(), core.member.cluster_id());
    for (id, urls) in other_members(&core.member) {
        let Some(client) = core.member.peers() else { return Ok(None) };
        asking.spawn(async move { Ok((id, ask(&client, &urls, cluster, at).await?)) });
    }
    let mut answers = Vec::new();
    while let Some(answer) = asking.join_next().await {
        let Ok(answer) = answer else { return Ok(None) };
        answers.push(answer);
    }
    let answers: Result<Vec<(_, Option<Digests>)>, Unsupported> = answers.into_iter().collect();
    let answers = answers.inspect_err(|_| core.store.auth().doubt_role_order())?;
    let orders = answers.iter().map(|(_, it)| it.as_ref()?.role_order);
    core.store.auth().compare_role_orders(&Vec::from_iter(orders));
    let mut round = compare_digests(&own, &answers);
    round.insert(core.member.id(), Some(Data::Equal));
    Ok(Some(round))
}

async fn ask(
    client: &peer::Client,
    urls: &[String],
    cluster: ClusterId,
    at: LogIndex,
) -> Result<Option<Digests>, Unsupported> {
    for url in readable(urls) {
        match client.digests(&url, cluster, at, REQUEST_TIMEOUT).await {
            Ok(json) => return Ok(serde_json::from_slice(&json).ok()),
            // A router in front of a stopped member may answer 404 too, but has no version.
            Err(ClientError::Refused { status: 404, .. })
                if client.version(&url, REQUEST_TIMEOUT).await.is_ok() =>
            {
                return Err(Unsupported);
            }
            Err(_) => {}
        }
    }
    Ok(None)
}
