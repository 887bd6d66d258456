//! `cluster status`: shows every member, and how many more members may fail.
//!
//! ```text
//!  member list ─► probe each member, in parallel ─► summary ─► render, exit code
//! ```
//!
//! *Invariants.* Every request has a deadline. A member that does not answer changes only its own
//! row, and counts as failed.

use std::rc::Rc;

use cli::command::{Call, Command};
use cli::failure::{self, Failure, Outcome};
use cli::output::print;
use diagnosis::{Inspection, Summary};
use proto::etcdserverpb as pb;
use rpc::status::{LEARNER, USER_EMPTY};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::findings::{self, Invocation};
use super::metrics::METRICS_ENDPOINTS;
use super::probe::{self, has_same_members};
use super::{certificates, render, timeouts};
use crate::client::Client;
use crate::global::{self, Settings};

pub(super) static STATUS: Command = Command {
    name: "status",
    short: "Show each member's role, lag and latencies, and how many more members may fail",
    long: "Show each member's role, lag and latencies, and how many more members may fail.\n\n\
           One endpoint is enough, because the other members are found in the member list.\n\
           A voter is healthy if it applies a new log entry, which changes no data, and then\n\
           serves a linearizable read, and no member reports that its data differs.\n\
           The backup and the findings of doctor are shown too, but do not affect the exit code.\n\
           The exit code is 0 if a voter has committed the entry, 1 if none has (also through a\n\
           gRPC proxy or without permission), and 2 if the member list cannot be read.",
    example: "{tool} cluster status\n\
              {tool} cluster status -w json",
    flags: &[METRICS_ENDPOINTS],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let settings = settings(call)?;
    let render =
        if findings::is_json(call, "cluster status")? { render::json } else { render::table };
    let summary = survey(&settings).await?;
    let diagnosis = diagnosis::diagnose(&summary, platform::clock::since_epoch());
    print(render(&summary, &diagnosis, &Invocation::of(call, &settings)).as_bytes())?;
    if summary.has_committed() { Ok(()) } else { Err(Failure::silent(failure::ERROR)) }
}

/// The settings for [`survey`].
pub(crate) fn settings(call: &mut Call) -> Outcome<Rc<Settings>> {
    let mut settings = global::settings(call)?;
    settings.metrics_endpoints = call.values.words(METRICS_ENDPOINTS.name).to_vec();
    settings.endpoints.iter_mut().chain(&mut settings.metrics_endpoints).for_each(remove_user_info);
    Ok(Rc::new(settings))
}

/// A password in a URL has no effect, but would be printed.
fn remove_user_info(endpoint: &mut String) {
    if let Some((scheme @ ("http" | "https"), rest)) = endpoint.split_once("://")
        && let Some((_, address)) = rest.rsplit_once('@')
    {
        *endpoint = format!("{scheme}://{address}");
    }
}

/// Finds and probes all members. Fails if no endpoint gives the member list.
pub(crate) async fn survey(settings: &Rc<Settings>) -> Outcome<Summary> {
    let mut lists = member_lists(settings).await?;
    lists.sort_by_key(|(_, list)| std::cmp::Reverse(list.members.len()));
    let (first_endpoint, first) = &lists[0];
    let cluster = first.header.unwrap_or_default().cluster_id;
    let (mut given, mut inspection) = (Vec::new(), Inspection::default());
    for (endpoint, list) in &lists {
        let pb::ResponseHeader { cluster_id, member_id, .. } = list.header.unwrap_or_default();
        if cluster_id == cluster {
            given.push((member_id, endpoint.clone()));
        } else {
            inspection.other_clusters.push(format!(
                "{endpoint} is in cluster {cluster_id:x}, but {first_endpoint} is in {cluster:x}."
            ));
        }
    }
    inspection.certificates = certificates::own(&settings.tls);
    let mut probed = probe::all(settings, first.members.clone(), &given).await;
    // A member that was started with --force-new-cluster keeps the cluster ID.
    for (one, list) in probed.iter().filter_map(|it| Some((it, it.confirmed.as_ref()?))) {
        let running = probed.iter().filter(|it| it.status.is_some());
        for other in running.filter(|it| list.iter().all(|listed| listed.id != it.member.id)) {
            let (one, other) = (one.name(), other.name());
            inspection.other_clusters.push(format!("{other} runs, but {one} does not list it."));
        }
    }
    // The first list is outdated if it came from a member that is cut off from the others.
    if let Some(current) = probed.iter().find_map(|it| it.confirmed.clone())
        && !has_same_members(&current, &probed)
    {
        probed = probe::all(settings, current, &given).await;
    }
    for endpoint in &settings.endpoints {
        let mut urls = probed.iter().flat_map(|it| &it.member.client_ur_ls);
        if lists.iter().all(|(it, _)| it != endpoint) && !urls.any(|url| url.ends_with(endpoint)) {
            inspection.unchecked.push(format!("The cluster of {endpoint}: it sent no member list"));
        }
    }
    Ok(Summary::of(probed, inspection))
}

