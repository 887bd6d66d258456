//! Merges lease renewals. Clients with the same credentials share one stream to a member, and
//! the renewals of a lease that arrive while one is in flight share the next one.
//!
//! ```text
//!  clients' streams ─► Renewal ─► Keeper: one for each caller ─► a member
//!          ▲                        └─ pending: lease ─► waiters
//!          └──────── sender ◄───────────── response
//! ```
//!
//! *Invariants.* 1. The proxy renews a lease only when a client asks for it. 2. An unanswered
//! renewal is resent up to [`RESENDS_MAX`] times after errors, and up to [`MOVES_MAX`] times after
//! failovers. While no member is reachable, it waits up to [`outage::WAIT_MAX`]. 3. A response goes
//! only to clients that asked before its request was sent, because they count the TTL from then.
//! 4. Responses are read while a request waits to be sent, because a member whose responses are not
//! read stops reading requests. 5. Leases are renewed in the order in which clients asked, but a
//! renewal waits for an earlier one of its lease.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::Status;
use grpc::method::Method;
use grpc::wire::{self, Messages};
use http::Response;
use node::requests::{Code, Rejected};
use parking_lot::Mutex;
use proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::body::Body;
use super::caller::Caller;
use super::forward::{self, Call};
use super::responses::{Responses, decode};
use super::sender::{self, MessageSender, Refused};
use super::{Proxy, leader, outage, upstream};

/// The maximum number of renewals that are queued for one keeper task.
const RENEWALS_MAX: usize = 1_024;

/// The maximum number of renewal requests that are queued for the stream to a member.
const REQUESTS_MAX: usize = 64;

/// How many times a renewal is resent after an error, and the pause before each attempt.
const RESENDS_MAX: u32 = 5;
const RESEND_PAUSE: Duration = Duration::from_millis(100);

/// How many times a renewal is resent after a failover. During an election the proxy fails over
/// several times a second, and the renewal should outlast that.
const MOVES_MAX: u32 = 100;

/// A keeper task exits after it has been idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A client's request to renew a lease.
struct Renewal {
    id: i64,
    waiter: Waiter,
}

/// A client that waits for a renewal.
struct Waiter {
    sender: MessageSender,
    /// Whether the request in flight was sent after this client asked.
    is_covered: bool,
    /// Keeps the client's stream open until all of its pending renewals are answered.
    _open: mpsc::Sender<Infallible>,
}

/// The queues of the keeper tasks. Each task forwards the renewals of one set of credentials.
#[derive(Default)]
pub(super) struct Keepers(Mutex<HashMap<Caller, mpsc::Sender<Renewal>>>);

/// Serves a stream of renewals.
pub(super) async fn keep_alive(proxy: &Arc<Proxy>, call: Call) -> Result<Response<Body>, Status> {
    let (headers, messages) = call.open()?;
    let lost = leader::lost(proxy, &headers)?;
    let (sender, queue) = sender::queue();
    let (proxy, caller) = (Arc::clone(proxy), Caller::of(&headers));
    net::contain::spawn(async move {
        let ended = tokio::select! {
            ended = pass_on(&proxy, &caller, messages, &sender) => ended,
            status = lost => Err(status),
            () = sender.closed() => return,
        };
        sender.end(ended);
    });
    Ok(forward::stream(queue))
}

/// Passes a client's renewal requests to its keeper task, and returns the stream's final status.
async fn pass_on(
    proxy: &Arc<Proxy>,
    caller: &Caller,
    mut messages: Messages,
    sender: &MessageSender,
) -> Result<(), Status> {
    let (open, mut waiting) = mpsc::channel(1);
    while let Some(message) = messages.next().await? {
        let LeaseKeepAliveRequest { id } = wire::decode_streamed(&message)?;
        let waiter = Waiter { sender: sender.clone(), is_covered: false, _open: open.clone() };
        let mut renewal = Renewal { id, waiter };
        // If the keeper task has just exited, this loop starts a new task.
        while let Err(unsent) = keeper(proxy, caller).send(renewal).await {
            renewal = unsent.0;
        }
    }
    // The client has closed its side. Wait until its pending renewals are answered.
    drop(open);
    let _all_sent = waiting.recv().await;
    Ok(())
}

/// Returns the queue of the caller's keeper task, starting the task if necessary.
fn keeper(proxy: &Arc<Proxy>, caller: &Caller) -> mpsc::Sender<Renewal> {
    let mut keepers = proxy.keepers.0.lock();
    if let Some(keeper) = keepers.get(caller).filter(|keeper| !keeper.is_closed()) {
        return keeper.clone();
    }
    let (sender, renewals) = mpsc::channel(RENEWALS_MAX);
    keepers.insert(caller.clone(), sender.clone());
    let (proxy, caller) = (Arc::clone(proxy), caller.clone());
    net::spawn(Keeper::new(proxy, caller, renewals).run());
    sender
}

