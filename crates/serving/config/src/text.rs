//! Decodes a configuration file from any encoding that editors commonly save, and finds the
//! characters in it that only look like spaces.
//!
//! ```text
//!  bytes ─► UTF-8 or UTF-16, by the byte-order mark ─► Unix line ends ─► YAML
//! ```
//!
//! *Invariants.* The decoded text has no control characters except tabs and line ends. UTF-16
//! without a byte-order mark is therefore rejected instead of being misread.
//!
//! *Contract.* The characters and line ends that `go.yaml.in/yaml/v2` accepts.

const NO_BREAK_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];

/// Decodes `bytes` and converts all line ends to a line feed. Errors use the wording of Go's YAML
/// parser.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = platform::text::decode(bytes)?;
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

/// Names a no-break space in `text`, which YAML takes for a letter. Comments are not searched.
pub(crate) fn no_break_space(text: &str) -> Option<String> {
    code_lines(text).find_map(|(number, code)| {
        let found = u32::from(code.chars().find(|it| NO_BREAK_SPACES.contains(it))?);
        Some(format!("line {number} has a no-break space (U+{found:04X}); use an ordinary space"))
    })
}

/// A suffix for an error in the YAML `text` that names a character which only looks like a space,
/// or an empty string. `syntax_line` is the line of a syntax error, which a tab may have caused.
pub fn yaml_hint(text: &str, syntax_line: Option<usize>) -> String {
    let tab = || {
        let failed = syntax_line?;
        let (number, _) = code_lines(text).find(|(number, code)| {
            let indentation = &code[..code.len() - code.trim_start().len()];
            (if *number == failed { code } else { indentation }).contains('\t')
        })?;
        Some(format!("line {number} has a tab; use spaces"))
    };
    let found: Vec<_> = [tab(), no_break_space(text)].into_iter().flatten().collect();
    if found.is_empty() { String::new() } else { format!(" ({})", found.join("; ")) }
}

/// The lines of the first document with their numbers, up to the start of a comment.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(super::file::first_document(text).lines());
    let lines = lines.filter(|(_, line)| !line.trim_matches([' ', '\t']).is_empty());
    lines.map(|(number, line)| (number, line.split('#').next().unwrap_or_default()))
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
            (&b"\na: \xe9\n"[..], "invalid UTF-8 in line 2"),
            (b"\xff\xfea", "invalid UTF-16LE in line 1"),
            (b"\xff\xfe\x00\xdc", "invalid UTF-16LE in line 1"),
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
