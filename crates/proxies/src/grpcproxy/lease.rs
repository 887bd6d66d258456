//! Renewals of leases: those of all clients share one stream to a member, and a lease that several
//! renew at once is renewed once.
//!
//! ```text
//!  clients' streams ─► Renewal ─► Keeper: one for each caller ─► a member
//!          ▲                        └─ pending: lease ─► waiters
//!          └──────── sender ◄───────────── response
//! ```
//!
//! *Invariants.* 1. A lease lives as long as clients renew it: nothing is renewed on its own. 2. A
//! renewal without a response is sent to the next member, [`RESENDS_MAX`] times after failures
//! and [`MOVES_MAX`] times after the proxy has moved.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::method::Method;
use grpc::wire::{self, Messages};
use grpc::{Source, Status};
use http::{HeaderMap, Response};
use node::requests::{Code, Rejected};
use parking_lot::Mutex;
use proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::body::Body;
use super::caller::Caller;
use super::responses::{Responses, decode};
use super::sender::{self, MessageSender, Refused};
use super::{Proxy, forward, leader, upstream};

/// Renewals that wait for their keeper.
const RENEWALS_MAX: usize = 1_024;

/// Requests that wait for the connection to a member.
const REQUESTS_MAX: usize = 64;

/// How often a renewal is sent again, and the pause before.
const RESENDS_MAX: u32 = 5;
const RESEND_PAUSE: Duration = Duration::from_millis(100);

/// How often a renewal follows the proxy to another member. During an election the proxy moves
/// several times a second, and the renewal should outlast that.
const MOVES_MAX: u32 = 100;

/// How long an idle keeper stays.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A client's request to renew a lease.
struct Renewal {
    id: i64,
    waiter: Waiter,
}

/// A client that waits for a renewal.
struct Waiter {
    sender: MessageSender,
    /// Closed when no renewal of a stream is pending.
    _open: mpsc::Sender<Infallible>,
}

/// The keepers of all callers.
#[derive(Default)]
pub(super) struct Keepers(Mutex<HashMap<Caller, mpsc::Sender<Renewal>>>);

