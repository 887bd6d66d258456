//! Decodes a configuration file from any encoding that editors commonly save.
//!
//! ```text
//!  bytes ─► UTF-8 or UTF-16, by the byte-order mark ─► Unix line ends ─► YAML
//! ```
//!
//! *Invariants.* The decoded text has no control characters except tabs and line ends. UTF-16
//! without a byte-order mark is therefore rejected instead of being misread.
//!
//! *Contract.* The characters and line ends that `go.yaml.in/yaml/v2` accepts.

/// Decodes `bytes` and converts all line ends to a line feed. Errors use the wording of Go's YAML
/// parser.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] => from_utf8(rest)?,
        bytes => from_utf8(bytes)?,
    };
    if let Some((at, found)) = text.char_indices().find(|(_, found)| !is_allowed(*found)) {
        let line = text[..at].matches('\n').count() + 1;
        let hint = match found {
            '\0' => ": UTF-16 needs a byte-order mark",
            _ => "",
        };
        return Err(format!(
            "control characters are not allowed (U+{:04X} in line {line}{hint})",
            u32::from(found)
        ));
    }
    // YAML 1.1 also treats a lone CR (classic Mac OS) and NEL (mainframes) as line ends.
    Ok(text.replace("\r\n", "\n").replace(['\r', '\u{85}'], "\n"))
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

const fn is_allowed(found: char) -> bool {
    let is_control = matches!(found, '\0'..' ' | '\u{7f}'..'\u{a0}' | '\u{fffe}' | '\u{ffff}');
    !is_control || matches!(found, '\t' | '\n' | '\r' | '\u{85}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_text_is_the_same() {
        const TEXT: &str = "# é \u{1f600}\nname: a\n";
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
        };
        for end in ["\n", "\r\n", "\r", "\u{85}"] {
            let text = TEXT.replace('\n', end);
            let marked = format!("\u{feff}{text}").into_bytes();
            for saved in [
                text.clone().into_bytes(),
                marked,
                utf16(&text, u16::to_le_bytes),
                utf16(&text, u16::to_be_bytes),
            ] {
                assert_eq!(decode(&saved).as_deref(), Ok(TEXT), "{end:?} {saved:x?}");
            }
        }
    }

    #[test]
    fn invalid_text_is_rejected() {
        for (bytes, expected) in [
            (&b"a: \xe9"[..], "invalid UTF-8 at byte 3"),
            (b"\xff\xfea", "incomplete UTF-16 character"),
            (b"\xff\xfe\x00\xdc", "invalid UTF-16"),
            (b"a\n\x01", "control characters are not allowed (U+0001 in line 2)"),
            (
                b"#\0 \0",
                "control characters are not allowed (U+0000 in line 1: UTF-16 needs a byte-order \
                 mark)",
            ),
        ] {
            assert_eq!(decode(bytes), Err(expected.to_owned()), "{bytes:x?}");
        }
    }
}
