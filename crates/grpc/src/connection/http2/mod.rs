//! Serves HTTP/2 on one connection, in one task.
//!
//! ```text
//!  socket ─► Connection::receive ─► requests ─► futures, each polled at once
//!     ▲                                            │ those that wait: `woken`
//!     └──── one write ◄─ Connection::output ◄──────┘
//! ```
//!
//! A request costs no task and, when its response is there at once, no wake-up; responses that are
//! ready together are written with one system call.
//!
//! *Invariants.* A stream that waits for a window never stops the reading of the connection.
//! Reading pauses only for a flood, or while the client does not read its socket. When the
//! connection is full, short responses go first, and long ones take turns. No future outlives its
//! stream.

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
use http2::{Connection, Dialect, Event, Head};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::Sleep;

use crate::request::Request;
use blocked::Blocked;
use exchange::{Exchange, Progress};
use keepalive::Keepalive;
use woken::{Slot, Woken};

pub use inbox::Inbox;

/// Windows: bytes that a client may send before they are read.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Bytes that are read at once, into a buffer that the connections of a thread share.
const READ_BYTES: usize = 64 * 1_024;

/// Pieces of output that are written at once.
const SLICES: usize = 32;

/// Requests that are started while the socket accepts no output. Then reading pauses, so that a
/// client that never reads cannot accumulate responses. grpc-go pauses at about the same number.
const STALLED_REQUESTS_MAX: usize = 128;

/// Reads after which other connections of the thread have their turn.
const ROUNDS_MAX: usize = 16;

/// Exchanges without a request that are retained for the next ones.
const IDLE_EXCHANGES_MAX: usize = 64;

/// Free exchanges that retain the memory of their future while other requests are under way.
const SPARE_FUTURES_MAX: usize = 1_024;

/// How long the client has to close a connection that this end has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Numbers of futures that are no requests.
const STOPPING: usize = usize::MAX;
const KEEPALIVE: usize = usize::MAX - 1;

thread_local! {
    static READ_BUFFER: std::cell::RefCell<Vec<u8>> = std::cell::RefCell::new(vec![0; READ_BYTES]);
}

/// What flags set for connections.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Calls that may be open on one connection; 0 means no limit.
    pub streams_max: u32,
    /// When a silent client is pinged, and how long it may take to respond.
    pub keepalive: (Duration, Duration),
    /// The Go server that etcd uses for such a connection.
    pub dialect: Dialect,
}

/// Serves a connection to its end; `first` are the bytes that were read of it. When `stopping` is
/// ready, only the requests that have come are still served.
pub async fn serve<I, F, B>(
    stream: I,
    first: &[u8],
    limits: &Limits,
    service: impl Fn(Request) -> F,
    stopping: impl Future<Output = ()>,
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
    drive(stream, first, connection, limits.keepalive, service, stopping).await;
}

/// Like [`serve`], with the protocol's state given: tests use one with tiny windows.
async fn drive<I, F, B>(
    stream: I,
    first: &[u8],
    mut connection: Connection,
    keepalive: (Duration, Duration),
    service: impl Fn(Request) -> F,
    stopping: impl Future<Output = ()>,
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
    let ended = poll_fn(|context| server.poll(context, stopping.as_mut(), &slots)).await;
    let Server { mut stream, exchanges, .. } = server;
    drop(exchanges);
    if ended.is_ok() {
        // Closing with unread bytes would reset the connection before GOAWAY arrives.
        let drain = async {
            stream.shutdown().await?;
            let mut bytes = [0; 4_096];
            while stream.read(&mut bytes).await? > 0 {}
            io::Result::Ok(())
        };
        // The client may be gone already.
        let _ended = tokio::time::timeout(DRAIN_TIMEOUT, drain).await;
    }
}