struct Open {
    /// The pending leases whose requests wait for room in `requests`. New renewals wait meanwhile.
    unsent: VecDeque<i64>,
    requests: mpsc::Sender<Bytes>,
    responses: Responses,
}

/// A lease whose renewal has yet to be answered.
struct Pending {
    /// The lease's place in the order of sending.
    turn: u64,
    waiters: Vec<Waiter>,
}

struct Keeper {
    proxy: Arc<Proxy>,
    caller: Caller,
    renewals: mpsc::Receiver<Renewal>,
    /// The clients that wait for a renewal, by lease ID.
    pending: HashMap<i64, Pending>,
    next_turn: u64,
    open: Option<Open>,
    /// The number of errors since the member last responded.
    resends: u32,
    /// The number of failovers since the member last responded.
    moves: u32,
    /// The sum of the pauses without a reachable member since a member last responded.
    waited: Duration,
}

impl Keeper {
    fn new(proxy: Arc<Proxy>, caller: Caller, renewals: mpsc::Receiver<Renewal>) -> Self {
        Self {
            proxy,
            caller,
            renewals,
            pending: HashMap::new(),
            next_turn: 0,
            open: None,
            resends: 0,
            moves: 0,
            waited: Duration::ZERO,
        }
    }

    async fn run(mut self) {
        let proxy = Arc::clone(&self.proxy);
        loop {
            if self.pending.is_empty() {
                let Ok(renewal) = timeout(IDLE_MAX, self.renewals.recv()).await else {
                    // Closing the queue makes later renewals start a new keeper task.
                    self.renewals.close();
                    continue;
                };
                if renewal.is_none() {
                    break;
                }
                self.take(renewal);
            }
            proxy.upstream.report_if_slow(pin!(self.next_response())).await;
        }
        proxy.keepers.0.lock().retain(|_, keeper| !keeper.is_closed());
    }

    /// Sends renewals until a member has answered one, or no client waits.
    async fn next_response(&mut self) {
        while !self.pending.is_empty() {
            let Some(open) = &mut self.open else {
                if let Err(status) = self.begin().await {
                    self.failed(status).await;
                }
                continue;
            };
            let unsent = open.unsent.front().copied();
            let takes_more = unsent.is_none() && !self.renewals.is_closed();
            tokio::select! {
                // If the stream has ended, reading the next response reports the error.
                Some(_) = async { Some(open.requests.send(request(unsent?)).await) } => {
                    open.unsent.pop_front();
                }
                renewal = self.renewals.recv(), if takes_more => {
                    self.take(renewal);
                }
                response = open.responses.next() => match response {
                    Ok(Some(framed)) => return self.answered(&framed),
                    Ok(None) => {
                        let text = "the member closed the lease renewal stream";
                        self.failed(Status::new(Code::Unavailable, text)).await;
                    }
                    Err(status) => self.failed(status).await,
                },
            }
        }
    }

    /// Adds a waiting client, and sends the renewal unless the lease already has one pending.
    fn take(&mut self, renewal: Option<Renewal>) {
        let Some(Renewal { id, waiter }) = renewal else { return };
        match self.pending.get_mut(&id) {
            Some(pending) => pending.waiters.push(waiter),
            None => self.send(id, vec![waiter]),
        }
    }

    /// Queues one renewal for these clients. If no stream is open, `begin` sends it later.
    fn send(&mut self, id: i64, mut waiters: Vec<Waiter>) {
        if let Some(open) = &mut self.open {
            waiters.iter_mut().for_each(|waiter| waiter.is_covered = true);
            open.unsent.push_back(id);
        }
        self.pending.insert(id, Pending { turn: self.next_turn, waiters });
        self.next_turn += 1;
    }

    /// Forwards a member's response to the clients that it covers, and asks again for the others.
    fn answered(&mut self, framed: &Bytes) {
        (self.resends, self.moves, self.waited) = (0, 0, Duration::ZERO);
        let Ok(response) = decode::<LeaseKeepAliveResponse>(framed) else { return };
        let Some(Pending { mut waiters, .. }) = self.pending.remove(&response.id) else { return };
        for Waiter { sender, .. } in waiters.extract_if(.., |waiter| waiter.is_covered) {
            match sender.try_reserve(&framed.clone().into()) {
                // `put` fails only if the client has disconnected.
                Ok(permit) => drop(sender.put(framed.clone().into(), permit)),
                Err(Refused::Full) => {
                    let text = "the client does not read its lease renewal responses";
                    sender.end(Err(Status::new(Code::ResourceExhausted, text)));
                }
                Err(Refused::Disconnected) => {}
            }
        }
        if !waiters.is_empty() {
            self.send(response.id, waiters);
        }
    }

