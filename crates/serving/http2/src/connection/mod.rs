//! The server side of an HTTP/2 connection.
//!
//! ```text
//!  receive ─► Request ─► accept, take ─► respond ─► send … ─► finish
//!          └► Received ─► take, consumed            │
//!          └► Reset, Writable, AllWritable ─────────┘
//! ```
//!
//! Events identify a stream by the token that the caller passed to [`Connection::accept`]. A
//! stream's state is dropped when both sides have ended, or after a reset.
//!
//! *Invariants.* The data buffered for a stream fits in its flow-control window. Response data is
//! not accepted beyond [`OUTPUT_BYTES_MAX`], which is too little to pause reading. So only frames
//! without flow control can congest the connection. After a connection error, GOAWAY is the last
//! frame.

mod control;
mod fault;
mod headers;
mod receive;
mod send;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use crate::Dialect;
use crate::flood::{Budget, Pings};
use crate::frame::{self, MAX_31, PAYLOAD_BYTES, Reason, WINDOW_DEFAULT, setting};
use crate::hpack::{Decoder, Encoder};
use crate::output::Output;
use crate::request::Head;
use crate::stream::Stream;

/// The amount of unsent output at which no more response data is accepted.
pub(crate) const OUTPUT_BYTES_MAX: usize = 256 * 1_024;

/// The lower output limit for long data. The remaining room lets short responses overtake a long
/// one.
pub(crate) const LONG_OUTPUT_BYTES_MAX: usize = 192 * 1_024;

/// The amount of unsent output at which reading pauses, because each incoming frame may add a
/// reply.
pub(crate) const CONGESTED_BYTES: usize = 2 * OUTPUT_BYTES_MAX;

/// The largest payload that is sent, even if the client accepts more.
const SENT_PAYLOAD_BYTES_MAX: usize = 64 * 1_024;
const _: () = assert!(OUTPUT_BYTES_MAX + SENT_PAYLOAD_BYTES_MAX < CONGESTED_BYTES);

/// Response data above this size counts as long.
pub const SHORT_BYTES_MAX: usize = 15 * 1_024;

/// How many recently reset streams are remembered. Late frames for these streams are not errors.
const RESET_MAX: usize = 1_024;

/// How many decoded request heads are cached.
const RECENT_MAX: usize = 4;

/// The payload of the ping that ends a graceful shutdown.
const SHUTDOWN_PING: &[u8; 8] = b"shutdown";

/// The limits that the server announces and enforces.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The maximum number of streams that a client may have open.
    pub streams_max: u32,
    /// The number of bytes that a client may send on a stream ahead of the handler.
    pub stream_window: u32,
    /// The flow-control window for all streams of the connection together.
    pub connection_window: u32,
    /// The maximum size of a request's header list. Each field counts 32 extra bytes.
    pub fields_bytes_max: u32,
    /// The Go server whose behaviour the connection reproduces.
    pub dialect: Dialect,
}

/// A configured limit that a client has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The client has pinged too often while it had a stream open.
    Pings,
    /// The client has pinged too often without a stream.
    IdlePings,
    /// The client has as many streams as it may have.
    Streams,
    /// The client has not answered a ping in time.
    PingTimeout,
}

/// An event on a connection that the caller must handle.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// The headers of a new request have arrived.
    Request {
        /// The ID of the stream, to be passed to [`Connection::accept`].
        stream: u32,
        /// The request's head. Requests with identical headers may share this value.
        head: Arc<Head>,
    },
    /// The stream with this token has received more of its body, or the end of its body.
    Received(usize),
    /// A stream was reset, and its token can be reused.
    Reset {
        /// The ID of the stream that was reset.
        stream: u32,
        /// The token that the stream had.
        token: usize,
    },
    /// The flow-control window of the blocked stream with this token has opened.
    Writable(usize),
    /// The connection has room again for the streams that were waiting for it.
    AllWritable,
}

/// The part of a request body that has been received and not yet taken.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// The received bytes, which may be empty.
    pub data: Bytes,
    /// Whether the body ends after `data`.
    pub is_last: bool,
}

/// The result of [`Connection::send`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    /// All data was added to the output.
    All,
    /// The stream's window is exhausted. [`Event::Writable`] follows when it opens.
    StreamIsFull,
    /// The connection's window or output is full. [`Event::AllWritable`] follows when there is
    /// room.
    ConnectionIsFull,
    /// The stream no longer exists.
    Gone,
}