/// Serves a stream of renewals.
pub(super) async fn keep_alive(
    proxy: &Arc<Proxy>,
    mut headers: HeaderMap,
    body: Source,
) -> Result<Response<Body>, Status> {
    let messages = forward::messages(&mut headers, body)?;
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

/// Hands the requests of a client to the keeper; returns how the stream is to end.
async fn pass_on(
    proxy: &Arc<Proxy>,
    caller: &Caller,
    mut messages: Messages,
    sender: &MessageSender,
) -> Result<(), Status> {
    let (open, mut waiting) = mpsc::channel(1);
    loop {
        let Some(message) = messages.next().await? else {
            // Responses may still be pending.
            drop(open);
            let _all_sent = waiting.recv().await;
            return Ok(());
        };
        let LeaseKeepAliveRequest { id } = wire::decode_streamed(&message)?;
        let waiter = Waiter { sender: sender.clone(), _open: open.clone() };
        let mut renewal = Renewal { id, waiter };
        // A keeper that has just ended is replaced by a new one.
        while let Err(unsent) = keeper(proxy, caller).send(renewal).await {
            renewal = unsent.0;
        }
    }
}

/// The queue of a caller's keeper, which is started if there is none.
fn keeper(proxy: &Arc<Proxy>, caller: &Caller) -> mpsc::Sender<Renewal> {
    let mut keepers = proxy.keepers.0.lock();
    if let Some(keeper) = keepers.get(caller).filter(|keeper| !keeper.is_closed()) {
        return keeper.clone();
    }
    let (sender, renewals) = mpsc::channel(RENEWALS_MAX);
    keepers.insert(caller.clone(), sender.clone());
    let (proxy, caller) = (Arc::clone(proxy), caller.clone());
    let keeper = Keeper {
        proxy,
        caller,
        renewals,
        pending: HashMap::new(),
        open: None,
        resends: 0,
        moves: 0,
    };
    tokio::spawn(keeper.run());
    sender
}

struct Open {
    requests: mpsc::Sender<Bytes>,
    responses: Responses,
}

struct Keeper {
    proxy: Arc<Proxy>,
    caller: Caller,
    renewals: mpsc::Receiver<Renewal>,
    /// The waiters of each lease.
    pending: HashMap<i64, Vec<Waiter>>,
    open: Option<Open>,
    /// Failures since the last response.
    resends: u32,
    /// Moves of the proxy since the last response.
    moves: u32,
}

impl Keeper {
    async fn run(mut self) {
        loop {
            if self.pending.is_empty() {
                let Ok(renewal) = timeout(IDLE_MAX, self.renewals.recv()).await else {
                    // Senders find the queue closed now, and start another keeper.
                    self.renewals.close();
                    continue;
                };
                if renewal.is_none() {
                    break;
                }
                self.take(renewal).await;
                continue;
            }
            let Some(open) = &mut self.open else {
                if let Err(status) = self.begin().await {
                    self.failed(status).await;
                }
                continue;
            };
            tokio::select! {
                renewal = self.renewals.recv(), if !self.renewals.is_closed() => {
                    self.take(renewal).await;
                }
                response = open.responses.next() => match response {
                    Ok(Some(framed)) => self.answered(&framed),
                    Ok(None) => {
                        let text = "the member has closed the stream";
                        self.failed(Status::new(Code::Unavailable, text)).await;
                    }
                    Err(status) => self.failed(status).await,
                },
            }
        }
        self.proxy.keepers.0.lock().retain(|_, keeper| !keeper.is_closed());
    }

    /// Adds a waiter, and sends the renewal unless one is pending already.
    async fn take(&mut self, renewal: Option<Renewal>) {
        let Some(Renewal { id, waiter }) = renewal else { return };
        let waiting = self.pending.entry(id).or_default();
        waiting.push(waiter);
        if let (1, Some(open)) = (waiting.len(), &self.open) {
            // Where the stream has ended the next response reports it.
            let _ended = open.requests.send(request(id)).await;
        }
    }

    /// Responds to all waiters of a lease.
    fn answered(&mut self, framed: &Bytes) {
        (self.resends, self.moves) = (0, 0);
        let Ok(response) = decode::<LeaseKeepAliveResponse>(framed) else { return };
        for Waiter { sender, .. } in self.pending.remove(&response.id).unwrap_or_default() {
            match sender.try_reserve(&framed.clone().into()) {
                // Where that fails the client is gone.
                Ok(permit) => drop(sender.put(framed.clone().into(), permit)),
                Err(Refused::Full) => {
                    let text = "answers to renewals are not read";
                    sender.end(Err(Status::new(Code::ResourceExhausted, text)));
                }
                Err(Refused::Disconnected) => {}
            }
        }
    }

    /// Goes to another member, or ends the streams of all waiters with the status.
    async fn failed(&mut self, status: Status) {
        self.open = None;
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
        (self.resends, self.moves) = (0, 0);
        for waiter in self.pending.drain().flat_map(|(_, waiting)| waiting) {
            waiter.sender.end(Err(status.clone()));
        }
    }

    /// Opens a stream to a member, and sends all pending renewals.
    async fn begin(&mut self) -> Result<(), Status> {
        let (requests, messages) = mpsc::channel(REQUESTS_MAX);
        let pending: Vec<_> = self.pending.keys().copied().collect();
        let sender = requests.clone();
        // A member may respond only after it has read a request, and the queue is bounded.
        tokio::spawn(async move {
            for id in pending {
                if sender.send(request(id)).await.is_err() {
                    return;
                }
            }
        });
        let (upstream, headers) = (&self.proxy.upstream, self.caller.headers());
        let opened = upstream.converse(Method::LeaseKeepAlive, &headers, messages);
        let opened = timeout(OPEN_TIMEOUT, opened).await;
        let responses = opened.unwrap_or_else(|_| Err(Rejected::Timeout.into()))?;
        self.open = Some(Open { requests, responses });
        Ok(())
    }
}

/// How long a member may take to open a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

fn request(id: i64) -> Bytes {
    wire::frame(&LeaseKeepAliveRequest { id })
}
