//! Collects what one member says about itself, from its status and its metrics.
//!
//! *Invariants.* A voter is healthy only if it has applied an entry that was proposed during the
//! probe, and has then served a linearizable read. A read alone proves too little: it needs no
//! disk, so it succeeds in an idle cluster whose disks have all stalled.

use std::time::Duration;

use proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::backup::Reported;
use super::diagnosis::check_connection;
use super::metrics::{self, Latency, Page};
use crate::alarm;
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
    /// The endpoint at which the member answered.
    pub(super) endpoint: Option<String>,
    /// The current member list. Only a healthy voter has it.
    pub(super) confirmed: Option<Vec<pb::Member>>,
    /// Why the member did not answer, or did not confirm a quorum.
    pub(super) error: Option<String>,
    pub(super) priority: Option<String>,
    pub(super) disk: Option<Latency>,
    /// The directories whose disks are almost full, with the free bytes.
    pub(super) low_space: Vec<(String, u64)>,
    /// The hexadecimal IDs of the members whose data this member has found to differ.
    pub(super) diverged: Vec<String>,
    /// Whether any member has found that this member's data differs.
    pub(super) is_diverged: bool,
    /// The round-trip times to other members, by their IDs.
    pub(super) round_trips: Vec<(u64, Latency)>,
    /// `None` unless the member has `--backup-to`.
    pub(super) backup: Option<Reported>,
}

impl Probed {
    /// Whether the member is a voter that has applied a new entry and served a linearizable read.
    pub(super) fn is_healthy_voter(&self) -> bool {
        self.confirmed.is_some()
    }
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

/// Whether `list` has exactly the members that were probed.
pub(super) fn has_same_members(list: &[pb::Member], probed: &[Probed]) -> bool {
    list.len() == probed.len() && probed.iter().all(|it| list.contains(&it.member))
}

/// Probes all members concurrently. `source` is the member that sent the list, and the endpoint
/// that reached it, which may be a tunnel or a load balancer rather than an advertised URL.
pub(super) async fn all(
    settings: &Settings,
    members: Vec<pb::Member>,
    source: Option<(u64, &str)>,
) -> Vec<Probed> {
    let mut tasks = JoinSet::new();
    for member in members {
        let mut endpoints = member.client_ur_ls.clone();
        if let Some((_, endpoint)) = source.filter(|(id, _)| *id == member.id)
            && !endpoints.iter().any(|url| url == endpoint)
        {
            endpoints.insert(0, endpoint.to_owned());
        }
        tasks.spawn_local(probe(settings.clone(), member, endpoints));
    }
    let mut all = tasks.join_all().await;
    let diverged: Vec<_> = all.iter().flat_map(|it| it.diverged.clone()).collect();
    for probed in &mut all {
        probed.is_diverged = diverged.contains(&format!("{:x}", probed.member.id));
    }
    all
}

/// Probes a member at the first of its `endpoints` that answers.
async fn probe(settings: Settings, member: pb::Member, endpoints: Vec<String>) -> Probed {
    let mut probed = Probed { member, ..Probed::default() };
    for endpoint in endpoints.iter().take(ENDPOINTS_MAX) {
        let asked = ask(&settings, endpoint, &mut probed).await;
        probed.error = asked.err().map(|reason| format!("{endpoint}: {reason}"));
        if probed.status.is_some() {
            probed.endpoint = Some(endpoint.clone());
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
    // The probes of all voters add entries, which would appear as lag in the earlier status.
    if let Ok(client) = &asked
        && let Ok(status) = status(client, probed.member.id).await
    {
        probed.status = Some(status);
    }
    let asked = asked.map(drop);
    let id = format!("{:x}", probed.member.id);
    let is_own = |page: &Page| page.label("etcd_server_id", "server_id") == Some(&id);
    let Some((first, second)) = pages.filter(|(first, _)| is_own(first)) else { return asked };
    let latest = second.as_ref().filter(|page| is_own(page)).unwrap_or(&first);
    probed.disk = metrics::disk_latency(latest, &first);
    probed.low_space = metrics::low_space(latest);
    probed.diverged = metrics::diverged(latest);
    probed.round_trips = metrics::round_trips(latest);
    probed.backup = Reported::from_metrics(latest);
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

/// Asks for the member's status and, if it is a voter with a leader, checks its health.
async fn ask_status(
    settings: &Settings,
    endpoint: &str,
    probed: &mut Probed,
) -> Result<Client, String> {
    let deadline = Instant::now() + settings.command_timeout;
    let client = Client::begin(settings, &[endpoint.to_owned()], Some(deadline))
        .map_err(|failure| failure.reason().to_owned())?;
    client.log_in().await.map_err(|error| format!("cannot log in: {error}"))?;
    let status = probed.status.insert(status(&client, probed.member.id).await?);
    if status.has_leader && !probed.member.is_learner {
        // Listing the alarms goes through the log, changes nothing, and works during an alarm.
        alarm::list(&client).await.map_err(|error| format!("cannot commit an entry: {error}"))?;
        let request = pb::MemberListRequest { linearizable: true };
        let list = client.send_repeatable(&rpc::cluster::MEMBER_LIST, &request).await;
        let list = list.map_err(|error| format!("a linearizable read failed: {error}"))?;
        probed.confirmed = Some(list.members);
    }
    Ok(client)
}

/// Reads the status of the member `id`. Behind a load balancer, another member may answer.
async fn status(client: &Client, id: u64) -> Result<Status, String> {
    let response = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await;
    let response = response.map_err(|error| error.to_string())?;
    match response.header.unwrap_or_default().member_id {
        other if other != id => Err(format!("member {other:x} answers at this address")),
        _ => Ok(response.into()),
    }
}
