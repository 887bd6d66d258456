//! Collects what one member says about itself, from its status and its metrics.
//!
//! *Invariants.* A voter or a replica is healthy only if it has applied an entry that was proposed
//! during the probe, and has then served a linearizable read. A read alone proves too little: it
//! needs no disk, so it succeeds in an idle cluster whose disks have all stalled.

use std::time::Duration;

use diagnosis::Observed;
use diagnosis::metrics::{Page, has_replica_flag};
use diagnosis::state::{answering_id, merge};
use futures_util::future::join_all;
use proto::etcdserverpb as pb;
use proto::quorate::v1::MemberState;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::strangers::has_same_log;
use super::timeouts::check_connection;
use super::{certificates, metrics};
use crate::alarm;
use crate::client::{Client, RequestError};
use crate::global::Settings;

/// The time between the two readings of the metrics that give the recent disk latency.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The number of a member's endpoints that are tried.
const ENDPOINTS_MAX: usize = 4;

/// The number of further log entries that make an idle disk show its latency.
const SAMPLE_ENTRIES: usize = 3;

/// How much a probe may cost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// One reading and no log entry, for a caller that polls.
    Glance,
    /// A test entry, and two readings.
    Test,
}

/// Whether `list` has exactly the members that were probed.
pub(crate) fn has_same_members(list: &[pb::Member], probed: &[Observed]) -> bool {
    list.len() == probed.len() && probed.iter().all(|it| list.contains(it.member()))
}

/// Probes all members concurrently.
pub(crate) async fn all(settings: &Settings, members: Vec<pb::Member>) -> Vec<Observed> {
    join_all(members.into_iter().map(|member| probe(settings, member, None, Depth::Test))).await
}

/// Probes a member at its advertised URLs and at a `given` endpoint, which may be a tunnel. An
/// advertised URL is preferred, because a load balancer would pass the remedies to any member.
/// But if it leads to another server with the same IDs, the caller means the given one.
pub(super) async fn probe(
    settings: &Settings,
    member: pb::Member,
    given: Option<String>,
    depth: Depth,
) -> Observed {
    let given = given.filter(|it| !member.client_ur_ls.contains(it));
    let endpoints = given.iter().chain(&member.client_ur_ls).cloned().collect();
    let best = probe_at(settings, member, endpoints, depth).await;
    let is_other = |given: &String| best.endpoint.iter().any(|it| !it.ends_with(given));
    let Some(given) = given.filter(is_other) else { return best };
    let compared = timeout(settings.command_timeout / 5, async {
        let client = Client::connect_to(settings, std::slice::from_ref(&given), None).await?;
        has_same_log(settings, &best, &client).await
    });
    match compared.await {
        Ok(Ok(false)) => probe_at(settings, best.member().clone(), vec![given], depth).await,
        _ => best,
    }
}

async fn probe_at(
    settings: &Settings,
    member: pb::Member,
    endpoints: Vec<String>,
    depth: Depth,
) -> Observed {
    let mut tasks = JoinSet::new();
    for endpoint in endpoints.into_iter().take(ENDPOINTS_MAX) {
        let (settings, member) = (settings.clone(), member.clone());
        tasks.spawn_local(async move {
            let mut probed = Observed::of(member);
            let asked = ask(&settings, &endpoint, depth, &mut probed).await;
            probed.error =
                asked.err().map(|reason| format!("{endpoint}: {reason}")).unwrap_or_default();
            probed.endpoint = probed.status.is_some().then_some(endpoint);
            probed
        });
    }
    let rank = |it: &Observed| {
        let is_advertised = it.endpoint.iter().any(|url| it.member().client_ur_ls.contains(url));
        (it.status.is_some() && it.error.is_empty(), it.status.is_some(), is_advertised)
    };
    let mut best = Observed::of(member);
    while let Some(Ok(probed)) = tasks.join_next().await {
        if rank(&probed) == (true, true, true) {
            return probed;
        }
        if rank(&probed) >= rank(&best) {
            best = probed;
        }
    }
    best
}

