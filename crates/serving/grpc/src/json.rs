//! Writes the failure of a JSON call and chooses its HTTP status, for the gateway and the console.
//!
//! *Contract.* grpc-gateway v2.29 with etcd v3.7's options.

use std::borrow::Cow;

use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use proto::json::{Form, put_string};

use crate::plain::response as plain;
use crate::{Body, Status};

/// The gRPC code and message of a failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The numeric gRPC status code.
    pub code: u32,
    /// The text for the client.
    pub message: Cow<'static, str>,
}

impl Failure {
    /// The path has no route.
    pub const NOT_FOUND: Self = Self::constant(5, "Not Found");
    /// The HTTP method is not POST.
    pub const WRONG_METHOD: Self = Self::constant(12, "Method Not Allowed");
    /// The deadline of the call has passed.
    pub const DEADLINE: Self = Self::constant(4, "context deadline exceeded");
    /// The client has taken too long to send its request.
    pub const REQUEST_TIMEOUT: Self = Self::constant(4, "timed out reading the request body");
    /// The client has disconnected.
    pub const GONE: Self = Self::constant(1, "context canceled");
    /// The response has ended without a status.
    pub const UNEXPECTED_EOF: Self = Self::constant(14, "error reading from server: EOF");

    /// A failure with a fixed text.
    pub const fn constant(code: u32, message: &'static str) -> Self {
        Self { code, message: Cow::Borrowed(message) }
    }

    /// The failure for a request that cannot be parsed.
    pub fn invalid(message: String) -> Self {
        Self { code: 3, message: Cow::Owned(message) }
    }

    /// The failure for a request that is too large.
    pub fn exhausted(message: String) -> Self {
        Self { code: 8, message: Cow::Owned(message) }
    }

    /// Extracts the failure from gRPC headers or trailers. Returns `None` if they report no
    /// failure.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let status = Status::read(headers)?.err()?;
        Some(Self { code: status.code as u32, message: status.message })
    }

    /// The HTTP status that corresponds to the gRPC code.
    pub fn http_status(&self) -> StatusCode {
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
    pub fn write_line(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"error\":");
        self.write(Form::Html, out);
        out.extend_from_slice(b"}\n");
    }

    /// Writes the failure as a JSON object.
    pub fn write(&self, form: Form, out: &mut Vec<u8>) {
        out.extend_from_slice(format!("{{\"code\":{}", self.code).as_bytes());
        if !self.message.is_empty() {
            out.extend_from_slice(b",\"message\":");
            put_string(out, &self.message, form);
        }
        out.push(b'}');
    }
}

/// Builds the HTTP response for a failure.
pub fn failure(failure: &Failure) -> Response<Body> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_the_gateways_status() {
        let status = |code| Failure { code, message: "".into() }.http_status().as_u16();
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
}
