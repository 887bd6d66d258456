//! Tracks the members behind the proxy, and chooses the member that receives all calls.
//!
//! ```text
//!  call ─► the current member ─► one of its connections ─► response
//!             ▲      └── unreachable, a learner, or without a leader: all calls move on
//! ```
//!
//! The proxy stays with one member for as long as that member works, so that revisions do not go
//! backwards. A member under repair rejects calls as a learner does, and also causes a failover.
//!
//! *Invariants.* 1. A call that was not sent, or that a learner or a GOAWAY rejected, is tried on
//! each member at most [`ROUNDS_MAX`] times without a pause. Other calls are resent only if the
//! caller marks them as safe. 2. A long-lived stream fails when the proxy moves to another member.
//!
//! *Absent.* Generated clients. Responses are forwarded unchanged, including status codes and
//! fields that this proxy does not know.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use grpc::method::Method;
use grpc::{Interruption, Source, Status, wire};
use http::{HeaderMap, HeaderValue, header};
use node::requests::Code;
use parking_lot::Mutex;
use prost::Message;
use rpc::{EndpointError, root_cause};
use tokio::sync::{Notify, mpsc, watch};

use super::member::{ConnectError, Connection, Dialer, Member, Priority, request};
use super::responses::{Responses, decode, lost};
use super::settings::Settings;

/// The minimum interval between two log lines about a failover.
const LOG_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// How many times one call is tried on each member.
const ROUNDS_MAX: usize = 2;

/// How many times a read is resent after the connection to its member broke.
const RESENDS_MAX: usize = 3;

/// How long a watch stream is still read after a failover. A member that stops ends the stream with
/// progress notifications, without which a quiet watch may resume from a compacted revision.
const WATCH_GRACE: Duration = Duration::from_millis(500);

/// The time without a response after which a call counts as slow.
const SLOW_CALL: Duration = Duration::from_millis(250);

/// The error message that ends streams at a failover. Its code, `Unavailable`, makes clients retry.
const MOVED: &str = "grpc-proxy: the proxy has moved to another member";

/// The member that currently receives all calls.
#[derive(Clone)]
pub(super) struct Current {
    pub member: Arc<Member>,
    /// The number of failovers before this member was chosen.
    moves: u64,
}

/// A signal that fires when the proxy fails over to another member.
pub(super) struct Moved {
    current: watch::Receiver<Current>,
    moves: u64,
    /// How long after the failover the signal fires.
    grace: Duration,
    /// When the signal fires. `None` until the failover has been noticed.
    due: Option<Instant>,
}

impl Moved {
    /// Waits for the failover, and returns the status with which to end a stream. Cancel-safe.
    pub(super) async fn wait(&mut self) -> Status {
        let moves = self.moves;
        // This fails only when the proxy shuts down, which also ends the stream.
        let _is_gone = self.current.wait_for(|current| current.moves != moves).await.is_err();
        if !self.grace.is_zero() {
            let due = *self.due.get_or_insert(Instant::now() + self.grace);
            tokio::time::sleep_until(due.into()).await;
        }
        Status::interrupted(Interruption::Moved, MOVED)
    }
}

/// The endpoints that [`Upstream::set_endpoints`] added and removed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EndpointChanges {
    pub added: Vec<String>,
    pub removed: Vec<String>,
}

/// The reason why a list of endpoints cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum EndpointsError {
    #[error("etcdclient: no available endpoints")]
    Empty,
    #[error(transparent)]
    Invalid(#[from] EndpointError),
}

struct Members {
    /// The configured members. Never empty, and always includes the current member.
    listed: Vec<Arc<Member>>,
    /// Members that the proxy used before a failover, and that may still have calls in progress.
    /// Each has the time at which the proxy left it.
    former: Vec<(Arc<Member>, Instant)>,
    /// When a failover was last logged.
    last_logged: Option<Instant>,
}

