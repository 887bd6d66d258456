//! Serves HTTP/2 on one connection, in one task.
//!
//! ```text
//!  socket ─► Connection::receive ─► requests ─► futures, each polled at once
//!     ▲                                            │ those that wait: `woken`
//!     └──── one write ◄─ Connection::output ◄──────┘
//! ```
//!
//! A request needs no task of its own, and no wake-up if its response is ready immediately.
//! Responses that are ready together are written with one system call.
//!
//! *Invariants.* A stream that waits for a flow-control window never stops the connection from
//! reading. Reading pauses only during a flood, or while the client does not read from its socket.
//! When the output is full, short responses go first and long responses take turns. No future
//! outlives its stream.

mod blocked;
mod exchange;
mod inbox;
mod keepalive;
#[cfg(test)]
mod model;
mod plain;
#[cfg(test)]
mod socket;
#[cfg(test)]
mod tests;
mod woken;

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::{Duration, Instant};

use http::Response;
use http2::{Connection, Dialect, Event, Head, Limit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use crate::request::Request;
use blocked::Blocked;
use exchange::{Exchange, Progress};
use keepalive::Keepalive;
use woken::{Slot, Woken};

pub use inbox::Inbox;

/// The flow-control windows: how many bytes a client may send ahead per stream and per connection.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// The size of the read buffer, which all connections of a thread share.
const READ_BYTES: usize = 64 * 1_024;

/// The maximum number of slices in one vectored write.
const SLICES: usize = 32;

/// Reading pauses after this many requests have started while the socket accepted no output. So a
/// client that never reads cannot accumulate responses. grpc-go pauses at about the same number.
const STALLED_REQUESTS_MAX: usize = 128;

/// The number of reads after which the task yields to the thread's other connections.
const ROUNDS_MAX: usize = 16;

/// The number of unused exchanges that an idle connection keeps for later requests.
const IDLE_EXCHANGES_MAX: usize = 64;

/// The number of unused exchanges that keep their future's allocation while other requests are
/// running.
const SPARE_FUTURES_MAX: usize = 1_024;

/// The waker numbers of the two futures that are not requests: shutdown and keepalive.
const STOPPING: usize = usize::MAX;
const KEEPALIVE: usize = usize::MAX - 1;

thread_local! {
    static READ_BUFFER: std::cell::RefCell<Vec<u8>> = std::cell::RefCell::new(vec![0; READ_BYTES]);
}

/// The connection settings that come from flags.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The maximum number of concurrent calls on one connection. 0 means no limit.
    pub streams_max: u32,
    /// The idle time after which a client is pinged, and the timeout for the client's reply.
    pub keepalive: (Duration, Duration),
    /// The Go HTTP/2 server whose behaviour the connection reproduces.
    pub dialect: Dialect,
}

/// Serves a connection until it closes. `first` holds the bytes that were already read from the
/// stream. Once `stopping` completes, only the requests that have already arrived are finished.
///
/// The output of `stopping` is a guard. It is dropped when the connection has closed, or has only
/// [`OpenEnded`](super::OpenEnded) responses left. `report` gets each limit that the client
/// reaches.
pub async fn serve<I, F, B>(
    stream: I,
    first: &[u8],
    limits: &Limits,
    service: impl Fn(Request) -> F,
    stopping: impl Future,
    report: &(dyn Fn(Limit) + Sync),
) where
    I: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Response<B>>,
    B: http_body::Body<Data = bytes::Bytes> + Unpin,
{
    let connection = Connection::new(http2::Limits {
        streams_max: if limits.streams_max == 0 { u32::MAX } else { limits.streams_max },
        stream_window: STREAM_WINDOW,
        connection_window: CONNECTION_WINDOW,
        fields_bytes_max: limits.dialect.fields_bytes_max(),
        dialect: limits.dialect,
    });
    drive(stream, first, connection, limits.keepalive, service, stopping, report).await;
}

