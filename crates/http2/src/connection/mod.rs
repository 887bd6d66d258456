//! The server's side of a connection.
//!
//! ```text
//!  receive ─► Request ─► accept, take ─► respond ─► send … ─► finish
//!          └► Received ─► take, consumed            │
//!          └► Reset, Writable, AllWritable ─────────┘
//! ```
//!
//! A stream is known to the caller by the token that it gave with [`Connection::accept`]. It is
//! forgotten when both sides have ended, or after a reset.
//!
//! *Invariants.* The data buffered for a stream fits in its window. Response data is not accepted
//! beyond [`OUTPUT_BYTES_MAX`], which is too little to stop reading: only frames that are not flow
//! controlled can make the connection congested. After a connection error GOAWAY is the last frame.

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

/// Bytes that may wait for the socket before the caller has to wait, too.
pub(crate) const OUTPUT_BYTES_MAX: usize = 256 * 1_024;

/// The same for long data: a short response that comes next leaves before the rest of it.
pub(crate) const LONG_OUTPUT_BYTES_MAX: usize = 192 * 1_024;

/// Output at which the client is no longer read, because each frame may add a reply to it.
pub(crate) const CONGESTED_BYTES: usize = 2 * OUTPUT_BYTES_MAX;

/// The largest payload that is sent, even if the client accepts more.
const SENT_PAYLOAD_BYTES_MAX: usize = 64 * 1_024;
const _: () = assert!(OUTPUT_BYTES_MAX + SENT_PAYLOAD_BYTES_MAX < CONGESTED_BYTES);

/// Data beyond this is long.
pub const SHORT_BYTES_MAX: usize = 16 * 1_024;

/// Streams that this end has reset lately: what still comes for them is no mistake of the client.
const RESET_MAX: usize = 1_024;

/// Requests whose head is recognised when it comes again.
const RECENT_MAX: usize = 4;

/// The payload of the ping that ends a graceful shutdown.
const SHUTDOWN_PING: &[u8; 8] = b"shutdown";

/// What this end allows and asks for.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Streams that a client may have open.
    pub streams_max: u32,
    /// Bytes that a client may send in a stream before they are consumed.
    pub stream_window: u32,
    /// The same for all its streams together.
    pub connection_window: u32,
    /// Bytes of the fields of a request, each with 32 more.
    pub fields_bytes_max: u32,
    /// The Go server whose behaviour the connection reproduces.
    pub dialect: Dialect,
}

/// What has happened on a connection.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// A request has begun.
    Request {
        /// Its stream, to be accepted.
        stream: u32,
        /// Its head; the same one for requests whose fields are the same.
        head: Arc<Head>,
    },
    /// There is more of a body, or its end.
    Received(usize),
    /// The stream is gone, and its token free.
    Reset {
        /// The stream that had the token.
        stream: u32,
        /// The token.
        token: usize,
    },
    /// The client takes more data of a stream that had to wait.
    Writable(usize),
    /// There is room again for streams that waited for the connection.
    AllWritable,
}

/// What there is of a body.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// Perhaps nothing.
    pub data: Bytes,
    /// Nothing follows.
    pub is_last: bool,
}

/// What became of data that was to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    /// All is on its way.
    All,
    /// [`Event::Writable`] will say when there is room in the stream.
    StreamIsFull,
    /// [`Event::AllWritable`] will say when there is room in the connection.
    ConnectionIsFull,
    /// The stream is gone.
    Gone,
}

/// What the client's settings allow.
#[derive(Debug)]
struct Peer {
    stream_window: u32,
    payload_bytes: usize,
    /// `stream_window` has grown, and blocked streams were not yet checked.
    has_window_grown: bool,
}

/// How far a graceful shutdown is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    None,
    /// Announced; requests that were under way are still served.
    Announced,
    /// Streams up to this one are served.
    After(u32),
}

