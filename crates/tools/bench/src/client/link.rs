//! The client side of an HTTP/2 connection, without I/O. Each slot carries one request at a time.
//!
//! *Invariants.* The server's flow-control windows, stream limit and maximum frame size are
//! respected. A header block that repeats the previous one is not decoded again.
//!
//! *Absent.* Requests with several messages, and compression.
//!
//! *Contract.* RFC 9113, and "gRPC over HTTP2" for the meaning of the headers.

use base::grpc::Code;
use base::percent;

use http2::frame::{
    HEAD_BYTES, Head, Kind, MAX_31, PAYLOAD_BYTES, PREFACE, WINDOW_DEFAULT, flag, setting,
    write_ping, write_settings, write_window_update,
};
use http2::hpack::{Decoder, Field};

use super::heads::Heads;

/// The size of the prefix of a gRPC message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// A WINDOW_UPDATE is sent after this many bytes were received.
const WINDOW_USED_MAX: u32 = 1 << 30;
/// The maximum size of a header block in a response.
const LIST_BYTES_MAX: usize = 1 << 20;
/// Marks an unused entry in `Link::streams`.
const FREE: u32 = u32::MAX;

/// A completed request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Done {
    pub(crate) slot: usize,
    /// The outcome. An error has the text of the Go client.
    pub(crate) result: Result<(), String>,
}

#[derive(Default)]
struct Slot {
    /// The stream ID of the in-flight request, or 0 if the slot is idle.
    stream: u32,
    /// The stream's send window, in bytes.
    window: i64,
    /// The request body that waits for flow control. Its first `sent` bytes are already sent.
    unsent: Vec<u8>,
    sent: usize,
    /// Whether to store the response body.
    reads: bool,
    response: Vec<u8>,
    /// The bytes received on the stream since its last WINDOW_UPDATE.
    received: u32,
    status: Status,
}

/// The HTTP and gRPC status from the headers of a response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Status {
    http: Option<String>,
    code: Option<i32>,
    message: String,
}

/// A decoded header block, cached with the version of the HPACK table that decoded it.
#[derive(Default)]
struct Cached {
    version: u64,
    list: Vec<u8>,
    status: Status,
}

/// The state of one HTTP/2 connection.
pub(crate) struct Link {
    heads: Heads,
    decoder: Decoder,
    /// The most recent response headers and trailers.
    cached: [Cached; 2],
    /// The bytes that wait to be written to the socket.
    pub(crate) out: Vec<u8>,
    slots: Vec<Slot>,
    /// Maps a stream ID, modulo the length of this table, to its slot.
    streams: Vec<u32>,
    next_stream: u32,
    /// The number of in-flight requests. `open_max` is the server's limit.
    open: usize,
    open_max: usize,
    window: i64,
    initial_window: i64,
    payload_max: usize,
    /// The slots whose request body waits for a larger window.
    blocked: Vec<usize>,
    received: u32,
    /// The start of a header block that continues in a CONTINUATION frame.
    list: Vec<u8>,
    /// The flags of the HEADERS frame that started the current header block.
    headers_flags: u8,
    /// Whether no new request may start: the server sent GOAWAY, or the stream IDs ran out.
    is_closing: bool,
    /// Whether the server's SETTINGS frame has arrived.
    pub(crate) is_ready: bool,
}

impl Link {
    /// Creates a connection for `slots` concurrent requests, with the preface queued for sending.
    pub(crate) fn new(heads: Heads, slots: usize) -> Link {
        let mut out = PREFACE.to_vec();
        let settings = [(setting::ENABLE_PUSH, 0), (setting::INITIAL_WINDOW_SIZE, MAX_31)];
        write_settings(&mut out, &settings);
        write_window_update(&mut out, 0, MAX_31 - WINDOW_DEFAULT);
        Link {
            heads,
            decoder: Decoder::default(),
            cached: Default::default(),
            out,
            slots: (0..slots).map(|_| Slot::default()).collect(),
            // At least half of the table stays free, so that a free entry is found quickly.
            streams: vec![FREE; (2 * slots).next_power_of_two()],
            next_stream: 1,
            open: 0,
            open_max: usize::MAX,
            window: WINDOW_DEFAULT.into(),
            initial_window: WINDOW_DEFAULT.into(),
            payload_max: PAYLOAD_BYTES,
            blocked: Vec::new(),
            received: 0,
            list: Vec::new(),
            headers_flags: 0,
            is_closing: false,
            is_ready: false,
        }
    }

