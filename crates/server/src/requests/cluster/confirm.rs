//! Asks the other voters until a change of members holds on every quorum.
//!
//! *Invariants.* A voter that does not answer delays no request to another voter.
//!
//! *Absent.* Which answers count, which [`Confirmation`] decides.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{ClusterId, MemberId};
use discovery::peers::readable;
use node::confirmation::{Confirmation, Reply};
use node::requests::{Rejected, membership};
use node::start::Testimony;
use peer::client::Cluster;
use store::Member;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::RETRY_INTERVAL;
use crate::state::core::Core;

/// The pause before the first question. A voter needs a sync before it applies the change.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// Waits until the change is confirmed, but at most for `within`, and returns the new members.
pub(super) async fn confirm(
    core: &Core,
    mut count: Confirmation,
    within: Duration,
) -> Result<Vec<Member>, Rejected> {
    let (begun, mut asked, mut answers) = (Instant::now(), BTreeSet::new(), JoinSet::new());
    let mut is_logged = false;
    while !count.is_complete() {
        let waited = begun.elapsed();
        if waited >= core.options.election_timeout && !std::mem::replace(&mut is_logged, true) {
            logging::warn("waiting for other voters to confirm a change of members")
                .texts("member-ids", &Vec::from_iter(count.to_ask().map(|it| it.id.to_string())))
                .field("remedy", "start these members, and check their peer URLs")
                .emit();
        }
        let pause = (waited / 2).clamp(FIRST_PAUSE, RETRY_INTERVAL);
        let others = count.to_ask().filter(|member| member.id != core.member.id());
        for member in others.filter(|member| asked.insert(member.id)) {
            let (client, cluster) = (super::client(core)?, core.member.cluster_id());
            answers.spawn(ask(
                client,
                cluster,
                member.clone(),
                pause,
                core.options.request_timeout,
            ));
        }
        let answer = timeout(within.saturating_sub(waited), answers.join_next()).await;
        let Ok(Some(Ok((id, answer)))) = answer else { return Err(Rejected::Timeout) };
        asked.remove(&id);
        if let Some(Cluster { members, applied, testimony, .. }) = answer {
            // A forced history needs no former member, which could only complete a second quorum.
            let testimony =
                testimony.and_then(|json| serde_json::from_str::<Testimony>(&json).ok());
            let own = core.member.id();
            if count.removes(own) && testimony.is_some_and(|it| it.history.has_evicted(own)) {
                return Ok(members);
            }
            // A URL may lead to another member than the one that has registered it.
            let (id, applied) = applied.map_or((id, None), |(id, index)| (id, Some(index)));
            count.note(Reply { id, applied, members: &members });
        }
    }
    Ok(count.into_members())
}

/// Confirms the promotion of `id` that the leader has answered. A leader that runs etcd has
/// waited for no other member.
pub(super) async fn confirm_promotion(core: &Core, id: MemberId) -> Result<Vec<Member>, Rejected> {
    core.member.read_index().await?;
    let (own, applied) = (core.member.id(), core.member.status().applied);
    let count = Confirmation::new(own, &membership::promote(id), applied, core.store.members());
    confirm(core, count, member::CHANGE_WAIT_MAX).await
}

/// Asks one member for the members, after a pause.
async fn ask(
    client: peer::Client,
    cluster: ClusterId,
    member: Member,
    pause: Duration,
    within: Duration,
) -> (MemberId, Option<Cluster>) {
    sleep(pause).await;
    let mut answers = JoinSet::new();
    for url in readable(&member.peer_urls).take(peer::limits::URLS_MAX) {
        let client = client.clone();
        answers.spawn(async move { client.members(&url, within).await });
    }
    while let Some(answer) = answers.join_next().await {
        if let Ok(Ok(answer)) = answer
            && answer.id == cluster
        {
            return (member.id, Some(answer));
        }
    }
    (member.id, None)
}

/// Waits until this member is removed and the others no longer need it, and returns them. It waits
/// for the others at most for the request timeout.
pub(crate) async fn departure(core: &Core) -> Result<Vec<Member>, Rejected> {
    core.member.removed().await;
    let (own, applied) = (core.member.id(), core.member.status().applied);
    let count = Confirmation::of_own_removal(own, applied, core.store.members());
    confirm(core, count, core.options.request_timeout).await
}
