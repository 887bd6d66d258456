//! Collects the status, the counters and the backup state of all members, without a quorum.
//!
//! ```text
//!  this member ─► own::state
//!  another ─────► GET /members/state on its peer port ─ fails ─► GET /metrics on its client port
//!          └────► GET /version on a new peer connection, as after a restart
//! ```
//!
//! *Invariants.*
//! 1. At most one round of requests is under way, and all callers share its result.
//! 2. The requests carry no credentials of any caller.
//! 3. An answer counts only if it names the member that was asked.

pub(crate) mod own;

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::MemberId;
use bytes::Bytes;
use diagnosis::state::{self, withhold_trouble};
use discovery::peers::readable;
use net::Url;
use net::http1::FullResponse;
use node::requests::Rejected;
use peer::client::{CallError, ClientError};
use platform::clock::since_epoch;
use prost::Message as _;
use proto::quorate::v1::{MemberState, NewConnection, OverviewResponse, Readings};

use crate::features::overview_state::{ANSWER_TIMEOUT, Round, trouble};
use crate::requests::api::Api;
use crate::state::members::show_member;

/// Why the metrics of a member cannot be read.
#[derive(Debug, thiserror::Error)]
enum NoMetrics {
    #[error(transparent)]
    Tls(#[from] std::io::Error),
    #[error("it has no valid client URL")]
    NoUrl,
    #[error("{0}: another server answers at this address")]
    OtherServer(Url),
    #[error("{}", describe(.0, .1))]
    Request(Url, Box<ClientError>),
}

/// For how long after its end a round answers further callers.
const REUSE_TIME: Duration = Duration::from_millis(500);

/// The number of a port's URLs that are tried. They share the timeout.
const URLS_MAX: usize = 3;

/// The recent state of every member, in the order of the member list, and the diagnosis.
pub(crate) async fn members(api: &Arc<Api>, is_root: bool) -> Result<OverviewResponse, Rejected> {
    let asked = Instant::now();
    let mut latest = Arc::clone(&api.overview.latest).lock_owned().await;
    if let Some(round) = &*latest
        && asked < round.ended + REUSE_TIME
    {
        return Ok(round.overview(is_root));
    }
    // The task holds the lock, so a caller that gives up does not cause another round.
    let api = Arc::clone(api);
    let round = tokio::spawn(async move {
        let (now, members) = (since_epoch(), ask_all(&api).await);
        let header = Some(api.header());
        let mut for_root = OverviewResponse { header, members, ..OverviewResponse::default() };
        let mut for_others = for_root.clone();
        for_others.members.iter_mut().for_each(|it| withhold_trouble(it, trouble::NEEDS_ROOT));
        for overview in [&mut for_root, &mut for_others] {
            api.overview.observer.lock().complete(overview, now);
        }
        latest.insert(Round { ended: Instant::now(), for_root, for_others }).overview(is_root)
    });
    round.await.map_err(|_| Rejected::Stopped)
}

/// The state of only this member, without a diagnosis. It waits for no other member.
pub(crate) async fn alone(api: &Api) -> OverviewResponse {
    let member = api.store.member(api.member.id()).map(show_member);
    let members = vec![MemberState { member, ..own::state(api).await }];
    OverviewResponse { members, ..OverviewResponse::default() }
}

/// Asks all members at the same time, so that their log indexes can be compared.
async fn ask_all(api: &Arc<Api>) -> Vec<MemberState> {
    let members = api.store.members();
    let spawn = |member: &store::Member| tokio::spawn(ask(Arc::clone(api), member.clone()));
    let tasks: Vec<_> = members.iter().map(spawn).collect();
    let mut states = Vec::new();
    for (member, task) in members.into_iter().zip(tasks) {
        let state = task.await.unwrap_or_else(|error| unknown(false, error.to_string()));
        states.push(MemberState { member: Some(show_member(member)), ..state });
    }
    states
}

/// The state of a member whose status is unknown.
fn unknown(is_reachable: bool, error: String) -> MemberState {
    MemberState { is_reachable, error, ..MemberState::default() }
}

async fn ask(api: Arc<Api>, member: store::Member) -> MemberState {
    if member.id == api.member.id() {
        return own::state(&api).await;
    }
    let (state, new_connection) = tokio::join!(ask_peer(&api, &member), connect(&api, &member));
    MemberState { new_connection, ..state }
}

/// Tries a new connection, because open ones outlast a bad certificate or address.
async fn connect(api: &Api, member: &store::Member) -> Option<NewConnection> {
    let (peers, mut failure) = (api.member.peers()?, None);
    let mut has_timed_out = false;
    for (url, within) in attempts(&member.peer_urls) {
        // The kernel accepts connections even for a busy member, so two that get no answer are a
        // failure. The shorter timeout tells them from a late response.
        let client = peers.unconnected(within * 3 / 4);
        let result = match client.version(&url, within).await {
            Err(ClientError::Call(CallError::Dial { source, .. }))
                if source.kind() == ErrorKind::TimedOut =>
            {
                client.version(&url, within).await
            }
            result => result,
        };
        let Err(error) = result else { return Some(NewConnection::default()) };
        has_timed_out |=
            matches!(error, ClientError::Call(CallError::Timeout(_) | CallError::DialTimeout(_)));
        failure = Some(NewConnection { error: describe(&url, &error), has_timed_out });
    }
    failure
}

async fn ask_peer(api: &Api, member: &store::Member) -> MemberState {
    let mut state = unknown(false, "the member has no valid peer URL".to_owned());
    let Some(client) = api.member.peers() else { return state };
    for (url, within) in attempts(&member.peer_urls) {
        let sent = since_epoch();
        state = match client.state(&url, within).await {
            Ok(response) => match read_state(response.body.clone(), api, member.id) {
                Some(state) => return with_clock(state, &response, sent),
                None => unknown(false, format!("{url}: another server answers at this address")),
            },
            // A router answers 404 too, but reports no version.
            Err(ClientError::Refused { status: 404, .. })
                if client.version(&url, within).await.is_ok() =>
            {
                return ask_metrics(api, member).await.unwrap_or_else(|error| {
                    unknown(true, format!("cannot read the metrics of this etcd member: {error}"))
                });
            }
            Err(ClientError::Refused { status: 503, text }) if text.is_empty() => {
                return unknown(true, format!("{url}: the member is starting or busy"));
            }
            Err(error) => unknown(false, describe(&url, &error)),
        };
    }
    // The client port tells a member that is cut off from one that is down.
    ask_metrics(api, member).await.unwrap_or(state)
}

/// Adds the member's time, from its response to a request of the time `sent`.
fn with_clock(mut state: MemberState, response: &FullResponse, sent: Duration) -> MemberState {
    if let Some(readings) = &mut state.readings {
        readings.clock = state::clock_offset(response.header("date"), sent, since_epoch());
    }
    state
}

/// Decodes a member's state. Returns `None` unless it is that of member `id` of this cluster.
fn read_state(body: Bytes, api: &Api, id: MemberId) -> Option<MemberState> {
    let state = MemberState::decode(body).ok()?;
    let header = state.status.as_ref()?.header?;
    let expected = (api.member.cluster_id().get(), id.get());
    ((header.cluster_id, header.member_id) == expected).then_some(state)
}

/// Reads the state of an etcd member from its metrics, which need no login, unlike its status.
async fn ask_metrics(api: &Api, member: &store::Member) -> Result<MemberState, NoMetrics> {
    let client = api.overview.metrics_client()?;
    let mut failure = NoMetrics::NoUrl;
    for (url, within) in attempts(&member.client_urls) {
        let sent = since_epoch();
        failure = match client.metrics(&url, within).await {
            Ok(response) => match read_metrics(&response.body, api, member.id) {
                Some(state) => return Ok(with_clock(state, &response, sent)),
                None => NoMetrics::OtherServer(url),
            },
            Err(error) => NoMetrics::Request(url, Box::new(error)),
        };
    }
    Err(failure)
}

/// Returns `None` unless these are the metrics of member `id`. They tell only whether a follower
/// has a leader, so that leader is assumed to be this member's.
fn read_metrics(body: &[u8], api: &Api, id: MemberId) -> Option<MemberState> {
    let metrics = String::from_utf8_lossy(body).into_owned();
    let mut state = state::of(Readings { metrics, ..Readings::default() });
    let (status, leader) = (state.status.as_mut()?, api.member.status().leader);
    status.header.as_mut().filter(|it| it.member_id == id.get())?.cluster_id =
        api.member.cluster_id().get();
    if status.leader == 0 && status.errors.is_empty() && leader != id {
        status.leader = leader.get();
    }
    Some(state)
}

/// The URLs to try in turn, each with its timeout.
fn attempts(urls: &[String]) -> Vec<(Url, Duration)> {
    let urls: Vec<Url> = readable(urls).take(URLS_MAX).collect();
    let within = ANSWER_TIMEOUT / urls.len().max(1) as u32;
    urls.into_iter().map(|url| (url, within)).collect()
}

/// Describes a failed request without the body of its response, which any server may have written.
fn describe(url: &Url, error: &ClientError) -> String {
    match error {
        ClientError::Refused { status, .. } => format!("{url}: HTTP status {status}"),
        ClientError::Call(CallError::Dial { source, .. }) => {
            format!("{url}: {source}")
        }
        // The text of rustls for this error ends in a link to its manual.
        error if error.to_string().contains("close_notify") => {
            format!("{url}: tls: the peer has closed the connection")
        }
        error => format!("{url}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::with_member;

    const FOLLOWER: &str = "# HELP etcd_server_id The ID.\n\
        etcd_server_id{server_id=\"a\"} 1\n\
        etcd_server_version{server_version=\"3.5.21\"} 1\n\
        etcd_server_has_leader 1\n\
        etcd_server_quota_backend_bytes 2.147483648e+09\n\
        etcd_disk_wal_fsync_duration_seconds_sum 0.25\n";

    #[tokio::test]
    async fn only_the_metrics_of_the_asked_member_count() {
        with_member(<_>::default(), async |api| {
            let read = |text: &str, id| read_metrics(text.as_bytes(), api, MemberId(id));
            let follower = read(FOLLOWER, 10).unwrap();
            let status = follower.status.unwrap();
            assert_eq!((&*status.version, status.db_size_quota), ("3.5.21", 1 << 31));
            assert_eq!(status.leader, api.member.status().leader.get());
            assert_eq!(follower.counters.unwrap().wal_sync_us, 250_000);
            let cut_off = read(&FOLLOWER.replace("has_leader 1", "has_leader 0"), 10);
            assert_eq!(cut_off.unwrap().status.unwrap().leader, 0);
            assert_eq!((read(FOLLOWER, 11), read("<html>", 10)), (None, None));
        })
        .await;
    }
}
