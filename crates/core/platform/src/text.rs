//! Decodes a text file from the encodings that editors and Windows tools save, and escapes text
//! for a terminal.

use std::fmt::Write as _;

use encoding_rs::UTF_8;

/// Decodes UTF-8, or UTF-16 if `bytes` start with its byte order mark. The mark is removed.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let before = text.chars().take_while(|found| *found != char::REPLACEMENT_CHARACTER);
        let line = before.filter(|found| *found == '\n').count() + 1;
        return Err(format!("invalid {} in line {line}", encoding.name()));
    }
    Ok(text.into_owned())
}

/// Whether `bytes` end with a line feed, in the encoding that [`decode`] takes them to have.
pub fn ends_line(bytes: &[u8]) -> bool {
    // The first condition only saves time.
    matches!(bytes, [.., b'\n'] | [.., b'\n', 0]) && UTF_8.decode(bytes).0.ends_with('\n')
}

/// Escapes everything in `bytes` that could control a terminal or change the direction of text.
/// Tabs and line breaks stay. Valid JSON stays valid, and keeps its meaning.
pub fn for_terminal(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut letters = chunk.valid().chars().peekable();
        while let Some(letter) = letters.next() {
            let _ = match u32::from(letter) {
                0x09 | 0x0a => text.write_char(letter),
                0x0d if letters.peek() == Some(&'\n') => text.write_char(letter),
                code @ ..0x20 => write!(text, "\\x{code:02x}"),
                code @ (0x7f..=0x9f
                | 0x61c
                | 0x200e
                | 0x200f
                | 0x202a..=0x202e
                | 0x2066..=0x2069) => {
                    write!(text, "\\u{code:04x}")
                }
                _ => text.write_char(letter),
            };
        }
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_text_and_line_breaks_but_no_control() {
        let text = "é 日本 שלום 👩\u{200d}💻 \\x\t\r\n\n";
        assert_eq!(for_terminal(text.as_bytes()), text);
        assert_eq!(for_terminal(b"\x1b[2J\rb\x9b\xc2"), r"\x1b[2J\x0db\x9b\xc2");
        let marks = "\u{7f}\u{9b}\u{200f}\u{202e}\u{2066}";
        assert_eq!(for_terminal(marks.as_bytes()), r"\u007f\u009b\u200f\u202e\u2066");
    }
}