/// The limits from the client's SETTINGS.
#[derive(Debug)]
struct Peer {
    stream_window: u32,
    payload_bytes: usize,
    /// `stream_window` has grown, and blocked streams were not yet checked.
    has_window_grown: bool,
}

/// The progress of a graceful shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    None,
    /// The first GOAWAY was sent. Requests that were already in flight are still accepted.
    Announced,
    /// The final GOAWAY was sent. Only streams up to this ID are served.
    After(u32),
}

/// The server side of an HTTP/2 connection, as a state machine without I/O.
#[derive(Debug)]
pub struct Connection {
    limits: Limits,
    peer: Peer,
    input: receive::Input,
    decoder: Decoder,
    encoder: Encoder,
    /// A cache of recent heads, each with its encoded bytes and the HPACK table version it was
    /// decoded at.
    recent: VecDeque<(Vec<u8>, u64, Arc<Head>)>,
    streams: BTreeMap<u32, Stream>,
    /// The highest stream ID that the client has used.
    newest: u32,
    /// The IDs of the streams that the server has recently reset, oldest first.
    reset: VecDeque<u32>,
    /// The bytes that the client may still send, and the bytes received since the last window
    /// update.
    window: i64,
    consumed: u32,
    /// The connection's send window: the number of bytes that the server may still send.
    room: i64,
    /// Whether any response is waiting for the connection's window or for room in the output.
    is_blocked: bool,
    budget: Budget,
    pings: Option<Pings>,
    /// See [`Self::answered_ping`].
    answered_ping: u32,
    shutdown: Shutdown,
    has_failed: bool,
    reached: Option<Limit>,
    events: VecDeque<Event>,
    output: Output,
}

impl Connection {
    /// Creates the state for a newly accepted connection, which expects the client's preface next.
    pub fn new(limits: Limits) -> Self {
        let mut output = Output::default();
        let buffer = output.buffer();
        frame::write_settings(buffer, &settings(&limits));
        let more = limits.connection_window.saturating_sub(WINDOW_DEFAULT);
        if more > 0 {
            frame::write_window_update(buffer, 0, more);
        }
        Self {
            peer: Peer {
                stream_window: WINDOW_DEFAULT,
                payload_bytes: PAYLOAD_BYTES,
                has_window_grown: false,
            },
            input: receive::Input::default(),
            decoder: Decoder::default(),
            encoder: Encoder::default(),
            recent: VecDeque::new(),
            streams: BTreeMap::new(),
            newest: 0,
            reset: VecDeque::new(),
            window: i64::from(limits.connection_window.max(WINDOW_DEFAULT)),
            consumed: 0,
            room: i64::from(WINDOW_DEFAULT),
            is_blocked: false,
            budget: Budget::default(),
            answered_ping: 0,
            pings: match limits.dialect {
                Dialect::GrpcGo { ping_interval_min } => Some(Pings::new(ping_interval_min)),
                Dialect::NetHttp => None,
            },
            shutdown: Shutdown::None,
            has_failed: false,
            reached: None,
            events: VecDeque::new(),
            output,
            limits,
        }
    }

    /// The limits that the connection was created with.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Processes bytes from the client. The input may be split at any point.
    pub fn receive(&mut self, mut bytes: &[u8], now: Instant) {
        while !bytes.is_empty() && !self.has_failed {
            if let Err(fault) = self.step(&mut bytes, now) {
                self.fail(fault);
            }
        }
        self.apply_grown_window(now);
    }

    /// The time until which the client should not be read, because it sends too many frames that
    /// carry no request.
    pub fn throttled_until(&self, now: Instant) -> Option<Instant> {
        self.budget.exceeded_until(now)
    }

    /// Takes the limit that the client has reached last.
    pub fn take_reached(&mut self) -> Option<Limit> {
        self.reached.take()
    }

    /// Notes that the client has not answered [`Self::ping`] in time.
    pub fn ping_timed_out(&mut self) {
        self.reached = Some(Limit::PingTimeout);
    }

    /// Takes the next pending event.
    pub fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Assigns the caller's token to a new stream. Returns false if the stream was already reset.
    pub fn accept(&mut self, stream: u32, token: usize) -> bool {
        let stream = self.streams.get_mut(&stream);
        stream.map(|stream| stream.token = Some(token)).is_some()
    }

