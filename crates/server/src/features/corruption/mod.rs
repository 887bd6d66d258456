//! Corruption checks, which compare this member's data with that of the other members: once before
//! serving, and periodically on the leader. Only [`comparison`] runs by default.
//!
//! ```text
//!  own hash ──────────────────────────┐
//!  GET /members/hashkv ─► other members ┴─► node::requests::corrupt ─► log, alarm CORRUPT
//! ```
//!
//! *Invariants.* Only hashes of the same history are compared. A member that does not respond or
//! that lags behind is never reported as corrupt. A learner's data raises no alarm and keeps no
//! other member from starting; only [`comparison`] reports it.
//!
//! *Absent.* `node::requests::corrupt` evaluates the hashes. `crate::protocols::http` serves them
//! to peers.
//!
//! *Contract.* `server/etcdserver/corrupt.go` of etcd v3.7.

pub(crate) mod comparison;
pub(crate) mod digests;
mod findings;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::{HashKv, MemberId, Revision};
use config::Config;
use discovery::peers::readable;
use net::Url;
use node::requests::Rejected;
use node::requests::corrupt::{self, CompactionCheck, NoHash, Peer, PeerHash};
use node::requests::plan::Entry as _;
use peer::client::HashError;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};
use store::{ReadError, View};

use crate::resources::periodic::Ticker;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::StartError;
use crate::state::core::Core;
use crate::state::members::other_voters;
use crate::state::newest_view::with_newest_view;

/// How many times longer than this member a peer may hash. Any further time counts as a stall. A
/// peer reports no progress, so this member's own hash is the measure of the work.
const PEER_SLOWDOWN_MAX: u32 = 20;

/// Starts the default comparison, and the periodic checks that the flags enable.
pub(crate) fn start(core: &Arc<Core>, config: &Config) {
    core.store.auth().doubt_role_order();
    net::spawn(comparison::watch(Arc::clone(core)));
    if !config.corrupt_check_time.is_zero() {
        net::spawn(check_periodically(Arc::clone(core), config.corrupt_check_time));
    }
    if config.gate(config::Gate::CompactHashCheck) {
        net::spawn(check_compactions(Arc::clone(core), config.compact_hash_check_time));
    }
}

/// Answers a request for the hash up to revision `at`, as etcd does. Also returns the current
/// revision.
pub(crate) async fn hash(core: &Arc<Core>, at: Revision) -> Result<(HashKv, Revision), Rejected> {
    hash_with(core, move |view| view.hash_kv(at)).await
}

/// Hashes this member's present history, which a cached hash would not cover.
async fn own_hash(core: &Arc<Core>) -> Result<HashKv, Rejected> {
    Ok(hash_with(core, |view| view.hash_rows(Revision(0))).await?.0)
}

async fn hash_with(
    core: &Arc<Core>,
    hash: impl Fn(&View) -> Result<HashKv, ReadError> + Send + 'static,
) -> Result<(HashKv, Revision), Rejected> {
    let reading = Arc::clone(core);
    let hashed = core.hashes.run(move || {
        let began = Instant::now();
        let hashed =
            with_newest_view(&reading, |view| hash(view).map(|hash| (hash, view.revision())));
        reading.metrics.hash_rev_seconds.observe(began.elapsed());
        hashed
    });
    // The pool fails only if it cannot start a thread or the job panicked. The client should then
    // use another member.
    hashed.await.map_err(|_| Rejected::Stopped)?
}

/// Fetches the hashes of all other voters up to revision `at`. As in etcd, members and their URLs
/// are tried sequentially. `own_time` is how long this member needed for the same hash.
async fn ask_peers(core: &Core, at: Revision, own_time: Duration) -> Vec<Peer> {
    let within = core.options.request_timeout + own_time * PEER_SLOWDOWN_MAX;
    let Some(client) = core.member.peers() else { return Vec::new() };
    let mut peers = Vec::new();
    for (member, urls) in other_voters(&core.member) {
        if !urls.is_empty() {
            let response =
                ask(core, &client, &readable(&urls).collect::<Vec<_>>(), at, within).await;
            peers.push(Peer { member, answer: response });
        }
    }
    peers
}

async fn ask(
    core: &Core,
    client: &peer::Client,
    urls: &[Url],
    at: Revision,
    within: Duration,
) -> Result<PeerHash, NoHash> {
    let cluster = core.member.cluster_id();
    let mut last = NoHash::Failed(String::new());
    for url in urls {
        match client.hashkv(url, cluster, at, within).await {
            Ok(hash) => return Ok(peer_hash(&hash)),
            Err(HashError::NoKeys) => return Err(no_hash(HashError::NoKeys)),
            Err(error) => {
                logging::warn("failed hash kv request")
                    .text("local-member-id", &core.member.id())
                    .field("requested-revision", &at.get())
                    .text("remote-peer-endpoint", url)
                    .text("error", &error)
                    .emit();
                last = no_hash(error);
            }
        }
    }
    Err(last)
}