/// The server's side of a connection.
#[derive(Debug)]
pub struct Connection {
    limits: Limits,
    peer: Peer,
    input: receive::Input,
    decoder: Decoder,
    encoder: Encoder,
    /// The last heads, with their bytes and the version of the table that these are read with.
    recent: VecDeque<(Vec<u8>, u64, Arc<Head>)>,
    streams: BTreeMap<u32, Stream>,
    /// The newest stream of the client.
    newest: u32,
    /// Streams that were reset here, the oldest first.
    reset: VecDeque<u32>,
    /// Bytes that the client may send, and those that came since that was last changed.
    window: i64,
    consumed: u32,
    /// Bytes that may be sent.
    room: i64,
    /// Data waits for the connection.
    is_blocked: bool,
    budget: Budget,
    pings: Option<Pings>,
    shutdown: Shutdown,
    has_failed: bool,
    events: VecDeque<Event>,
    output: Output,
}

impl Connection {
    /// A connection that was just accepted; the client's preface is still to come.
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
            pings: match limits.dialect {
                Dialect::GrpcGo { ping_interval_min } => Some(Pings::new(ping_interval_min)),
                Dialect::NetHttp => None,
            },
            shutdown: Shutdown::None,
            has_failed: false,
            events: VecDeque::new(),
            output,
            limits,
        }
    }

    /// The limits that the connection was created with.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Reads what came from the client, cut anywhere.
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

    /// What has happened since.
    pub fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Gives a stream its token; false when it is gone already.
    pub fn accept(&mut self, stream: u32, token: usize) -> bool {
        let stream = self.streams.get_mut(&stream);
        stream.map(|stream| stream.token = Some(token)).is_some()
    }

    /// Takes what there is of a body. [`Event::Received`] follows when there is more.
    pub fn take(&mut self, stream: u32) -> Received {
        let Some(stream) = self.streams.get_mut(&stream) else { return Received::default() };
        stream.is_reported = false;
        Received { data: std::mem::take(&mut stream.data).freeze(), is_last: stream.is_received }
    }

    /// Lets the client send as many bytes again as were consumed.
    pub fn consumed(&mut self, stream: u32, bytes: usize) {
        let Some(state) = self.streams.get_mut(&stream) else { return };
        if let Some(more) = state.consume(bytes, self.limits.stream_window) {
            frame::write_window_update(self.output.buffer(), stream, more);
        }
    }

    /// Bytes for the socket.
    pub fn output(&self) -> &Output {
        &self.output
    }

    /// Notes that so many bytes of the output were written.
    pub fn written(&mut self, bytes: usize) {
        self.output.advance(bytes);
        if self.is_blocked && self.output.len() < LONG_OUTPUT_BYTES_MAX / 2 && self.room > 0 {
            self.is_blocked = false;
            self.events.push_back(Event::AllWritable);
        }
    }

    /// Whether so much output waits that nothing should be read.
    pub fn is_congested(&self) -> bool {
        self.output.len() >= CONGESTED_BYTES
    }

    /// Begins to end the connection: what has come is still served.
    pub fn shut_down(&mut self) {
        if self.shutdown == Shutdown::None && !self.has_failed {
            self.shutdown = Shutdown::Announced;
            let buffer = self.output.buffer();
            // What the client has sent before it reads this is still served, so that the last
            // stream is only known when the ping is back.
            frame::write_goaway(buffer, MAX_31, Reason::NO_ERROR, b"");
            frame::write_ping(buffer, 0, SHUTDOWN_PING);
        }
    }

    /// Whether nothing more will be read or written but what is in the output.
    pub fn is_over(&self) -> bool {
        let is_served = matches!(self.shutdown, Shutdown::After(_)) && self.streams.is_empty();
        self.has_failed || is_served
    }

    /// Whether so much data of some stream may begin to be sent; if not, [`Event::AllWritable`]
    /// follows.
    pub fn has_room(&mut self, bytes: usize) -> bool {
        let has_room = self.room > 0 && self.output.len() < output_max(bytes);
        self.is_blocked |= !has_room;
        has_room
    }

    /// Whether something has happened.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Whether the client has no stream open.
    pub fn is_idle(&self) -> bool {
        self.streams.is_empty()
    }

    /// Asks the client for a sign of life.
    pub fn ping(&mut self) {
        frame::write_ping(self.output.buffer(), 0, b"keep it!");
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

/// How much output may wait before data of this length has to.
fn output_max(bytes: usize) -> usize {
    if bytes > SHORT_BYTES_MAX { LONG_OUTPUT_BYTES_MAX } else { OUTPUT_BYTES_MAX }
}
