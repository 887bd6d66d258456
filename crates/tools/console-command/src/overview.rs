//! Collects the state of all members, for etcd and Quorate alike.
//!
//! ```text
//!  Overview call, or etcd's member list ─► the given endpoints and advertised URLs ─► diagnosis
//!                                          (status and metrics of members that are incomplete)
//! ```
//!
//! A Quorate member is asked first, because it also reaches the members whose URLs cannot be
//! reached from here, such as those behind a tunnel.
//!
//! *Invariants.* Only a login needs a quorum. A member that does not answer changes only its own
//! entry. An answer counts for the member whose ID it has, whichever address it came from.

use std::time::Duration;

use ctl::MemberMetrics;
use diagnosis::backup::Reported;
use diagnosis::{Observer, metrics};
use explore::Cluster as _;
use parking_lot::Mutex;
use proto::etcdserverpb as pb;
use proto::quorate::v1::{MemberState, OverviewRequest, OverviewResponse};
use rpc::status::USER_EMPTY;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::cluster::{self, Cluster};

/// The number of a member's advertised URLs that are tried.
const URLS_MAX: usize = 4;

/// The longest wait for one member, so that the page gets the others before it gives up.
const PROBE_TIME_MAX: Duration = Duration::from_secs(5);

/// How often etcd is asked whether authentication is enabled. The request goes through its log.
const AUTH_STATUS_INTERVAL: Duration = Duration::from_secs(30);

/// What is remembered between two overviews.
#[derive(Default)]
pub(crate) struct Overview {
    /// When etcd was last asked whether authentication is enabled, and the latest answer.
    auth_status: Mutex<Option<(Instant, bool)>>,
    observer: Mutex<Observer>,
}

impl Overview {
    pub(crate) async fn read(&self, cluster: &Cluster) -> Result<OverviewResponse, Status> {
        let now = platform::clock::since_epoch();
        let answer = match cluster.ask(&rpc::explorer::OVERVIEW, &OverviewRequest {}).await {
            Err(status) if status.code() == Code::Unimplemented => self.of_etcd(cluster).await,
            answer => answer,
        };
        let mut overview = match answer {
            Err(status) if cluster::is_unanswered_login(&status) => {
                let (cause, known) = (status.message(), describe_without_login(cluster).await);
                return Err(Status::unavailable(format!(
                    "{cause}. According to /metrics, {known}"
                )));
            }
            answer => answer?,
        };
        let were_read: Vec<_> = overview.members.iter().map(|it| it.readings.is_some()).collect();
        let members = overview.members.iter().filter(|state| !is_complete(state));
        let urls = members.filter_map(|state| state.member.as_ref());
        let urls = urls.flat_map(|member| member.client_ur_ls.iter().take(URLS_MAX));
        let mut rounds = [cluster.settings().endpoints.clone(), urls.cloned().collect()];
        // With fewer endpoints than members, one may be a load balancer, which would pass a remedy
        // to any member.
        if rounds[0].len() < overview.members.len() {
            rounds.reverse();
        }
        for endpoints in rounds {
            if !overview.members.iter().all(is_complete) {
                probe_all(cluster, endpoints, &mut overview.members).await;
            }
        }
        // Offsets from a member's clock cannot be compared with offsets from this machine's.
        for (state, was_read) in overview.members.iter_mut().zip(&were_read) {
            if let Some(readings) =
                state.readings.as_mut().filter(|_| !was_read && were_read.contains(&true))
            {
                readings.clock = None;
            }
        }
        self.observer.lock().complete(&mut overview, now);
        Ok(overview)
    }

    /// The members of an etcd cluster, without their states.
    async fn of_etcd(&self, cluster: &Cluster) -> Result<OverviewResponse, Status> {
        let request = pb::MemberListRequest { linearizable: false };
        let listed = cluster.ask(&rpc::cluster::MEMBER_LIST, &request).await;
        if listed.as_ref().is_err_and(|status| cluster::lacks_login(status.message())) {
            *self.auth_status.lock() = Some((Instant::now(), true));
        }
        let list = listed?;
        let is_auth_enabled = self.is_auth_enabled(cluster).await;
        let state = |member: pb::Member| {
            let is_started = !member.client_ur_ls.is_empty();
            let error = if is_started { "" } else { "the member has not started yet" }.to_owned();
            MemberState { member: Some(member), error, ..MemberState::default() }
        };
        Ok(OverviewResponse {
            header: list.header,
            members: list.members.into_iter().map(state).collect(),
            alarms: Vec::new(),
            diagnosis: None,
            is_auth_enabled,
            user: cluster.user().filter(|_| is_auth_enabled).unwrap_or_default(),
        })
    }

