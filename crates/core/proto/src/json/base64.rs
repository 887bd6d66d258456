//! Base64 for `bytes` fields. Output uses the standard alphabet with padding, and input may use any
//! form that Go's `protojson` accepts.

use base64::engine::DecodePaddingMode::{RequireCanonical, RequireNone};
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::prelude::BASE64_STANDARD;
use base64::{Engine as _, alphabet};

/// Appends the base64 encoding of `bytes`.
pub fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    BASE64_STANDARD.encode_slice(bytes, &mut out[start..]).expect("the buffer is large enough");
}

/// Decodes standard or URL-safe base64, ignoring line breaks. As in Go, the text must be padded if
/// its length is a multiple of four, and unpadded otherwise.
pub fn read(text: &str) -> Option<Vec<u8>> {
    let is_url_safe = text.contains(['-', '_']);
    let alphabet = if is_url_safe { &alphabet::URL_SAFE } else { &alphabet::STANDARD };
    let padding = if text.len().is_multiple_of(4) { RequireCanonical } else { RequireNone };
    let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    let decoder = GeneralPurpose::new(alphabet, config.with_decode_padding_mode(padding));
    let mut symbols = text.as_bytes().to_vec();
    symbols.retain(|byte| !matches!(byte, b'\r' | b'\n'));
    decoder.decode(symbols).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_forms_that_go_accepts_are_decoded() {
        for (text, bytes) in [
            ("", Some(&b""[..])),
            ("YQ==", Some(b"a")),
            ("YQ", Some(b"a")),
            ("YWI=", Some(b"ab")),
            ("YWI", Some(b"ab")),
            ("YWJj", Some(b"abc")),
            ("YW\nJj", Some(b"abc")),
            ("++//", Some(&[0xfb, 0xef, 0xff])),
            ("--__", Some(&[0xfb, 0xef, 0xff])),
            ("-_", Some(&[0xfb])),
            // Unused trailing bits are ignored.
            ("YR==", Some(b"a")),
            ("YQ=", None),
            ("YQ=\n", None),
            ("Y", None),
            ("Y===", None),
            ("====", None),
            ("YQ==YQ==", None),
            ("YWI=\n", None),
            ("+-__", None),
            ("YQ=a", None),
            ("Y Q=", None),
            ("YQ\u{e4}", None),
        ] {
            assert_eq!(read(text).as_deref(), bytes, "{text:?}");
        }
    }

    #[test]
    fn encoding_and_decoding_round_trip() {
        for length in 0..70_u8 {
            let mix = |number: u8| number.wrapping_mul(37) ^ length;
            let bytes: Vec<u8> = (0..length).map(mix).collect();
            let mut text = Vec::new();
            put(&mut text, &bytes);
            let text = String::from_utf8(text).expect("ASCII");
            assert_eq!(read(&text), Some(bytes.clone()));
            assert_eq!(read(text.trim_end_matches('=')), Some(bytes));
        }
    }
}