/// Reads the metrics of an endpoint twice, which needs neither a login nor the member list.
pub(super) async fn without_login(settings: Settings, endpoint: String) -> Observed {
    let (name, client_ur_ls) = (endpoint.clone(), vec![endpoint.clone()]);
    let mut probed = Observed::of(pb::Member { name, client_ur_ls, ..pb::Member::default() });
    if let Err(reason) = connect(&settings, &endpoint, &mut probed).await {
        probed.error = reason;
        return probed;
    }
    let time_max = settings.command_timeout / 2;
    let fetch = async || match metrics::fetch(&settings.tls, &endpoint, time_max).await {
        // A local socket serves no HTTP.
        None if endpoint.starts_with("unix:") => {
            let client = Client::begin(&settings, std::slice::from_ref(&endpoint), None).ok()?;
            metrics::from_overview(&client, time_max).await
        }
        fetched => fetched,
    };
    let deadline = Instant::now() + time_max;
    if let Some(first) = fetch().await {
        sleep(SAMPLE_INTERVAL).await;
        let member = probed.member.get_or_insert_default();
        member.id = answering_id(&first).unwrap_or_default();
        member.is_learner = first.status.as_ref().is_some_and(|it| it.is_learner);
        add_metrics(&mut probed, first, fetch().await);
    } else if Instant::now() >= deadline {
        probed.is_silent = true;
        probed.error = "The request for its metrics has timed out.".to_owned();
    } else {
        let hint = "It accepts connections, but its metrics cannot be read. With TLS, check \
                    https://, --cert and --key. If it has a separate HTTP port, set \
                    --metrics-endpoints.";
        let rejection = certificates::rejection(&settings, &endpoint).await;
        probed.error = rejection.unwrap_or_else(|| hint.to_owned());
    }
    probed
}

/// Checks that the endpoint accepts connections. Its certificate is read either way.
async fn connect(settings: &Settings, endpoint: &str, probed: &mut Observed) -> Result<(), String> {
    let connected = check_connection(settings, endpoint).await;
    let expires_at = match &connected {
        Ok(stream) => certificates::expiry(stream),
        Err(_) => certificates::presented(settings, endpoint).await,
    };
    probed.add_certificate("the client port", expires_at);
    let presented = connected.as_ref().ok().and_then(|it| net::tls::Presented::of_remote(it, ""));
    probed.has_client_purpose = presented.as_ref().map(|it| it.is_for_clients);
    probed.authority = presented.map(|it| it.authority).unwrap_or_default();
    probed.is_silent = connected.as_ref().is_err_and(|it| it.is_silent);
    connected.map(drop).map_err(|it| it.reason)
}