    async fn is_auth_enabled(&self, cluster: &Cluster) -> bool {
        let known = *self.auth_status.lock();
        if let Some((at, is_enabled)) = known
            && at.elapsed() < AUTH_STATUS_INTERVAL
        {
            return is_enabled;
        }
        let cluster = cluster.with_time_max(cluster.settings().dial_timeout);
        let is_enabled = match cluster.ask(&rpc::auth::AUTH_STATUS, &pb::AuthStatusRequest {}).await
        {
            Ok(status) => status.enabled,
            Err(status) if status.message() == USER_EMPTY => true,
            Err(status) if explore::code_of(&status) == Code::PermissionDenied => true,
            Err(_) => known.map_or(cluster.user().is_some(), |(_, is_enabled)| is_enabled),
        };
        *self.auth_status.lock() = Some((Instant::now(), is_enabled));
        is_enabled
    }
}

/// Says for each given endpoint whether it has a leader. The metrics need no login.
async fn describe_without_login(cluster: &Cluster) -> String {
    let describe = |endpoint: &String| {
        let (cluster, endpoint) = (cluster.clone(), endpoint.clone());
        async move {
            let settings = cluster.settings();
            match MemberMetrics::fetch(&settings.tls, &endpoint, settings.dial_timeout).await {
                Some(metrics) if metrics.has_leader() => format!("{endpoint} has a leader"),
                Some(_) => format!("{endpoint} has no leader"),
                None => format!("{endpoint} does not answer"),
            }
        }
    };
    let tasks: JoinSet<_> = cluster.settings().endpoints.iter().map(describe).collect();
    let mut states = tasks.join_all().await;
    states.sort();
    states.join(", ")
}

fn is_complete(state: &MemberState) -> bool {
    state.status.is_some() && state.readings.is_some()
}

/// The answers from one endpoint.
struct Probe {
    endpoint: String,
    status: Result<pb::StatusResponse, String>,
    metrics: Option<MemberMetrics>,
    /// Whether the endpoint answered, if only with a refusal.
    is_reachable: bool,
}

/// Probes the endpoints concurrently, and adds their answers to the states of the members.
async fn probe_all(cluster: &Cluster, endpoints: Vec<String>, members: &mut [MemberState]) {
    let tasks = endpoints.into_iter().map(|endpoint| Probe::of(cluster.clone(), endpoint));
    for probe in tasks.collect::<JoinSet<_>>().join_all().await {
        members.iter_mut().for_each(|state| probe.add_to(state));
    }
}

impl Probe {
    async fn of(cluster: Cluster, endpoint: String) -> Self {
        let settings = cluster.settings();
        let time_max = settings.dial_timeout.min(PROBE_TIME_MAX);
        let member = cluster.with_endpoints(vec![endpoint.clone()]).with_time_max(time_max);
        if let Err(causes) = member.reach().await {
            let status = Err(cluster::unreached(&causes));
            return Self { endpoint, status, metrics: None, is_reachable: false };
        }
        let (status, metrics) = tokio::join!(
            member.ask(&rpc::maintenance::STATUS, &pb::StatusRequest {}),
            MemberMetrics::with_settings(&settings.tls, &endpoint, time_max),
        );
        let is_reachable = metrics.is_some() || !status.as_ref().is_err_and(cluster::is_temporary);
        let status = status.map_err(|status| status.message().to_owned());
        Self { endpoint, status, metrics, is_reachable }
    }

    fn add_to(&self, state: &mut MemberState) {
        let Some(member) = &state.member else { return };
        let (id, is_advertised) = (member.id, member.client_ur_ls.contains(&self.endpoint));
        if let Some(reading) =
            self.metrics.as_ref().filter(|it| it.id == id && state.readings.is_none())
        {
            let page = reading.page();
            state.counters = Some(page.counters());
            state.backup = Reported::from_metrics(&page).map(Reported::into_state);
            state.diverged = metrics::diverged(&page);
            state.readings = Some(reading.readings.clone());
            state.is_reachable = true;
            if metrics::is_quorate(&page) && state.quorate_version.is_empty() {
                "unknown".clone_into(&mut state.quorate_version);
            }
        }
        if state.status.is_none() {
            self.add_status_to(state, id, is_advertised);
        }
        if state.status.is_none()
            && let Some(reading) = self.metrics.as_ref().filter(|it| it.id == id)
        {
            state.status = metrics::status(&reading.page());
        }
    }

    fn add_status_to(&self, state: &mut MemberState, id: u64, is_advertised: bool) {
        let has_metrics = self.metrics.as_ref().is_some_and(|metrics| metrics.id == id);
        let answered_by = |status: &pb::StatusResponse| status.header.unwrap_or_default().member_id;
        match &self.status {
            Ok(status) if answered_by(status) == id => {
                (state.status, state.is_reachable) = (Some(status.clone()), true);
                state.error.clear();
            }
            Ok(status) if is_advertised && state.error.is_empty() => {
                let other = answered_by(status);
                state.error = format!("member {other:x} answers at {}", self.endpoint);
            }
            Err(error) if (is_advertised || has_metrics) && state.error.is_empty() => {
                state.error.clone_from(error);
                state.is_reachable |= self.is_reachable;
            }
            _ => {}
        }
    }
}
