//! Runs the clients of one connection: sends their requests, reads the responses, and measures
//! latency.
//!
//! *Invariants.* The clock is read once for each batch of requests or responses, not for each
//! request. If the connection breaks, its in-flight requests fail and it is reopened. While
//! reconnecting fails, the turns that come due count as failed requests.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use base::go;
use base::grpc::Code;
use net::Stream;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::alarm::Alarm;
use super::heads::Heads;
use super::link::{Done, Link, error_text};
use crate::endpoint::Endpoint;
use crate::pace::{Pace, Turn};
use crate::tally::Tally;

/// The size of the read buffer. It holds several frames of the maximum size.
const BUFFER_BYTES: usize = 64 << 10;
/// The delay between attempts to reconnect.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// Describes one request of a turn.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call {
    /// The index of the gRPC method in [`Common::methods`].
    pub(crate) method: usize,
    /// The index of the tally in which the request is counted.
    pub(crate) kind: usize,
    /// Whether the response is passed to [`Work::proceed`].
    pub(crate) reads: bool,
}

impl Call {
    /// The request of a load with one method and one kind, whose response body is ignored.
    pub(crate) const SEND: Call = Call { method: 0, kind: 0, reads: false };
    /// Like [`Call::SEND`], but the response is passed to [`Work::proceed`].
    pub(crate) const READ: Call = Call { reads: true, ..Call::SEND };
}

/// Decodes a response message. The error has the text of the Go client.
pub(crate) fn decode<M: Message + Default>(response: &[u8]) -> Result<M, String> {
    M::decode(response).map_err(|error| error_text(Code::Internal, &error.to_string()))
}

/// The next request of a turn, or `None` if the turn is over. The error is the text to count.
pub(crate) type Next = Result<Option<Call>, String>;

/// A pause within a turn, which counts towards its latency. The error is the text to count.
pub(crate) type Wait = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Generates the requests of the clients on one connection.
pub(crate) trait Work: Send {
    /// Appends the first request of a client's turn to `message`.
    fn begin(&mut self, client: usize, turn: u64, message: &mut Vec<u8>) -> Call;

    /// Returns what the client must wait for before the response is passed to [`Work::proceed`].
    fn wait(&self, _client: usize, _response: &[u8]) -> Option<Wait> {
        None
    }

    /// Examines a response. If the turn continues, appends its next request to `message` and
    /// returns that call. An error is counted like an error from the server.
    fn proceed(&mut self, _client: usize, _response: &[u8], _message: &mut Vec<u8>) -> Next {
        Ok(None)
    }
}

/// The work of turns that consist of one request. `begin` gets the number of the turn, and appends
/// the request to the buffer.
pub(crate) fn single(
    begin: impl FnMut(u64, &mut Vec<u8>) -> Call + Send + 'static,
) -> Box<dyn Work> {
    Box::new(begin)
}

impl<F: FnMut(u64, &mut Vec<u8>) -> Call + Send> Work for F {
    fn begin(&mut self, _: usize, turn: u64, message: &mut Vec<u8>) -> Call {
        self(turn, message)
    }
}

/// Opens a connection with a slot for each client, and waits for the server's SETTINGS frame.
pub(crate) async fn connect(
    endpoint: &Endpoint,
    methods: &[&'static str],
    clients: usize,
) -> io::Result<Connection> {
    let opened = async {
        let target = &endpoint.target;
        let stream = target.connect().await?;
        let heads = Heads::new(methods, target.is_secure(), target.authority(), endpoint.token());
        let (link, input) = (Link::new(heads, clients), vec![0; BUFFER_BYTES].into());
        let mut connection = Connection { stream, link, written: 0, input, filled: 0 };
        std::future::poll_fn(|context| {
            while !connection.link.is_ready {
                connection.write(context)?;
                ready!(connection.read(context, &mut Vec::new()))?;
            }
            Poll::Ready(Ok::<_, io::Error>(()))
        })
        .await?;
        Ok(connection)
    };
    timeout(endpoint.dial_timeout, opened).await?
}

/// An open socket, with its HTTP/2 state and its read buffer.
pub(crate) struct Connection {
    stream: Stream,
    link: Link,
    written: usize,
    input: Box<[u8]>,
    filled: usize,
}

impl Connection {
    /// Writes as much pending output as the socket accepts.
    fn write(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let stream = &mut self.stream;
        while self.written < self.link.out.len() {
            match Pin::new(&mut *stream).poll_write(context, &self.link.out[self.written..])? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(count) => self.written += count,
                Poll::Pending => return Ok(()),
            }
        }
        if self.written > 0 {
            self.link.out.clear();
            self.written = 0;
        }
        // Flush, because the TLS layer has its own buffer.
        let _ = Pin::new(stream).poll_flush(context)?;
        Ok(())
    }

    /// Reads from the socket once, and appends the requests that completed to `done`.
    fn read(&mut self, context: &mut Context<'_>, done: &mut Vec<Done>) -> Poll<io::Result<()>> {
        let mut buffer = ReadBuf::new(&mut self.input[self.filled..]);
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
        let count = buffer.filled().len();
        if count == 0 {
            return Poll::Ready(Err(io::Error::other("error reading from server: EOF")));
        }
        self.filled += count;
        let used = self.link.receive(&self.input[..self.filled], done).map_err(io::Error::other)?;
        self.input.copy_within(used..self.filled, 0);
        self.filled -= used;
        Poll::Ready(Ok(()))
    }
}

