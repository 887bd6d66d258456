//! `elect`: campaigns in an election, or observes its leader.
//!
//! *Invariants.* Before exiting for any reason, a leader resigns and a candidate leaves the queue.
//! A second signal exits without waiting for that request.
//!
//! *Absent.* A lease for observers. etcdctl grants one, but never uses it.
//!
//! *Contract.* `command/elect_command.go` and `client/v3/concurrency/election.go` of etcd v3.7.

use std::time::Duration;

use base::key::prefix_end;
use bytes::Bytes;
use cli::command::{Arg, Call, Command, Group};
use cli::failure::{Failure, Outcome, bad_args};
use cli::flag::Flag;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::mvccpb::KeyValue;
use rpc::events::is_deletion;
use rpc::{Watch, queue};

use super::client::{Client, RequestError};
use super::global::{self, Settings};
use super::hint;
use super::print::{Output, Printer};
use super::session::{Interrupts, Session, TTL_DEFAULT, create_revision, fail, operation};

/// The error when the lease of a candidate or a leader expires.
const EXPIRED: &str = "elect: session expired";

pub(crate) static ELECT: Command = Command {
    name: "elect",
    usage: "<election-name> [proposal]",
    short: "Campaign in a leader election, or follow its leader",
    long: "Campaign in an election among clients, or follow its leader.\n\n\
           With a proposal, the command waits until it is elected, prints its key and the\n\
           proposal, and stays leader until it is interrupted. This is unrelated to the raft\n\
           leader of the cluster.",
    example: "{tool} elect scheduler host-a\n{tool} elect scheduler --listen",
    group: Group::Concurrency,
    flags: &[Flag::bool("listen", "Print each new leader instead of campaigning").short('l')],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let listen = call.values.bool("listen");
    let (name, proposal) = match call.args.as_slice() {
        [name] => (name.clone(), None),
        [name, proposal] => (name.clone(), Some(proposal.clone())),
        _ => {
            return Err(bad_args(
                "elect takes one election name argument and an optional proposal argument",
            ));
        }
    };
    let settings = global::settings(call)?;
    match proposal {
        None if !listen => Err(bad_args("no proposal argument but -l not set")),
        Some(_) if listen => Err(bad_args("proposal given but -l is set")),
        None => {
            let mut interrupts = Interrupts::new()?;
            let printer = global::printer(call);
            tokio::select! {
                observed = observe(settings, &name, &printer) => observed,
                () = interrupts.next() => Ok(()),
            }
        }
        Some(proposal) => campaign(settings, &name, proposal, &global::printer(call)).await,
    }
}

/// Campaigns until elected, prints the leader key, and stays leader until a signal arrives.
async fn campaign(settings: Settings, name: &[u8], proposal: Arg, printer: &Printer) -> Outcome {
    let session = Session::open(&settings, name, TTL_DEFAULT).await?;
    let mut interrupts = Interrupts::new()?;
    let mut position = None;
    let lead = async {
        let won = win(&session, &proposal, &mut position);
        let response = session.queue(&mut interrupts, EXPIRED, won).await?;
        printer.print(&Output::Get(response))?;
        session.hold(&mut interrupts, EXPIRED).await
    };
    let ended = lead.await;
    // Resign even after an error: delete the key, unless another client has recreated it. If the
    // position is not known yet, delete the key unconditionally.
    let delete = pb::DeleteRangeRequest { key: session.key.clone(), ..Default::default() };
    let resign = pb::TxnRequest {
        compare: position.map(|at| session.created_at(at)).into_iter().collect(),
        success: vec![operation(Request::RequestDeleteRange(delete))],
        failure: Vec::new(),
    };
    let resign = session.txn(&resign);
    ended.and(session.give_up(&mut interrupts, EXPIRED, Duration::ZERO, resign).await)
}

/// Joins the queue with `proposal` as the value, waits to be elected, and reads the leader key.
/// `position` receives the key's create revision as soon as that is known.
async fn win(
    session: &Session,
    proposal: &Arg,
    position: &mut Option<i64>,
) -> Outcome<pb::RangeResponse> {
    let response = session.txn(&session.put_if_created_at(0, proposal)).await?;
    let now = response.header.map_or(0, |header| header.revision);
    let revision = *position.insert(create_revision(&response, 0).unwrap_or(now));
    // If the key already exists, another client uses this new lease's ID. Keep the key's position
    // in the queue and replace its value.
    if !response.succeeded
        && !session.txn(&session.put_if_created_at(revision, proposal)).await?.succeeded
    {
        return Err(fail("election: not leader"));
    }
    let response = session.wait_for_turn(revision, EXPIRED).await?;
    session.renewed(EXPIRED).await.map(|()| response)
}

/// Prints every new leader, and every change of the leader's proposal.
async fn observe(settings: Settings, name: &[u8], printer: &Printer) -> Outcome {
    let prefix = &[name, b"/"].concat();
    let client = Client::connect_unbounded(&settings).await?;
    // After a compaction, the search finds the same leader again.
    let mut shown = 0;
    let mut show_once = |header, leader: KeyValue| {
        let is_new = std::mem::replace(&mut shown, leader.mod_revision) != leader.mod_revision;
        let (header, kvs) = (Some(header), vec![leader]);
        let response = pb::RangeResponse { header, kvs, ..Default::default() };
        if is_new { printer.print(&Output::Get(response)) } else { Ok(()) }
    };
    loop {
        let response = client.send_repeatable(&rpc::kv::RANGE, &queue::oldest(prefix)).await;
        let response = response.map_err(observer_lost)?;
        let header = response.header.unwrap_or_default();
        let found = match response.kvs.into_iter().next() {
            Some(leader) => Some((header, leader)),
            None => first_put(&client, prefix, header.revision).await?,
        };
        let Some((header, leader)) = found else { continue };
        let (key, start) = (leader.key.clone(), header.revision + 1);
        show_once(header, leader)?;
        let mut watch = Watch::range(&client.cluster, key, Bytes::new(), start);
        'reign: while let Some(response) = watch.next().await.map_err(observer_lost)? {
            let header = response.header.unwrap_or_default();
            for event in response.events {
                if is_deletion(&event) {
                    break 'reign;
                }
                show_once(header, event.kv.unwrap_or_default())?;
            }
        }
    }
}

/// Reports the cause on a line of its own, because etcdctl's error does not name it.
fn observer_lost(cause: impl Into<RequestError>) -> Failure {
    hint::report(&format!("cannot observe the election ({})", cause.into()));
    fail("elect: observer lost")
}

/// Waits for a candidate to enter an empty queue. Returns `None` after a compaction.
async fn first_put(
    client: &Client,
    prefix: &[u8],
    revision: i64,
) -> Outcome<Option<(pb::ResponseHeader, KeyValue)>> {
    let (key, range_end) = (prefix.to_vec().into(), prefix_end(prefix).into());
    let mut watch = Watch::range(&client.cluster, key, range_end, revision);
    while let Some(response) = watch.next().await.map_err(observer_lost)? {
        let mut header = response.header.unwrap_or_default();
        let put = response.events.into_iter().find(|event| !is_deletion(event));
        if let Some(pair) = put.and_then(|event| event.kv) {
            header.revision = pair.mod_revision;
            return Ok(Some((header, pair)));
        }
    }
    Ok(None)
}
