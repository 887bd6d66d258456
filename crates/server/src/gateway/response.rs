//! Reads gRPC responses, and maps failures to HTTP.

use std::borrow::Cow;

use bytes::{Buf, Bytes};
use grpc::plain::response::{self as plain, JSON};
use grpc::{Body, CONTENT_TYPE as GRPC, PREFIX};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::BodyExt;
use proto::json::{Form, put_string};

const METADATA_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
const TRAILER_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-trailer-content-type");

/// The gRPC code and message of a failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    /// The numeric gRPC status code.
    pub(super) code: u32,
    pub(super) message: Cow<'static, str>,
}

impl Failure {
    pub(super) const NOT_FOUND: Self = Self::constant(5, "Not Found");
    pub(super) const WRONG_METHOD: Self = Self::constant(12, "Method Not Allowed");
    pub(super) const DEADLINE: Self = Self::constant(4, "context deadline exceeded");
    /// The client has taken too long to send its request.
    pub(super) const REQUEST_TIMEOUT: Self =
        Self::constant(4, "timed out reading the request body");
    /// The client has disconnected.
    pub(super) const GONE: Self = Self::constant(1, "context canceled");
    /// The response has ended without a status.
    pub(super) const UNEXPECTED_EOF: Self = Self::constant(14, "error reading from server: EOF");

    const fn constant(code: u32, message: &'static str) -> Self {
        Self { code, message: Cow::Borrowed(message) }
    }

    /// The failure for a request that cannot be parsed.
    pub(super) fn invalid(message: String) -> Self {
        Self { code: 3, message: Cow::Owned(message) }
    }

    /// The failure for a request that is too large.
    pub(super) fn exhausted(message: String) -> Self {
        Self { code: 8, message: Cow::Owned(message) }
    }

    /// Extracts the failure from gRPC headers or trailers. Returns `None` if they report no
    /// failure.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let status = grpc::Status::read(headers)?.err()?;
        Some(Self { code: status.code as u32, message: status.message })
    }

    /// The HTTP status that corresponds to the gRPC code.
    pub(super) fn http_status(&self) -> StatusCode {
        let number = match self.code {
            0 => 200,
            1 => 499,
            3 | 9 | 11 => 400,
            4 => 504,
            5 => 404,
            6 | 10 => 409,
            7 => 403,
            8 => 429,
            12 => 501,
            14 => 503,
            16 => 401,
            _ => 500,
        };
        StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Writes the failure as the last line of a response that has already started.
    pub(super) fn write_line(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"error\":");
        self.write(Form::Html, out);
        out.extend_from_slice(b"}\n");
    }

    /// Writes the failure as a JSON object.
    pub(super) fn write(&self, form: Form, out: &mut Vec<u8>) {
        out.extend_from_slice(format!("{{\"code\":{}", self.code).as_bytes());
        if !self.message.is_empty() {
            out.extend_from_slice(b",\"message\":");
            put_string(out, &self.message, form);
        }
        out.push(b'}');
    }
}

/// Builds the HTTP response for a failure.
pub(super) fn failure(failure: &Failure) -> Response<Body> {
    let mut text = Vec::new();
    failure.write(Form::Plain, &mut text);
    let mut response = plain::json(failure.http_status(), text);
    if failure.code == 16
        && let Ok(message) = HeaderValue::from_str(&failure.message)
    {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, message);
    }
    response
}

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
                        let [_, length @ ..] = self.prefix;
                        self.left = Some(u32::from_be_bytes(length) as usize);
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

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    #[test]
    fn codes_have_the_gateways_status() {
        let status = |code| Failure { code, message: Cow::Borrowed("") }.http_status().as_u16();
        let codes = (0..18).map(status).collect::<Vec<_>>();
        assert_eq!(
            codes,
            [
                200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500,
                401, 500
            ]
        );
    }

    #[test]
    fn a_failure_is_json() {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-status", HeaderValue::from_static("3"));
        headers.insert("grpc-message", HeaderValue::from_static("a%25%C3%A4 %0A%zz%"));
        let failure = Failure::of(&headers).expect("one");
        let mut text = Vec::new();
        failure.write(Form::Plain, &mut text);
        let expected = "{\"code\":3,\"message\":\"a%\u{e4} \\n%zz%\"}";
        assert_eq!(String::from_utf8(text).as_deref(), Ok(expected));
        assert_eq!(Failure::of(&HeaderMap::new()), None);
    }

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
