//! Validates the headers of a request before its body is read.

use std::time::Duration;

use base::grpc::Code;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header};
use proto::Rejected;

use super::body::Body;
use super::status::Status;

const BASE: &str = "application/grpc";
/// The header in which a client sends its timeout.
pub const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// The maximum number of digits in a timeout.
const TIMEOUT_DIGITS_MAX: usize = 8;

/// The call options from the headers of a gRPC request.
pub struct Head {
    /// The client's timeout for the call.
    pub timeout: Option<Duration>,
    /// The content type for the response, which mirrors that of the request.
    pub content_type: HeaderValue,
}

/// Validates the headers. If the request is not valid gRPC, the error is the response to send.
pub fn check(head: &http2::Head) -> Result<Head, Box<Response<Body>>> {
    let kind = head.headers.get(header::CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    // If the header has several values, grpc-go accepts the request when any value is valid.
    let of_any = || {
        let mut kinds = head.headers.get_all(header::CONTENT_TYPE).into_iter();
        kinds.find_map(|kind| response_type(kind.as_bytes()))
    };
    let Some(content_type) = response_type(kind).or_else(of_any) else {
        let kind = String::from_utf8_lossy(kind);
        let text = format!("invalid gRPC request content-type {kind:?}");
        let status = Status::new(Code::InvalidArgument, text);
        return Err(refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, &status));
    };
    // Behind `net/http`, grpc-go treats an empty value as no timeout.
    let timeout = head.headers.get(GRPC_TIMEOUT).filter(|value| !value.is_empty());
    let timeout = match timeout.map(|value| parse(value.as_bytes())) {
        None => None,
        Some(Ok(timeout)) => Some(timeout),
        Some(Err(reason)) => {
            let text = format!("malformed grpc-timeout: {reason}");
            return Err(refusal(StatusCode::BAD_REQUEST, &Status::new(Code::Internal, text)));
        }
    };
    if head.method != Method::POST {
        let method = head.method.as_str();
        let text = format!("Received a HEADERS frame with :method {method:?} which should be POST");
        return Err(refusal(StatusCode::METHOD_NOT_ALLOWED, &Status::new(Code::Internal, text)));
    }
    if timeout == Some(Duration::ZERO) {
        // The call must have no effect, so its handler is not even started.
        return Err(refusal(StatusCode::OK, &Rejected::DeadlineExceeded.into()));
    }
    Ok(Head { timeout, content_type })
}

/// The response's content type for a request of type `kind`, or `None` if `kind` is not gRPC.
fn response_type(kind: &[u8]) -> Option<HeaderValue> {
    match kind.strip_prefix(BASE.as_bytes())? {
        [] | [b'+' | b';'] => Some(super::CONTENT_TYPE),
        [b'+' | b';', subtype @ ..] => {
            HeaderValue::from_bytes(&[BASE.as_bytes(), b"+", subtype].concat()).ok()
        }
        _ => None,
    }
}

fn refusal(code: StatusCode, status: &Status) -> Box<Response<Body>> {
    let mut response = super::failure(status);
    *response.status_mut() = code;
    Box::new(response)
}

/// Parses `grpc-timeout`: up to eight digits and a unit.
pub fn parse(text: &[u8]) -> Result<Duration, String> {
    let shown = || String::from_utf8_lossy(text).into_owned();
    if text.len() < 2 {
        return Err(format!("transport: timeout string is too short: {:?}", shown()));
    }
    if text.len() > TIMEOUT_DIGITS_MAX + 1 {
        return Err(format!("transport: timeout string is too long: {:?}", shown()));
    }
    let (digits, unit) = text.split_at(text.len() - 1);
    let unrecognized = || format!("transport: timeout unit is not recognized: {:?}", shown());
    let nanos = unit_nanos(unit[0]).ok_or_else(unrecognized)?;
    let digits = String::from_utf8_lossy(digits).into_owned();
    let bad = || format!("strconv.ParseUint: parsing {digits:?}: invalid syntax");
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(bad());
    }
    let amount: u64 = digits.parse().map_err(|_| bad())?;
    Ok(Duration::from_nanos(amount.saturating_mul(nanos)))
}

/// The length of a `grpc-timeout` unit in nanoseconds, or `None` for an unknown unit.
pub fn unit_nanos(unit: u8) -> Option<u64> {
    Some(match unit {
        b'H' => 3_600_000_000_000,
        b'M' => 60_000_000_000,
        b'S' => 1_000_000_000,
        b'm' => 1_000_000,
        b'u' => 1_000,
        b'n' => 1,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_has_the_type_of_the_request() {
        let shown = |kind: &str| {
            let value = response_type(kind.as_bytes())?;
            value.to_str().ok().map(str::to_owned)
        };
        for (kind, answer) in [
            ("application/grpc", Some("application/grpc")),
            ("application/grpc+proto", Some("application/grpc+proto")),
            ("application/grpc;x", Some("application/grpc+x")),
            ("application/grpc+", Some("application/grpc")),
            ("application/grpcx", None),
            ("application/json", None),
            ("", None),
        ] {
            assert_eq!(shown(kind).as_deref(), answer, "{kind}");
        }
    }

    #[test]
    fn timeouts_are_read_as_grpc_go_does() {
        assert_eq!(parse(b"10S"), Ok(Duration::from_secs(10)));
        assert_eq!(parse(b"99999999H"), Ok(Duration::from_nanos(u64::MAX)));
        for (text, message) in [
            ("nonsense", "transport: timeout unit is not recognized: \"nonsense\""),
            ("99999999999S", "transport: timeout string is too long: \"99999999999S\""),
            ("S", "transport: timeout string is too short: \"S\""),
            ("xS", "strconv.ParseUint: parsing \"x\": invalid syntax"),
        ] {
            assert_eq!(parse(text.as_bytes()), Err(message.to_owned()));
        }
    }
}
