//! Completes the members' records, so that they can be compared.
//!
//! ```text
//!  each member: probe ─► report, new peer connections ─┤ all done ├─► log entry ─► recheck
//! ```
//!
//! *Invariants.* A recheck follows a log entry that was proposed after all probes had ended. The
//! member has then applied every change that any probe has seen.

use diagnosis::state::{answering_id, merge};
use diagnosis::{Observed, Recheck};
use futures_util::future::join_all;
use proto::etcdserverpb as pb;
use proto::quorate::v1::{MemberState, Readings};
use tokio::time::{Instant, timeout_at};

use super::lists::Lists;
use super::metrics::{self, etcd_settings};
use super::probe::{Depth, probe};
use crate::alarm;
use crate::client::Client;
use crate::global::Settings;

/// The deadline of a step after probes that `began` then. A silent member may have used up their
/// time, so the step always gets a little of its own.
pub(super) fn deadline(settings: &Settings, began: Instant) -> Instant {
    (began + settings.command_timeout).max(Instant::now() + settings.command_timeout / 5)
}

/// Examines all members concurrently.
pub(super) async fn collect(settings: &Settings, lists: &Lists) -> Vec<Observed> {
    let examine =
        |it: &pb::Member| examine(settings, it.clone(), lists.endpoint_of(it), Depth::Test);
    let examined = join_all(lists.members.iter().map(examine)).await;
    let (mut all, seen): (Vec<_>, Vec<_>) = examined.into_iter().unzip();
    for (states, from) in seen.into_iter().zip(&lists.members) {
        for MemberState { member, new_connection, readings, .. } in states {
            let id = member.map(|it| it.id);
            let Some(member) = all.iter_mut().find(|it| Some(it.id()) == id) else { continue };
            member.new_connections.extend(new_connection.map(|it| (from.id, it)));
            // The record of a member whose client port does not answer may have the reason.
            if member.readings().trouble.is_none() {
                member.readings.get_or_insert_default().trouble =
                    readings.and_then(|it| it.trouble);
            }
        }
    }
    all
}

/// Probes one member, and adds its report. Also returns what it has learned about the others.
pub(super) async fn examine(
    settings: &Settings,
    member: pb::Member,
    given: Option<String>,
    depth: Depth,
) -> (Observed, Vec<MemberState>) {
    let began = Instant::now();
    let mut probed = probe(settings, member, given, depth).await;
    // A member waits for its silent peers before it reports, so it gets a new timeout.
    let began = if probed.status.is_some() { Instant::now() } else { began };
    let report = timeout_at(deadline(settings, began), report(settings, &probed)).await;
    let (own, others) = report.ok().flatten().unwrap_or_default();
    merge(&mut probed, own);
    (probed, others)
}

/// What a member says beyond its status and its metrics. An etcd member shows only its settings.
async fn report(settings: &Settings, probed: &Observed) -> Option<(MemberState, Vec<MemberState>)> {
    let (id, endpoint, tls) = (probed.id(), probed.endpoint.clone()?, &settings.tls);
    if !probed.is_quorate() {
        let settings = match etcd_settings(tls, &endpoint, id).await {
            Some(found) => found,
            None => etcd_settings(tls, probed.metrics_endpoint()?, id).await?,
        };
        let readings = Some(Readings { settings, ..Readings::default() });
        return Some((MemberState { readings, ..MemberState::default() }, Vec::new()));
    }
    let client = Client::connect_to(settings, &[endpoint], None).await.ok()?;
    metrics::overview(&client).await.filter(|(own, _)| answering_id(own) == Some(id))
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
    let is_own = |header: &pb::ResponseHeader| header.member_id == member.id();
    // etcd 3.4 answers this request without a member ID.
    if alarm::list(&client).await.ok()?.header.is_some_and(|it| it.member_id != 0 && !is_own(&it)) {
        return None;
    }
    let request = pb::MemberListRequest { linearizable: true };
    let list = client.send(&rpc::cluster::MEMBER_LIST, &request).await.ok()?;
    list.header.filter(is_own)?;
    // The metrics in an overview are of no use here, because they may predate the request.
    let state = match member.metrics_endpoint() {
        Some(url) => metrics::fetch(&settings.tls, url, settings.command_timeout).await,
        None => None,
    };
    let readings =
        state.filter(|it| answering_id(it) == Some(member.id())).and_then(|it| it.readings);
    Some(Recheck { metrics: readings.unwrap_or_default().metrics, members: list.members })
}