/// The members behind the proxy, with failover between them.
pub(super) struct Upstream {
    /// This lock is also held while `current` is changed.
    members: Mutex<Members>,
    current: watch::Sender<Current>,
    slow_calls: Notify,
    dialer: Dialer,
    sent_bytes_max: usize,
    received_bytes_max: usize,
}

impl Upstream {
    /// Creates the member list. Connections are opened later, on demand.
    pub(super) fn new(settings: &Settings, endpoints: &[String]) -> Result<Self, EndpointsError> {
        let dialer = Dialer::new(settings);
        let listed = members_at(&dialer, endpoints)?;
        // Choose by process ID, so that proxies that start together use different members.
        let member = Arc::clone(&listed[std::process::id() as usize % listed.len()]);
        Ok(Self {
            members: Mutex::new(Members { listed, former: Vec::new(), last_logged: None }),
            current: watch::Sender::new(Current { member, moves: 0 }),
            slow_calls: Notify::new(),
            dialer,
            sent_bytes_max: settings.sent_bytes_max(),
            received_bytes_max: settings.received_bytes_max(),
        })
    }

    /// Replaces the member list. The proxy fails over only if the current member was removed.
    pub(super) fn set_endpoints(
        &self,
        endpoints: &[String],
    ) -> Result<EndpointChanges, EndpointsError> {
        let mut listed = members_at(&self.dialer, endpoints)?;
        let mut members = self.members.lock();
        let mut changes = EndpointChanges::default();
        for member in &mut listed {
            match members.listed.iter().find(|known| known.has_address_of(member)) {
                Some(known) => *member = Arc::clone(known),
                None => changes.added.push(member.target.endpoint.clone()),
            }
        }
        let removed = members.listed.iter().filter(|known| position(&listed, known).is_none());
        changes.removed = removed.map(|member| member.target.endpoint.clone()).collect();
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

    /// The current member, and all other configured members.
    pub(super) fn current_and_others(&self) -> (Current, Vec<Arc<Member>>) {
        let (current, mut others) = (self.current(), self.members.lock().listed.clone());
        others.retain(|member| !Arc::ptr_eq(member, &current.member));
        (current, others)
    }

    /// Waits until a call has been slow since the last such wait.
    pub(super) async fn slow_call(&self) {
        self.slow_calls.notified().await;
    }

    /// Awaits a member's response, and reports the call for as long as it is slow. One report
    /// would not be enough, because no other member is faster during an election.
    pub(super) async fn report_if_slow<T>(
        &self,
        mut response: Pin<&mut impl Future<Output = T>>,
    ) -> T {
        loop {
            match tokio::time::timeout(SLOW_CALL, &mut response).await {
                Ok(response) => return response,
                Err(_) => self.slow_calls.notify_one(),
            }
        }
    }

    /// Returns a signal that fires when the proxy fails over from the member `from`.
    pub(super) fn moved(&self, from: &Current) -> Moved {
        let current = self.current.subscribe();
        Moved { current, moves: from.moves, grace: Duration::ZERO, due: None }
    }

    /// The number of configured members.
    pub(super) fn len(&self) -> usize {
        self.members.lock().listed.len()
    }

    /// Fails over to the next member, unless there is no other or a failover already happened.
    pub(super) fn leave(&self, from: &Current, reason: &str) {
        let mut members = self.members.lock();
        let count = members.listed.len();
        if count > 1 && self.current().moves == from.moves {
            let next = position(&members.listed, &from.member).map_or(0, |at| (at + 1) % count);
            self.move_to(&mut members, next, reason);
        }
    }

    /// Fails over to `to`, unless it has been removed or a failover already happened.
    pub(super) fn switch(&self, from: &Current, to: &Arc<Member>, reason: &str) {
        let mut members = self.members.lock();
        if let Some(next) = position(&members.listed, to)
            && self.current().moves == from.moves
        {
            self.move_to(&mut members, next, reason);
        }
    }

    fn move_to(&self, members: &mut Members, next: usize, reason: &str) {
        let (from, to) = (self.current(), Arc::clone(&members.listed[next]));
        // Rate-limit this line: while all members are down, the proxy fails over continuously.
        if members.last_logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL_MIN) {
            members.last_logged = Some(Instant::now());
            logging::warn("switching to another member")
                .field("from", &from.member.target.endpoint)
                .field("to", &to.target.endpoint)
                .field("reason", reason)
                .emit();
        }
        members.former.retain(|(member, _)| !Arc::ptr_eq(member, &to));
        members.former.push((from.member, Instant::now()));
        self.current.send_replace(Current { member: to, moves: from.moves + 1 });
    }

