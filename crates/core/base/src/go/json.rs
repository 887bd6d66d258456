//! Writes JSON strings as Go's `encoding/json` does.

use std::fmt::Write as _;

/// Appends `text` as a JSON string. Like Go, it escapes the characters that are special in HTML,
/// and replaces each byte of invalid UTF-8 with U+FFFD.
pub fn json_string(out: &mut String, text: impl AsRef<[u8]>) {
    out.push('"');
    for chunk in text.as_ref().utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' => out.push_str("\\\""),
                '\\' => out.push_str("\\\\"),
                '\u{8}' => out.push_str("\\b"),
                '\u{c}' => out.push_str("\\f"),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                '\0'..='\u{1f}' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                    let _ = write!(out, "\\u{:04x}", u32::from(c));
                }
                _ => out.push(c),
            }
        }
        chunk.invalid().iter().for_each(|_| out.push_str("\\ufffd"));
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_strings_are_safe_in_html() {
        let mut out = String::new();
        json_string(&mut out, b"<a>&\"\x01\xff\n");
        assert_eq!(out, r#""\u003ca\u003e\u0026\"\u0001\ufffd\n""#);
    }
}
