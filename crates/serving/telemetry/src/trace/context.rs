//! Parses the trace context in a request's `traceparent` and `tracestate` headers.
//!
//! *Contract.* W3C Trace Context.

use http::HeaderMap;

const VERSION: u8 = 0;
const SAMPLED: u8 = 1;
/// The length of a `traceparent` header: `00-<32 hex digits>-<16 hex digits>-<2 hex digits>`.
const LENGTH: usize = 55;
/// The maximum length of a `tracestate` header that is propagated. A longer one is dropped.
const STATE_MAX: usize = 512;

/// The caller's span, which becomes the parent of the spans of this request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Caller {
    pub trace: [u8; 16],
    pub span: [u8; 8],
    pub is_sampled: bool,
    /// The `tracestate` header, which is propagated without being parsed.
    pub state: String,
}

impl Caller {
    /// Parses the trace headers. Returns `None` if `traceparent` is missing or malformed.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let parent = headers.get("traceparent")?.as_bytes();
        let (version, rest) = (digits::<1>(parent.get(..2)?)?[0], parent.get(2..)?);
        let is_ours = version == VERSION && parent.len() == LENGTH;
        // Future versions of the header may append more fields after a dash.
        let is_later = version > VERSION
            && version < u8::MAX
            && (parent.len() == LENGTH || parent.get(LENGTH) == Some(&b'-'));
        let are_separated = [0, 33, 50].iter().all(|at| rest.get(*at) == Some(&b'-'));
        if !(is_ours || is_later) || !are_separated {
            return None;
        }
        let (trace, span) = (digits(rest.get(1..33)?)?, digits(rest.get(34..50)?)?);
        let [flags] = digits(rest.get(51..53)?)?;
        if trace == [0; 16] || span == [0; 8] {
            return None;
        }
        let state = headers.get("tracestate").and_then(|state| state.to_str().ok());
        let state = state.filter(|state| state.len() <= STATE_MAX).unwrap_or_default().to_owned();
        Some(Self { trace, span, is_sampled: flags & SAMPLED != 0, state })
    }
}

/// Decodes exactly `N` bytes from lowercase hex digits.
fn digits<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    if text.len() != 2 * N {
        return None;
    }
    for (byte, pair) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
        for digit in pair {
            let value = b"0123456789abcdef".iter().position(|known| known == digit)?;
            *byte = *byte << 4 | value as u8;
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn read(parent: &str) -> Option<Caller> {
        let mut headers = HeaderMap::new();
        headers.insert("traceparent", HeaderValue::from_str(parent).expect("header"));
        headers.insert("tracestate", HeaderValue::from_static("a=b"));
        Caller::of(&headers)
    }

    #[test]
    fn a_caller_is_read_from_its_header() {
        let caller = read("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
        let caller = caller.expect("a caller");
        assert_eq!(caller.trace[..2], [0x0a, 0xf7]);
        assert_eq!(caller.span, [0xb7, 0xad, 0x6b, 0x71, 0x69, 0x20, 0x33, 0x31]);
        assert!(caller.is_sampled);
        assert_eq!(caller.state, "a=b");
        let other = read("01-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00-more");
        assert!(!other.expect("a later version").is_sampled);
    }

    #[test]
    fn malformed_headers_are_ignored() {
        for text in [
            "",
            "00",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00_0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
