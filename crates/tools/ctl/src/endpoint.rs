//! `endpoint`: queries the health, status or keyspace hash of individual members.

use std::rc::Rc;

use cli::command::{Args, Call, Command, Group};
use cli::failure::{self, Failure, Outcome};
use cli::flag::Flag;
use cli::output::report;
use proto::Rejected;
use proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::client::{Client, RequestError};
use super::global::{self, Settings};
use super::print::{Health, Output};
use super::{alarm, hint};

pub(crate) static ENDPOINT: Command = Command {
    name: "endpoint",
    short: "Query the health, status or hash of individual members",
    group: Group::Maintenance,
    inherited: &[Flag::bool("cluster", "Query every member of the cluster, not only --endpoints")],
    commands: &[&HEALTH, &STATUS, &HASHKV],
    ..Command::EMPTY
};

static HEALTH: Command = Command {
    name: "health",
    short: "Check that each member can serve reads and has no alarm",
    example: "{tool} endpoint health --cluster",
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(health(call))),
    ..Command::EMPTY
};

static STATUS: Command = Command {
    name: "status",
    short: "Print each member's version, database size and raft state",
    long: "Print each member's version, database size and raft state.\n\n\
           The default output has one comma-separated line per member. Use -w table to see\n\
           the names of the columns.",
    example: "{tool} endpoint status --cluster -w table",
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(status(call))),
    ..Command::EMPTY
};

static HASHKV: Command = Command {
    name: "hashkv",
    short: "Print a hash of each member's keyspace, to compare members",
    example: "{tool} endpoint hashkv --cluster --rev 1000",
    flags: &[Flag::int("rev", "Hash the history up to this revision; 0 means the current one")],
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(hash_kv(call))),
    ..Command::EMPTY
};

async fn health(call: &mut Call) -> Outcome {
    let settings = Rc::new(global::settings(call)?);
    let mut tasks = JoinSet::new();
    for endpoint in endpoints(call, &settings).await? {
        tasks.spawn_local(check(settings.clone(), endpoint));
    }
    // Results are listed in the order of their arrival.
    let mut list = Vec::new();
    while let Some(result) = tasks.join_next().await {
        list.push(result.map_err(failure::fail)??);
    }
    let unhealthy = list.iter().any(|health| !health.error.is_empty());
    global::printer(call).print(&Output::Health(list))?;
    if unhealthy { Err(Failure::new(failure::ERROR, "unhealthy cluster")) } else { Ok(()) }
}

/// A member is healthy if it serves a linearizable read and has no alarm.
async fn check(settings: Rc<Settings>, endpoint: String) -> Outcome<Health> {
    let unreachable = |error| Ok(Health { endpoint: endpoint.clone(), took: None, error });
    let client = match connect(&settings, &endpoint).await {
        Ok(Ok(client)) => client,
        Ok(Err(error)) => return unreachable(error.to_string()),
        // Only invalid flags abort the command; other failures mark this endpoint unhealthy.
        Err(failure) if failure.code == failure::BAD_ARGS => return Err(failure),
        Err(failure) => return unreachable(failure.reason().to_owned()),
    };
    let start = Instant::now();
    let request = pb::RangeRequest { key: "health".into(), ..Default::default() };
    let response = client.send_repeatable(&rpc::kv::RANGE, &request).await;
    let took = Some(start.elapsed());
    // "Permission denied" also shows that the member can reach consensus.
    let error = match response {
        Err(error) if !Rejected::PermissionDenied.is(error.message()) => error.to_string(),
        _ => match alarm::list(&client).await {
            Ok(response) if response.alarms.is_empty() => String::new(),
            Ok(response) => {
                let names = response.alarms.iter().map(|alarm| alarm_name(alarm.alarm));
                format!("Active Alarm(s): {}", names.collect::<String>())
            }
            Err(_) => "Unable to fetch the alarm list".to_owned(),
        },
    };
    Ok(Health { endpoint, took, error })
}

fn alarm_name(alarm: i32) -> &'static str {
    match pb::AlarmType::try_from(alarm) {
        Ok(pb::AlarmType::Nospace) => "NOSPACE ",
        Ok(pb::AlarmType::Corrupt) => "CORRUPT ",
        _ => "UNKNOWN ",
    }
}

async fn status(call: &mut Call) -> Outcome {
    let settings = global::settings(call)?;
    let mut list = Vec::new();
    let mut failed = false;
    for endpoint in endpoints(call, &settings).await? {
        let request = async |client: &Client| {
            client.send_repeatable(&rpc::maintenance::STATUS, &pb::StatusRequest::default()).await
        };
        match query(&settings, &endpoint, request).await? {
            Ok(response) => list.push((endpoint, response)),
            Err(error) => {
                hint::report(&format!("Failed to get the status of endpoint {endpoint} ({error})"));
                failed = true;
            }
        }
    }
    global::printer(call).print(&Output::Status(list))?;
    if failed { Err(Failure::silent(failure::ERROR)) } else { Ok(()) }
}

async fn hash_kv(call: &mut Call) -> Outcome {
    let settings = global::settings(call)?;
    let request = pb::HashKvRequest { revision: call.values.int("rev") };
    let mut list = Vec::new();
    let mut last = None;
    for endpoint in endpoints(call, &settings).await? {
        let request = async |client: &Client| {
            client.send_repeatable(&rpc::maintenance::HASH_KV, &request).await
        };
        match query(&settings, &endpoint, request).await? {
            Ok(response) => list.push((endpoint, response)),
            Err(error) => {
                report(format!("Failed to get the hash of endpoint {endpoint} ({error})"));
                last = Some(error);
            }
        }
    }
    global::printer(call).print(&Output::HashKv(list))?;
    last.map_or(Ok(()), |error| Err(error.into()))
}

/// Connects to one endpoint and runs `request`. The errors are nested as for [`connect`].
pub(super) async fn query<T>(
    settings: &Settings,
    endpoint: &str,
    request: impl AsyncFnOnce(&Client) -> Result<T, RequestError>,
) -> Outcome<Result<T, RequestError>> {
    Ok(match connect(settings, endpoint).await? {
        Ok(client) => request(&client).await,
        Err(error) => Err(error),
    })
}

/// Connects to one endpoint, with the command timeout as the deadline. The inner error means that
/// this endpoint is unavailable. The outer error, such as a rejected login, aborts the command.
async fn connect(settings: &Settings, endpoint: &str) -> Outcome<Result<Client, RequestError>> {
    let deadline = Instant::now() + settings.command_timeout;
    let client = Client::begin(settings, &[endpoint.to_owned()], Some(deadline))?;
    match client.log_in().await {
        Ok(()) => Ok(Ok(client)),
        Err(error) if error.is_unavailable() => Ok(Err(error)),
        Err(error) => Err(Failure::new(failure::BAD_CONNECTION, error)),
    }
}

/// The endpoints to query: `--endpoints`, or with `--cluster` the client URLs of all members.
pub(super) async fn endpoints(call: &Call, settings: &Settings) -> Outcome<Vec<String>> {
    if !call.values.bool("cluster") {
        return Ok(call.values.words("endpoints").to_vec());
    }
    let request = pb::MemberListRequest { linearizable: true };
    let client = Client::connect(settings)
        .await
        .map_err(|failure| Failure { code: failure::ERROR, ..failure })?;
    let response = client.send_repeatable(&rpc::cluster::MEMBER_LIST, &request).await;
    let response = response.map_err(|error| {
        failure::fail(format!("failed to fetch endpoints from etcd cluster member list: {error}"))
    })?;
    Ok(response.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}
