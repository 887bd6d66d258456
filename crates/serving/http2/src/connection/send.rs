//! Encodes responses as frames.

use bytes::{Buf, BufMut, Bytes};
use http::{HeaderMap, HeaderName, StatusCode, header};

use super::{Connection, RESET_MAX, Sent, output_max};
use crate::flood::Pings;
use crate::frame::{self, HEAD_BYTES, Head, Kind, Reason, flag};

/// The header fields that most responses share, and that are therefore added to the HPACK table.
const REPEATED: [HeaderName; 3] = [
    header::CONTENT_TYPE,
    HeaderName::from_static("grpc-status"),
    HeaderName::from_static("grpc-encoding"),
];

impl Connection {
    /// Sends the headers of a final or interim response. `is_last` means that neither a body nor
    /// trailers follow.
    pub fn respond(&mut self, id: u32, status: StatusCode, headers: &HeaderMap, is_last: bool) {
        if self.streams.contains_key(&id) {
            self.write_fields(id, Some(status), headers, is_last);
            self.pings.iter_mut().for_each(Pings::forgive);
            if is_last {
                self.end(id);
            }
        }
    }

    /// Sends as much of `data` as flow control allows, and removes the sent bytes from `data`.
    /// `is_last` means that neither more data nor trailers follow.
    pub fn send(&mut self, id: u32, data: &mut Bytes, is_last: bool) -> Sent {
        if data.is_empty() && is_last {
            self.finish(id, None);
            return Sent::All;
        }
        let Some(stream) = self.streams.get_mut(&id) else { return Sent::Gone };
        while !data.is_empty() {
            let of_stream = stream.room(self.peer.stream_window);
            if of_stream == 0 {
                stream.is_blocked = true;
                return Sent::StreamIsFull;
            }
            let of_connection = usize::try_from(self.room).unwrap_or(0);
            if of_connection == 0 || self.output.len() >= output_max(data.len()) {
                self.is_blocked = true;
                return Sent::ConnectionIsFull;
            }
            let room = of_stream.min(of_connection).min(self.peer.payload_bytes);
            let part = match data.len() <= room {
                true => std::mem::take(data),
                false => data.split_to(room),
            };
            stream.sent(part.len());
            self.room -= part.len() as i64;
            let flags = if is_last && data.is_empty() { flag::END_STREAM } else { 0 };
            let head = Head { length: part.len(), kind: Kind::Data, flags, stream: id };
            head.write(self.output.buffer());
            self.output.put(part);
            self.pings.iter_mut().for_each(Pings::forgive);
        }
        if is_last {
            self.end(id);
        }
        Sent::All
    }

    /// Ends a response whose data has been sent, optionally with trailers.
    pub fn finish(&mut self, id: u32, trailers: Option<&HeaderMap>) {
        if !self.streams.contains_key(&id) {
            return;
        }
        match trailers {
            Some(trailers) => self.write_fields(id, None, trailers, true),
            None => Head { length: 0, kind: Kind::Data, flags: flag::END_STREAM, stream: id }
                .write(self.output.buffer()),
        }
        self.end(id);
    }

    /// Resets a stream before or during its response.
    pub fn abort(&mut self, id: u32, reason: Reason) {
        if self.streams.remove(&id).is_some() {
            self.remember_reset(id);
            frame::write_reset(self.output.buffer(), id, reason);
        }
    }

    /// Closes a stream whose response is complete. If the client is still sending, a reset tells it
    /// to stop.
    fn end(&mut self, id: u32) {
        self.pings.iter_mut().for_each(Pings::forgive);
        let stream = self.streams.remove(&id);
        if stream.is_some_and(|stream| !stream.is_received) {
            self.remember_reset(id);
            frame::write_reset(self.output.buffer(), id, Reason::NO_ERROR);
        }
    }

    pub(super) fn remember_reset(&mut self, id: u32) {
        if self.reset.len() == RESET_MAX {
            self.reset.pop_front();
        }
        self.reset.push_back(id);
    }

    fn write_fields(
        &mut self,
        id: u32,
        status: Option<StatusCode>,
        headers: &HeaderMap,
        is_last: bool,
    ) {
        let buffer = self.output.buffer();
        let start = buffer.len();
        buffer.put_bytes(0, HEAD_BYTES);
        self.encoder.begin(buffer);
        if let Some(status) = status {
            self.encoder.status(status, buffer);
        }
        for (name, value) in headers {
            self.encoder.field(name, value, REPEATED.contains(name), buffer);
        }
        let length = buffer.len() - start - HEAD_BYTES;
        let end_stream = if is_last { flag::END_STREAM } else { 0 };
        if length <= self.peer.payload_bytes {
            let flags = flag::END_HEADERS | end_stream;
            let head = Head { length, kind: Kind::Headers, flags, stream: id };
            head.write(&mut &mut buffer[start..start + HEAD_BYTES]);
            return;
        }
        // The list does not fit in one frame, as with a long error message. Use CONTINUATION
        // frames.
        let mut list = buffer.split_off(start);
        list.advance(HEAD_BYTES);
        let mut kind = Kind::Headers;
        while !list.is_empty() {
            let part = list.split_to(list.len().min(self.peer.payload_bytes));
            let first = if kind == Kind::Headers { end_stream } else { 0 };
            let last = if list.is_empty() { flag::END_HEADERS } else { 0 };
            Head { length: part.len(), kind, flags: first | last, stream: id }.write(buffer);
            buffer.extend_from_slice(&part);
            kind = Kind::Continuation;
        }
    }
}