struct Server<I, S, F, B> {
    stream: I,
    connection: Connection,
    service: S,
    /// By the tokens of their streams.
    exchanges: Vec<Exchange<F, B>>,
    /// Tokens without a request. The last one is reused first.
    free: Vec<usize>,
    blocked: Blocked,
    woken: Arc<Woken>,
    /// Reused for those that were woken.
    numbers: Vec<usize>,
    keepalive: Keepalive,
    /// Set while a flooding client is not read.
    throttle: Option<Pin<Box<Sleep>>>,
    /// Requests that were started since the socket last accepted output.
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
    /// Ready when the connection is over: with an error when the client is gone.
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        mut stopping: Pin<&mut impl Future<Output = ()>>,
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
                        if stopping.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                            self.is_stopping = true;
                            self.connection.shut_down();
                        }
                    }
                    KEEPALIVE => {
                        slots[1].reset();
                        let waker = Waker::from(Arc::clone(&slots[1]));
                        if self.throttle.is_some() {
                            // The answer to a ping may be among the unread bytes.
                            self.keepalive.alive_at = Instant::now();
                        }
                        if !self.keepalive.poll(&mut self.connection, &waker) {
                            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
                        }
                    }
                    number => self.advance(number),
                }
            }
            self.numbers = numbers;
            let written = self.poll_write(context)?;
            if self.connection.is_over() && written.is_ready() {
                return Poll::Ready(Ok(()));
            }
            // Otherwise nothing would wake this task when the client sends more.
            let may_read_again = is_congested && !self.is_congested();
            if !has_read && !may_read_again && !self.connection.has_events() {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether the client must read its socket before more of its frames are read. Data that waits
    /// for a window does not count, because the window update has to be read.
    fn is_congested(&self) -> bool {
        let is_stalled = self.requests_since_write >= STALLED_REQUESTS_MAX
            && !self.connection.output().is_empty();
        is_stalled || self.connection.is_congested()
    }

    /// Whether a pause in reading is under way; the task is woken at its end.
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

    fn poll_write(&mut self, context: &mut Context<'_>) -> io::Result<Poll<()>> {
        while !self.connection.output().is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let count = self.connection.output().slices(&mut slices);
            let stream = Pin::new(&mut self.stream);
            let written = match stream.poll_write_vectored(context, &slices[..count]) {
                Poll::Ready(written) => written?,
                Poll::Pending => return Ok(Poll::Pending),
            };
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            if self.is_congested() {
                // The answer to a ping would not be read now, but the client does take output.
                self.keepalive.alive_at = Instant::now();
            }
            self.requests_since_write = 0;
            self.connection.written(written);
            self.needs_flush = true;
        }
        if self.needs_flush {
            match Pin::new(&mut self.stream).poll_flush(context) {
                Poll::Ready(flushed) => flushed?,
                Poll::Pending => return Ok(Poll::Pending),
            }
            self.needs_flush = false;
        }
        Ok(Poll::Ready(()))
    }

    fn handle_events(&mut self) {
        while let Some(event) = self.connection.next_event() {
            match event {
                Event::Request { stream, head } => self.begin(stream, head),
                // Tokens may have been released since, or given to another stream.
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
                        // If it blocks again, it goes to the end of the queue.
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
        // The client may have taken it back meanwhile.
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

    /// Goes on with a request or its response as far as possible.
    fn advance(&mut self, token: usize) {
        // Woken, and released since.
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
        // A connection with a watch is never idle, but must give memory back after a burst, too.
        if let Some(surplus) = self.free.iter().rev().nth(SPARE_FUTURES_MAX) {
            self.exchanges[*surplus].shrink();
        }
        if self.free.len() == self.exchanges.len() && self.free.len() > IDLE_EXCHANGES_MAX {
            // After a burst, once nothing is under way.
            self.exchanges.truncate(IDLE_EXCHANGES_MAX);
            self.exchanges.shrink_to(SPARE_FUTURES_MAX);
            self.free = (0..IDLE_EXCHANGES_MAX).collect();
        }
    }
}
