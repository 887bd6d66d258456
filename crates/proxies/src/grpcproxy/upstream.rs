//! The members behind the proxy, and which of them gets the calls.
//!
//! ```text
//!  call ─► the current member ─► one of its connections ─► response
//!             ▲      └── unreachable, a learner, or without a leader: the next one, for all
//! ```
//!
//! One member is used as long as it serves, so that revisions never go backwards while it does. A
//! member under repair refuses calls as a learner does, and is left in the same way.
//!
//! *Invariants.* 1. A call that was not sent, or that a learner refused, is tried with every
//! member, [`ROUNDS_MAX`] times at most; any other is only repeated by callers that know it to be
//! safe. 2. A stream that has no end of its own fails when the proxy moves to another member.
//!
//! *Absent.* The meaning of calls. Generated clients: responses are forwarded unchanged, with codes
//! and fields that this proxy does not know.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use grpc::method::Method;
use grpc::{Status, wire};
use http::{HeaderMap, HeaderValue, header};
use node::requests::{Code, Rejected};
use parking_lot::Mutex;
use prost::Message;
use telemetry::log;
use tokio::sync::{mpsc, watch};

use super::connection::{Connection, Unanswered};
use super::member::{ConnectError, Dialer, Member, Priority};
use super::request_body::RequestBody;
use super::responses::{Responses, decode, lost};
use super::settings::Settings;

/// The least time between two log lines about a change of members.
const LINES_PAUSE: Duration = Duration::from_secs(1);

/// Attempts with every member for one call.
const ROUNDS_MAX: usize = 2;

/// Repetitions of a read whose member was lost.
const RESENDS_MAX: usize = 3;

/// Why a stream ends when the proxy moves. Clients retry, because the code is `Unavailable`.
const MOVED: &str = "grpc-proxy: the proxy has moved to another member";

const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
const TRAILERS: HeaderValue = HeaderValue::from_static("trailers");

/// The member that gets the calls.
#[derive(Clone)]
pub(super) struct Current {
    pub member: Arc<Member>,
    /// How often the proxy had moved before it chose this member.
    moves: u64,
}

/// Signals that the proxy has moved on from a member.
pub(super) struct Moved {
    current: watch::Receiver<Current>,
    moves: u64,
}

impl Moved {
    /// Waits for the move, and returns the status for a stream that it ends.
    pub(super) async fn wait(&mut self) -> Status {
        let moves = self.moves;
        // This fails only when the proxy is gone, which ends the stream as well.
        let _is_gone = self.current.wait_for(|current| current.moves != moves).await.is_err();
        Status::new(Code::Unavailable, MOVED)
    }
}

/// How [`Upstream::set_endpoints`] has changed the endpoints.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EndpointChanges {
    pub added: Vec<String>,
    pub removed: Vec<String>,
}

struct Members {
    /// Never empty; the current member is among them.
    listed: Vec<Arc<Member>>,
    /// Members that were left, and may still have calls in progress.
    former: Vec<Arc<Member>>,
    /// When a move was logged last.
    last_logged: Option<Instant>,
}

/// All members.
pub(super) struct Upstream {
    /// Locked while `current` is changed.
    members: Mutex<Members>,
    current: watch::Sender<Current>,
    dialer: Dialer,
    sent_bytes_max: usize,
    received_bytes_max: usize,
}

impl Upstream {
    /// Knows these members; connects to none yet.
    pub(super) fn new(settings: &Settings, endpoints: &[String]) -> Result<Self, String> {
        let dialer = Dialer::new(settings);
        let listed = members_at(&dialer, endpoints)?;
        // Proxies that are started together use different members.
        let member = Arc::clone(&listed[std::process::id() as usize % listed.len()]);
        Ok(Self {
            members: Mutex::new(Members { listed, former: Vec::new(), last_logged: None }),
            current: watch::Sender::new(Current { member, moves: 0 }),
            dialer,
            sent_bytes_max: settings.sent_bytes_max(),
            received_bytes_max: settings.received_bytes_max(),
        })
    }

