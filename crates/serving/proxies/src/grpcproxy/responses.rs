//! Reads a member's gRPC response: its messages and its final status.
//!
//! *Contract.* gRPC over HTTP/2: the status is in the trailers, or in the headers of a response
//! without messages.

use bytes::{Bytes, BytesMut};
use grpc::{Interruption, PREFIX, Status};
use http::Response;
use http_body_util::BodyExt as _;
use node::requests::Code;
use prost::Message;
use proto::etcdserverpb::ResponseHeader;

use super::member::ResponseBody;
use super::upstream::Moved;

/// A `ResponseHeader` fits within this many bytes at the start of a response.
const HEADER_BYTES: usize = 64;

/// A reader for the response messages of one call.
pub(super) struct Responses {
    body: ResponseBody,
    bytes_max: usize,
    held: BytesMut,
    /// The failover signal, for a stream that must end when the proxy changes members.
    moved: Option<Moved>,
}

impl Responses {
    /// Wraps a response whose messages may have `bytes_max` bytes. Fails if the call was rejected.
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
        match Status::read(&head.headers) {
            Some(Err(status)) => Err(status),
            _ => Ok(Self { body, bytes_max, held: BytesMut::new(), moved }),
        }
    }

    /// Returns the next framed message, or `None` when the call has succeeded. Cancel-safe.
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

    /// Buffers the next frame of the body. Returns false when the call has ended successfully.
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
                Status::read(&trailers).unwrap_or_else(|| Err(lost("EOF"))).map(|()| false)
            }
        }
    }

    /// Waits for the length prefix of the first message, and returns whether the message has at
    /// most `bytes_max` bytes.
    pub(super) async fn is_short(&mut self, bytes_max: usize) -> Result<bool, Status> {
        loop {
            if let Some(&[_, a, b, c, d]) = self.held.first_chunk::<PREFIX>() {
                let length = u32::from_be_bytes([a, b, c, d]) as usize;
                // For a large message, also wait for its first bytes, which contain the revision.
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

    /// Returns the buffered bytes and the unread rest of the body.
    pub(super) fn into_rest(self) -> (Bytes, ResponseBody) {
        (self.held.freeze(), self.body)
    }

    /// Returns the single framed message of a unary call, after checking the call's status.
    pub(super) async fn only(mut self) -> Result<Bytes, Status> {
        let message = self.next().await?;
        if message.is_some() {
            self.next().await?;
        }
        message.ok_or_else(|| Status::new(Code::Internal, "EOF"))
    }

    /// Takes a complete message from the buffer, if there is one.
    fn take(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(&[flag, a, b, c, d]) = self.held.first_chunk::<PREFIX>() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if flag != 0 {
            return Err(Status::new(Code::Internal, "grpc: unexpected compressed response"));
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

/// Reads the revision from the first bytes of a framed response. Returns 0 without a header.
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

/// Decodes a framed message from a member.
pub(super) fn decode<M: Message + Default>(framed: &Bytes) -> Result<M, Status> {
    M::decode(framed.slice(PREFIX..)).map_err(|error| {
        let text = format!("grpc: failed to unmarshal the received message: {error}");
        Status::new(Code::Internal, text)
    })
}

/// The status for a call whose connection to the member broke.
pub(super) fn lost(reason: &(impl ToString + ?Sized)) -> Status {
    let text = format!("error reading from server: {}", reason.to_string());
    Status::interrupted(Interruption::Lost, text)
}

#[cfg(test)]
mod tests {
    use grpc::wire;
    use http::HeaderMap;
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
    fn a_status_survives_encoding_and_parsing() {
        assert_eq!(Status::read(&HeaderMap::new()), None);
        assert_eq!(Status::read(&grpc::ok_trailers()), Some(Ok(())));
        for code in Code::ALL.into_iter().skip(1) {
            let expected = Status::new(code, "100% \u{e4}\n");
            let mut headers = HeaderMap::new();
            expected.put(&mut headers);
            assert_eq!(Status::read(&headers), Some(Err(expected)));
        }
    }
}
