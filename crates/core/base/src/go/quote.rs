//! Writes and parses Go string literals.
//!
//! *Invariants.* `scan_quoted(quote(b))` returns `b` for every byte string `b`.
//!
//! *Contract.* `strconv.Quote`, `fmt` (`%q`) and `text/scanner`.

use std::fmt::{Display, Write as _};

use unicode_properties::GeneralCategoryGroup::{Other, Separator};
use unicode_properties::UnicodeGeneralCategory as _;

/// Formats a list like Go's `%q`: `["one" "two"]`. The result matches Go only for printable text.
pub fn quoted_list<T: Display>(list: &[T]) -> String {
    let words: Vec<_> = list.iter().map(|word| format!("{:?}", word.to_string())).collect();
    format!("[{}]", words.join(" "))
}

/// Quotes a byte string like Go's `%q`.
pub fn quote(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() + 2);
    out.push('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            quote_char(&mut out, c, '"');
        }
        for byte in chunk.invalid() {
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out.push('"');
    out
}

/// Quotes one character like Go's `%q`, in single quotes.
pub fn quote_rune(c: char) -> String {
    let mut out = String::from("'");
    quote_char(&mut out, c, '\'');
    out.push('\'');
    out
}

fn quote_char(out: &mut String, c: char, delimiter: char) {
    match c {
        '\u{7}' => out.push_str("\\a"),
        '\u{8}' => out.push_str("\\b"),
        '\u{c}' => out.push_str("\\f"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        '\u{b}' => out.push_str("\\v"),
        '\\' => out.push_str("\\\\"),
        _ if c == delimiter => {
            out.push('\\');
            out.push(c);
        }
        '"' | '\'' => out.push(c),
        _ if is_print(c) => out.push(c),
        _ => {
            let code = u32::from(c);
            let _ = match code {
                0..0x80 => write!(out, "\\x{code:02x}"),
                0x80..0x1_0000 => write!(out, "\\u{code:04x}"),
                _ => write!(out, "\\U{code:08x}"),
            };
        }
    }
}

/// Returns whether Go prints `c` without escaping it.
fn is_print(c: char) -> bool {
    // The table is slow, so ASCII does without it.
    matches!(c, ' '..='~')
        || !c.is_ascii() && !matches!(c.general_category_group(), Separator | Other)
}

/// Parses the Go string literal at the start of `text`, either `"..."` or a raw literal in
/// backquotes. Returns its value and its length in bytes, or Go's error text.
pub fn scan_quoted(text: &[u8]) -> Result<(Vec<u8>, usize), &'static str> {
    match text.first() {
        Some(b'`') => {
            let end = text[1..].iter().position(|b| *b == b'`').ok_or("unexpected EOF")?;
            Ok((text[1..=end].iter().copied().filter(|b| *b != b'\r').collect(), end + 2))
        }
        Some(b'"') => scan_double_quoted(text),
        Some(_) => Err("expected quoted string"),
        None => Err("unexpected EOF"),
    }
}

fn scan_double_quoted(text: &[u8]) -> Result<(Vec<u8>, usize), &'static str> {
    const SYNTAX: &str = "invalid syntax";
    let mut value = Vec::new();
    let mut at = 1;
    loop {
        let byte = *text.get(at).ok_or("unexpected EOF")?;
        at += 1;
        match byte {
            b'"' => return Ok((value, at)),
            b'\n' => return Err(SYNTAX),
            b'\\' => {
                let escape = *text.get(at).ok_or("unexpected EOF")?;
                at += 1;
                match escape {
                    b'a' => value.push(7),
                    b'b' => value.push(8),
                    b'f' => value.push(12),
                    b'n' => value.push(b'\n'),
                    b'r' => value.push(b'\r'),
                    b't' => value.push(b'\t'),
                    b'v' => value.push(11),
                    b'\\' | b'"' => value.push(escape),
                    b'0'..=b'7' => {
                        let code = digits(text, at - 1, 3, 8).ok_or(SYNTAX)?;
                        value.push(u8::try_from(code).map_err(|_| SYNTAX)?);
                        at += 2;
                    }
                    b'x' => {
                        let code = digits(text, at, 2, 16).ok_or(SYNTAX)?;
                        value.push(u8::try_from(code).map_err(|_| SYNTAX)?);
                        at += 2;
                    }
                    b'u' | b'U' => {
                        let length = if escape == b'u' { 4 } else { 8 };
                        let code = digits(text, at, length, 16).ok_or(SYNTAX)?;
                        let c = char::from_u32(code).ok_or(SYNTAX)?;
                        value.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                        at += length;
                    }
                    _ => return Err(SYNTAX),
                }
            }
            _ => value.push(byte),
        }
    }
}

fn digits(text: &[u8], at: usize, length: usize, radix: u32) -> Option<u32> {
    let text = text.get(at..at + length)?;
    if !text.iter().all(|b| char::from(*b).is_digit(radix)) {
        return None;
    }
    u32::from_str_radix(std::str::from_utf8(text).ok()?, radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_as_go() {
        for (bytes, text) in [
            (&b"foo"[..], r#""foo""#),
            (b"a\"b\\c\n\t\x00\x7f", r#""a\"b\\c\n\t\x00\x7f""#),
            ("a\u{e9}'\u{a0}\u{301}\u{10ffff}".as_bytes(), "\"aé'\\u00a0\u{301}\\U0010ffff\""),
            (b"\xff\xc3x", r#""\xff\xc3x""#),
        ] {
            assert_eq!(quote(bytes), text);
            assert_eq!(scan_quoted(text.as_bytes()), Ok((bytes.to_vec(), text.len())));
        }
        assert_eq!(quote_rune('\''), r"'\''");
    }

    #[test]
    fn unquotes_as_go() {
        assert_eq!(scan_quoted(br#""a\101\x42\u00e9" rest"#), Ok(("aAB\u{e9}".into(), 17)));
        assert_eq!(scan_quoted(b"`a\"\\` x"), Ok((b"a\"\\".to_vec(), 5)));
        for (text, error) in [
            (&b"\"a\\z\""[..], "invalid syntax"),
            (b"\"a", "unexpected EOF"),
            (b"abc", "expected quoted string"),
            (b"\"\\400\"", "invalid syntax"),
            (b"\"\\xg0\"", "invalid syntax"),
        ] {
            assert_eq!(scan_quoted(text), Err(error));
        }
    }

    #[test]
    fn lists_have_quotes_and_no_commas() {
        assert_eq!(quoted_list(&["one", "a \"b\""]), r#"["one" "a \"b\""]"#);
        assert_eq!(quoted_list::<String>(&[]), "[]");
    }
}
