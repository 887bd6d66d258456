//! Checks and proposes membership changes. Learner promotions are forwarded to the leader.

use std::borrow::Cow;

use base::{LogIndex, MemberId};
use node::requests::Rejected;
use node::requests::membership::{self, Sight};
use proto::raftpb::ConfChange;
use store::Member;
use tokio::time::Instant;

use super::confirm::{confirm, confirm_promotion, departure};
use super::{RETRY_INTERVAL, client, leader_urls, wait_applied};
use crate::requests::pipeline::Permit;
use crate::state::core::Core;

type Changed = Result<Vec<Member>, Rejected>;

/// Runs a safety check of a membership change, if `--strict-reconfig-check` is enabled.
fn check(
    core: &Core,
    ask: impl FnOnce(&Sight<'_>) -> Result<(), Rejected>,
) -> Result<(), Rejected> {
    if !core.options.strict_reconfig_check {
        return Ok(());
    }
    let members = core.store.members();
    let connected = |id| core.member.connected_since(id).map(|since| since.elapsed());
    ask(&Sight { members: &members, own: core.member.id(), connected: &connected })
}

/// Logs a membership change that was rejected because of the cluster's health.
fn log_refused(
    core: &Core,
    what: &str,
    id: MemberId,
    refused: Result<(), Rejected>,
) -> Result<(), Rejected> {
    if let Err(error) = &refused {
        let msg = match error {
            Rejected::Unhealthy => format!(
                "rejecting member {what} request; local member has not been connected to enough \
                 peers, reconfigure breaks active quorum"
            ),
            _ => format!("rejecting member {what} request; not enough healthy members"),
        };
        logging::warn(&msg)
            .text("local-member-id", &core.member.id())
            .text("requested-member-id", &id)
            .text("error", error)
            .field("setting", "--strict-reconfig-check")
            .field("remedy", "start or remove the members that are down, and try again")
            .emit();
    }
    refused
}

/// Proposes a change that passes the `strict` check. That check also runs before the member catches
/// up, because it must answer without a quorum.
async fn propose(
    permit: &Permit,
    change: ConfChange,
    strict: impl Fn(&Core) -> Result<(), Rejected>,
) -> Changed {
    permit.view(&change, |api| strict(api)).await??;
    let proposal = permit.act(&change, |api| async {
        strict(api)?;
        propose_now(api, change.clone()).await
    });
    proposal.await
}

async fn propose_now(core: &Core, change: ConfChange) -> Changed {
    let (kind, id) = (change.r#type().as_str_name(), MemberId(change.node_id()));
    let count = core.member.propose_conf_change(change).await?;
    logging::info("applied a configuration change through raft")
        .text("local-member-id", &core.member.id())
        .field("raft-conf-change", kind)
        .text("raft-conf-change-node-id", &id)
        .emit();
    confirm(core, count, member::CHANGE_WAIT_MAX).await
}

/// Adds a member. Returns the new member and the new member list.
pub(crate) async fn add(
    permit: &Permit,
    urls: &[String],
    is_learner: bool,
) -> Result<(Member, Vec<Member>), Rejected> {
    let peer_urls = membership::addresses(urls)?;
    // Mixing in the time gives a new ID even if a removed member had the same addresses.
    let seconds = (permit.pipeline.unix_ns() / 1_000_000_000).to_string();
    let id = worker::bootstrap::member_id(&peer_urls, &seconds);
    let member = Member { id, peer_urls, is_learner, ..Member::default() };
    let strict = |core: &Core| {
        log_refused(core, "add", id, check(core, |sight| membership::may_add(sight, is_learner)))
    };
    let members = propose(permit, membership::add(&member), strict).await?;
    Ok((member, members))
}

/// Removes a member.
pub(crate) async fn remove(permit: &Permit, id: MemberId) -> Changed {
    let strict = |core: &Core| {
        log_refused(core, "remove", id, check(core, |sight| membership::may_remove(sight, id)))
    };
    let change = membership::remove(id);
    // The others may turn this member away before it has received its own removal.
    let turned_away = permit.read(&change, |api| async move {
        if id != api.member.id() {
            return std::future::pending().await;
        }
        departure(api).await
    });
    tokio::select! {
        biased;
        changed = propose(permit, change.clone(), strict) => changed,
        remaining = turned_away => remaining,
    }
}

/// Changes the peer URLs of a member. As in etcd, the URLs are stored exactly as given.
pub(crate) async fn update(permit: &Permit, id: MemberId, urls: Vec<String>) -> Changed {
    propose(permit, membership::update(id, urls), |_| Ok(())).await
}

/// Promotes a learner. Only the leader knows the learner's progress, so a follower asks the leader.
pub(crate) async fn promote(permit: &Permit, id: MemberId) -> Changed {
    let promote_here = async {
        permit.read(&membership::promote(id), |api| check_promotion(api, id)).await?;
        propose(permit, membership::promote(id), |_| Ok(())).await
    };
    match promote_here.await {
        Err(Rejected::NotLeader) => promote_there(permit, id).await,
        Err(error) => {
            permit.pipeline.metrics().promotion_failed(peer_error_text(&error).to_string());
            Err(error)
        }
        Ok(members) => {
            permit.pipeline.metrics().promotions.increment();
            Ok(members)
        }
    }
}

/// The error text of a rejected promotion on the peer port, which differs from the text for
/// clients.
pub(crate) fn peer_error_text(error: &Rejected) -> Cow<'static, str> {
    match error {
        Rejected::MemberNotFound => "membership: ID not found".into(),
        Rejected::MemberNotLearner => "membership: can only promote a learner member".into(),
        error => error.status().1,
    }
}

/// Checks that this member is the leader and that the learner is ready for promotion.
pub(crate) async fn check_promotion(core: &Core, id: MemberId) -> Result<(), Rejected> {
    wait_applied(core).await?;
    let progress = core.member.progress().await?.ok_or(Rejected::NotLeader)?;
    let leader = progress.of(progress.leader).unwrap_or_default();
    let ready = membership::is_learner_ready(leader, progress.of(id));
    if ready == Err(Rejected::LearnerNotReady) {
        logging::error("rejecting promote learner: learner is not ready")
            .text("requested-member-id", &id)
            .field("learner-match", &progress.of(id).unwrap_or_default().get())
            .field("leader-match", &leader.get())
            .emit();
    }
    ready?;
    log_refused(core, "promote", id, check(core, membership::may_promote))?;
    if core.options.strict_reconfig_check {
        log_refused(core, "promote", id, await_new_quorum(core, id, leader).await)?;
    }
    Ok(())
}

/// Waits for at most an election timeout until enough members for a quorum after the promotion of
/// `id` have been heard from anew, and have synced the log up to `index`. An open connection is no
/// such proof: it outlasts a pause, a silent link or a stalled disk.
async fn await_new_quorum(core: &Core, id: MemberId, index: LogIndex) -> Result<(), Rejected> {
    let asked = Instant::now();
    let has_responded = |id| {
        let last = core.member.transport().and_then(|transport| transport.last_contact(id));
        last.is_some_and(|last| last > asked.into_std())
    };
    loop {
        let progress = core.member.progress().await?.ok_or(Rejected::NotLeader)?;
        let keeps_up =
            |id| id == progress.leader || (has_responded(id) && progress.has_reached(id, index));
        let checked = membership::keeps_quorum(&core.store.members(), id, keeps_up);
        if checked.is_ok() || asked.elapsed() >= core.options.election_timeout {
            return checked;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn promote_there(permit: &Permit, id: MemberId) -> Changed {
    let (change, token) = (membership::promote(id), permit.caller.token());
    let client = permit.view(&change, |api| client(api)).await??;
    let until = Instant::now() + permit.pipeline.options().request_timeout;
    loop {
        for url in permit.read(&change, |api| leader_urls(api, until)).await? {
            use peer::client::PromoteError::{NotFound, NotLearner, NotReady, Other};
            // A certificate cannot be forwarded. So a Quorate leader only checks the learner, and
            // this member makes the proposal.
            if token.is_none() && !permit.user_name().is_empty() {
                match client.check_promotion(&url, id, until - Instant::now()).await {
                    Ok(()) => return propose(permit, membership::promote(id), |_| Ok(())).await,
                    Err(NotReady) => return Err(Rejected::LearnerNotReady),
                    Err(_) => {}
                }
            }
            // The leader answers a denial like a temporary failure, so this member must decide too.
            let forwarded = permit.act(&change, |_| async {
                Ok::<_, Rejected>(client.promote(&url, id, token, until - Instant::now()).await)
            });
            match forwarded.await? {
                Ok(_) => return permit.read(&change, |api| confirm_promotion(api, id)).await,
                Err(NotFound) => return Err(Rejected::MemberNotFound),
                Err(NotLearner) => return Err(Rejected::MemberNotLearner),
                Err(NotReady) => return Err(Rejected::LearnerNotReady),
                Err(Other(_)) => {}
            }
        }
        if Instant::now() >= until {
            return Err(Rejected::Timeout);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
