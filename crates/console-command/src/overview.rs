//! Collects the state of all members, for etcd and Quorate alike.
//!
//! ```text
//!  Overview call, or etcd's member list ─► the given endpoints ─► advertised URLs ─► alarms
//!                                          (status and metrics of members that are incomplete)
//! ```
//!
//! A Quorate member is asked first, because it also reaches the members whose URLs cannot be
//! reached from here, such as those behind a tunnel.
//!
//! *Invariants.* Nothing here needs a quorum. A member that does not answer changes only its own
//! entry. An answer counts for the member whose ID it has, whichever address it came from.

use std::time::Duration;

use ctl::MemberMetrics;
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

/// How often etcd is asked whether authentication is enabled. The request goes through its log.
const AUTH_STATUS_INTERVAL: Duration = Duration::from_secs(30);

/// What is remembered between two overviews.
#[derive(Default)]
pub(crate) struct Overview {
    /// When etcd was last asked whether authentication is enabled, and the latest answer.
    auth_status: Mutex<Option<(Instant, bool)>>,
}

impl Overview {
    pub(crate) async fn read(&self, cluster: &Cluster) -> Result<OverviewResponse, Status> {
        let mut overview = match cluster.ask(&rpc::explorer::OVERVIEW, &OverviewRequest {}).await {
            Err(status) if status.code() == Code::Unimplemented => self.of_etcd(cluster).await?,
            answer => answer?,
        };
        let given = &cluster.settings().endpoints;
        if !overview.members.iter().all(is_complete) {
            probe_all(cluster, given.clone(), &mut overview.members).await;
        }
        let members = overview.members.iter().filter(|state| !is_complete(state));
        let urls = members.filter_map(|state| state.member.as_ref());
        let urls = urls.flat_map(|member| member.client_ur_ls.iter().take(URLS_MAX));
        let urls = urls.cloned().collect();
        probe_all(cluster, urls, &mut overview.members).await;
        // The member that has applied most has the current alarms.
        let statuses = overview.members.iter().filter_map(|state| state.status.as_ref());
        if let Some(status) = statuses.max_by_key(|status| status.raft_applied_index)
            && overview.alarms.is_empty()
        {
            overview.alarms = ctl::alarms_in(status);
        }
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
            Err(status) if status.code() == Code::PermissionDenied => true,
            Err(_) => known.map_or(cluster.user().is_some(), |(_, is_enabled)| is_enabled),
        };
        *self.auth_status.lock() = Some((Instant::now(), is_enabled));
        is_enabled
    }
}

fn is_complete(state: &MemberState) -> bool {
    state.status.is_some() && state.counters.is_some()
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
        let member =
            cluster.with_endpoints(vec![endpoint.clone()]).with_time_max(settings.dial_timeout);
        if let Err(causes) = member.reach().await {
            let status = Err(cluster::unreached(&causes));
            return Self { endpoint, status, metrics: None, is_reachable: false };
        }
        let (status, metrics) = tokio::join!(
            member.ask(&rpc::maintenance::STATUS, &pb::StatusRequest {}),
            MemberMetrics::fetch(&settings.tls, &endpoint, settings.dial_timeout),
        );
        let is_reachable = metrics.is_some() || !status.as_ref().is_err_and(cluster::is_temporary);
        let status = status.map_err(|status| status.message().to_owned());
        Self { endpoint, status, metrics, is_reachable }
    }

    fn add_to(&self, state: &mut MemberState) {
        let Some(member) = &state.member else { return };
        let (id, is_advertised) = (member.id, member.client_ur_ls.contains(&self.endpoint));
        let metrics = self.metrics.as_ref().filter(|metrics| metrics.id == id);
        if let Some(metrics) = metrics.filter(|_| state.counters.is_none()) {
            (state.counters, state.backup) = (Some(metrics.counters), metrics.backup.clone());
            state.is_reachable = true;
            if metrics.is_quorate && state.quorate_version.is_empty() {
                "unknown".clone_into(&mut state.quorate_version);
            }
        }
        if state.status.is_some() {
            return;
        }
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
            Err(error) if (is_advertised || metrics.is_some()) && state.error.is_empty() => {
                state.error.clone_from(error);
                state.is_reachable |= self.is_reachable;
            }
            _ => {}
        }
    }
}