    /// Handles a broken stream: retries after a pause, or ends the streams of all waiting clients.
    async fn failed(&mut self, status: Status) {
        self.open = None;
        if outage::is_unsent(&status) && self.waited < outage::WAIT_MAX {
            sleep(RESEND_PAUSE).await;
            self.waited += RESEND_PAUSE;
            self.pending.retain(|_, Pending { waiters, .. }| {
                waiters.retain(|waiter| !waiter.sender.is_closed());
                !waiters.is_empty()
            });
            return;
        }
        if upstream::is_moved(&status) {
            self.moves += 1;
        } else {
            self.resends += 1;
        }
        let is_temporary = status.code == Code::Unavailable || upstream::is_learner(&status);
        if is_temporary && self.resends <= RESENDS_MAX && self.moves <= MOVES_MAX {
            sleep(RESEND_PAUSE).await;
            return;
        }
        (self.resends, self.moves, self.waited) = (0, 0, Duration::ZERO);
        for waiter in self.pending.drain().flat_map(|(_, pending)| pending.waiters) {
            waiter.sender.end(Err(status.clone()));
        }
    }

    /// Opens a stream to a member, and sends all pending renewals.
    async fn begin(&mut self) -> Result<(), Status> {
        let (requests, messages) = mpsc::channel(REQUESTS_MAX);
        let unsent = self.send_pending(&requests);
        let (upstream, headers) = (&self.proxy.upstream, self.caller.headers());
        let opened = upstream.open_stream(Method::LeaseKeepAlive, &headers, messages);
        let opened = timeout(OPEN_TIMEOUT, opened).await;
        let responses = opened.unwrap_or_else(|_| Err(Rejected::Timeout.into()))?;
        self.open = Some(Open { unsent, requests, responses });
        Ok(())
    }

    /// Fills the queue of a new stream, because a member may accept the stream only after a
    /// request. Returns the pending leases that did not fit.
    fn send_pending(&mut self, requests: &mpsc::Sender<Bytes>) -> VecDeque<i64> {
        let mut turns = Vec::with_capacity(self.pending.len());
        for (id, Pending { turn, waiters }) in &mut self.pending {
            waiters.iter_mut().for_each(|waiter| waiter.is_covered = true);
            turns.push((*turn, *id));
        }
        turns.sort_unstable();
        let ids = turns.into_iter().map(|(_, id)| id);
        ids.skip_while(|id| requests.try_send(request(*id)).is_ok()).collect()
    }
}

/// The timeout for opening a renewal stream to a member.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

fn request(id: i64) -> Bytes {
    wire::frame(&LeaseKeepAliveRequest { id })
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use grpc::Interruption;

    use super::*;
    use crate::grpcproxy::tests::proxy;

    async fn idle_keeper() -> Keeper {
        Keeper::new(proxy(0, &[]).await.0, Caller::default(), mpsc::channel(1).1)
    }

    fn renewal(id: i64, sender: MessageSender) -> Renewal {
        Renewal { id, waiter: Waiter { sender, is_covered: false, _open: mpsc::channel(1).0 } }
    }

    #[tokio::test]
    async fn a_new_stream_sends_the_pending_renewals_in_the_order_of_their_arrival() {
        let (mut keeper, (sender, _queue)) = (idle_keeper().await, sender::queue());
        let ids = Vec::from_iter((0..200).map(|it| it * 37 % 200));
        for id in ids.iter().chain(&ids[..3]) {
            keeper.take(Some(renewal(*id, sender.clone())));
        }
        let (requests, mut messages) = mpsc::channel(REQUESTS_MAX);
        assert_eq!(keeper.send_pending(&requests), ids[REQUESTS_MAX..].to_vec());
        for id in &ids[..REQUESTS_MAX] {
            assert_eq!(messages.try_recv(), Ok(request(*id)));
        }
    }

    #[tokio::test]
    async fn a_renewal_gets_the_last_error_and_the_next_one_counts_from_zero() {
        for (cause, resends, moves) in
            [(Interruption::Lost, RESENDS_MAX - 1, 0), (Interruption::Moved, 0, MOVES_MAX - 1)]
        {
            let mut keeper = Keeper { resends, moves, ..idle_keeper().await };
            let (sender, mut queue) = sender::queue();
            keeper.take(Some(renewal(1, sender)));
            for text in ["retried", "last"] {
                keeper.failed(Status::interrupted(cause, text)).await;
            }
            assert_eq!((keeper.pending.len(), keeper.resends, keeper.moves), (0, 0, 0));
            let end = poll_fn(|context| queue.poll_frame(context)).await.unwrap();
            assert_eq!(end.into_trailers().unwrap()["grpc-message"], "last");
        }
    }
}
