//! Collects what one member says about itself, from its status and its metrics.

use std::rc::Rc;
use std::time::Duration;

use base::go;
use proto::etcdserverpb as pb;
use rpc::Target;
use tokio::time::{Instant, sleep, timeout};

use super::metrics::{self, Latency, Page};
use crate::client::Client;
use crate::global::Settings;

/// The time between the two readings of the metrics that give the recent disk latency.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The number of a member's endpoints that are tried.
const ENDPOINTS_MAX: usize = 4;

/// Everything that is known about one member.
#[derive(Debug, Default)]
pub(super) struct Probed {
    pub(super) member: pb::Member,
    /// `None` if the member did not answer.
    pub(super) status: Option<Status>,
    /// The member list after a linearizable read, which succeeds only with a quorum.
    pub(super) confirmed: Option<Vec<pb::Member>>,
    /// Why the member did not answer, or did not confirm a quorum.
    pub(super) error: Option<String>,
    pub(super) priority: Option<String>,
    pub(super) disk: Option<Latency>,
    /// The round-trip times to other members, by their IDs.
    pub(super) round_trips: Vec<(u64, Latency)>,
}

/// The raft state of a member.
#[derive(Debug, Default)]
pub(super) struct Status {
    pub(super) version: String,
    pub(super) is_leader: bool,
    pub(super) has_leader: bool,
    pub(super) committed: u64,
    pub(super) applied: u64,
    /// The leader's ID and the term. The metrics do not have them.
    pub(super) leader: Option<(u64, u64)>,
    /// The member's error texts, which include all alarms of the cluster.
    pub(super) errors: Vec<String>,
}

impl From<pb::StatusResponse> for Status {
    fn from(response: pb::StatusResponse) -> Self {
        Self {
            version: response.version,
            is_leader: response.header.is_some_and(|header| header.member_id == response.leader),
            has_leader: response.leader != 0,
            committed: response.raft_index,
            applied: response.raft_applied_index,
            leader: (response.leader != 0).then_some((response.leader, response.raft_term)),
            errors: response.errors,
        }
    }
}

impl Status {
    /// Reads the status from the metrics. With authentication, the status request needs a login,
    /// which fails on a learner and on a member without a leader.
    fn from_metrics(page: &Page) -> Option<Self> {
        Some(Self {
            version: page.label("etcd_server_version", "server_version")?.to_owned(),
            is_leader: page.number("etcd_server_is_leader")? > 0.0,
            has_leader: page.number("etcd_server_has_leader")? > 0.0,
            committed: page.number("etcd_server_proposals_committed_total")? as u64,
            applied: page.number("etcd_server_proposals_applied_total")? as u64,
            ..Self::default()
        })
    }
}

/// Probes a member at the first of its `endpoints` that answers.
pub(super) async fn member(
    settings: Rc<Settings>,
    member: pb::Member,
    endpoints: Vec<String>,
) -> Probed {
    let mut probed = Probed { member, ..Probed::default() };
    for endpoint in endpoints.iter().take(ENDPOINTS_MAX) {
        let asked = ask(&settings, endpoint, &mut probed).await;
        probed.error = asked.err().map(|reason| format!("{endpoint}: {reason}"));
        if probed.status.is_some() {
            break;
        }
    }
    probed
}

/// Fills `probed` with the answers from one endpoint.
async fn ask(settings: &Settings, endpoint: &str, probed: &mut Probed) -> Result<(), String> {
    check_connection(settings, endpoint).await?;
    let sample = async {
        let first = metrics::fetch(settings, endpoint).await?;
        sleep(SAMPLE_INTERVAL).await;
        Some((first, metrics::fetch(settings, endpoint).await))
    };
    let (asked, pages) = tokio::join!(ask_status(settings, endpoint, probed), sample);
    let id = format!("{:x}", probed.member.id);
    let is_own = |page: &Page| page.label("etcd_server_id", "server_id") == Some(&id);
    let Some((first, second)) = pages.filter(|(first, _)| is_own(first)) else { return asked };
    let latest = second.as_ref().filter(|page| is_own(page)).unwrap_or(&first);
    probed.disk = latest.disk_latency(&first);
    probed.round_trips = latest.round_trips();
    // A member without this metric is an etcd member, which has the default priority.
    let priority = latest.label("quorate_leader_priority", "priority");
    probed.priority = Some(priority.unwrap_or("0").to_owned());
    if probed.status.is_none() {
        probed.status = Status::from_metrics(&first);
        if probed.status.is_some() && probed.member.is_learner {
            return Ok(());
        }
    }
    asked
}

/// Fails at once, and with the cause, if the endpoint accepts no connection. A gRPC request would
/// wait for its deadline instead.
async fn check_connection(settings: &Settings, endpoint: &str) -> Result<(), String> {
    let dialer = settings.tls.dialer(&[endpoint.to_owned()]).map_err(|error| error.to_string())?;
    let within = match settings.dial_timeout {
        Duration::ZERO => settings.command_timeout,
        given => given,
    };
    match timeout(within, Target::new(endpoint, dialer).connect()).await {
        Ok(connected) => connected.map(drop).map_err(|error| go::error_text(&error)),
        Err(_) => Err(format!("no connection within {}", go::format_duration(within))),
    }
}

/// Asks for the member's status and, if it is a voter with a leader, for a linearizable read.
async fn ask_status(
    settings: &Settings,
    endpoint: &str,
    probed: &mut Probed,
) -> Result<(), String> {
    let deadline = Instant::now() + settings.command_timeout;
    let client = Client::begin(settings, &[endpoint.to_owned()], Some(deadline))
        .map_err(|failure| failure.reason().to_owned())?;
    client.log_in().await.map_err(|error| format!("cannot log in: {error}"))?;
    let response = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await;
    let response = response.map_err(|error| error.to_string())?;
    let id = response.header.unwrap_or_default().member_id;
    if id != probed.member.id {
        return Err(format!("member {id:x} answers at this address"));
    }
    let status = probed.status.insert(response.into());
    if status.has_leader && !probed.member.is_learner {
        let request = pb::MemberListRequest { linearizable: true };
        let list = client.send_repeatable(&rpc::cluster::MEMBER_LIST, &request).await;
        let list = list.map_err(|error| format!("a linearizable read failed: {error}"))?;
        probed.confirmed = Some(list.members);
    }
    Ok(())
}
