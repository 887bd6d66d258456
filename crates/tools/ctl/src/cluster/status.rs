//! `cluster status`: shows every member, and how many more members may fail.
//!
//! ```text
//!  member list ─► a record of each member and each other endpoint ─► summary ─► render, exit code
//! ```
//!
//! *Invariants.* Every request has a deadline. A member that does not answer changes only its own
//! row, and counts as failed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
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
use super::probe::has_same_members;
use super::{certificates, records, render, strangers, timeouts};
use crate::client::Client;
use crate::global::Settings;
use crate::unattended::{self, PASSWORD_FILE};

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
    flags: &[METRICS_ENDPOINTS, PASSWORD_FILE],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let settings = settings(call)?;
    let render =
        if findings::is_json(call, "cluster status")? { render::json } else { render::table };
    let summary = survey(&settings).await?;
    let diagnosis = diagnosis::diagnose(&summary);
    print(render(&summary, &diagnosis, &Invocation::of(call, &settings)).as_bytes())?;
    if summary.has_committed() { Ok(()) } else { Err(Failure::silent(failure::ERROR)) }
}

/// The settings for [`survey`].
pub(crate) fn settings(call: &mut Call) -> Outcome<Rc<Settings>> {
    let mut settings = unattended::settings(call)?;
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
    lists.sort_by_key(|(endpoint, list)| (Reverse(list.members.len()), endpoint.clone()));
    let (began, first) = (Instant::now(), &lists[0].1);
    let cluster = first.header.unwrap_or_default().cluster_id;
    let given = Vec::from_iter(lists.iter().filter_map(|(endpoint, list)| {
        Some((list.header.filter(|it| it.cluster_id == cluster)?.member_id, endpoint.clone()))
    }));
    let mut probed = records::collect(settings, first.members.clone(), &given).await;
    let mut endpoints = BTreeSet::from_iter(settings.endpoints.iter().cloned());
    // The first list is outdated if it came from a member that is cut off from the others.
    if let Some(current) = probed.iter().filter_map(|it| it.confirmed.clone()).max_by_key(Vec::len)
        && !has_same_members(&current, &probed)
    {
        endpoints.extend(probed.iter().filter_map(|it| it.endpoint.clone()));
        probed = records::collect(settings, current, &given).await;
    }
    let deadline = records::deadline(settings, began);
    let (rechecks, found) = tokio::join!(
        records::recheck(settings, &probed, deadline),
        strangers::find(settings, &probed, endpoints, deadline),
    );
    probed.iter_mut().zip(rechecks).for_each(|(member, recheck)| member.recheck = recheck);
    let inspection = Inspection { certificates: certificates::own(&settings.tls), ..found };
    Ok(Summary::of(probed, inspection, platform::clock::since_epoch()))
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