/// Asks all endpoints for their local member list, and returns at least one answer. After the
/// first, it waits briefly for the endpoints that this list does not explain.
async fn member_lists(settings: &Rc<Settings>) -> Outcome<Vec<(String, pb::MemberListResponse)>> {
    let mut tasks = JoinSet::new();
    for endpoint in settings.endpoints.iter().cloned() {
        let deadline = Instant::now() + settings.command_timeout;
        let client = Client::begin(settings, std::slice::from_ref(&endpoint), Some(deadline))?;
        let settings = Rc::clone(settings);
        tasks.spawn_local(async move {
            let list = member_list(&settings, &client, &endpoint).await;
            (endpoint, list)
        });
    }
    let (mut reasons, mut code) = (Vec::new(), failure::BAD_CONNECTION);
    while let Some(result) = tasks.join_next().await {
        match result.map_err(failure::fail)? {
            (endpoint, Ok(list)) => {
                let urls = || list.members.iter().flat_map(|it| &it.client_ur_ls);
                let is_explained =
                    settings.endpoints.iter().all(|it| urls().any(|url| url.ends_with(it)));
                let deadline = Instant::now() + settings.command_timeout / 5;
                let mut lists = vec![(endpoint, list)];
                while !is_explained
                    && let Ok(Some(Ok((endpoint, list)))) =
                        timeout_at(deadline, tasks.join_next()).await
                {
                    lists.extend(list.ok().map(|list| (endpoint, list)));
                }
                return Ok(lists);
            }
            (_, Err(failure)) => {
                reasons.push(failure.reason().to_owned());
                code = code.min(failure.code);
            }
        }
    }
    reasons.sort();
    let reason = format!("cannot read the member list: {}", reasons.join("; "));
    Err(Failure::new(code, reason))
}

/// Reads one endpoint's member list. The error names the endpoint, the cause and the remedy.
async fn member_list(
    settings: &Settings,
    client: &Client,
    endpoint: &str,
) -> Outcome<pb::MemberListResponse> {
    let request = pb::MemberListRequest { linearizable: false };
    let listed = async {
        client.log_in().await?;
        client.send(&rpc::cluster::MEMBER_LIST, &request).await
    };
    let reason = match listed.await {
        Ok(list) if list.members.is_empty() => "it has not joined yet".to_owned(),
        // The proxy has answered, so the connection is not at fault.
        Ok(list) if list.members.iter().all(|it| it.id == 0) => {
            return Err(failure::fail(format!(
                "{endpoint}: a gRPC proxy does not list members; name a member in --endpoints"
            )));
        }
        Ok(list) => return Ok(list),
        Err(error) if error.message() == LEARNER => {
            "a learner does not list members; name a voter in --endpoints".to_owned()
        }
        Err(error) if error.message() == USER_EMPTY => {
            format!("{error}; authentication is on, so set --user")
        }
        Err(error) if error.is_unavailable() => {
            let reason = timeouts::explain(settings, &[endpoint.to_owned()]).await;
            return Err(Failure::new(failure::BAD_CONNECTION, reason));
        }
        Err(error) => error.to_string(),
    };
    Err(Failure::new(failure::BAD_CONNECTION, format!("{endpoint}: {reason}")))
}
