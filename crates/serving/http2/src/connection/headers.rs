//! Handles HEADERS and CONTINUATION: the start of a request, and its trailers.

use std::sync::Arc;
use std::time::Instant;

use http::{HeaderMap, StatusCode, header};

use super::fault::{Fault, connection_error};
use super::{Connection, Event, Limit, RECENT_MAX, Shutdown};
use crate::Dialect;
use crate::flood::FRAME_COST;
use crate::frame::{Head, MAX_31, Reason, flag};
use crate::request::{self, Fields, Refusal};
use crate::stream::Stream;

/// The longest encoded header list whose decoded head is cached.
const RECENT_BYTES_MAX: usize = 16 * 1_024;

/// A header list that spans several frames.
#[derive(Debug)]
pub(super) struct List {
    stream: u32,
    is_last: bool,
    bytes: Vec<u8>,
}

impl Connection {
    pub(super) fn headers(
        &mut self,
        head: Head,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Fault> {
        let too_short = connection_error(Reason::FRAME_SIZE_ERROR);
        let (padding, mut list) = match head.has(flag::PADDED) {
            true => payload.split_first().ok_or(too_short)?,
            false => (&0, payload),
        };
        let mut depends_on_itself = false;
        if head.has(flag::PRIORITY) {
            let ([on @ .., _weight], rest) = list.split_first_chunk::<5>().ok_or(too_short)?;
            depends_on_itself = u32::from_be_bytes(*on) & MAX_31 == head.stream;
            list = rest;
        }
        let malformed = Fault::Stream(head.stream, Reason::PROTOCOL_ERROR);
        let list = &list[..list.len().checked_sub(usize::from(*padding)).ok_or(malformed)?];
        let is_last = head.has(flag::END_STREAM);
        if !head.has(flag::END_HEADERS) {
            self.input.fields = Some(List { stream: head.stream, is_last, bytes: list.to_vec() });
            return Ok(());
        }
        self.fields(head.stream, is_last, list, now)?;
        if depends_on_itself { self.violation(malformed) } else { Ok(()) }
    }

    pub(super) fn continuation(
        &mut self,
        head: Head,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Fault> {
        let list = self.input.fields.take().filter(|list| list.stream == head.stream);
        let mut list = list.ok_or(connection_error(Reason::PROTOCOL_ERROR))?;
        // As in Go, the frame that crosses the limit is still decoded, so that only its request
        // fails. A further frame ends the connection.
        if list.bytes.len() > self.limits.fields_bytes_max as usize && !payload.is_empty() {
            return Err(connection_error(Reason::PROTOCOL_ERROR));
        }
        list.bytes.extend_from_slice(payload);
        if head.has(flag::END_HEADERS) {
            return self.fields(list.stream, list.is_last, &list.bytes, now);
        }
        self.input.fields = Some(list);
        Ok(())
    }

    /// Handles a complete header list, which either starts a request or holds its trailers.
    fn fields(&mut self, id: u32, is_last: bool, list: &[u8], now: Instant) -> Result<(), Fault> {
        if id <= self.newest {
            self.budget.charge(FRAME_COST, now);
            return self.trailers(id, is_last, list);
        }
        // Decode the list even if the stream will be refused, because it may update the HPACK
        // table.
        let head = match self.recent(list) {
            Some(head) => Ok(head),
            None => self.read_head(list)?,
        };
        if head.is_err() {
            self.budget.charge(FRAME_COST, now);
        }
        if matches!(head, Err(Refusal::InvalidField)) {
            return Err(Fault::Stream(id, Reason::PROTOCOL_ERROR));
        }
        if id.is_multiple_of(2) {
            return Err(connection_error(Reason::PROTOCOL_ERROR));
        }
        self.newest = id;
        if let Shutdown::After(last) = self.shutdown
            && id > last
        {
            self.remember_reset(id);
            return Ok(());
        }
        if self.streams.len() + 1 >= self.limits.streams_max as usize {
            // The last stream counts too, because a client that knows the limit waits silently.
            self.reached = Some(Limit::Streams);
            if self.streams.len() >= self.limits.streams_max as usize {
                self.budget.charge(FRAME_COST, now);
                return Err(Fault::Stream(id, Reason::REFUSED_STREAM));
            }
        }
        let head = match head {
            Ok(head) => head,
            Err(refusal) => return self.refuse(id, is_last, refusal),
        };
        // grpc-go never checks `content-length`, and `net/http` only when a body follows.
        let expected = match self.limits.dialect {
            Dialect::NetHttp if !is_last => enforced_length(&head.headers),
            _ => None,
        };
        self.streams.insert(id, Stream::new(self.limits.stream_window, expected, is_last));
        self.events.push_back(Event::Request { stream: id, head });
        Ok(())
    }

    /// Rejects a header list that is not a valid request, with an HTTP error or a stream error.
    fn refuse(&mut self, id: u32, is_last: bool, refusal: Refusal) -> Result<(), Fault> {
        let status = match (refusal, self.limits.dialect) {
            (Refusal::TooLong, Dialect::NetHttp) => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            (Refusal::TooLong, _) => return Err(Fault::Stream(id, Reason::FRAME_SIZE_ERROR)),
            (Refusal::ConnectionHeader, _) => StatusCode::BAD_REQUEST,
            (Refusal::InvalidField | Refusal::InvalidRequest, _) => {
                return Err(Fault::Stream(id, Reason::PROTOCOL_ERROR));
            }
        };
        self.streams.insert(id, Stream::new(0, None, is_last));
        self.respond(id, status, &HeaderMap::new(), true);
        Ok(())
    }

    /// Returns the cached head for these encoded bytes, unless the HPACK table has changed since.
    fn recent(&self, list: &[u8]) -> Option<Arc<request::Head>> {
        let version = self.decoder.version();
        let known = self.recent.iter().find(|(bytes, at, _)| *at == version && bytes == list);
        known.map(|(.., head)| head.clone())
    }

    fn read_head(&mut self, list: &[u8]) -> Result<Result<Arc<request::Head>, Refusal>, Fault> {
        let size_max = self.limits.fields_bytes_max as usize;
        let before = self.decoder.version();
        let fields = self.read_fields(list)?;
        let head = match fields.into_head(self.limits.dialect, size_max) {
            Ok(head) => Arc::new(head),
            Err(refusal) => return Ok(Err(refusal)),
        };
        // A list that changes the HPACK table is not cached, because it may decode differently next
        // time.
        if self.decoder.version() == before && list.len() <= RECENT_BYTES_MAX {
            if self.recent.len() == RECENT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back((list.to_vec(), before, head.clone()));
        }
        Ok(Ok(head))
    }

    fn read_fields(&mut self, list: &[u8]) -> Result<Fields, Fault> {
        let size_max = self.limits.fields_bytes_max as usize;
        let mut fields = Fields::new();
        self.decoder
            .decode(list, |field, size| fields.add(field, size, size_max))
            .map_err(|_| connection_error(Reason::COMPRESSION_ERROR))?;
        Ok(fields)
    }

    fn trailers(&mut self, id: u32, is_last: bool, list: &[u8]) -> Result<(), Fault> {
        let fields = self.read_fields(list)?;
        if fields.has_invalid_field() {
            return Err(Fault::Stream(id, Reason::PROTOCOL_ERROR));
        }
        let Some(stream) = self.streams.get_mut(&id) else {
            return match self.reset.contains(&id) {
                true => Ok(()),
                false => Err(connection_error(Reason::STREAM_CLOSED)),
            };
        };
        if stream.is_received {
            return Err(Fault::Stream(id, Reason::STREAM_CLOSED));
        }
        let is_short = stream.expected.is_some_and(|expected| expected > 0);
        if !is_last || is_short || !fields.are_trailers() {
            return Err(Fault::Stream(id, Reason::PROTOCOL_ERROR));
        }
        stream.is_received = true;
        self.report(id);
        Ok(())
    }
}

/// The length that the body must have. gRPC messages carry their own lengths, and etcd serves a
/// call whose messages are complete even if `content-length` promised more.
fn enforced_length(headers: &HeaderMap) -> Option<u64> {
    let length = headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()?;
    (!request::has_grpc_type(headers)).then_some(length)
}
