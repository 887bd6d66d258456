//! Splits the client's bytes into frames, and handles DATA.

use std::time::Instant;

use bytes::{Buf, BytesMut};

use super::fault::{Fault, connection_error};
use super::headers::List;
use super::{Connection, Event};
use crate::Dialect;
use crate::flood::FRAME_COST;
use crate::frame::{self, HEAD_BYTES, Head, Kind, PREFACE, Reason, flag};

/// The largest capacity of the partial-frame buffer that is kept between frames.
const IDLE_BYTES: usize = 1_024;

/// The state of the frame parser between reads.
#[derive(Debug, Default)]
pub(super) struct Input {
    preface: usize,
    /// The bytes of a frame that has not been fully received.
    partial: Vec<u8>,
    /// The DATA frame being received: its stream ID, its remaining length, and its END_STREAM flag.
    data: Option<(u32, usize, bool)>,
    /// A header list that waits for a CONTINUATION frame.
    pub(super) fields: Option<List>,
}

impl Connection {
    /// Consumes bytes from the front of `bytes`, at most up to the end of one frame.
    pub(super) fn step(&mut self, bytes: &mut &[u8], now: Instant) -> Result<(), Fault> {
        if self.input.preface < PREFACE.len() {
            let rest = &PREFACE[self.input.preface..];
            let taken = rest.len().min(bytes.len());
            if bytes[..taken] != rest[..taken] {
                return Err(connection_error(Reason::PROTOCOL_ERROR));
            }
            self.input.preface += taken;
            bytes.advance(taken);
            return Ok(());
        }
        if let Some((stream, left, is_last)) = self.input.data.take() {
            let taken = left.min(bytes.len());
            if taken < left {
                self.input.data = Some((stream, left - taken, is_last));
            }
            let data = &bytes[..taken];
            bytes.advance(taken);
            return self.data(stream, data, is_last && taken == left);
        }
        let payload_bytes_max = self.limits.dialect.payload_bytes_max();
        let wanted = |bytes: &[u8]| wanted(bytes, payload_bytes_max);
        let mut partial = std::mem::take(&mut self.input.partial);
        let result = if partial.is_empty() && bytes.len() >= wanted(bytes)? {
            let (frame, rest) = bytes.split_at(wanted(bytes)?);
            *bytes = rest;
            self.frame(frame, now)
        } else {
            // Buffer the frame head first, and then the payload whose length the head gives.
            while partial.len() < wanted(&partial)? {
                let taken = (wanted(&partial)? - partial.len()).min(bytes.len());
                if taken == 0 {
                    self.input.partial = partial;
                    return Ok(());
                }
                partial.extend_from_slice(&bytes[..taken]);
                bytes.advance(taken);
            }
            let result = self.frame(&partial, now);
            partial.clear();
            result
        };
        if partial.capacity() <= IDLE_BYTES {
            self.input.partial = partial;
        }
        result
    }

    /// Resets the stream or closes the connection, depending on the fault.
    pub(super) fn fail(&mut self, fault: Fault) {
        match fault {
            Fault::Stream(stream, reason) => self.reset_stream(stream, reason),
            Fault::Connection(reason, text) => {
                self.has_failed = true;
                for (stream, state) in std::mem::take(&mut self.streams) {
                    let token = state.token;
                    self.events.extend(token.map(|token| Event::Reset { stream, token }));
                }
                frame::write_goaway(self.output.buffer(), self.newest, reason, text);
            }
        }
    }

    /// Resets a stream from the server's side.
    pub(super) fn reset_stream(&mut self, stream: u32, reason: Reason) {
        self.forget(stream);
        self.remember_reset(stream);
        frame::write_reset(self.output.buffer(), stream, reason);
    }

    pub(super) fn forget(&mut self, stream: u32) {
        let token = self.streams.remove(&stream).and_then(|stream| stream.token);
        self.events.extend(token.map(|token| Event::Reset { stream, token }));
    }

    /// Handles a violation of RFC 9113 that `net/http` reports and grpc-go ignores.
    pub(super) fn violation(&self, fault: Fault) -> Result<(), Fault> {
        match self.limits.dialect {
            Dialect::NetHttp => Err(fault),
            Dialect::GrpcGo { .. } => Ok(()),
        }
    }

