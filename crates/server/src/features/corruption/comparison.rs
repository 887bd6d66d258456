//! Compares the members' data: their digests every [`POLL`] or, if a running member has none, their
//! hashes whenever a member connects and at intervals. Every Quorate member does this, so the
//! leader may be etcd.
//!
//! *Invariants.*
//! 1. The comparison only reports. It proposes nothing and stops nothing.
//! 2. A member is named only by two consecutive rounds, because a peer that restarts in the middle
//!    of a round answers from an older state.
//! 3. The pause between rounds of hashes is [`PAUSE_FACTOR`] times what all members spent on one.
//!    The rounds of all members together therefore take about 1 % of a core on each.
//! 4. Hashes cover less than digests, so they never clear a member that digests have named.
//!
//! *Absent.* The evaluation, which is in `node::requests::divergence`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::MemberId;
use discovery::peers::readable;
use node::requests::divergence::{Data, Own, Round, diverged, revision_to_ask};
use tokio::time::{sleep, timeout};

use super::{PEER_SLOWDOWN_MAX, digests, no_hash, own_hash, peer_hash};
use crate::state::core::Core;
use crate::state::members::other_members;

/// The time between rounds of hashes while all members agree and stay connected.
const INTERVAL: Duration = Duration::from_secs(300);

/// The same with an etcd member, which applies no writes while it hashes.
const MIXED_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// How often the connections are examined. It is also the shortest time between two rounds.
const POLL: Duration = Duration::from_secs(2);

const PAUSE_FACTOR: u32 = 100;

/// Compares until the member stops.
pub(super) async fn watch(core: Arc<Core>) {
    core.member.published().await;
    if other_members(&core.member).is_empty() {
        core.store.auth().compare_role_orders(&[]);
    }
    let (mut known, mut due, mut retry) = (Vec::new(), Instant::now(), POLL);
    let (mut paused_until, mut log_due, mut by_digest) = (due, due, BTreeSet::new());
    loop {
        sleep(POLL).await;
        let digested = digests::ask_all(&core).await;
        match &digested {
            Err(digests::Unsupported) => core.store.set_has_hashing_peer(true),
            Ok(Some(round)) if is_complete(round) => core.store.set_has_hashing_peer(false),
            Ok(_) => {}
        }
        if let Ok(round) = digested {
            let again = async { digests::ask_all(&core).await.ok()? };
            let differs = round.iter().flatten().any(|(_, data)| *data > Some(Data::Equal));
            compare(&core, round, again, &BTreeSet::new(), &mut log_due).await;
            let reported = core.divergence.reported.lock().clone();
            by_digest = if differs { reported } else { &reported & &by_digest };
            continue;
        }
        if Instant::now() < paused_until {
            continue;
        }
        let others = other_members(&core.member).into_iter();
        let links: Vec<_> = others.map(|(id, _)| (id, core.member.connected_since(id))).collect();
        if links != known {
            (known, retry) = (links, POLL);
        } else if Instant::now() < due {
            continue;
        }
        let mut cost = Duration::ZERO;
        let round = ask_all(&core, &mut cost).await;
        let again = ask_all(&core, &mut cost);
        let is_settled = compare(&core, round, again, &by_digest, &mut log_due).await == Some(true);
        let interval = interval(&core).await;
        due = Instant::now() + if is_settled { interval } else { retry };
        retry = if is_settled { POLL } else { interval.min(retry * 2) };
        paused_until = Instant::now() + cost * PAUSE_FACTOR;
    }
}

fn is_complete(round: &Round) -> bool {
    round.values().all(Option::is_some)
}

async fn interval(core: &Core) -> Duration {
    let Some(client) = core.member.peers() else { return INTERVAL };
    for (_, urls) in other_members(&core.member) {
        for url in readable(&urls) {
            if client.version(&url, POLL).await.is_ok_and(|it| it.quorate == 0) {
                return MIXED_INTERVAL;
            }
        }
    }
    INTERVAL
}

/// Updates the report. Returns whether all members agree, or `None` if a round has failed.
/// `again` runs the round that confirms a new difference. A known one is logged from `log_due` on.
/// The members in `retained` stay named until they are removed.
async fn compare(
    core: &Core,
    round: Option<Round>,
    again: impl Future<Output = Option<Round>>,
    retained: &BTreeSet<MemberId>,
    log_due: &mut Instant,
) -> Option<bool> {
    let reported = core.divergence.reported.lock().clone();
    let round = round?;
    let mut found = diverged(&round, &reported);
    if !found.is_subset(&reported) {
        sleep(POLL).await;
        found = &found & &diverged(&again.await?, &reported);
    }
    found.extend(retained.iter().filter(|id| round.contains_key(id)));
    core.divergence.reported.lock().clone_from(&found);
    if !found.is_empty() && (found != reported || Instant::now() >= *log_due) {
        *log_due = Instant::now() + INTERVAL;
        let members = core.store.members().into_iter().filter(|it| found.contains(&it.id));
        logging::error(
            "the members' data differs; replace the named members, or decide which data is right \
             if they are no minority",
        )
        .texts("member-ids", &core.divergence.ids())
        .texts("member-names", &members.map(|it| it.name).collect::<Vec<_>>())
        .emit();
    } else if found.is_empty() && !reported.is_empty() {
        logging::info("the members' data no longer differs").emit();
    }
    if is_complete(&round) {
        core.divergence.complete_rounds.fetch_add(1, Ordering::Relaxed);
    }
    Some(round.values().all(|data| *data == Some(Data::Equal)))
}

/// Runs one round of hashes, and adds the time that the members spent on them to `cost`.
async fn ask_all(core: &Arc<Core>, cost: &mut Duration) -> Option<Round> {
    let (member, within) = (&core.member, core.options.request_timeout);
    let others = other_members(member);
    let mut round: Round = others.iter().map(|(id, _)| (*id, None)).collect();
    round.insert(member.id(), Some(Data::Equal));
    if others.is_empty() {
        return Some(round);
    }
    // A member that has no quorum, catches up or awaits a repair has nothing to compare yet.
    timeout(within, member.read_index()).await.ok()?.ok()?;
    let (client, began) = (member.peers()?, Instant::now());
    let hashed = own_hash(core).await;
    *cost += began.elapsed();
    let (hash, time_max) = (hashed.ok()?, began.elapsed() * PEER_SLOWDOWN_MAX);
    let mut answers = Vec::new();
    for (id, urls) in others {
        for url in readable(&urls) {
            // This is the only request on etcd's peer port that makes a linearizable read.
            if client.downgrade_enabled(&url, within).await.is_ok() {
                let (at, began) = (revision_to_ask(hash), Instant::now());
                let answer = client.hashkv(&url, member.cluster_id(), at, within + time_max).await;
                *cost += began.elapsed().min(time_max);
                answers.push((id, answer.map(|it| peer_hash(&it)).map_err(no_hash)));
                break;
            }
        }
    }
    timeout(within, member.read_index()).await.ok()?.ok()?;
    let view = core.store.view();
    let own = Own { hash, revision: view.revision(), compacted: view.compact_revision() };
    round.extend(answers.iter().map(|(id, answer)| (*id, own.compare(answer))));
    Some(round)
}
