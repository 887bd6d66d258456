//! Checks that the current member responds, votes and knows a leader. Clients may ask that their
//! streams end when no member does.
//!
//! ```text
//!  a stream at a member that ends without a leader ─► ended so: the next member is used
//!  a periodic probe ─► no response, or a learner's ──►─┘   └─ none is good: the leader is lost
//! ```
//!
//! Calls that have an end of their own, such as a write or the wait for a lock, stay at a member
//! that was left: after an election it serves again, and ending them would cost a client its place
//! in a queue. They are ended if that member still does not serve while another one does.
//!
//! *Contract.* `leader.go` of `server/proxy/grpcproxy` of etcd v3.7, which checks one member.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::method::Method;
use grpc::{Status, wire};
use http::{HeaderMap, HeaderValue};
use node::requests::{Code, Rejected};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{TxnRequest, WatchCreateRequest, WatchRequest};
use telemetry::log;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::member::Member;
use super::request_body::RequestBody;
use super::responses::{self, Responses};
use super::upstream::Current;
use super::{Proxy, upstream};

/// The header of a stream that is to end when there is no leader.
const WANTS_LEADER: &str = "hasleader";

/// The watched key and revision: there are never events.
const KEY: &[u8] = b"__lostleader";
const REVISION: i64 = i64::MAX - 2;

/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// The interval of probes, and their timeout: a machine that is gone closes no connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often members that were left are checked, and how long they get to learn of a new leader.
const FORMER_INTERVAL: Duration = Duration::from_secs(1);

/// The reason for leaving a member that does not respond.
const UNRESPONSIVE: &str = "the member does not answer";

/// Follows whether there is a leader, as long as the proxy runs.
pub(super) async fn follow(proxy: Arc<Proxy>) {
    let mut refusals = 0;
    loop {
        let current = proxy.upstream.current();
        let status = match open(&proxy, &current.member).await {
            Ok((_requests, responses)) => {
                refusals = 0;
                proxy.has_leader.send_replace(true);
                let mut moved = proxy.upstream.moved(&current);
                tokio::select! {
                    status = monitor(&proxy, &current, responses) => status,
                    _ = moved.wait() => continue,
                }
            }
            Err(status) => status,
        };
        if status.message == UNRESPONSIVE {
            current.member.retire_connections();
        }
        if is_out_of_service(&status) {
            proxy.upstream.leave(&current, &status.message);
        }
        refusals += 1;
        if refusals > proxy.upstream.len() {
            proxy.has_leader.send_replace(false);
        }
        sleep(PAUSE).await;
    }
}

/// Ends the calls at members that were left and do not serve, as long as the proxy runs.
pub(super) async fn end_stranded_calls(proxy: Arc<Proxy>) {
    loop {
        sleep(FORMER_INTERVAL).await;
        let former = proxy.upstream.former_members();
        let current = proxy.upstream.current();
        if former.is_empty() || open(&proxy, &current.member).await.is_err() {
            continue;
        }
        sleep(FORMER_INTERVAL).await;
        for member in former {
            let Err(status) = open(&proxy, &member).await else { continue };
            let is_current = Arc::ptr_eq(&member, &proxy.upstream.current().member);
            if is_out_of_service(&status) && member.has_calls() && !is_current {
                log::warn("ending the calls at a member that was left")
                    .field("endpoint", &member.endpoint)
                    .field("reason", &*status.message)
                    .emit();
                member.close();
            }
        }
    }
}

/// Whether a check shows that a member cannot serve. A broken connection does not: the next check
/// opens another.
fn is_out_of_service(status: &Status) -> bool {
    upstream::is_learner(status) || status.code == Code::Unavailable && !upstream::is_lost(status)
}

/// Waits until the stream ends or a probe fails, and returns the reason.
async fn monitor(proxy: &Proxy, current: &Current, mut responses: Responses) -> Status {
    loop {
        tokio::select! {
            response = responses.next() => match response {
                Ok(Some(_)) => {}
                Ok(None) => return responses::lost("EOF"),
                Err(status) => return status,
            },
            () = sleep(PROBE_INTERVAL) => {
                current.member.close_idle();
                if let Err(status) = probe(proxy, &current.member).await {
                    return status;
                }
            }
        }
    }
}

/// A stream whose first response has come; it lasts as long as the request stream is open.
async fn open(proxy: &Proxy, member: &Member) -> Result<(mpsc::Sender<Bytes>, Responses), Status> {
    let create = WatchCreateRequest {
        key: Bytes::from_static(KEY),
        start_revision: REVISION,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (requests, messages) = mpsc::channel(1);
    // The queue is empty.
    let _sent = requests.try_send(wire::frame(&request));
    let mut headers = upstream::headers();
    headers.insert(WANTS_LEADER, HeaderValue::from_static("true"));
    let opened = async {
        let body = RequestBody::Stream(messages);
        let mut responses = proxy.upstream.call_at(member, Method::Watch, &headers, body).await?;
        // The stream stays open also where the proxy itself may not watch.
        responses.next().await?;
        Ok((requests, responses))
    };
    timeout(PROBE_TIMEOUT, opened).await.unwrap_or_else(|_| Err(unresponsive()))
}

/// Sends an empty transaction. Fails if the member does not respond, or refuses it as a learner
/// does: a member that starts a repair keeps its streams open, but applies nothing.
async fn probe(proxy: &Proxy, member: &Member) -> Result<(), Status> {
    let body = RequestBody::Unary(Some(wire::frame(&TxnRequest::default())));
    let headers = upstream::headers();
    let asked =
        async { proxy.upstream.call_at(member, Method::Txn, &headers, body).await?.only().await };
    match timeout(PROBE_TIMEOUT, asked).await {
        Ok(Err(status)) if upstream::is_learner(&status) => Err(status),
        Ok(_) => Ok(()),
        Err(_) => Err(unresponsive()),
    }
}

fn unresponsive() -> Status {
    Status::new(Code::Unavailable, UNRESPONSIVE)
}

/// A future that resolves when the leader is lost, for a client that asked for it; fails at once
/// where there is none.
pub(super) fn lost(
    proxy: &Proxy,
    headers: &HeaderMap,
) -> Result<impl Future<Output = Status> + use<>, Status> {
    let wants_leader = headers.get(WANTS_LEADER).is_some_and(|value| value == "true");
    let mut has_leader: watch::Receiver<bool> = proxy.has_leader.subscribe();
    if wants_leader && !*has_leader.borrow() {
        return Err(Rejected::NoLeader.into());
    }
    Ok(async move {
        // Its sender lives as long as the proxy.
        if !wants_leader || has_leader.wait_for(|has_leader| !has_leader).await.is_err() {
            std::future::pending::<()>().await;
        }
        Rejected::NoLeader.into()
    })
}