/// An in-flight request.
#[derive(Clone, Copy)]
struct Sent {
    /// When the request was due, or when it was sent if there is no rate limit.
    began: Instant,
    call: Call,
}

/// Runs the clients of one connection.
pub(crate) struct Driver {
    endpoint: Endpoint,
    /// The index of this connection.
    number: usize,
    work: Box<dyn Work>,
    common: Common,
    /// One tally for each kind of request.
    tallies: Vec<Tally>,
    /// The in-flight request of each client.
    sent: Vec<Option<Sent>>,
    /// The waits in progress, at most one for each client.
    waits: JoinSet<Done>,
    /// A reusable buffer for the request being encoded.
    message: Vec<u8>,
    /// The idle clients, longest idle first.
    free: VecDeque<usize>,
    /// A turn that was claimed but is not due yet.
    next: Option<Turn>,
    is_over: bool,
}

/// The state that all connections of a load share.
#[derive(Clone)]
pub(crate) struct Common {
    /// The paths of the gRPC methods. A [`Call`] refers to one by its index.
    pub(crate) methods: Arc<[&'static str]>,
    /// The number of request kinds, each of which has its own tally.
    pub(crate) kinds: usize,
    pub(crate) pace: Arc<Pace>,
    pub(crate) alarm: Arc<Alarm>,
    /// The number of completed requests, for the progress bar.
    pub(crate) progress: Arc<AtomicU64>,
}

impl Driver {
    /// Creates the driver of connection `number`.
    pub(crate) fn new(
        endpoint: Endpoint,
        number: usize,
        clients: usize,
        work: Box<dyn Work>,
        common: Common,
    ) -> Driver {
        Driver {
            endpoint,
            number,
            work,
            tallies: vec![Tally::default(); common.kinds],
            common,
            sent: vec![None; clients],
            waits: JoinSet::new(),
            message: Vec::new(),
            free: (0..clients).collect(),
            next: None,
            is_over: false,
        }
    }

    /// Sends requests until no turns are left, and returns one tally for each kind of request.
    pub(crate) async fn run(mut self, mut connection: Connection) -> Vec<Tally> {
        loop {
            let ended = std::future::poll_fn(|context| self.poll(&mut connection, context)).await;
            let Err(error) = ended else { break };
            self.fail_sent(&error);
            match self.reconnect().await {
                Some(reopened) => connection = reopened,
                None => break,
            }
        }
        self.tallies
    }

    fn poll(
        &mut self,
        connection: &mut Connection,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut done = Vec::new();
        loop {
            self.start_turns(&mut connection.link);
            connection.write(context)?;
            if self.is_over && self.free.len() == self.sent.len() {
                return Poll::Ready(Ok(()));
            }
            if connection.link.is_over() {
                return Poll::Ready(Err(io::Error::other("the connection is draining")));
            }
            while let Poll::Ready(Some(waited)) = self.waits.poll_join_next(context) {
                done.push(waited?);
            }
            if !done.is_empty() {
                self.receive(&mut connection.link, &mut done);
                continue;
            }
            if connection.read(context, &mut done)?.is_ready() {
                done.retain(|done| !self.start_wait(&connection.link, done));
                self.receive(&mut connection.link, &mut done);
                continue;
            }
            let can_send = !self.free.is_empty() && connection.link.accepts();
            match self.next.and_then(|turn| turn.due).filter(|_| can_send) {
                Some(due) => ready!(self.common.alarm.poll(due, self.number, context)),
                None => return Poll::Pending,
            }
        }
    }