    /// Handles a frame. For unpadded DATA, `frame` is only the head, because the payload is
    /// streamed.
    fn frame(&mut self, frame: &[u8], now: Instant) -> Result<(), Fault> {
        let Some((head, payload)) = frame.split_first_chunk::<HEAD_BYTES>() else { return Ok(()) };
        let head = Head::read(*head);
        if self.input.fields.is_some() && head.kind != Kind::Continuation {
            return Err(connection_error(Reason::PROTOCOL_ERROR));
        }
        let is_of_stream = match head.kind {
            Kind::Settings | Kind::Ping | Kind::GoAway => Some(false),
            Kind::WindowUpdate | Kind::Unknown(_) => None,
            _ => Some(true),
        };
        if is_of_stream.is_some_and(|is_of_stream| is_of_stream != (head.stream != 0)) {
            return Err(connection_error(Reason::PROTOCOL_ERROR));
        }
        // Requests and flow control are not charged to the flood budget, so a client may send them
        // at any rate.
        let is_free = match head.kind {
            Kind::Data | Kind::Headers | Kind::WindowUpdate => true,
            Kind::Continuation => !payload.is_empty(),
            _ => false,
        };
        if !is_free {
            self.budget.charge(FRAME_COST, now);
        }
        match head.kind {
            Kind::Data => self.data_head(head, payload, now),
            Kind::Headers => self.headers(head, payload, now),
            Kind::Continuation => self.continuation(head, payload, now),
            Kind::Priority => self.priority(head.stream, payload),
            Kind::ResetStream => self.reset(head.stream, payload),
            Kind::Settings => self.settings(head, payload),
            Kind::Ping => self.handle_ping(head, payload, now),
            Kind::WindowUpdate => self.window_update(head.stream, payload),
            Kind::PushPromise => self.violation(connection_error(Reason::PROTOCOL_ERROR)),
            // After its GOAWAY, a client closes the connection itself once it has all responses.
            Kind::GoAway | Kind::Unknown(_) => Ok(()),
        }
    }

    fn data_head(&mut self, head: Head, payload: &[u8], now: Instant) -> Result<(), Fault> {
        let is_last = head.has(flag::END_STREAM);
        if head.stream > self.newest {
            self.violation(connection_error(Reason::PROTOCOL_ERROR))?;
        }
        if head.length == 0 && !is_last {
            self.budget.charge(FRAME_COST, now);
        }
        self.receive_of_connection(head.length)?;
        let result = match self.streams.get_mut(&head.stream) {
            Some(stream) if !stream.is_received => match stream.receive(head.length) {
                true => Ok(()),
                false => Err(Fault::Stream(head.stream, Reason::FLOW_CONTROL_ERROR)),
            },
            Some(_) => Err(Fault::Stream(head.stream, Reason::STREAM_CLOSED)),
            None => {
                self.budget.charge(FRAME_COST, now);
                match self.reset.contains(&head.stream) {
                    true => Ok(()),
                    false => self.violation(Fault::Stream(head.stream, Reason::STREAM_CLOSED)),
                }
            }
        };
        if head.has(flag::PADDED) {
            let data = unpadded(payload)?;
            result?;
            self.consumed(head.stream, payload.len() - data.len());
            return self.data(head.stream, data, is_last);
        }
        if head.length > 0 {
            self.input.data = Some((head.stream, head.length, is_last));
            return result;
        }
        result?;
        self.data(head.stream, &[], is_last)
    }

    /// Charges received data to the connection's window. The window is replenished even if the data
    /// is not consumed, so that one unread stream cannot block the others.
    fn receive_of_connection(&mut self, bytes: usize) -> Result<(), Fault> {
        self.window -= bytes as i64;
        if self.window < 0 {
            return Err(connection_error(Reason::FLOW_CONTROL_ERROR));
        }
        self.consumed += bytes as u32;
        if self.consumed >= self.limits.connection_window / 2 {
            frame::write_window_update(self.output.buffer(), 0, self.consumed);
            self.window += i64::from(std::mem::take(&mut self.consumed));
        }
        Ok(())
    }

    /// Buffers received bytes of a request body.
    fn data(&mut self, id: u32, data: &[u8], is_last: bool) -> Result<(), Fault> {
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        if let Some(expected) = &mut stream.expected {
            match expected.checked_sub(data.len() as u64) {
                Some(left) if left == 0 || !is_last => *expected = left,
                _ => return Err(Fault::Stream(id, Reason::PROTOCOL_ERROR)),
            }
        }
        if stream.data.is_empty() {
            // Most bodies fit in one frame, so allocate exactly that size.
            stream.data = BytesMut::from(data);
        } else {
            stream.data.extend_from_slice(data);
        }
        stream.is_received |= is_last;
        self.report(id);
        Ok(())
    }

    pub(super) fn report(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if let Some(token) = stream.token
            && !std::mem::replace(&mut stream.is_reported, true)
        {
            self.events.push_back(Event::Received(token));
        }
    }
}

/// The number of bytes that must be available before the first frame in `bytes` can be handled.
fn wanted(bytes: &[u8], payload_bytes_max: usize) -> Result<usize, Fault> {
    let Some(head) = bytes.first_chunk::<HEAD_BYTES>() else { return Ok(HEAD_BYTES) };
    let head = Head::read(*head);
    if head.length > payload_bytes_max {
        return Err(connection_error(Reason::FRAME_SIZE_ERROR));
    }
    // Unpadded data is passed on as it arrives, so only its head is needed.
    let is_streamed = head.kind == Kind::Data && !head.has(flag::PADDED);
    Ok(if is_streamed { HEAD_BYTES } else { HEAD_BYTES + head.length })
}

/// Strips the pad length and the padding from a payload.
fn unpadded(payload: &[u8]) -> Result<&[u8], Fault> {
    let (padding, rest) =
        payload.split_first().ok_or(connection_error(Reason::FRAME_SIZE_ERROR))?;
    let length = rest.len().checked_sub(usize::from(*padding));
    Ok(&rest[..length.ok_or(connection_error(Reason::PROTOCOL_ERROR))?])
}
