//! Formats stored bytes so that they cannot control a terminal or be mistaken for other bytes.
//!
//! *Invariants.* [`word`] gives different results for different bytes. A result that starts with a
//! double quote is a Go string literal, which `--quoted` reads back.

use std::fmt::Write as _;

use base::go;
pub(super) use diagnosis::text::size;

/// Formats a key: as it is if that is unambiguous, and otherwise in quotes.
pub fn word(bytes: &[u8]) -> String {
    let is_word = |text: &&str| !text.is_empty() && !text.starts_with('"') && !text.contains(' ');
    plain(bytes).filter(is_word).map_or_else(|| quote(bytes), str::to_owned)
}

/// Formats a piece of text for a message, in quotes only if it has characters that need escapes.
pub(crate) fn line(bytes: &[u8]) -> String {
    plain(bytes).map_or_else(|| quote(bytes), str::to_owned)
}

/// Formats bytes for `--hex`.
pub(crate) fn hex(bytes: &[u8]) -> String {
    let escapes: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    format!("\"{escapes}\"")
}

/// Returns `bytes` as text if they consist of visible characters and spaces.
pub(super) fn plain(bytes: &[u8]) -> Option<&str> {
    let is_visible = |c: char| match c.is_ascii() {
        true => !c.is_ascii_control(),
        false => !is_blank(c) && !go::quote_rune(c).contains('\\'),
    };
    std::str::from_utf8(bytes).ok().filter(|text| text.chars().all(is_visible))
}

/// Formats bytes as a Go string literal in which every invisible character is escaped.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut text = String::new();
    for c in go::quote(bytes).chars() {
        let _ = match u32::from(c) {
            _ if !is_blank(c) => text.write_char(c),
            code @ ..0x1_0000 => write!(text, "\\u{code:04x}"),
            code => write!(text, "\\U{code:08x}"),
        };
    }
    text
}

/// Whether `c` has no visible shape, although Go counts it as printable: fillers, variation
/// selectors and the blank Braille pattern.
fn is_blank(c: char) -> bool {
    matches!(
        u32::from(c),
        0x34f | 0x115f | 0x1160 | 0x17b4 | 0x17b5 | 0x180b..=0x180f | 0x2800 | 0x3164
            | 0xfe00..=0xfe0f | 0xffa0 | 0xe_0100..=0xe_01ef
    )
}

/// A number with its noun, such as `1 key` or `2 keys`.
pub(crate) fn count(number: i64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_keys_stay_as_they_are() {
        for key in ["/registry/pods/a-1", "é/日本", r"C:\x41", "a\"b"] {
            assert_eq!(word(key.as_bytes()), key);
        }
    }

    #[test]
    fn odd_keys_are_quoted_and_can_be_read_back() {
        for (key, shown) in [
            (&b""[..], r#""""#),
            (b"a ", r#""a ""#),
            (b"\"a\"", r#""\"a\"""#),
            (b"\x1b[2J\r\\\xff", r#""\x1b[2J\r\\\xff""#),
            ("\u{9b}\u{202e}\u{200b}\u{a0}".as_bytes(), r#""\u009b\u202e\u200b\u00a0""#),
            ("a\u{3164}\u{fe0f}\u{e0100}".as_bytes(), r#""a\u3164\ufe0f\U000e0100""#),
        ] {
            assert_eq!(word(key), shown);
            assert_eq!(go::scan_quoted(shown.as_bytes()), Ok((key.to_vec(), shown.len())));
        }
    }
}
