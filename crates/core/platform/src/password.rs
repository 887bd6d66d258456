//! Reads a password file.
//!
//! *Invariants.* A password is set only from a file in which an editor shows exactly that password.
//! A login also tries the file's literal text, because a stored hash may have been made of it.

use std::io;

/// The size limit of a password file.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The password in a file.
#[derive(Clone, Default)]
pub struct Password {
    /// The text that an editor shows, without the white space around it.
    pub shown: String,
    /// The file's text with its invisible characters, if that is another password than `shown`.
    pub literal: Option<String>,
    /// Why the file may mean another password than `shown`.
    ambiguity: Option<&'static str>,
}

impl Password {
    /// Reads a file or a pipe.
    pub fn read(path: &str) -> io::Result<Self> {
        let parsed = Self::parse(&crate::file::read(path, FILE_BYTES_MAX)?);
        parsed.map_err(|cause| io::Error::other(format!("{cause}; save the file as UTF-8")))
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = crate::text::decode(bytes)?;
        let literal = std::str::from_utf8(bytes).ok().map(|it| it.trim_end_matches(['\r', '\n']));
        let shown = text.trim();
        let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
        let ambiguity = match (lines.next(), lines.next()) {
            _ if text.contains('\0') => {
                Some("the file has a null byte, as UTF-16 without a mark has")
            }
            (None, _) => Some("the file is empty"),
            (Some(_), Some(_)) => Some("the file has several lines"),
            (Some(line), None) if line != shown => Some("the password starts or ends with a space"),
            _ if shown.contains(is_invisible) => {
                Some("the password has an invisible character, such as a tab or a no-break space")
            }
            _ => None,
        };
        let literal = literal.filter(|it| *it != shown && !it.is_empty()).map(str::to_owned);
        Ok(match literal {
            // An empty password is no login, so only the literal one is left to try.
            Some(shown) if text.trim().is_empty() => Self { shown, literal: None, ambiguity },
            literal => Self { shown: shown.to_owned(), literal, ambiguity },
        })
    }

    /// The password to give to a user, or the reason why the file does not show it clearly.
    pub fn to_set(&self) -> Result<&str, String> {
        match self.ambiguity {
            Some(cause) => Err(format!("{cause}; put only the password there, on one line")),
            None => Ok(&self.shown),
        }
    }
}

/// Whether a character is shown as nothing, or looks like a space without being one.
fn is_invisible(found: char) -> bool {
    // Unicode's default ignorable code points, except for those that select the form of a glyph.
    let has_no_width = matches!(
        u32::from(found),
        0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180e | 0x200b..=0x200f
            | 0x202a..=0x202e | 0x2060..=0x206f | 0x3164 | 0xfeff | 0xffa0 | 0xfff0..=0xfff8
            | 0x1bca0..=0x1bca3 | 0x1d173..=0x1d17a | 0xe0000..=0xe00ff
    );
    has_no_width || found.is_control() || found.is_whitespace() && found != ' '
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_file_sets_the_shown_password() {
        for text in ["a é", "a é\n", "a é\r\n", "a é\r", "\r\na é\r\n\r\n", "a é\n \t\n"] {
            let marked = format!("\u{feff}{text}");
            let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
            let forms: [Vec<u8>; 4] = [
                text.into(),
                marked.clone().into(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ];
            for bytes in forms {
                assert_eq!(Password::parse(&bytes).unwrap().to_set(), Ok("a é"), "{bytes:x?}");
            }
        }
    }

    #[test]
    fn an_ambiguous_file_sets_nothing_but_still_logs_in() {
        for (literal, cause) in [
            ("a ", "ends with a space"),
            (" a", "starts or ends"),
            ("a\nb", "several lines"),
            ("a\u{a0}b", "invisible"),
            ("a\u{200b}", "invisible"),
            ("\u{2066}a\u{2069}", "invisible"),
            ("a\u{3164}", "invisible"),
            ("a\0b\0", "UTF-16"),
            ("  ", "empty"),
            ("\u{feff}", "empty"),
        ] {
            let password = Password::parse(format!("{literal}\r\n").as_bytes()).unwrap();
            assert!(password.to_set().unwrap_err().contains(cause), "{literal:?}");
            assert_eq!(password.literal.unwrap_or(password.shown), literal);
        }
    }

    #[test]
    fn an_ordinary_file_has_one_password() {
        assert_eq!(Password::parse(b"a b\r\n").unwrap().literal, None);
        assert_eq!(Password::parse(b"\n").unwrap().shown, "");
        assert!(Password::parse(b"caf\xe9\n").is_err());
    }
}

#[cfg(test)]
mod fuzz {
    use fuzz_decoders::{Verdict, fuzz, mutate};

    use super::*;

    #[test]
    fn a_file_sets_no_password_or_one_that_can_be_typed() {
        let marked = "\u{feff}a é 1\r\n\r\n";
        let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        fuzz("password files", |u| {
            let mut bytes = u.choose(&[b"a b\n", marked.as_bytes(), &utf16])?.to_vec();
            mutate(u, &mut bytes)?;
            let Ok(password) = Password::parse(&bytes) else { return Ok(Verdict::Refused) };
            // A stored hash may have been made of the literal text.
            let literal = str::from_utf8(&bytes).unwrap_or("").trim_end_matches(['\r', '\n']);
            let tried = [Some(&*password.shown), password.literal.as_deref()];
            assert!(literal.is_empty() || tried.contains(&Some(literal)), "{bytes:x?}");
            let set = password.to_set();
            if let Ok(set) = set {
                assert_eq!(Password::parse(set.as_bytes()).unwrap().to_set(), Ok(set));
                assert!(!set.is_empty() && !set.contains(char::is_control), "{bytes:x?}");
            }
            Ok(Verdict::of(&set))
        });
    }
}
