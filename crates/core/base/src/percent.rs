//! Decodes the percent-encoding of URLs, forms and gRPC status messages.

use percent_encoding::{percent_decode, percent_decode_str};

/// Replaces each `%XX` with its byte. A `%` that does not begin a valid escape is left unchanged.
pub fn decode(text: &[u8]) -> Vec<u8> {
    percent_decode(text).collect()
}

/// Decodes `text`. Returns `None` if an escape is invalid or the result is not UTF-8.
pub fn decode_valid(text: &str) -> Option<String> {
    if invalid_escape(text.as_bytes()).is_some() {
        return None;
    }
    percent_decode_str(text).decode_utf8().ok().map(Into::into)
}

/// Returns the first `%` that is not followed by two hex digits, with up to two bytes after it.
/// Go quotes the same bytes in its `invalid URL escape` error.
pub fn invalid_escape(text: &[u8]) -> Option<&[u8]> {
    let starts = (0..text.len()).filter(|at| text[*at] == b'%');
    let mut escapes = starts.map(|at| &text[at..text.len().min(at + 3)]);
    escapes.find(|escape| escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_escape_is_a_percent_sign_and_two_hex_digits() {
        assert_eq!(decode(b"a%20%C3%a4%2b"), "a \u{e4}+".as_bytes());
        assert_eq!(decode_valid("a%20%C3%a4%2b").as_deref(), Some("a \u{e4}+"));
        for text in ["%+f", "%", "%2", "%zz", "%-1", "% 1"] {
            assert_eq!(decode(text.as_bytes()), text.as_bytes());
            assert_eq!(invalid_escape(text.as_bytes()), Some(text.as_bytes()));
            assert_eq!(decode_valid(text), None);
        }
        assert_eq!(decode_valid("%ff"), None);
        assert_eq!(invalid_escape(b"a%20%zzz"), Some(&b"%zz"[..]));
        assert_eq!(invalid_escape(b"%41"), None);
    }
}
