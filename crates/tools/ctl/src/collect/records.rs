//! Completes the members' records, so that they can be compared.
//!
//! ```text
//!  each member: probe ─► report, new peer connections ─┤ all done ├─► log entry ─► recheck
//! ```
//!
//! *Invariants.* A recheck follows a log entry that was proposed after all probes had ended. The
//! member has then applied every change that any probe has seen.

use diagnosis::{Observed, Recheck};
use futures_util::future::join_all;
use proto::etcdserverpb as pb;
use proto::quorate::v1::{MemberState, OverviewRequest, Readings};
use tokio::time::{Instant, timeout_at};

use super::lists::Lists;
use super::metrics::{MemberMetrics, etcd_settings, is_state_of};
use super::probe::{Depth, probe};
use crate::alarm;
use crate::client::Client;
use crate::global::Settings;

/// The deadline of a step after probes that `began` then. A silent member may have used up their
/// time, so the step always gets a little of its own.
pub(super) fn deadline(settings: &Settings, began: Instant) -> Instant {
    (began + settings.command_timeout).max(Instant::now() + settings.command_timeout / 5)
}

/// What a member says about itself, beyond its status and its metrics.
#[derive(Default)]
pub(super) struct Report {
    /// Of an etcd member, only the settings.
    readings: Readings,
    pub(super) quorate_version: String,
    /// What a Quorate member has learned on the peer ports of the other members.
    others: Vec<MemberState>,
}

impl Report {
    /// Everything that the member has reported, with the caller's own measurements from `probed`.
    pub(super) fn readings(&self, probed: &Observed) -> Readings {
        Readings {
            metrics: probed.metrics.0.clone(),
            clock: probed.clock,
            certificate_expires_at: probed.certificates.first().map_or(0, |it| it.expires_at),
            endpoint: probed.metrics_endpoint.clone().unwrap_or_default(),
            ..self.readings.clone()
        }
    }
}

/// Examines all members concurrently.
pub(super) async fn collect(settings: &Settings, lists: &Lists) -> Vec<Observed> {
    let examine = async |member: &pb::Member| {
        let given = lists.endpoint_of(member);
        let (mut probed, report) = examine(settings, member.clone(), given, Depth::Test).await;
        let Some(report) = report else { return (probed, (Vec::new(), member.id)) };
        probed.add_readings(report.readings(&probed), probed.earlier.clone());
        probed.quorate_version = report.quorate_version;
        (probed, (report.others, member.id))
    };
    let examined = join_all(lists.members.iter().map(examine)).await;
    let (mut all, seen): (Vec<_>, Vec<_>) = examined.into_iter().unzip();
    for (states, from) in seen {
        for MemberState { member, new_connection, readings, .. } in states {
            let id = member.map(|it| it.id);
            let Some(member) = all.iter_mut().find(|it| Some(it.member.id) == id) else { continue };
            member.new_connections.extend(new_connection.map(|it| (from, it)));
            // The record of a member whose client port does not answer may have the reason.
            if member.trouble.is_none() {
                member.trouble = readings.and_then(|it| it.trouble);
            }
        }
    }
    all
}

/// Probes one member, and asks for its report.
pub(super) async fn examine(
    settings: &Settings,
    member: pb::Member,
    given: Option<String>,
    depth: Depth,
) -> (Observed, Option<Report>) {
    let began = Instant::now();
    let probed = probe(settings, member, given, depth).await;
    // A member waits for its silent peers before it reports, so it gets a new timeout.
    let began = if probed.status.is_some() { Instant::now() } else { began };
    let report = timeout_at(deadline(settings, began), report(settings, &probed)).await;
    (probed, report.ok().flatten())
}

async fn report(settings: &Settings, probed: &Observed) -> Option<Report> {
    let (id, endpoint, mut report) =
        (probed.member.id, probed.endpoint.clone()?, Report::default());
    if !probed.is_quorate {
        report.readings.settings = match etcd_settings(&settings.tls, &endpoint, id).await {
            Some(found) => found,
            None => etcd_settings(&settings.tls, probed.metrics_endpoint.as_ref()?, id).await?,
        };
        return Some(report);
    }
    let client = Client::connect_to(settings, &[endpoint], None).await.ok()?;
    let overview = client.send(&rpc::explorer::OVERVIEW, &OverviewRequest {}).await.ok()?;
    overview.header.filter(|header| header.member_id == id)?;
    for state in overview.members {
        if is_state_of(&state, id) {
            report.readings = state.readings.unwrap_or_default();
            report.quorate_version = state.quorate_version;
        } else {
            report.others.push(state);
        }
    }
    Some(report)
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