/// Fills `probed` with the answers from one endpoint.
async fn ask(
    settings: &Settings,
    endpoint: &str,
    depth: Depth,
    probed: &mut Observed,
) -> Result<(), String> {
    let (id, time_max) = (probed.id(), settings.command_timeout);
    let deadline = Instant::now() + time_max;
    connect(settings, endpoint, probed).await?;
    let client = Client::begin(settings, &[endpoint.to_owned()], None)
        .map_err(|failure| failure.reason().to_owned())?;
    let mut first = metrics::find(settings, endpoint, id, time_max / 2).await;
    let has_timed_out = Instant::now() + time_max / 2 >= deadline;
    if first.is_none()
        && !has_timed_out
        && let Some(reason) = certificates::rejection(settings, endpoint).await
    {
        return Err(reason);
    }
    let readings = first.as_ref().and_then(|it| it.readings.as_ref());
    let metrics_url = readings.map(|it| it.endpoint.clone());
    let mut sampled = Instant::now() + SAMPLE_INTERVAL;
    let serves_clients =
        !probed.is_learner() || readings.is_some_and(|it| has_replica_flag(Page(&it.metrics)));
    probed.is_tested = serves_clients && depth == Depth::Test;
    let mut alarms = Vec::new();
    let tested = test(&client, deadline, probed, &mut alarms).await;
    if first.is_none() {
        if probed.status.is_none() {
            probed.is_silent = has_timed_out && Instant::now() >= deadline;
            return tested;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        first =
            metrics::from_overview(&client, left).await.filter(|it| answering_id(it) == Some(id));
        sampled = Instant::now() + SAMPLE_INTERVAL;
    }
    if depth == Depth::Glance {
        first.into_iter().for_each(|first| add_metrics(probed, first, None));
        return tested;
    }
    if probed.confirmed.is_some() {
        for _ in 0..SAMPLE_ENTRIES {
            if timeout_at(sampled, alarm::list(&client)).await.is_err() {
                break;
            }
        }
    }
    sleep_until(sampled).await;
    // The probes of all voters add entries, which would appear as lag in the earlier status.
    let status = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {});
    let second = async {
        match &metrics_url {
            Some(url) => metrics::fetch(&settings.tls, url, time_max / 4).await,
            None if first.is_some() => metrics::from_overview(&client, time_max / 4).await,
            None => None,
        }
    };
    let (status, second) = tokio::join!(timeout(time_max / 4, status), second);
    if let Ok(Ok(status)) = status
        && status.header.is_some_and(|header| header.member_id == id)
    {
        probed.status = Some(status);
    }
    // The status of etcd 3.3 has neither the applied index nor the alarms.
    if let Some(status) = probed.status.as_mut().filter(|it| it.version.starts_with("3.3.")) {
        let describe = |it: &pb::AlarmMember| {
            format!("memberID:{} alarm:{}", it.member_id, it.alarm().as_str_name())
        };
        status.errors.extend(alarms.iter().map(describe));
        status.raft_applied_index = status.raft_index;
    }
    if let Some(first) = first {
        add_metrics(probed, first, second);
    }
    // A learner may reject the login, and needs none for its metrics.
    if !serves_clients && probed.status.is_some() { Ok(()) } else { tested }
}

/// The metrics also stand in for the status, which needs a login and therefore a leader.
fn add_metrics(probed: &mut Observed, first: MemberState, second: Option<MemberState>) {
    let Some(second) = second.filter(|it| answering_id(it) == answering_id(&first)) else {
        return merge(probed, first);
    };
    probed.earlier = first.readings.unwrap_or_default().metrics;
    merge(probed, second);
}

/// Asks for the member's status and, if it is to be tested and has a leader, checks its health.
async fn test(
    client: &Client,
    deadline: Instant,
    probed: &mut Observed,
    alarms: &mut Vec<pb::AlarmMember>,
) -> Result<(), String> {
    let mut step = "cannot log in";
    let requests = async {
        client.log_in().await?;
        step = "cannot read the status";
        let status = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await?;
        let id = status.header.unwrap_or_default().member_id;
        if id != probed.id() {
            // This happens behind a load balancer.
            return Ok(Err(format!("member {id:x} answers at this address")));
        }
        probed.status = Some(status);
        if probed.has_leader() && probed.is_tested {
            step = "cannot commit an entry";
            *alarms = commit(client, deadline).await?.alarms;
            step = "a linearizable read failed";
            let request = pb::MemberListRequest { linearizable: true };
            let list = client.send_repeatable(&rpc::cluster::MEMBER_LIST, &request).await?;
            probed.confirmed = Some(list.members);
        }
        Ok(Ok(()))
    };
    let result = timeout_at(deadline, requests).await.unwrap_or(Err(RequestError::Deadline));
    result.unwrap_or_else(|error| {
        // A missing permission says nothing about the member.
        probed.is_tested &= !error.is_refusal();
        Err(format!("{step}: {error}"))
    })
}

/// Lists the alarms, which goes through the log, changes nothing, and works during an alarm.
async fn commit(client: &Client, deadline: Instant) -> Result<pb::AlarmResponse, RequestError> {
    // etcd does not repeat a proposal that it has sent to a leader that has just failed.
    let again = async {
        sleep(deadline.saturating_duration_since(Instant::now()) * 2 / 3).await;
        alarm::list(client).await
    };
    tokio::select! {
        listed = alarm::list(client) => listed,
        listed = again => listed,
    }
}