    /// Takes the buffered part of a request body. [`Event::Received`] follows when more arrives.
    pub fn take(&mut self, stream: u32) -> Received {
        let Some(stream) = self.streams.get_mut(&stream) else { return Received::default() };
        stream.is_reported = false;
        Received { data: std::mem::take(&mut stream.data).freeze(), is_last: stream.is_received }
    }

    /// Reports that the handler has consumed `bytes` of a body, which replenishes the stream's
    /// window.
    pub fn consumed(&mut self, stream: u32, bytes: usize) {
        let Some(state) = self.streams.get_mut(&stream) else { return };
        if let Some(more) = state.consume(bytes, self.limits.stream_window) {
            frame::write_window_update(self.output.buffer(), stream, more);
        }
    }

    /// The bytes that are waiting to be written to the socket.
    pub fn output(&self) -> &Output {
        &self.output
    }

    /// Removes `bytes` from the output after they were written to the socket.
    pub fn written(&mut self, bytes: usize) {
        self.output.advance(bytes);
        if self.is_blocked && self.output.len() < LONG_OUTPUT_BYTES_MAX / 2 && self.room > 0 {
            self.is_blocked = false;
            self.events.push_back(Event::AllWritable);
        }
    }

    /// Whether so much output is unsent that reading must pause.
    pub fn is_congested(&self) -> bool {
        self.output.len() >= CONGESTED_BYTES
    }

    /// Starts a graceful shutdown. Requests that have already arrived are still served.
    pub fn shut_down(&mut self) {
        if self.shutdown == Shutdown::None && !self.has_failed {
            self.shutdown = Shutdown::Announced;
            let buffer = self.output.buffer();
            // Requests that the client sends before it reads this GOAWAY are still served. So the
            // last stream ID is known only when the ping is acknowledged.
            frame::write_goaway(buffer, MAX_31, Reason::NO_ERROR, b"");
            frame::write_ping(buffer, 0, SHUTDOWN_PING);
        }
    }

    /// Whether the connection is finished, apart from writing the remaining output.
    pub fn is_over(&self) -> bool {
        self.has_failed || self.has_seen_last_request() && self.streams.is_empty()
    }

    /// Whether the client has acknowledged the shutdown, so that no further request is accepted.
    pub fn has_seen_last_request(&self) -> bool {
        matches!(self.shutdown, Shutdown::After(_))
    }

    /// Whether a stream may start to send data of this length. If not, [`Event::AllWritable`]
    /// follows when there is room.
    pub fn has_room(&mut self, bytes: usize) -> bool {
        let has_room = self.room > 0 && self.output.len() < output_max(bytes);
        self.is_blocked |= !has_room;
        has_room
    }

    /// Whether any event is pending.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Whether the client has no stream open.
    pub fn is_idle(&self) -> bool {
        self.streams.is_empty()
    }

    /// Sends a keepalive ping.
    pub fn ping(&mut self) {
        frame::write_ping(self.output.buffer(), 0, b"keep it!");
    }

    /// Sends a ping with a number.
    pub fn ping_numbered(&mut self, number: u32) {
        frame::write_ping(self.output.buffer(), 0, &u64::from(number).to_be_bytes());
    }

    /// The highest number of [`Self::ping_numbered`] that the client has acknowledged, or 0.
    pub const fn answered_ping(&self) -> u32 {
        self.answered_ping
    }
}

/// The settings that the server announces.
fn settings(limits: &Limits) -> Vec<(u16, u32)> {
    let mut settings = vec![
        (setting::INITIAL_WINDOW_SIZE, limits.stream_window),
        (setting::MAX_FRAME_SIZE, limits.dialect.payload_bytes_max() as u32),
    ];
    match limits.dialect {
        // Browsers and Go's HTTP client assume a low stream limit unless one is announced.
        Dialect::NetHttp => settings.extend([
            (setting::MAX_CONCURRENT_STREAMS, limits.streams_max.min(MAX_31)),
            (setting::MAX_HEADER_LIST_SIZE, limits.fields_bytes_max),
        ]),
        Dialect::GrpcGo { .. } if limits.streams_max < u32::MAX => {
            settings.push((setting::MAX_CONCURRENT_STREAMS, limits.streams_max));
        }
        Dialect::GrpcGo { .. } => {}
    }
    settings
}

/// The amount of unsent output at which data of this length has to wait.
fn output_max(bytes: usize) -> usize {
    if bytes > SHORT_BYTES_MAX { LONG_OUTPUT_BYTES_MAX } else { OUTPUT_BYTES_MAX }
}
