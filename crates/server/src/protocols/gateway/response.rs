//! Reads gRPC responses, converts them to JSON, and builds the HTTP responses.

use bytes::{Buf, Bytes};
pub(super) use grpc::json::{Failure, failure};
use grpc::plain::response::JSON;
use grpc::{Body, CONTENT_TYPE as GRPC, PREFIX};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use http_body_util::BodyExt;
use proto::json::Writer;

use crate::resources::pool::Pool;

const METADATA_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
const TRAILER_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-trailer-content-type");

/// Builds the response for a failure, with trailers if the client accepts them. As in etcd, the
/// gRPC content type is a trailer if the failure came from the gRPC call.
pub(super) fn failure_with_trailers(
    cause: &Failure,
    takes_trailers: bool,
    is_from_call: bool,
) -> Response<Body> {
    let mut response = failure(cause);
    if !takes_trailers {
        return response;
    }
    let mut trailers = HeaderMap::new();
    if is_from_call {
        response
            .headers_mut()
            .insert(header::TRAILER, HeaderValue::from_static("Grpc-Trailer-Content-Type"));
        trailers.insert(TRAILER_CONTENT_TYPE, GRPC);
    }
    if let Body::Plain(text) = std::mem::replace(response.body_mut(), Body::Empty) {
        *response.body_mut() = Body::Trailed(Some(text), trailers);
    }
    response
}

/// Builds a successful response with this body.
pub(super) fn success(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response.headers_mut().insert(METADATA_CONTENT_TYPE, GRPC);
    response
}

/// Splits a gRPC response body into messages, and yields each message in pieces.
pub(super) struct Messages {
    body: Body,
    data: Bytes,
    /// The bytes of the message prefix that have been received so far.
    prefix: [u8; PREFIX],
    prefix_bytes: usize,
    /// The number of bytes still missing from the current message.
    left: Option<usize>,
}

/// A part of the response.
pub(super) enum Part {
    /// The next bytes of the current message.
    Piece(Bytes),
    /// The message is complete.
    MessageEnd,
    /// The response is complete.
    End(Result<(), Failure>),
}

impl Messages {
    /// Starts to read a response. Fails if the headers already report an error.
    pub(super) fn of(response: Response<Body>) -> Result<Self, Failure> {
        if let Some(failure) = Failure::of(response.headers()) {
            return Err(failure);
        }
        let (body, data) = (response.into_body(), Bytes::new());
        Ok(Self { body, data, prefix: [0; PREFIX], prefix_bytes: 0, left: None })
    }

    /// The length of the message to which the last piece belongs.
    pub(super) fn message_bytes(&self) -> usize {
        let [_, length @ ..] = self.prefix;
        u32::from_be_bytes(length) as usize
    }

    /// Waits for the next part of the response. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Part {
        loop {
            match self.left {
                Some(0) => {
                    self.left = None;
                    return Part::MessageEnd;
                }
                Some(left) if !self.data.is_empty() => {
                    let piece = self.data.split_to(left.min(self.data.len()));
                    self.left = Some(left - piece.len());
                    return Part::Piece(piece);
                }
                None if !self.data.is_empty() => {
                    self.prefix[self.prefix_bytes] = self.data.get_u8();
                    self.prefix_bytes += 1;
                    if self.prefix_bytes == PREFIX {
                        self.left = Some(self.message_bytes());
                        self.prefix_bytes = 0;
                    }
                    continue;
                }
                _ => {}
            }
            let Some(Ok(frame)) = self.body.frame().await else {
                return Part::End(Err(Failure::UNEXPECTED_EOF));
            };
            match frame.into_data() {
                Ok(data) => self.data = data,
                Err(frame) => {
                    let failed = frame.into_trailers().ok().and_then(|it| Failure::of(&it));
                    return Part::End(failed.map_or(Ok(()), Err));
                }
            }
        }
    }
}

/// The longest piece that an executor thread converts. A longer one would delay other requests.
const SHORT_BYTES: usize = grpc::blocks::BLOCK_BYTES;

/// Converts the next piece of a message and appends the JSON to `out`. If this future is dropped
/// while it waits, `writer` and `out` are lost.
pub(super) async fn convert(
    pool: &Pool,
    mut writer: Writer,
    piece: Bytes,
    mut out: Vec<u8>,
) -> Result<(Writer, Vec<u8>), Failure> {
    let is_short = piece.len() <= SHORT_BYTES;
    if piece.len() == SHORT_BYTES {
        // A long response arrives in blocks of this size. Yield to other connections between
        // blocks.
        tokio::task::yield_now().await;
    }
    let convert = move || writer.push(&piece, &mut out).map(|()| (writer, out));
    let converted = if is_short { Ok(convert()) } else { pool.run(convert).await };
    converted.ok().and_then(Result::ok).ok_or(Failure::UNEXPECTED_EOF)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    #[tokio::test(flavor = "current_thread")]
    async fn messages_are_read_in_any_pieces() {
        let framed = [&[0, 0, 0, 0, 3][..], b"abc", &[0, 0, 0, 0, 0], &[0, 0, 0, 0, 1], b"x"];
        let framed = framed.concat();
        for size in 1..framed.len() {
            let pieces: VecDeque<_> = framed.chunks(size).map(Bytes::copy_from_slice).collect();
            let mut messages =
                Messages::of(Response::new(Body::Chunks(pieces))).expect("no failure");
            let (mut seen, mut message) = (Vec::new(), Vec::new());
            loop {
                match messages.next().await {
                    Part::Piece(piece) => message.extend_from_slice(&piece),
                    Part::MessageEnd => seen.push(std::mem::take(&mut message)),
                    Part::End(end) => {
                        assert_eq!(end, Ok(()));
                        break;
                    }
                }
            }
            assert_eq!(seen, [&b"abc"[..], b"", b"x"]);
        }
        let mut cut = Messages::of(Response::new(Body::Plain(Bytes::new()))).expect("no failure");
        assert!(matches!(cut.next().await, Part::Piece(_) | Part::End(Err(_)) | Part::MessageEnd));
    }
}