/// Like [`serve`], but with a given protocol state, so that tests can use tiny windows.
async fn drive<I, F, B>(
    stream: I,
    first: &[u8],
    mut connection: Connection,
    keepalive: (Duration, Duration),
    service: impl Fn(Request) -> F,
    stopping: impl Future,
    report: &(dyn Fn(Limit) + Sync),
) where
    I: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Response<B>>,
    B: http_body::Body<Data = bytes::Bytes> + Unpin,
{
    let now = Instant::now();
    connection.receive(first, now);
    let woken = Arc::new(Woken::default());
    let slots = [STOPPING, KEEPALIVE].map(|number| Slot::new(number, &woken));
    slots.iter().for_each(Wake::wake_by_ref);
    let mut server = Server {
        stream,
        connection,
        service,
        exchanges: Vec::new(),
        free: Vec::new(),
        blocked: Blocked::default(),
        woken,
        numbers: Vec::new(),
        keepalive: Keepalive::new(keepalive, now),
        throttle: None,
        requests_since_write: 0,
        is_stopping: false,
        needs_flush: false,
    };
    let mut stopping = std::pin::pin!(stopping);
    let mut guard = None;
    let ended = poll_fn(|context| {
        let polled = server.poll(context, stopping.as_mut(), &mut guard, &slots);
        guard.take_if(|_| server.is_drained());
        if let Some(limit) = server.connection.take_reached() {
            report(limit);
        }
        polled
    });
    let ended = net::caller::with_pings(ended).await;
    let Server { stream, exchanges, .. } = server;
    drop((exchanges, guard));
    if ended.is_ok() {
        super::closing::close(stream).await;
    }
}

struct Server<I, S, F, B> {
    stream: I,
    connection: Connection,
    service: S,
    /// The exchanges, indexed by the tokens of their streams.
    exchanges: Vec<Exchange<F, B>>,
    /// The tokens of unused exchanges. The most recently freed token is reused first.
    free: Vec<usize>,
    blocked: Blocked,
    woken: Arc<Woken>,
    /// A reusable buffer for the numbers of the woken futures.
    numbers: Vec<usize>,
    keepalive: Keepalive,
    /// The timer of a pause in reading from a client that floods the connection.
    throttle: Option<Pin<Box<Sleep>>>,
    /// The number of requests started since the socket last accepted output.
    requests_since_write: usize,
    is_stopping: bool,
    needs_flush: bool,
}

