//! Finds out whether further endpoints lead to the examined members, or to other clusters.
//!
//! *Invariants.* Equal IDs prove nothing, because separate restores and copied directories have
//! them too. Two endpoints lead to one member only if they show one log.

use std::collections::BTreeSet;

use cli::failure::{self, Outcome};
use diagnosis::{Inspection, Observed, Silence, state};
use futures_util::future::join_all;
use proto::etcdserverpb as pb;
use tokio::time::{Instant, timeout_at};

use super::metrics;
use super::timeouts::check_connection;
use crate::alarm;
use crate::client::Client;
use crate::global::Settings;

/// Examines those `endpoints` at which no member was probed, and the advertised URLs at which
/// another member has answered.
pub(super) async fn find(
    settings: &Settings,
    members: &[Observed],
    mut endpoints: BTreeSet<String>,
    deadline: Instant,
) -> Inspection {
    for member in members.iter().filter(|it| it.silence() == Some(Silence::OtherServer)) {
        endpoints.extend(member.member().client_ur_ls.first().cloned());
    }
    let mut known = Vec::from_iter(members.iter().flat_map(|it| match &it.endpoint {
        None if it.silence() != Some(Silence::OtherServer) => it.member().client_ur_ls.clone(),
        probed => probed.as_slice().to_vec(),
    }));
    let address = |url: &str| url.rsplit("://").next().unwrap_or(url).to_owned();
    endpoints.retain(|it| {
        let is_new = known.iter().all(|url| address(url) != address(it));
        known.push(it.clone());
        is_new
    });
    let asked = endpoints.iter().map(|it| timeout_at(deadline, examine(settings, members, it)));
    let mut found = Inspection::default();
    for (endpoint, result) in endpoints.iter().zip(join_all(asked).await) {
        match result.unwrap_or_else(|_| Err(failure::fail("no answer in time"))) {
            Ok(stranger) => found.strangers.extend(stranger),
            Err(failure) => found.unidentified.push(format!(
                "no member advertises {endpoint}, and its cluster is unknown: {}",
                failure.reason()
            )),
        }
    }
    found
}

/// `None` if the endpoint leads to one of `members`.
async fn examine(
    settings: &Settings,
    members: &[Observed],
    endpoint: &str,
) -> Outcome<Option<Observed>> {
    check_connection(settings, endpoint).await.map_err(|it| failure::fail(it.reason))?;
    let client = Client::connect_to(settings, &[endpoint.to_owned()], None).await?;
    let request = pb::MemberListRequest { linearizable: false };
    let list = client.send(&rpc::cluster::MEMBER_LIST, &request).await?;
    let header = list.header.filter(|it| it.member_id != 0);
    let header = header.ok_or_else(|| failure::fail("it is a gRPC proxy"))?;
    let is_same_cluster =
        members.iter().flat_map(Observed::cluster_id).all(|id| id == header.cluster_id);
    if let Some(known) = members.iter().find(|it| it.id() == header.member_id)
        && is_same_cluster
        && has_same_log(settings, known, &client).await?
    {
        return Ok(None);
    }
    let member = list.members.into_iter().find(|it| it.id == header.member_id).unwrap_or_default();
    let mut stranger = Observed { endpoint: Some(endpoint.to_owned()), ..Observed::of(member) };
    // Some releases of etcd show the status only to root, so the metrics stand in for it.
    stranger.status = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await.ok();
    if let Some(found) =
        metrics::fetch(&settings.tls, endpoint, settings.command_timeout / 10).await
    {
        state::merge(&mut stranger, found);
    }
    if let Some(status) = &mut stranger.status {
        status.header.get_or_insert_default().cluster_id = header.cluster_id;
    }
    Ok(Some(stranger))
}

/// Reads the commit index at both endpoints in turn. In one log, it never falls.
pub(super) async fn has_same_log(
    settings: &Settings,
    known: &Observed,
    other: &Client,
) -> Outcome<bool> {
    let endpoint =
        known.endpoint.clone().ok_or_else(|| failure::fail("its member was not examined"))?;
    let own = Client::connect_to(settings, &[endpoint], None).await?;
    let index = async |client: &Client| -> Outcome<u64> {
        let status = client.send(&rpc::maintenance::STATUS, &pb::StatusRequest {}).await?;
        let is_own = status.header.is_some_and(|it| it.member_id == known.id());
        is_own
            .then_some(status.raft_index)
            .ok_or_else(|| failure::fail("several members answer there"))
    };
    let mut indexes = vec![index(&own).await?, index(other).await?, index(&own).await?];
    // Two idle logs may be equally long.
    if known.is_healthy_voter() {
        alarm::list(&own).await?;
        indexes.extend([index(&own).await?, index(other).await?]);
    }
    Ok(indexes.is_sorted())
}