    /// Returns the members that the proxy left at least `age` ago, and that still have calls in
    /// progress. Forgets the former members without calls.
    pub(super) fn former_members(&self, age: Duration) -> Vec<Arc<Member>> {
        let mut members = self.members.lock();
        members.former.iter().for_each(|(member, _)| member.close_idle());
        members.former.retain(|(member, _)| member.has_calls());
        let old = members.former.iter().filter(|(_, left_at)| left_at.elapsed() >= age);
        old.map(|(member, _)| Arc::clone(member)).collect()
    }

    /// Sends a call to the current member, failing over while it is safe to resend the call.
    async fn call(
        &self,
        method: Method,
        headers: &HeaderMap,
        mut body: Source,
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
        body: Source,
    ) -> Result<Responses, (Status, Option<Source>)> {
        let priority = priority(method);
        let connection = match current.member.free_connection(priority) {
            Some(connection) => connection,
            // Boxed, so that the large handshake future does not inflate the future of every call.
            None => match Box::pin(self.connect(current, priority)).await {
                Ok(connection) => connection,
                Err(error @ ConnectError::Full) => return Err((error.into(), None)),
                Err(error) => return Err((error.into(), Some(body))),
            },
        };
        let copy = match &body {
            Source::Unary(message) => Some(Source::Unary(message.clone())),
            _ => None,
        };
        let sent = pin!(connection.send(request(method, headers, body)));
        // On a partitioned member, an endless stream would stay open and deliver nothing.
        let mut moved = method.info().is_endless.then(|| self.moved(current));
        let response = match &mut moved {
            // These calls wait for other clients, so their duration says nothing about the member.
            None if matches!(method, Method::Lock | Method::Campaign) => sent.await,
            None => self.report_if_slow(sent).await,
            Some(moved) => tokio::select! {
                response = sent => response,
                status = moved.wait() => return Err((status, copy)),
            },
        };
        let response = match response {
            Ok(response) => response,
            Err(failed) => {
                let reason = root_cause(&failed.error).to_string();
                let copy = copy.filter(|_| failed.is_excluded_by_goaway());
                return Err(match failed.unsent.map(|unsent| unsent.into_body()).or(copy) {
                    Some(body) => (ConnectError::Unreachable(reason).into(), Some(body)),
                    None => (lost(&reason), None),
                });
            }
        };
        if let Some(moved) = moved.as_mut().filter(|_| method == Method::Watch) {
            moved.grace = WATCH_GRACE;
        }
        Responses::of(response, self.received_bytes_max, moved).map_err(|status| {
            if !is_learner(&status) {
                return (status, None);
            }
            // A learner rejects a call before it has any effect, so the call can be resent.
            self.leave(current, &status.message);
            (status, copy)
        })
    }

    /// Connects to the current member, and fails over if that member is unreachable.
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

    /// Sends one of the proxy's own health checks to a specific member, without failover.
    pub(super) async fn call_at(
        &self,
        member: &Member,
        method: Method,
        headers: &HeaderMap,
        body: Source,
    ) -> Result<Responses, Status> {
        let connection = member.connect(Priority::High).await?;
        let response = connection.send(request(method, headers, body)).await;
        let response = response.map_err(|failed| lost(root_cause(&failed.error)))?;
        Responses::of(response, self.received_bytes_max, None)
    }