    /// Starts a request on each idle client, as long as turns are due.
    fn start_turns(&mut self, link: &mut Link) {
        if self.is_over || self.free.is_empty() {
            return;
        }
        let now = Instant::now();
        while link.accepts()
            && let Some(&client) = self.free.front()
        {
            let Some(turn) = self.turn(now) else { return };
            self.free.pop_front();
            let began = turn.due.unwrap_or(now);
            self.message.clear();
            let call = self.work.begin(client, turn.number, &mut self.message);
            link.begin(client, call.method, call.reads, &self.message);
            self.sent[client] = Some(Sent { began, call });
        }
    }

    /// Returns the next turn if it is due, and otherwise saves it for later.
    fn turn(&mut self, now: Instant) -> Option<Turn> {
        let Some(turn) = self.next.take().or_else(|| self.common.pace.claim()) else {
            self.is_over = true;
            return None;
        };
        if turn.due.is_some_and(|due| due > now) {
            self.next = Some(turn);
            return None;
        }
        Some(turn)
    }

    /// Starts the wait that a response calls for, and returns whether there is one.
    fn start_wait(&mut self, link: &Link, done: &Done) -> bool {
        let slot = done.slot;
        let wait = done.result.is_ok().then(|| self.work.wait(slot, link.response(slot)));
        let Some(wait) = wait.flatten() else { return false };
        self.waits.spawn(async move { Done { slot, result: wait.await } });
        true
    }

    /// Records the completed turns, and sends the next request of those that continue.
    fn receive(&mut self, link: &mut Link, done: &mut Vec<Done>) {
        if done.is_empty() {
            return;
        }
        let now = Instant::now();
        let mut ended = 0;
        for Done { slot: client, mut result } in done.drain(..) {
            let Some(sent) = self.sent[client] else { continue };
            if sent.call.reads && result.is_ok() {
                self.message.clear();
                match self.work.proceed(client, link.response(client), &mut self.message) {
                    Ok(None) => {}
                    Ok(Some(call)) => {
                        link.begin(client, call.method, call.reads, &self.message);
                        self.sent[client] = Some(Sent { call, ..sent });
                        continue;
                    }
                    Err(error) => result = Err(error),
                }
            }
            self.end(client, sent, now, result.as_ref().copied().map_err(String::as_str));
            ended += 1;
        }
        self.common.progress.fetch_add(ended, Ordering::Relaxed);
    }

    fn end(&mut self, client: usize, sent: Sent, now: Instant, result: Result<(), &str>) {
        let tally = &mut self.tallies[sent.call.kind];
        match result {
            Ok(()) => {
                let latency = now.saturating_duration_since(sent.began);
                tally.add(sent.began.saturating_duration_since(self.common.pace.began()), latency);
            }
            Err(error) => tally.fail(error),
        }
        self.sent[client] = None;
        self.free.push_back(client);
    }

    /// Fails all in-flight requests after the connection broke.
    fn fail_sent(&mut self, error: &io::Error) {
        self.waits = JoinSet::new();
        let text = error_text(Code::Unavailable, &go::error_text(error));
        let now = Instant::now();
        let mut ended = 0;
        for client in 0..self.sent.len() {
            if let Some(sent) = self.sent[client] {
                self.end(client, sent, now, Err(&text));
                ended += 1;
            }
        }
        self.common.progress.fetch_add(ended, Ordering::Relaxed);
    }

    /// Reconnects, retrying until it succeeds. Returns `None` if the turns run out first.
    async fn reconnect(&mut self) -> Option<Connection> {
        loop {
            let error = match connect(&self.endpoint, &self.common.methods, self.sent.len()).await {
                Ok(connection) => return Some(connection),
                Err(error) => error_text(Code::Unavailable, &go::error_text(&error)),
            };
            let now = Instant::now();
            for _ in 0..self.sent.len() {
                let Some(_) = self.turn(now) else { break };
                self.tallies[0].fail(&error);
                self.common.progress.fetch_add(1, Ordering::Relaxed);
            }
            if self.is_over {
                return None;
            }
            sleep(RECONNECT_DELAY).await;
        }
    }
}
