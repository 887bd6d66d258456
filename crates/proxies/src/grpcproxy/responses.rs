//! The response of a member: its messages, and the status of the call.
//!
//! *Contract.* gRPC over HTTP/2: the status is in the trailers, or in the headers of a response
//! without messages.

use bytes::{Bytes, BytesMut};
use grpc::{PREFIX, Status, percent};
use http::{HeaderMap, Response};
use http_body_util::BodyExt as _;
use node::requests::Code;
use prost::Message;
use proto::etcdserverpb::ResponseHeader;

use super::connection::ResponseBody;
use super::upstream::Moved;

/// Bytes at the beginning of a response that have its header.
const HEADER_BYTES: usize = 64;

/// The messages of one call, in order.
pub(super) struct Responses {
    body: ResponseBody,
    bytes_max: usize,
    held: BytesMut,
    /// Set for a stream that ends when the proxy moves to another member.
    moved: Option<Moved>,
}

impl Responses {
    /// Reads messages of at most `bytes_max`. Fails with the member's status where it refuses.
    pub(super) fn of(
        response: Response<ResponseBody>,
        bytes_max: usize,
        moved: Option<Moved>,
    ) -> Result<Self, Status> {
        let (head, body) = response.into_parts();
        if head.status != http::StatusCode::OK {
            let code = head.status;
            let text = format!("unexpected HTTP status code received from server: {code}");
            return Err(Status::new(Code::Unavailable, text));
        }
        match status(&head.headers) {
            Some(Err(status)) => Err(status),
            _ => Ok(Self { body, bytes_max, held: BytesMut::new(), moved }),
        }
    }

    /// The next message with its prefix; `None` after a successful end. May be dropped while it
    /// waits: nothing that was received is lost.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.take()? {
                return Ok(Some(message));
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// Reads the next frame of the body; false after a successful end.
    async fn receive(&mut self) -> Result<bool, Status> {
        let frame = match &mut self.moved {
            None => self.body.frame().await,
            Some(moved) => tokio::select! {
                frame = self.body.frame() => frame,
                status = moved.wait() => return Err(status),
            },
        };
        let Some(frame) = frame else { return Err(lost("EOF")) };
        match frame.map_err(|error| lost(&error))?.into_data() {
            Ok(data) => {
                self.held.extend_from_slice(&data);
                Ok(true)
            }
            Err(frame) => {
                let trailers = frame.into_trailers().unwrap_or_default();
                status(&trailers).unwrap_or_else(|| Err(lost("EOF"))).map(|()| false)
            }
        }
    }

    /// Waits until the first message is complete, or known to be longer than so many bytes. True in
    /// the first case, and where the call has failed.
    pub(super) async fn is_short(&mut self, bytes_max: usize) -> Result<bool, Status> {
        loop {
            if let Some(&[_, a, b, c, d]) = self.held.first_chunk::<PREFIX>() {
                let length = u32::from_be_bytes([a, b, c, d]) as usize;
                // Of a long one the beginning is needed: it has the header.
                let needed = PREFIX + length.min(HEADER_BYTES);
                if length <= bytes_max {
                    return Ok(true);
                }
                if self.held.len() >= needed {
                    return Ok(false);
                }
            }
            if !self.receive().await? {
                return Err(lost("EOF"));
            }
        }
    }

    /// What was received and not consumed, and the rest of the body.
    pub(super) fn into_rest(self) -> (Bytes, ResponseBody) {
        (self.held.freeze(), self.body)
    }

    /// The message of a call that has one, with its prefix.
    pub(super) async fn only(mut self) -> Result<Bytes, Status> {
        let message = self.next().await?;
        if message.is_some() {
            self.next().await?;
        }
        message.ok_or_else(|| Status::new(Code::Internal, "EOF"))
    }

    /// A message that was received completely.
    fn take(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(&[flag, a, b, c, d]) = self.held.first_chunk::<PREFIX>() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if flag != 0 {
            return Err(Status::new(Code::Internal, "grpc: a compressed answer was not asked for"));
        }
        if length > self.bytes_max {
            let max = self.bytes_max;
            let text = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        if self.held.len() < PREFIX + length {
            return Ok(None);
        }
        Ok(Some(self.held.split_to(PREFIX + length).freeze()))
    }
}

/// The revision in the header of a response, of which the beginning is enough; 0 where it has none.
pub(super) fn revision(framed: &[u8]) -> i64 {
    const HEADER: u64 = 1;
    let mut rest = framed.get(PREFIX..).unwrap_or_default();
    match proto::next_field(&mut rest) {
        Some((HEADER, Some(header))) => {
            ResponseHeader::decode(header).map_or(0, |header| header.revision)
        }
        _ => 0,
    }
}

/// Decodes a message of a member, with its prefix.
pub(super) fn decode<M: Message + Default>(framed: &Bytes) -> Result<M, Status> {
    M::decode(framed.slice(PREFIX..)).map_err(|error| {
        let text = format!("grpc: failed to unmarshal the received message: {error}");
        Status::new(Code::Internal, text)
    })
}

/// The status of a call, if these headers have it.
pub(super) fn status(headers: &HeaderMap) -> Option<Result<(), Status>> {
    let number = headers.get("grpc-status")?.to_str().ok()?.parse::<i32>().ok();
    if number == Some(0) {
        return Some(Ok(()));
    }
    let code = number.and_then(Code::from_number);
    let text = headers.get("grpc-message").map_or(&b""[..], |text| text.as_bytes());
    let text = String::from_utf8_lossy(&percent::decode(text).0).into_owned();
    Some(Err(Status::new(code.unwrap_or(Code::Unknown), text)))
}

/// The connection to a member ended in the middle of a call.
pub(super) fn lost(reason: &(impl ToString + ?Sized)) -> Status {
    let text = format!("error reading from server: {}", reason.to_string());
    Status::new(Code::Unavailable, text)
}

#[cfg(test)]
mod tests {
    use grpc::wire;
    use proto::etcdserverpb::RangeResponse;

    use super::*;

    #[test]
    fn the_revision_is_found_at_the_beginning() {
        let header = ResponseHeader { cluster_id: u64::MAX, revision: 7, ..Default::default() };
        let response = RangeResponse { header: Some(header), count: 3, ..Default::default() };
        let framed = wire::frame(&response);
        assert_eq!(revision(&framed), 7);
        assert_eq!(revision(&framed[..framed.len() - 2]), 7);
        assert_eq!(revision(&wire::frame(&RangeResponse::default())), 0);
    }

    #[test]
    fn an_end_is_read_as_it_was_written() {
        assert_eq!(status(&HeaderMap::new()), None);
        assert_eq!(status(&grpc::ok_trailers()), Some(Ok(())));
        for code in Code::ALL.into_iter().skip(1) {
            let expected = Status::new(code, "100% \u{e4}\n");
            let mut headers = HeaderMap::new();
            expected.put(&mut headers);
            assert_eq!(status(&headers), Some(Err(expected)));
        }
    }
}