    /// Replaces the members. The proxy moves only if the current one is not among the new ones.
    pub(super) fn set_endpoints(&self, endpoints: &[String]) -> Result<EndpointChanges, String> {
        let mut listed = members_at(&self.dialer, endpoints)?;
        let mut members = self.members.lock();
        let mut changes = EndpointChanges::default();
        for member in &mut listed {
            match members.listed.iter().find(|known| known.has_address_of(member)) {
                Some(known) => *member = Arc::clone(known),
                None => changes.added.push(member.endpoint.clone()),
            }
        }
        let removed = members.listed.iter().filter(|known| position(&listed, known).is_none());
        changes.removed = removed.map(|member| member.endpoint.clone()).collect();
        members.listed = listed;
        if position(&members.listed, &self.current().member).is_none() {
            let next = std::process::id() as usize % members.listed.len();
            self.move_to(&mut members, next, "the endpoint is not in the member list");
        }
        Ok(changes)
    }

    pub(super) fn current(&self) -> Current {
        self.current.borrow().clone()
    }

    /// The signal that the proxy has moved on from a member.
    pub(super) fn moved(&self, from: &Current) -> Moved {
        Moved { current: self.current.subscribe(), moves: from.moves }
    }

    /// How many members there are.
    pub(super) fn len(&self) -> usize {
        self.members.lock().listed.len()
    }

    /// Moves to the next member, unless there is no other or the proxy has moved already.
    pub(super) fn leave(&self, from: &Current, reason: &str) {
        let mut members = self.members.lock();
        let count = members.listed.len();
        if count > 1 && self.current().moves == from.moves {
            let next = position(&members.listed, &from.member).map_or(0, |at| (at + 1) % count);
            self.move_to(&mut members, next, reason);
        }
    }

    fn move_to(&self, members: &mut Members, next: usize, reason: &str) {
        let (from, to) = (self.current(), Arc::clone(&members.listed[next]));
        // While no member can be reached the proxy moves all the time.
        if members.last_logged.is_none_or(|at| at.elapsed() >= LINES_PAUSE) {
            members.last_logged = Some(Instant::now());
            log::warn("asking another member")
                .field("from", &from.member.endpoint)
                .field("to", &to.endpoint)
                .field("reason", reason)
                .emit();
        }
        members.former.retain(|member| !Arc::ptr_eq(member, &to));
        members.former.push(from.member);
        self.current.send_replace(Current { member: to, moves: from.moves + 1 });
    }

    /// The members that were left and still have calls in progress. The others are forgotten.
    pub(super) fn former_members(&self) -> Vec<Arc<Member>> {
        let mut members = self.members.lock();
        members.former.iter().for_each(|member| member.close_idle());
        members.former.retain(|member| member.has_calls());
        members.former.clone()
    }

    /// Sends a call to the current member, or to the next that accepts it.
    async fn call(
        &self,
        method: Method,
        headers: &HeaderMap,
        mut body: RequestBody,
    ) -> Result<Responses, Status> {
        let mut attempts = 0;
        loop {
            let current = self.current();
            let (status, returned) = match self.attempt(&current, method, headers, body).await {
                Ok(responses) => return Ok(responses),
                Err(failed) => failed,
            };
            attempts += 1;
            match returned {
                Some(returned) if attempts < ROUNDS_MAX * self.len() => body = returned,
                _ => return Err(status),
            }
        }
    }

    /// Sends a call to one member. A failure returns the body if it is safe to send it again.
    async fn attempt(
        &self,
        current: &Current,
        method: Method,
        headers: &HeaderMap,
        body: RequestBody,
    ) -> Result<Responses, (Status, Option<RequestBody>)> {
        let priority = priority(method);
        let connection = match current.member.free_connection(priority) {
            Some(connection) => connection,
            // Boxed, so that the future of every call does not have the size of a handshake.
            None => match Box::pin(self.connect(current, priority)).await {
                Ok(connection) => connection,
                Err(error @ ConnectError::Full) => return Err((error.into(), None)),
                Err(error) => return Err((error.into(), Some(body))),
            },
        };
        let copy = body.try_clone();
        let sent = connection.send(current.member.request(method.info().path, headers, body));
        let mut moved = is_endless(method).then(|| self.moved(current));
        let response = match &mut moved {
            None => sent.await,
            Some(moved) => tokio::select! {
                response = sent => response,
                status = moved.wait() => return Err((status, copy)),
            },
        };
        let response = response.map_err(|Unanswered { reason, unsent }| match unsent {
            Some(body) => (ConnectError::Unreachable(reason).into(), Some(body)),
            None => (lost(&reason), None),
        })?;
        Responses::of(response, self.received_bytes_max, moved).map_err(|status| {
            if !is_learner(&status) {
                return (status, None);
            }
            // A learner refuses a call before it has any effect.
            self.leave(current, &status.message);
            (status, copy)
        })
    }