    /// Sends a client's framed message like [`Self::send_framed`], but may wait for a member.
    pub(super) async fn ask_framed(
        &self,
        method: Method,
        headers: &HeaderMap,
        framed: Bytes,
    ) -> Result<Responses, Status> {
        let send = || self.send_framed(method, headers, framed.clone(), method == Method::Range);
        super::outage::wait_for_member(method, send).await
    }

    /// Sends one framed message. If `is_read` is set, it is resent when the connection breaks.
    async fn send_framed(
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
            match self.call(method, headers, Source::Unary(framed.clone())).await {
                Err(status) if is_read && is_lost(&status) && resends < RESENDS_MAX => resends += 1,
                sent => return sent,
            }
        }
    }

    /// Sends a request that the proxy has built itself, and decodes the response. The request is
    /// resent when the connection breaks.
    pub(super) async fn ask<A: Message + Default>(
        &self,
        method: Method,
        headers: &HeaderMap,
        request: &impl Message,
    ) -> Result<A, Status> {
        let responses = self.send_framed(method, headers, wire::frame(request), true).await?;
        decode(&responses.only().await?)
    }

    /// Opens a bidirectional stream. If a learner rejects it, the proxy fails over, and the caller
    /// must open a new stream and resend its messages.
    pub(super) async fn open_stream(
        &self,
        method: Method,
        headers: &HeaderMap,
        messages: mpsc::Receiver<Bytes>,
    ) -> Result<Responses, Status> {
        self.call(method, headers, Source::Stream(messages)).await
    }
}

/// Creates the members for these endpoints, skipping duplicate addresses.
fn members_at(dialer: &Dialer, endpoints: &[String]) -> Result<Vec<Arc<Member>>, EndpointsError> {
    let mut members: Vec<Arc<Member>> = Vec::new();
    for endpoint in endpoints {
        let member = Member::new(dialer, endpoint)?;
        if !members.iter().any(|known| known.has_address_of(&member)) {
            members.push(Arc::new(member));
        }
    }
    if members.is_empty() {
        return Err(EndpointsError::Empty);
    }
    Ok(members)
}

fn position(members: &[Arc<Member>], member: &Arc<Member>) -> Option<usize> {
    members.iter().position(|listed| Arc::ptr_eq(listed, member))
}

const fn priority(method: Method) -> Priority {
    use Method as M;
    match method {
        M::Watch | M::Observe | M::HealthWatch | M::Lock | M::Campaign => Priority::Low,
        _ => Priority::High,
    }
}

/// Whether a call was rejected by a learner or by a member under repair.
pub(super) fn is_learner(status: &Status) -> bool {
    // Compare the message, because the status code differs between etcd versions.
    proto::Rejected::NotSupportedForLearner.is(&status.message)
}

/// Whether a stream ended because the proxy moved to another member.
pub(super) fn is_moved(status: &Status) -> bool {
    status.interruption == Some(Interruption::Moved)
}

/// Whether the connection to the member was lost during a call.
pub(super) fn is_lost(status: &Status) -> bool {
    status.interruption == Some(Interruption::Lost)
}

/// The base headers for calls that the proxy makes on its own behalf.
pub(super) fn headers() -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(4);
    headers.insert(header::CONTENT_TYPE, grpc::CONTENT_TYPE);
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    headers
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::grpcproxy::tests::{GOAWAY, proxy};

    #[tokio::test]
    async fn a_read_gets_the_last_error_and_the_next_read_counts_from_zero() {
        for (farewell, attempts, interruption) in [
            (&GOAWAY[..], ROUNDS_MAX, Interruption::Unsent),
            (&[], RESENDS_MAX + 1, Interruption::Lost),
        ] {
            let ((proxy, calls), headers) = (proxy(2 * attempts - 1, farewell).await, headers());
            let read =
                || proxy.upstream.send_framed(Method::Range, &headers, wire::frame(&()), true);
            assert_eq!(read().await.err().unwrap().interruption, Some(interruption));
            assert_eq!(calls.load(Ordering::Relaxed), attempts);
            assert!(read().await.is_ok());
        }
    }
}
