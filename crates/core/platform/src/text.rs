//! Decodes a text file from the encodings that editors and Windows tools save, and escapes text
//! for a terminal.

use std::fmt::Write as _;

/// Decodes UTF-8, or UTF-16 if `bytes` start with its byte order mark. The mark is removed.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => from_utf8(rest),
        bytes => from_utf8(bytes),
    }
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

fn from_utf8(bytes: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(bytes);
    text.map(str::to_owned)
        .map_err(|error| format!("invalid UTF-8 at byte {}", error.valid_up_to()))
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks();
    if !rest.is_empty() {
        return Err("incomplete UTF-16 character".to_owned());
    }
    let units: Vec<u16> = units.iter().copied().map(unit).collect();
    String::from_utf16(&units).map_err(|_| "invalid UTF-16".to_owned())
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
