//! Checks that the current member responds, is a voter and knows a leader, and fails over if not.
//! Streams with the `hasleader` header end when no member knows a leader.
//!
//! ```text
//!  the monitoring watch ends with "no leader" ───┬─► fail over to the next member
//!  a probe times out, or a learner rejects it ───┘     └─ all members fail: the leader is lost
//! ```
//!
//! Finite calls, such as a write or a wait for a lock, stay on their member after a failover. That
//! member usually recovers after an election, and ending the call would cost the client its place
//! in a queue. Such calls are ended only if their member stays down while another one works.
//!
//! *Contract.* `leader.go` of `server/proxy/grpcproxy` of etcd v3.7, which checks one member.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::method::Method;
use grpc::{Interruption, Status, wire};
use http::{HeaderMap, HeaderValue};
use node::requests::{Code, Rejected};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{TxnRequest, WatchCreateRequest, WatchRequest};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::member::Member;
use super::responses::{self, Responses};
use super::upstream::Current;
use super::{Proxy, upstream};

/// The request header that asks for a stream to end when the cluster has no leader.
const WANTS_LEADER: &str = "hasleader";

/// The key of the monitoring watch. Its start revision is never reached, so it has no events.
/// Health checks use this key too, because members limit it separately from client requests.
pub(super) const KEY: &[u8] = b"__lostleader";
const REVISION: i64 = i64::MAX - 2;

/// The pause before the monitoring watch is reopened.
const PAUSE: Duration = Duration::from_millis(100);

/// The interval and timeout of probes. They detect a dead machine, which closes no connections.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often former members are checked, and how long they have to learn of a new leader.
const FORMER_INTERVAL: Duration = Duration::from_secs(1);

/// How long calls stay on a former member in any case. A member that is cut off answers reads and
/// writes within two request timeouts, and they succeed if it reconnects in time.
const STRANDED_AFTER: Duration = Duration::from_secs(15);

/// The logged reason for a failover from a member that does not respond.
const UNRESPONSIVE: &str = "the member does not answer";

/// Monitors the current member forever, fails over when necessary, and updates `has_leader`.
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
        if status.interruption == Some(Interruption::Unanswered) {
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

/// Periodically aborts the calls that are stuck on former members that are still out of service.
pub(super) async fn end_stranded_calls(proxy: Arc<Proxy>) {
    loop {
        sleep(FORMER_INTERVAL).await;
        let former = proxy.upstream.former_members(STRANDED_AFTER);
        let current = proxy.upstream.current();
        if former.is_empty() || open(&proxy, &current.member).await.is_err() {
            continue;
        }
        sleep(FORMER_INTERVAL).await;
        for member in former {
            let Err(status) = open(&proxy, &member).await else { continue };
            let is_current = Arc::ptr_eq(&member, &proxy.upstream.current().member);
            if is_out_of_service(&status) && member.has_calls() && !is_current {
                logging::warn("cancelling the calls to a member that is out of service")
                    .field("endpoint", &member.target.endpoint)
                    .field("reason", &*status.message)
                    .emit();
                member.close();
            }
        }
    }
}

/// Whether a failed check shows that a member cannot serve. A broken connection is no proof,
/// because the next check reconnects.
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

/// The framed request for a watch of [`KEY`].
pub(super) fn watch_request(start_revision: i64) -> Bytes {
    let key = Bytes::from_static(KEY);
    let create = WatchCreateRequest { key, start_revision, ..WatchCreateRequest::default() };
    wire::frame(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })
}

/// Opens the monitoring watch and waits for its first response. Dropping the sender closes it.
async fn open(proxy: &Proxy, member: &Member) -> Result<(mpsc::Sender<Bytes>, Responses), Status> {
    let (requests, messages) = mpsc::channel(1);
    // This cannot fail, because the channel is new and has room for one message.
    let _sent = requests.try_send(watch_request(REVISION));
    let mut headers = upstream::headers();
    headers.insert(WANTS_LEADER, HeaderValue::from_static("true"));
    let opened = async {
        let body = grpc::Source::Stream(messages);
        let mut responses = proxy.upstream.call_at(member, Method::Watch, &headers, body).await?;
        // If the proxy lacks permission to watch, the member still keeps the stream open.
        responses.next().await?;
        Ok((requests, responses))
    };
    timeout(PROBE_TIMEOUT, opened).await.unwrap_or_else(|_| Err(unresponsive()))
}

/// Sends an empty transaction, and fails if the member is silent or rejects all requests. The watch
/// alone would miss a member under repair, which keeps streams open but applies nothing.
async fn probe(proxy: &Proxy, member: &Member) -> Result<(), Status> {
    let body = grpc::Source::Unary(wire::frame(&TxnRequest::default()));
    let headers = upstream::headers();
    let asked =
        async { proxy.upstream.call_at(member, Method::Txn, &headers, body).await?.only().await };
    match timeout(PROBE_TIMEOUT, asked).await {
        Ok(Err(status)) if upstream::is_learner(&status) => Err(status),
        Ok(Err(status)) if status.message == grpc::AUDIT_OUTAGE => Err(status),
        Ok(_) => Ok(()),
        Err(_) => Err(unresponsive()),
    }
}

fn unresponsive() -> Status {
    Status::interrupted(Interruption::Unanswered, UNRESPONSIVE)
}

/// For a call with the `hasleader` header, returns a future that resolves when the leader is lost,
/// or fails if there is no leader now. For other calls, the future never resolves.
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
        // `wait_for` fails only when the proxy shuts down, which is not a loss of the leader.
        if !wants_leader || has_leader.wait_for(|has_leader| !has_leader).await.is_err() {
            std::future::pending::<()>().await;
        }
        Rejected::NoLeader.into()
    })
}
