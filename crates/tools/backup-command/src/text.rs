//! Prints text from a backup on one line, so that it cannot control a terminal.

use std::fmt::Write as _;

/// Converts bytes to one line of text. Backslashes, control characters, characters that reorder
/// text, and bytes that are not UTF-8 are escaped.
pub(crate) fn printable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            let moves_text = matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            if !(letter.is_control() || moves_text || letter == '\\') {
                text.push(letter);
            } else if letter.is_ascii() {
                text.extend((letter as u8).escape_ascii().map(char::from));
            } else {
                text.extend(letter.escape_unicode());
            }
        }
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_and_everything_that_controls_a_terminal_is_escaped() {
        assert_eq!(printable("/a \"é\" 日本".as_bytes()), "/a \"é\" 日本");
        assert_eq!(printable(b"\x1b[2J\r\n\\\xff"), r"\x1b[2J\r\n\\\xff");
        assert_eq!(printable("\u{9b}\u{202e}".as_bytes()), r"\u{9b}\u{202e}");
    }
}