    /// Connects to the current member, and leaves it if it cannot be reached.
    async fn connect(
        &self,
        current: &Current,
        priority: Priority,
    ) -> Result<Arc<Connection>, ConnectError> {
        let mut moved = self.moved(current);
        let connected = tokio::select! {
            connected = current.member.connect(priority) => connected,
            _ = moved.wait() => return Err(ConnectError::Unreachable(MOVED.to_owned())),
        };
        if let Err(ConnectError::Unreachable(reason)) = &connected {
            self.leave(current, reason);
        }
        connected
    }

    /// Sends a check of the proxy itself to one member, whether or not that is the current one.
    pub(super) async fn call_at(
        &self,
        member: &Member,
        method: Method,
        headers: &HeaderMap,
        body: RequestBody,
    ) -> Result<Responses, Status> {
        let connection = member.connect(Priority::High).await?;
        let response = connection.send(member.request(method.info().path, headers, body)).await;
        Responses::of(response.map_err(|error| lost(&error.reason))?, self.received_bytes_max, None)
    }

    /// Sends one framed message. `is_read`: it may be repeated when a member is lost.
    pub(super) async fn ask_framed(
        &self,
        method: Method,
        headers: &HeaderMap,
        framed: Bytes,
        is_read: bool,
    ) -> Result<Responses, Status> {
        let (length, max) = (framed.len() - wire::PREFIX, self.sent_bytes_max);
        if length > max {
            let text = format!("trying to send message larger than max ({length} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        let mut resends = 0;
        loop {
            match self.call(method, headers, RequestBody::Unary(Some(framed.clone()))).await {
                Err(status) if is_read && is_lost(&status) && resends < RESENDS_MAX => resends += 1,
                sent => return sent,
            }
        }
    }

    /// Sends a request of the proxy itself.
    pub(super) async fn ask<A: Message + Default>(
        &self,
        method: Method,
        headers: &HeaderMap,
        request: &impl Message,
        is_read: bool,
    ) -> Result<A, Status> {
        let responses = self.ask_framed(method, headers, wire::frame(request), is_read).await?;
        decode(&responses.only().await?)
    }

    /// Opens a stream of framed messages. If a learner refuses it, the caller has to send its
    /// messages again; the proxy has moved by then.
    pub(super) async fn converse(
        &self,
        method: Method,
        headers: &HeaderMap,
        messages: mpsc::Receiver<Bytes>,
    ) -> Result<Responses, Status> {
        self.call(method, headers, RequestBody::Stream(messages)).await
    }
}

/// The members at these endpoints, each address once.
fn members_at(dialer: &Dialer, endpoints: &[String]) -> Result<Vec<Arc<Member>>, String> {
    let mut members: Vec<Arc<Member>> = Vec::new();
    for endpoint in endpoints {
        let member = Member::new(dialer, endpoint)?;
        if !members.iter().any(|known| known.has_address_of(&member)) {
            members.push(Arc::new(member));
        }
    }
    if members.is_empty() {
        return Err("etcdclient: no available endpoints".to_owned());
    }
    Ok(members)
}

fn position(members: &[Arc<Member>], member: &Arc<Member>) -> Option<usize> {
    members.iter().position(|listed| Arc::ptr_eq(listed, member))
}

/// Whether a stream lasts until its client ends it. At a member that has lost touch with the
/// cluster it would stay open and silent.
pub(super) const fn is_endless(method: Method) -> bool {
    use Method as M;
    matches!(method, M::Watch | M::LeaseKeepAlive | M::Observe | M::HealthWatch)
}

const fn priority(method: Method) -> Priority {
    use Method as M;
    match method {
        M::Watch | M::Observe | M::HealthWatch | M::Lock | M::Campaign => Priority::Low,
        _ => Priority::High,
    }
}

/// Whether a call was refused by a learner, or by a member under repair.
pub(super) fn is_learner(status: &Status) -> bool {
    // The code differs between versions of etcd.
    status.message == Rejected::NotSupportedForLearner.status().1
}

/// Whether a stream ended because the proxy moved to another member.
pub(super) fn is_moved(status: &Status) -> bool {
    status.message == MOVED
}

/// Whether the connection to the member was lost during a call.
pub(super) fn is_lost(status: &Status) -> bool {
    status.code == Code::Unavailable && status.message.starts_with("error reading from server")
}

/// The headers of a call of the proxy itself.
pub(super) fn headers() -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(4);
    headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
    headers.insert(header::TE, TRAILERS);
    headers
}