impl<I, S, F, B> Server<I, S, F, B>
where
    I: AsyncRead + AsyncWrite + Unpin,
    S: Fn(Request) -> F,
    F: Future<Output = Response<B>>,
    B: http_body::Body<Data = bytes::Bytes> + Unpin,
{
    /// Drives the connection. Returns `Ready` when the connection ends, with an error if the client
    /// disconnected. The output of `stopping` is stored in `guard`.
    fn poll<G>(
        &mut self,
        context: &mut Context<'_>,
        mut stopping: Pin<&mut impl Future<Output = G>>,
        guard: &mut Option<G>,
        slots: &[Arc<Slot>; 2],
    ) -> Poll<io::Result<()>> {
        self.woken.register(context.waker());
        for _ in 0..ROUNDS_MAX {
            let is_congested = self.is_congested();
            let has_read = match self.is_throttled(context) || is_congested {
                true => false,
                false => match self.poll_read(context) {
                    Poll::Ready(Ok(0)) => {
                        return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                    }
                    Poll::Ready(read) => read? > 0,
                    Poll::Pending => false,
                },
            };
            self.handle_events();
            let mut numbers = std::mem::take(&mut self.numbers);
            self.woken.take(&mut numbers);
            for number in numbers.drain(..) {
                match number {
                    // A future must not be polled after it has completed.
                    STOPPING if self.is_stopping => {}
                    STOPPING => {
                        slots[0].reset();
                        let waker = Waker::from(Arc::clone(&slots[0]));
                        let polled = stopping.as_mut().poll(&mut Context::from_waker(&waker));
                        if let Poll::Ready(output) = polled {
                            *guard = Some(output);
                            self.is_stopping = true;
                            self.connection.shut_down();
                        }
                    }
                    KEEPALIVE => {
                        slots[1].reset();
                        let waker = Waker::from(Arc::clone(&slots[1]));
                        if self.throttle.is_some() {
                            // The reply to a ping may be among the unread bytes, so assume that the
                            // client is alive.
                            self.keepalive.alive_at = Instant::now();
                        }
                        if !self.keepalive.poll(&mut self.connection, &waker) {
                            self.connection.ping_timed_out();
                            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
                        }
                    }
                    number => self.advance(number),
                }
            }
            self.numbers = numbers;
            if let Some(number) = net::caller::exchange_pings(self.connection.answered_ping()) {
                self.connection.ping_numbered(number);
            }
            let written = self.poll_write(context)?;
            if self.connection.is_over() && written.is_ready() {
                return Poll::Ready(Ok(()));
            }
            // If congestion has just ended, read again. Otherwise no waker would be registered for
            // new input.
            let may_read_again = is_congested && !self.is_congested();
            if !has_read && !may_read_again && !self.connection.has_events() {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether no request can arrive any more, and all finite responses have been written.
    fn is_drained(&self) -> bool {
        self.connection.has_seen_last_request()
            && !self.connection.has_events()
            && self.connection.output().is_empty()
            && !self.needs_flush
            && !self.exchanges.iter().any(Exchange::has_finite_request)
    }

    /// Whether reading must pause until the client reads from its socket. Data that waits for a
    /// flow-control window does not count, because the window update has to be read.
    fn is_congested(&self) -> bool {
        let is_stalled = self.requests_since_write >= STALLED_REQUESTS_MAX
            && !self.connection.output().is_empty();
        is_stalled || self.connection.is_congested()
    }

    /// Whether reading is paused because of a flood. The task is woken when the pause ends.
    fn is_throttled(&mut self, context: &mut Context<'_>) -> bool {
        self.throttle.take_if(|pause| pause.as_mut().poll(context).is_ready());
        self.throttle.is_some()
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        READ_BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            let now = Instant::now();
            self.keepalive.alive_at = now;
            self.connection.receive(buffer.filled(), now);
            if let Some(end) = self.connection.throttled_until(now) {
                self.throttle = Some(Box::pin(tokio::time::sleep_until(end.into())));
            }
            Poll::Ready(Ok(buffer.filled().len()))
        })
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.connection.output().is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let count = self.connection.output().slices(&mut slices);
            let stream = Pin::new(&mut self.stream);
            let written = ready!(stream.poll_write_vectored(context, &slices[..count]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            if self.is_congested() {
                // A ping reply cannot be read now, but accepting output proves that the client is
                // alive.
                self.keepalive.alive_at = Instant::now();
            }
            self.requests_since_write = 0;
            self.connection.written(written);
            self.needs_flush = true;
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn handle_events(&mut self) {
        while let Some(event) = self.connection.next_event() {
            match event {
                Event::Request { stream, head } => self.begin(stream, head),
                // Since the event was queued, its token may have been released or given to another
                // stream.
                Event::Received(token) => {
                    if let Some(exchange) = self.exchanges.get_mut(token) {
                        exchange.receive(&mut self.connection);
                    }
                }
                Event::Reset { stream, token } => {
                    if self.exchanges.get(token).is_some_and(|of| of.stream == stream) {
                        self.release(token);
                    }
                }
                Event::Writable(token) => self.advance(token),
                Event::AllWritable => {
                    while let Some(token) = self.blocked.first(&mut self.connection) {
                        // If the exchange blocks again, it goes to the end of the queue.
                        self.blocked.leave(&mut self.exchanges[token].place);
                        self.advance(token);
                    }
                }
            }
        }
    }

    fn begin(&mut self, stream: u32, head: Arc<Head>) {
        let token = self.free.pop().unwrap_or_else(|| {
            self.exchanges.push(Exchange::new(Slot::new(self.exchanges.len(), &self.woken)));
            self.exchanges.len() - 1
        });
        // The client may already have reset the stream.
        if !self.connection.accept(stream, token) {
            self.free.push(token);
            return;
        }
        let exchange = &mut self.exchanges[token];
        let body = exchange.begin(stream, &head, &mut self.connection);
        self.requests_since_write += 1;
        exchange.set((self.service)(Request { head, body }));
        self.advance(token);
    }

    /// Polls a request's handler and sends as much of the response as possible.
    fn advance(&mut self, token: usize) {
        // The exchange may have been released after it was woken.
        let Some(exchange) = self.exchanges.get_mut(token).filter(|of| of.stream != 0) else {
            return;
        };
        match exchange.advance(&mut self.connection) {
            Progress::Waiting => self.blocked.leave(&mut exchange.place),
            Progress::Blocked => {
                let bytes = exchange.waiting();
                self.blocked.enter(&mut exchange.place, token, bytes);
            }
            Progress::Done => self.release(token),
        }
    }

    /// Frees the exchange of a request that was answered or cancelled.
    fn release(&mut self, token: usize) {
        let exchange = &mut self.exchanges[token];
        self.blocked.leave(&mut exchange.place);
        exchange.release();
        self.free.push(token);
        // A connection with a watch is never idle, but it must still free memory after a burst.
        if let Some(surplus) = self.free.iter().rev().nth(SPARE_FUTURES_MAX) {
            self.exchanges[*surplus].shrink();
        }
        if self.free.len() == self.exchanges.len() && self.free.len() > IDLE_EXCHANGES_MAX {
            // The connection is idle after a burst, so drop the surplus exchanges.
            self.exchanges.truncate(IDLE_EXCHANGES_MAX);
            self.exchanges.shrink_to(SPARE_FUTURES_MAX);
            self.free = (0..IDLE_EXCHANGES_MAX).collect();
        }
    }
}
