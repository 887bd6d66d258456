//! `lease`: grants, revokes, inspects and renews leases.

use std::time::Duration;

use base::go;
use cli::command::{Args, Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use proto::Rejected;
use proto::etcdserverpb as pb;
use rpc::{Lost, Renewer};
use tokio::time::Instant;

use super::client::{Client, RequestError};
use super::global;
use super::print::{Format, Output, print};

pub(crate) static LEASE: Command = Command {
    name: "lease",
    short: "Manage leases, which delete their keys when they expire",
    group: Group::KeyValue,
    commands: &[&GRANT, &REVOKE, &TIME_TO_LIVE, &LIST, &KEEP_ALIVE],
    ..Command::EMPTY
};

static GRANT: Command = Command {
    name: "grant",
    usage: "<ttl>",
    short: "Create a lease with a TTL in seconds, and print its ID",
    example: "{tool} lease grant 60\n{tool} put /workers/1 up --lease 694d77aa9e38260f",
    run: Some(|call| Box::pin(grant(call))),
    ..Command::EMPTY
};

static REVOKE: Command = Command {
    name: "revoke",
    usage: "<leaseID>",
    short: "End a lease now, and delete its keys",
    example: "{tool} lease revoke 694d77aa9e38260f",
    run: Some(|call| Box::pin(revoke(call))),
    ..Command::EMPTY
};

static TIME_TO_LIVE: Command = Command {
    name: "timetolive",
    usage: "<leaseID> [options]",
    short: "Show a lease's granted and remaining TTL",
    example: "{tool} lease timetolive 694d77aa9e38260f --keys",
    flags: &[Flag::bool("keys", "Also list the keys that are attached to the lease")],
    run: Some(|call| Box::pin(time_to_live(call))),
    ..Command::EMPTY
};

static LIST: Command = Command {
    name: "list",
    short: "List the IDs of all leases",
    example: "{tool} lease list",
    args: Args::AtMost(0),
    run: Some(|call| Box::pin(list(call))),
    ..Command::EMPTY
};

static KEEP_ALIVE: Command = Command {
    name: "keep-alive",
    usage: "[options] <leaseID>",
    short: "Renew a lease repeatedly until interrupted",
    long: "Renew a lease repeatedly until interrupted.\n\n\
           The exit code is 2 if the lease has ended, or if no member renews it in time.",
    example: "{tool} lease keep-alive 694d77aa9e38260f",
    flags: &[Flag::bool("once", "Renew the lease once and exit")],
    run: Some(|call| Box::pin(keep_alive(call))),
    ..Command::EMPTY
};

/// Parses the only argument as a hexadecimal lease ID. `usage` is the error if the command does not
/// have exactly one argument.
fn lease_id(call: &Call, usage: &str) -> Outcome<i64> {
    let [id] = call.exactly(usage)?;
    go::parse_int(&String::from_utf8_lossy(id), 16)
        .map_err(|error| bad_args(format!("bad lease ID arg ({error}), expecting ID in Hex")))
}

/// Converts the error of a lease command other than `grant` and `revoke`, with etcdctl's exit code
/// 2.
fn fail(error: RequestError) -> Failure {
    Failure::new(failure::BAD_CONNECTION, error)
}

async fn grant(call: &mut Call) -> Outcome {
    let [ttl] = call.exactly("lease grant command needs TTL argument")?;
    let ttl = go::parse_int(&String::from_utf8_lossy(ttl), 10)
        .map_err(|error| bad_args(format!("bad TTL ({error})")))?;
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let client = global::connect(call).await?;
    let response = client.send_repeatable(&rpc::lease::LEASE_GRANT, &request).await;
    let response =
        response.map_err(|why| failure::fail(format!("failed to grant lease ({why})")))?;
    global::printer(call).print(&Output::Grant(response))
}

async fn revoke(call: &mut Call) -> Outcome {
    let id = lease_id(call, "lease revoke command needs 1 argument")?;
    let request = pb::LeaseRevokeRequest { id };
    let client = global::connect(call).await?;
    let response = client.send_repeatable(&rpc::lease::LEASE_REVOKE, &request).await;
    let response =
        response.map_err(|why| failure::fail(format!("failed to revoke lease ({why})")))?;
    global::printer(call).print(&Output::Revoke { id, response })
}

async fn time_to_live(call: &mut Call) -> Outcome {
    let id = lease_id(call, "lease timetolive command needs lease ID as argument")?;
    let keys = call.values.bool("keys");
    let request = pb::LeaseTimeToLiveRequest { id, keys };
    let client = global::connect_unbounded(call).await?;
    let response = client.send_repeatable(&rpc::lease::LEASE_TIME_TO_LIVE, &request).await;
    let response = response.map_err(fail)?;
    global::printer(call).print(&Output::TimeToLive { response, keys })
}

async fn list(call: &mut Call) -> Outcome {
    let client = global::connect_unbounded(call).await?;
    let request = pb::LeaseLeasesRequest {};
    let response = client.send_repeatable(&rpc::lease::LEASE_LEASES, &request).await;
    let response = response.map_err(fail)?;
    global::printer(call).print(&Output::Leases(response))
}

async fn keep_alive(call: &mut Call) -> Outcome {
    let id = lease_id(call, "lease keep-alive command needs lease ID as argument")?;
    let settings = global::settings(call)?;
    let printer = global::printer(call);
    let not_found = || Failure::new(failure::BAD_CONNECTION, Rejected::LeaseNotFound.text());
    let client = Client::connect_unbounded(&settings).await?;
    let mut renewer = Renewer::new(&client.cluster, id);
    if call.values.bool("once") {
        client.await_connection(settings.command_timeout).await.map_err(fail)?;
        let response = renewer.once().await.map_err(|failure| fail(failure.into()))?;
        if response.ttl <= 0 {
            return Err(not_found());
        }
        return printer.print(&Output::KeepAlive(response));
    }
    // The lease's TTL is unknown until the first response, so wait a little longer than the dial
    // timeout.
    let mut until = Instant::now() + settings.dial_timeout + Duration::from_secs(1);
    loop {
        match renewer.next(until).await {
            Ok(response) => {
                // Nothing here relies on the lease, so keep trying for as long as it may exist.
                // etcdctl looks at its deadline only once a second.
                until = Instant::now() + renewer.validity.ttl + Duration::from_secs(1);
                printer.print(&Output::KeepAlive(response))?;
            }
            Err(Lost::Expired(Some(last))) if last.is_login && !last.cause.is_transient() => {
                return Err(fail(last.into()));
            }
            Err(Lost::Ended) => {
                if printer.format == Format::Simple {
                    print(format!("lease {id:016x} expired or revoked.\n").as_bytes())?;
                }
                return Err(not_found());
            }
            Err(Lost::Expired(last)) => {
                let cause = last
                    .map(RequestError::from)
                    .map_or("no member has answered".into(), |it| it.to_string());
                let reason = format!("lease {id:016x} was not renewed, and may expire: {cause}");
                return Err(Failure::new(failure::BAD_CONNECTION, reason));
            }
        }
    }
}
