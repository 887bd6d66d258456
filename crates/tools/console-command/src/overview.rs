//! Answers the page's `Overview` call, for etcd and Quorate alike.
//!
//! ```text
//!  Overview call, or the member list ─► `ctl::Collector`, for incomplete members ─► diagnosis
//! ```
//!
//! A Quorate member is asked first, because it also reaches the members whose URLs cannot be
//! reached from here, such as those behind a tunnel.
//!
//! *Invariants.* Only a login needs a quorum.

use std::time::Duration;

use diagnosis::Observer;
use explore::Cluster as _;
use parking_lot::Mutex;
use proto::Rejected;
use proto::etcdserverpb as pb;
use proto::quorate::v1::{MemberState, OverviewRequest, OverviewResponse};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::cluster::{self, Cluster};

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
        let collector = &cluster.settings().connection.collector;
        let answer = match cluster.ask(&rpc::explorer::OVERVIEW, &OverviewRequest {}).await {
            Err(status) if status.code() == Code::Unimplemented => self.of_etcd(cluster).await,
            // A local socket reports only on its own member, and has no diagnosis.
            Ok(mut own) if own.diagnosis.is_none() => {
                let listed = list(cluster).await.unwrap_or_default().members;
                let id = own.header.unwrap_or_default().member_id;
                own.members.extend(listed.into_iter().filter(|it| it.id != id).map(unknown));
                Ok(own)
            }
            answer => answer,
        };
        let mut overview = match answer {
            Err(status) if cluster::is_unanswered_login(&status) => {
                let (cause, known) = (status.message(), collector.describe_leaders().await);
                return Err(Status::unavailable(format!(
                    "{cause}. According to /metrics, {known}"
                )));
            }
            answer => answer?,
        };
        collector.complete(&mut overview.members, cluster.token()).await;
        self.observer.lock().complete(&mut overview, now);
        Ok(overview)
    }

    /// The members of an etcd cluster, without their states.
    async fn of_etcd(&self, cluster: &Cluster) -> Result<OverviewResponse, Status> {
        let listed = list(cluster).await;
        if listed.as_ref().is_err_and(|status| cluster::lacks_login(status.message())) {
            *self.auth_status.lock() = Some((Instant::now(), true));
        }
        let list = listed?;
        let is_auth_enabled = self.is_auth_enabled(cluster).await;
        Ok(OverviewResponse {
            header: list.header,
            members: list.members.into_iter().map(unknown).collect(),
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
        let cluster = cluster.with_time_max(cluster.settings().connection.dial_timeout);
        let is_enabled = match cluster.ask(&rpc::auth::AUTH_STATUS, &pb::AuthStatusRequest {}).await
        {
            Ok(status) => status.enabled,
            Err(status) if Rejected::UserEmpty.is(status.message()) => true,
            Err(status) if explore::code_of(&status) == Code::PermissionDenied => true,
            Err(_) => known.map_or(cluster.user().is_some(), |(_, is_enabled)| is_enabled),
        };
        *self.auth_status.lock() = Some((Instant::now(), is_enabled));
        is_enabled
    }
}

async fn list(cluster: &Cluster) -> Result<pb::MemberListResponse, Status> {
    cluster.ask(&rpc::cluster::MEMBER_LIST, &pb::MemberListRequest { linearizable: false }).await
}

/// The state of a member that has not been asked.
fn unknown(member: pb::Member) -> MemberState {
    let is_started = !member.client_ur_ls.is_empty();
    let error = if is_started { "" } else { "the member has not started yet" }.to_owned();
    MemberState { member: Some(member), error, ..MemberState::default() }
}
