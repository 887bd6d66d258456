//! The gRPC status of a call, and its encoding in headers and trailers.

use std::borrow::Cow;

use base::grpc::Code;
use http::{HeaderMap, HeaderName, HeaderValue};
use http2::Reason;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use proto::Rejected;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// An internal header that makes the HTTP/2 connection send RST_STREAM instead of the trailers. Its
/// value is the HTTP/2 error code. The header itself is never sent.
const RESET: HeaderName = HeaderName::from_static("quorate-reset");

/// The code and the message of a failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The gRPC status code.
    pub code: Code,
    /// The error message, which clients may match on.
    pub message: Cow<'static, str>,
    /// Set if a proxy in this process has made the status, and not the member. It is never sent.
    pub interruption: Option<Interruption>,
}

/// Why a proxy got no status from its member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// No member has received the call.
    Unsent,
    /// The connection broke during the call.
    Lost,
    /// The member did not answer in time.
    Unanswered,
    /// The proxy has moved to another member.
    Moved,
}

impl Status {
    /// Creates a status with this code and message.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into(), interruption: None }
    }

    /// Creates the status of an interrupted call. Its code, `Unavailable`, makes clients retry.
    pub fn interrupted(cause: Interruption, message: impl Into<Cow<'static, str>>) -> Self {
        Self { interruption: Some(cause), ..Self::new(Code::Unavailable, message) }
    }

    /// Parses the status in headers or trailers. Returns `None` if they have no status.
    pub fn read(headers: &HeaderMap) -> Option<Result<(), Self>> {
        let number = headers.get(GRPC_STATUS)?.to_str().ok()?.parse::<i32>().ok();
        if number == Some(0) {
            return Some(Ok(()));
        }
        let code = number.and_then(Code::from_number).unwrap_or(Code::Unknown);
        let text = headers.get(GRPC_MESSAGE).map_or(&[][..], HeaderValue::as_bytes);
        Some(Err(Self::new(
            code,
            String::from_utf8_lossy(&base::percent::decode(text)).into_owned(),
        )))
    }

    /// The numeric value of the code.
    pub fn number(&self) -> usize {
        self.code as usize
    }

    /// Adds `grpc-status` and `grpc-message` to headers or trailers.
    pub fn put(&self, headers: &mut HeaderMap) {
        headers.insert(GRPC_STATUS, HeaderValue::from(self.code as i32));
        // Percent-encoded text is always a valid header value.
        if let Ok(text) = HeaderValue::from_str(&percent_encode(&self.message)) {
            headers.insert(GRPC_MESSAGE, text);
        }
    }

    /// Adds the status to the trailers of a call that has failed in the middle of a message.
    ///
    /// grpc-go ignores trailers after an incomplete message, and reports `unexpected EOF`. So the
    /// stream is reset instead, with the HTTP/2 error that gRPC clients map to this code. Padding
    /// the message to its length is not safe, because some clients use a message before they see
    /// the status.
    pub(crate) fn put_as_reset(&self, trailers: &mut HeaderMap) {
        let reason = match self.code {
            Code::Unavailable => Reason::REFUSED_STREAM,
            Code::ResourceExhausted => Reason::ENHANCE_YOUR_CALM,
            Code::Canceled | Code::DeadlineExceeded => Reason::CANCEL,
            _ => Reason::INTERNAL_ERROR,
        };
        self.put(trailers);
        trailers.insert(RESET, HeaderValue::from(reason.0));
    }
}

/// The HTTP/2 error code, if these trailers ask for a stream reset instead of being sent.
pub(crate) fn reset_reason(trailers: &HeaderMap) -> Option<Reason> {
    trailers.get(RESET)?.to_str().ok()?.parse().ok().map(Reason)
}

/// The trailers of a call that succeeded.
pub fn ok_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

impl From<Rejected> for Status {
    fn from(rejected: Rejected) -> Self {
        let (code, message) = rejected.status();
        Self::new(code, message)
    }
}

/// Encodes a text for `grpc-message`: `%` and all bytes outside printable ASCII become `%XX`.
fn percent_encode(text: &str) -> Cow<'_, str> {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    utf8_percent_encode(text, ESCAPED).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_percent_encoded() {
        assert_eq!(percent_encode("100% \u{e4}\n"), "100%25 %C3%A4%0A");
        assert_eq!(percent_encode("etcdserver: no leader"), "etcdserver: no leader");
    }
}
