//! Handles control frames: PRIORITY, RST_STREAM, SETTINGS, PING and WINDOW_UPDATE.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Buf;

use super::fault::{Fault, connection_error};
use super::{Connection, Event, Limit, SENT_PAYLOAD_BYTES_MAX, SHUTDOWN_PING, Shutdown};
use crate::flood::STREAMS_PER_COST;
use crate::frame::{self, Head, Kind, MAX_31, PAYLOAD_BYTES, Reason, flag, setting};
use crate::stream::Stream;

impl Connection {
    pub(super) fn priority(&self, id: u32, payload: &[u8]) -> Result<(), Fault> {
        let Ok([on @ .., _weight]) = <[u8; 5]>::try_from(payload) else {
            return Err(Fault::Stream(id, Reason::FRAME_SIZE_ERROR));
        };
        match u32::from_be_bytes(on) & MAX_31 == id {
            true => self.violation(Fault::Stream(id, Reason::PROTOCOL_ERROR)),
            false => Ok(()),
        }
    }

    /// Handles RST_STREAM. Both dialects accept it for an idle stream, because gRPC's C core resets
    /// a call whose deadline expired before its HEADERS were sent.
    pub(super) fn reset(&mut self, id: u32, payload: &[u8]) -> Result<(), Fault> {
        if payload.len() != 4 {
            return Err(connection_error(Reason::FRAME_SIZE_ERROR));
        }
        self.forget(id);
        Ok(())
    }

    pub(super) fn settings(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        if head.has(flag::ACK) && !payload.is_empty() || !payload.len().is_multiple_of(6) {
            return Err(connection_error(Reason::FRAME_SIZE_ERROR));
        }
        if head.has(flag::ACK) {
            return Ok(());
        }
        for pair in payload.as_chunks::<6>().0 {
            let (mut number, mut value) = pair.split_at(2);
            self.set(number.get_u16(), value.get_u32())?;
        }
        Head { length: 0, kind: Kind::Settings, flags: flag::ACK, stream: 0 }
            .write(self.output.buffer());
        Ok(())
    }

    fn set(&mut self, number: u16, value: u32) -> Result<(), Fault> {
        match number {
            setting::HEADER_TABLE_SIZE => self.encoder.resize(value),
            setting::ENABLE_PUSH if value > 1 => {
                self.violation(connection_error(Reason::PROTOCOL_ERROR))?
            }
            setting::INITIAL_WINDOW_SIZE if value > MAX_31 => {
                return Err(connection_error(Reason::FLOW_CONTROL_ERROR));
            }
            setting::INITIAL_WINDOW_SIZE => {
                self.peer.has_window_grown |= value > self.peer.stream_window;
                self.peer.stream_window = value;
            }
            setting::MAX_FRAME_SIZE if (PAYLOAD_BYTES..1 << 24).contains(&(value as usize)) => {
                self.peer.payload_bytes = (value as usize).min(SENT_PAYLOAD_BYTES_MAX);
            }
            setting::MAX_FRAME_SIZE => self.violation(connection_error(Reason::PROTOCOL_ERROR))?,
            _ => {}
        }
        Ok(())
    }

    /// Unblocks streams after the initial window has grown. This visits every stream, so it runs
    /// once for each read and not once for each setting.
    pub(super) fn apply_grown_window(&mut self, now: Instant) {
        if !std::mem::take(&mut self.peer.has_window_grown) {
            return;
        }
        // The cast cannot overflow, because there are fewer than 2^31 stream IDs.
        self.budget.charge((self.streams.len() / STREAMS_PER_COST) as u32, now);
        for stream in self.streams.values_mut() {
            unblock(stream, self.peer.stream_window, &mut self.events);
        }
    }

    pub(super) fn handle_ping(
        &mut self,
        head: Head,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Fault> {
        if payload.len() != SHUTDOWN_PING.len() {
            return Err(connection_error(Reason::FRAME_SIZE_ERROR));
        }
        if head.has(flag::ACK) {
            if let [0, 0, 0, 0, a, b, c, d] = *payload {
                self.answered_ping = self.answered_ping.max(u32::from_be_bytes([a, b, c, d]));
            }
            if payload == SHUTDOWN_PING && self.shutdown == Shutdown::Announced {
                self.shutdown = Shutdown::After(self.newest);
                let buffer = self.output.buffer();
                frame::write_goaway(buffer, self.newest, Reason::NO_ERROR, b"");
            }
            return Ok(());
        }
        frame::write_ping(self.output.buffer(), flag::ACK, payload);
        let is_idle = self.streams.is_empty();
        if self.pings.as_mut().is_none_or(|pings| pings.ping(is_idle, now)) {
            return Ok(());
        }
        self.reached = Some(if is_idle { Limit::IdlePings } else { Limit::Pings });
        Err(Fault::Connection(Reason::ENHANCE_YOUR_CALM, b"too_many_pings"))
    }

    pub(super) fn window_update(&mut self, id: u32, mut payload: &[u8]) -> Result<(), Fault> {
        if payload.len() != 4 {
            return Err(connection_error(Reason::FRAME_SIZE_ERROR));
        }
        let more = payload.get_u32() & MAX_31;
        if id == 0 {
            if more == 0 {
                return Err(connection_error(Reason::PROTOCOL_ERROR));
            }
            self.room = self.room.saturating_add(i64::from(more));
            if self.room > i64::from(MAX_31) {
                self.violation(connection_error(Reason::FLOW_CONTROL_ERROR))?;
            }
            // Responses that wait for the connection's window may continue.
            self.written(0);
            return Ok(());
        }
        if more == 0 {
            return Err(Fault::Stream(id, Reason::PROTOCOL_ERROR));
        }
        if id > self.newest {
            return self.violation(connection_error(Reason::PROTOCOL_ERROR));
        }
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        let is_in_range = stream.allow(more, self.peer.stream_window);
        unblock(stream, self.peer.stream_window, &mut self.events);
        match is_in_range {
            true => Ok(()),
            false => self.violation(Fault::Stream(id, Reason::FLOW_CONTROL_ERROR)),
        }
    }
}

fn unblock(stream: &mut Stream, initial: u32, events: &mut VecDeque<Event>) {
    if stream.is_blocked && stream.room(initial) > 0 {
        stream.is_blocked = false;
        events.extend(stream.token.map(Event::Writable));
    }
}