    /// Whether another request may start now.
    pub(crate) fn accepts(&self) -> bool {
        !self.is_closing && self.open < self.open_max
    }

    /// Whether the connection is closing and has no requests left.
    pub(crate) fn is_over(&self) -> bool {
        self.is_closing && self.open == 0
    }

    /// The first message of the slot's most recent response.
    pub(crate) fn response(&self, slot: usize) -> &[u8] {
        let response = &self.slots[slot].response;
        let Some((prefix, rest)) = response.split_first_chunk::<PREFIX_BYTES>() else { return &[] };
        let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]) as usize;
        &rest[..length.min(rest.len())]
    }

    /// Queues a request in an idle slot.
    pub(crate) fn begin(&mut self, slot: usize, method: usize, reads: bool, message: &[u8]) {
        let stream = self.take_stream(slot);
        self.open += 1;
        let out = &mut self.out;
        let start = out.len();
        out.extend_from_slice(&[0; HEAD_BYTES]);
        self.heads.write(method, out);
        let length = out.len() - start - HEAD_BYTES;
        let head = Head { length, kind: Kind::Headers, flags: flag::END_HEADERS, stream };
        head.write(&mut &mut out[start..]);

        let this = &mut self.slots[slot];
        this.stream = stream;
        this.window = self.initial_window;
        this.reads = reads;
        this.response.clear();
        this.received = 0;
        this.status = Status::default();
        let [a, b, c, d] = (message.len() as u32).to_be_bytes();
        let prefix = [0, a, b, c, d];
        let length = PREFIX_BYTES + message.len();
        let allowed = self.window.min(this.window);
        if length <= self.payload_max && length as i64 <= allowed && self.blocked.is_empty() {
            self.window -= length as i64;
            this.window -= length as i64;
            Head { length, kind: Kind::Data, flags: flag::END_STREAM, stream }.write(out);
            out.extend_from_slice(&prefix);
            out.extend_from_slice(message);
            return;
        }
        this.unsent.clear();
        this.unsent.extend_from_slice(&prefix);
        this.unsent.extend_from_slice(message);
        this.sent = 0;
        self.blocked.push(slot);
        self.send_blocked();
    }

    /// Assigns the next stream ID whose table entry is free. HTTP/2 allows skipping IDs.
    fn take_stream(&mut self, slot: usize) -> u32 {
        loop {
            let stream = self.next_stream;
            self.next_stream += 2;
            // Stream IDs run out after about a billion requests; the driver then reconnects.
            self.is_closing |= self.next_stream > MAX_31 - 4 * self.streams.len() as u32;
            let position = self.position(stream);
            if self.streams[position] == FREE {
                self.streams[position] = slot as u32;
                return stream;
            }
        }
    }

    fn position(&self, stream: u32) -> usize {
        (stream >> 1) as usize & (self.streams.len() - 1)
    }

    /// The slot of a stream, or `None` if the stream's request has completed.
    fn slot_of(&self, stream: u32) -> Option<usize> {
        let slot = self.streams[self.position(stream)];
        (slot != FREE && self.slots[slot as usize].stream == stream).then_some(slot as usize)
    }

    /// Sends as much of the blocked request bodies as the windows allow.
    fn send_blocked(&mut self) {
        let (slots, out, window) = (&mut self.slots, &mut self.out, &mut self.window);
        let payload_max = self.payload_max as i64;
        self.blocked.retain(|slot| {
            let slot = &mut slots[*slot];
            while slot.stream != 0 {
                let rest = slot.unsent.len() - slot.sent;
                let allowed = payload_max.min(*window).min(slot.window).max(0) as usize;
                let length = rest.min(allowed);
                if length == 0 {
                    return true;
                }
                let flags = if length == rest { flag::END_STREAM } else { 0 };
                Head { length, kind: Kind::Data, flags, stream: slot.stream }.write(out);
                out.extend_from_slice(&slot.unsent[slot.sent..slot.sent + length]);
                slot.sent += length;
                slot.window -= length as i64;
                *window -= length as i64;
                if length == rest {
                    return false;
                }
            }
            false
        });
    }

    /// Processes the complete frames at the start of `input`, appends the completed requests to
    /// `done`, and returns the number of bytes consumed. After an error the connection is unusable.
    pub(crate) fn receive(&mut self, input: &[u8], done: &mut Vec<Done>) -> Result<usize, String> {
        let mut rest = input;
        while let Some((head, after)) = rest.split_first_chunk::<HEAD_BYTES>() {
            let head = Head::read(*head);
            if head.length > PAYLOAD_BYTES {
                return Err(format!("the server sent an oversized frame of {} bytes", head.length));
            }
            let Some((payload, after)) = after.split_at_checked(head.length) else { break };
            self.frame(head, payload, done)?;
            rest = after;
        }
        Ok(input.len() - rest.len())
    }

    fn frame(&mut self, head: Head, payload: &[u8], done: &mut Vec<Done>) -> Result<(), String> {
        match head.kind {
            Kind::Data => self.data(head, payload, done),
            Kind::Headers | Kind::Continuation => return self.headers(head, payload, done),
            Kind::ResetStream => {
                if let Some(slot) = self.slot_of(head.stream) {
                    let number = payload.last().copied().unwrap_or(0);
                    let text = format!("stream terminated by RST_STREAM with error code: {number}");
                    self.end(slot, Err(error_text(Code::Internal, &text)), done);
                }
            }
            Kind::Settings if head.has(flag::ACK) => {}
            Kind::Settings => self.settings(payload),
            Kind::Ping if head.has(flag::ACK) => {}
            Kind::Ping => write_ping(&mut self.out, flag::ACK, payload),
            Kind::GoAway => self.go_away(payload, done),
            Kind::WindowUpdate => {
                let more = read_u31(payload);
                if head.stream == 0 {
                    self.window += more;
                } else if let Some(slot) = self.slot_of(head.stream) {
                    self.slots[slot].window += more;
                }
                self.send_blocked();
            }
            Kind::PushPromise => {
                return Err("the server sent PUSH_PROMISE, although push is disabled".to_owned());
            }
            Kind::Priority | Kind::Unknown(_) => {}
        }
        Ok(())
    }

    fn settings(&mut self, payload: &[u8]) {
        self.is_ready = true;
        let (settings, _) = payload.as_chunks::<6>();
        for [a, b, value @ ..] in settings {
            let value = u32::from_be_bytes(*value);
            match u16::from_be_bytes([*a, *b]) {
                setting::HEADER_TABLE_SIZE => self.heads.limit(value as usize),
                setting::MAX_CONCURRENT_STREAMS => self.open_max = value as usize,
                setting::INITIAL_WINDOW_SIZE => {
                    let change = i64::from(value) - self.initial_window;
                    self.initial_window = value.into();
                    self.slots.iter_mut().for_each(|slot| slot.window += change);
                }
                setting::MAX_FRAME_SIZE => self.payload_max = value as usize,
                _ => {}
            }
        }
        Head { length: 0, kind: Kind::Settings, flags: flag::ACK, stream: 0 }.write(&mut self.out);
        self.send_blocked();
    }

    fn go_away(&mut self, payload: &[u8], done: &mut Vec<Done>) {
        self.is_closing = true;
        let newest = read_u31(payload);
        for slot in 0..self.slots.len() {
            if i64::from(self.slots[slot].stream) > newest {
                let text = "the connection is draining";
                self.end(slot, Err(error_text(Code::Unavailable, text)), done);
            }
        }
    }

    fn data(&mut self, head: Head, payload: &[u8], done: &mut Vec<Done>) {
        let length = payload.len() as u32;
        self.received += length;
        if self.received > WINDOW_USED_MAX {
            write_window_update(&mut self.out, 0, self.received);
            self.received = 0;
        }
        let Some(index) = self.slot_of(head.stream) else { return };
        let slot = &mut self.slots[index];
        slot.received += length;
        if slot.received > WINDOW_USED_MAX {
            write_window_update(&mut self.out, head.stream, slot.received);
            slot.received = 0;
        }
        if slot.reads {
            slot.response.extend_from_slice(without_padding(head, payload));
        }
        if head.has(flag::END_STREAM) {
            self.finish(index, done);
        }
    }

    fn headers(&mut self, head: Head, payload: &[u8], done: &mut Vec<Done>) -> Result<(), String> {
        let mut list = payload;
        if head.kind == Kind::Headers {
            self.headers_flags = head.flags;
            list = without_padding(head, payload);
            if head.has(flag::PRIORITY) {
                list = list.get(5..).unwrap_or_default();
            }
        }
        let mut joined = Vec::new();
        if !head.has(flag::END_HEADERS) || !self.list.is_empty() {
            if self.list.len() + list.len() > LIST_BYTES_MAX {
                return Err("the server's response headers are too large".to_owned());
            }
            self.list.extend_from_slice(list);
            if !head.has(flag::END_HEADERS) {
                return Ok(());
            }
            std::mem::swap(&mut joined, &mut self.list);
            list = &joined;
        }
        let slot = self.slot_of(head.stream);
        let is_last = self.headers_flags & flag::END_STREAM != 0;
        let status = self.read(list, is_last)?.clone();
        let Some(slot) = slot else { return Ok(()) };
        let of_slot = &mut self.slots[slot].status;
        of_slot.http = status.http.or(of_slot.http.take());
        (of_slot.code, of_slot.message) = (status.code, status.message);
        if is_last {
            self.finish(slot, done);
        }
        Ok(())
    }

    /// Decodes a header block into a status, or reuses the cached status if the block repeats.
    fn read(&mut self, list: &[u8], is_last: bool) -> Result<&Status, String> {
        let cached = &mut self.cached[usize::from(is_last)];
        let before = self.decoder.version();
        if cached.version == before && cached.list == list && !list.is_empty() {
            return Ok(&cached.status);
        }
        let mut status = Status::default();
        let read = |field: &Field, _| match field {
            Field::Status(value) if **value != *b"200" => {
                status.http = Some(String::from_utf8_lossy(value).into_owned());
            }
            Field::Header(name, value) if name == "grpc-status" => {
                let code = value.to_str().ok().and_then(|code| code.parse().ok());
                status.code = Some(code.unwrap_or(Code::Unknown as i32));
            }
            Field::Header(name, value) if name == "grpc-message" => {
                status.message = String::from_utf8_lossy(&percent::decode(value.as_bytes())).into();
            }
            _ => {}
        };
        self.decoder
            .decode(list, read)
            .map_err(|_| "the server sent invalid HPACK headers".to_owned())?;
        // A block that modifies the HPACK table must be decoded every time, so it is not cached.
        let is_steady = self.decoder.version() == before;
        cached.list.clear();
        cached.list.extend_from_slice(if is_steady { list } else { &[] });
        (cached.version, cached.status) = (before, status);
        Ok(&cached.status)
    }

    /// Completes a request with the status of its response.
    fn finish(&mut self, slot: usize, done: &mut Vec<Done>) {
        let status = &self.slots[slot].status;
        let result = match (&status.http, status.code) {
            (None, Some(0)) => Ok(()),
            (_, Some(code)) => Err(rpc::status::client_text(code, &status.message)),
            (Some(http), None) => {
                Err(error_text(Code::Unknown, &format!("HTTP status code {http}")))
            }
            (None, None) => Err(error_text(Code::Internal, "the response has no grpc-status")),
        };
        self.end(slot, result, done);
    }

    fn end(&mut self, slot: usize, result: Result<(), String>, done: &mut Vec<Done>) {
        let position = self.position(self.slots[slot].stream);
        self.streams[position] = FREE;
        self.slots[slot].stream = 0;
        self.open -= 1;
        done.push(Done { slot, result });
    }
}

/// Words an error as the Go client does: etcd's own errors by their message alone, others with the
/// gRPC code.
pub(super) fn error_text(code: Code, message: &str) -> String {
    rpc::status::client_text(code as i32, message)
}

fn without_padding(head: Head, payload: &[u8]) -> &[u8] {
    if !head.has(flag::PADDED) {
        return payload;
    }
    let Some((padding, rest)) = payload.split_first() else { return payload };
    &rest[..rest.len().saturating_sub((*padding).into())]
}

/// Reads the 31-bit integer at the start of a frame's payload.
fn read_u31(payload: &[u8]) -> i64 {
    let first = payload.first_chunk().copied().unwrap_or_default();
    (u32::from_be_bytes(first) & MAX_31).into()
}

#[cfg(test)]
mod tests;