fn peer_hash(hash: &peer::client::HashKv) -> PeerHash {
    PeerHash { hash: hash.hash, compact_revision: hash.compact_revision, revision: hash.revision }
}

fn no_hash(error: HashError) -> NoHash {
    match error {
        HashError::Compacted => NoHash::Compacted,
        HashError::Future => NoHash::FutureRevision,
        HashError::ClusterMismatch => NoHash::ClusterIdMismatch,
        HashError::NoKeys | HashError::Other(_) => NoHash::Failed(error.to_string()),
    }
}

/// Compares this member's hash with those of its peers before it serves clients. An error makes the
/// process exit.
pub(crate) async fn check_before_serving(core: &Arc<Core>) -> Result<(), StartError> {
    let own = core.member.id();
    logging::info("starting initial corruption check")
        .text("local-member-id", &own)
        .duration("timeout", core.options.request_timeout)
        .emit();
    let began = Instant::now();
    let hash = own_hash(core).await.map_err(|error| Refusal::NoHash(own, error.to_string()))?;
    let peers = ask_peers(core, hash.hash_revision, began.elapsed()).await;
    let (is_corrupt, found) = corrupt::initial(hash, &peers);
    findings::log_all(own, hash, &found);
    if is_corrupt {
        let refusal = Refusal::Diverged(own);
        logging::error("checkInitialHashKV failed").text("error", &refusal).emit();
        return Err(refusal.into());
    }
    logging::info("initial corruption checking passed; no corruption")
        .text("local-member-id", &own)
        .emit();
    Ok(())
}

/// While this member leads, periodically compares all members at the current revision.
async fn check_periodically(core: Arc<Core>, interval: Duration) {
    logging::info("enabled corruption checking")
        .text("local-member-id", &core.member.id())
        .duration("interval", interval)
        .emit();
    let mut ticker = Ticker::while_leader(&core.member, interval);
    loop {
        ticker.tick().await;
        if let Err(error) = check_now(&core).await {
            logging::warn("failed to check hash KV").text("error", &error).emit();
        }
    }
}

async fn check_now(core: &Arc<Core>) -> Result<(), Rejected> {
    let began = Instant::now();
    let before = own_hash(core).await?;
    let peers = ask_peers(core, before.hash_revision, began.elapsed()).await;
    // After the read index, the leader's state is at least as new as the followers' responses.
    core.bounded_read_index().await?;
    let after = own_hash(core).await?;
    let (alarm, found) = corrupt::periodic(core.member.id(), before, &peers, after);
    findings::log_all(core.member.id(), before, &found);
    if let Some(member) = alarm {
        raise(core, member);
    }
    let checked = peers.iter().filter(|peer| peer.answer.is_ok()).count();
    logging::info("finished peer corruption check")
        .field("number-of-peers-checked", &checked)
        .emit();
    Ok(())
}

/// While this member leads, periodically compares the hashes that members computed during
/// compactions.
async fn check_compactions(core: Arc<Core>, interval: Duration) {
    let mut check = CompactionCheck::default();
    let mut ticker = Ticker::while_leader(&core.member, interval);
    loop {
        ticker.tick().await;
        let own = core.member.id();
        logging::info("starting compact hash check")
            .text("local-member-id", &own)
            .duration("timeout", core.options.request_timeout)
            .emit();
        let mut checked: usize = 0;
        for hash in check.due(core.store.compaction_hashes()) {
            checked += 1;
            let peers = ask_peers(&core, hash.hash_revision, Duration::ZERO).await;
            if peers.is_empty() {
                continue;
            }
            let verdict = check.compare(own, hash, &peers);
            findings::log_all(own, hash, &verdict.findings);
            for member in verdict.alarms {
                raise(&core, member);
            }
            if verdict.is_final {
                break;
            }
        }
        logging::info("finished compaction hash check")
            .field("number-of-hashes-checked", &checked)
            .emit();
    }
}

/// Raises the `CORRUPT` alarm for a member in the background.
fn raise(core: &Arc<Core>, member: MemberId) {
    let alarm = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: member.get(),
        alarm: AlarmType::Corrupt.into(),
    };
    let core = Arc::clone(core);
    net::spawn(async move {
        if let Err(error) = core.propose(alarm.into_entry()).await {
            logging::warn("failed to raise the alarm CORRUPT")
                .text("member-id", &member)
                .text("error", &error)
                .emit();
        }
    });
}
