//! Completes the members' records, so that they can be compared.
//!
//! ```text
//!  each member: probe ─► settings, new peer connections ─┤ all done ├─► log entry ─► recheck
//! ```
//!
//! *Invariants.* A recheck follows a log entry that was proposed after all probes had ended. The
//! member has then applied every change that any probe has seen.

use diagnosis::{Observed, Recheck};
use futures_util::future::join_all;
use proto::etcdserverpb as pb;
use proto::quorate::v1::{NewConnection, OverviewRequest};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::metrics::{MemberMetrics, etcd_settings};
use super::probe::probe;
use crate::alarm;
use crate::client::Client;
use crate::global::Settings;

/// The deadline of a step after probes that `began` then. A silent member may have used up their
/// time, so the step always gets a little of its own.
pub(super) fn deadline(settings: &Settings, began: Instant) -> Instant {
    (began + settings.command_timeout).max(Instant::now() + settings.command_timeout / 5)
}

/// Examines all members concurrently. `given` has the endpoints at which members have answered.
pub(super) async fn collect(
    settings: &Settings,
    members: Vec<pb::Member>,
    given: &[(u64, String)],
) -> Vec<Observed> {
    let (began, mut tasks) = (Instant::now(), JoinSet::new());
    for member in members {
        let given = given.iter().find(|(id, _)| *id == member.id).map(|(_, it)| it.clone());
        let settings = settings.clone();
        tasks.spawn_local(async move {
            let mut probed = probe(settings.clone(), member, given).await;
            let asked =
                timeout_at(deadline(&settings, began), add_settings(&settings, &mut probed));
            let attempts = (asked.await.ok().flatten().unwrap_or_default(), probed.member.id);
            (probed, attempts)
        });
    }
    let (mut all, attempts): (Vec<_>, Vec<_>) = tasks.join_all().await.into_iter().unzip();
    for member in &mut all {
        for (attempts, from) in &attempts {
            let to_member = attempts.iter().find(|(to, _)| *to == member.member.id);
            member.new_connections.extend(to_member.map(|(_, it)| (*from, it.clone())));
        }
    }
    all
}

/// Also returns the connections that a Quorate member has tried, by the IDs of their targets.
async fn add_settings(
    settings: &Settings,
    probed: &mut Observed,
) -> Option<Vec<(u64, NewConnection)>> {
    let (id, endpoint) = (probed.member.id, probed.endpoint.clone()?);
    if !probed.is_quorate {
        probed.settings = match etcd_settings(&settings.tls, &endpoint, id).await {
            Some(found) => found,
            None => etcd_settings(&settings.tls, probed.metrics_endpoint.as_ref()?, id).await?,
        };
        return None;
    }
    let client = Client::connect_to(settings, &[endpoint], None).await.ok()?;
    let overview = client.send(&rpc::explorer::OVERVIEW, &OverviewRequest {}).await.ok()?;
    overview.header.filter(|header| header.member_id == id)?;
    let mut attempts = Vec::new();
    for state in overview.members {
        match state.member?.id {
            own if own == id => {
                let readings = state.readings.unwrap_or_default();
                (probed.settings, probed.next_start) = (readings.settings, readings.next_start);
                probed.reports = readings.reports;
                probed.quorate_version = state.quorate_version;
            }
            other => attempts.extend(state.new_connection.map(|it| (other, it))),
        }
    }
    Some(attempts)
}

/// Reads the healthy members again. The results are in the order of `members`.
pub(super) async fn recheck(
    settings: &Settings,
    members: &[Observed],
    deadline: Instant,
) -> Vec<Option<Recheck>> {
    let read = |member| async move { timeout_at(deadline, reread(settings, member)).await.ok()? };
    join_all(members.iter().map(read)).await
}

async fn reread(settings: &Settings, member: &Observed) -> Option<Recheck> {
    member.confirmed.as_ref()?;
    let client = Client::connect_to(settings, member.endpoint.as_slice(), None).await.ok()?;
    // Behind a load balancer, each request may reach another member.
    let is_own = |header: &pb::ResponseHeader| header.member_id == member.member.id;
    // etcd 3.4 answers this request without a member ID.
    if alarm::list(&client).await.ok()?.header.is_some_and(|it| it.member_id != 0 && !is_own(&it)) {
        return None;
    }
    let request = pb::MemberListRequest { linearizable: true };
    let list = client.send(&rpc::cluster::MEMBER_LIST, &request).await.ok()?;
    list.header.filter(is_own)?;
    // The metrics in an overview are of no use here, because they may predate the request.
    let metrics = match &member.metrics_endpoint {
        Some(url) => MemberMetrics::fetch(&settings.tls, url, settings.command_timeout).await,
        None => None,
    };
    let metrics = metrics.filter(|it| it.id == member.member.id).map(|it| it.page());
    Some(Recheck { metrics: metrics.unwrap_or_default(), members: list.members })
}
