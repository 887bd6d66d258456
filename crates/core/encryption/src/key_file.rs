//! Reads files with one key per line.
//!
//! Blank lines, comments from `#` to the end of the line, CRLF and a byte order mark are accepted.

use std::str::FromStr;

use crate::keys::{Identity, KeyError, Problem, Recipient};

/// What `age-keygen` prints before the public key. People save that line as it is.
const PUBLIC_KEY_LABEL: &str = "Public key:";

/// The size limit of a key file, far above its real size.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads a key file with [`parse_recipients`] or [`parse_identities`]. The error names the file.
pub fn read_key_file<K>(path: &str, parse: fn(&str) -> Result<K, KeyError>) -> Result<K, String> {
    let bytes = platform::file::read(path, FILE_BYTES_MAX)
        .map_err(|error| format!("{path}: {}", base::go::error_text(&error)))?;
    // Invalid UTF-8 is replaced, so that UTF-16 and encrypted files get their own errors.
    parse(&String::from_utf8_lossy(&bytes)).map_err(|error| format!("{path}: {error}"))
}

/// Parses a file of public keys.
pub fn parse_recipients(text: &str) -> Result<Vec<Recipient>, KeyError> {
    parse(text, Problem::NoRecipient)
}

/// Parses a file of secret keys.
pub fn parse_identities(text: &str) -> Result<Vec<Identity>, KeyError> {
    parse(text, Problem::NoIdentity)
}

fn parse<K: FromStr<Err = KeyError>>(text: &str, if_empty: Problem) -> Result<Vec<K>, KeyError> {
    let mut keys = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let at_line = |problem| KeyError { line: Some(index + 1), problem };
        if line.contains('\0') {
            return Err(at_line(Problem::Utf16));
        }
        // Concatenated files have a byte order mark in the middle.
        let line = line.trim_start_matches('\u{feff}');
        let key = line.split('#').next().unwrap_or_default().trim();
        let key = key.strip_prefix(PUBLIC_KEY_LABEL).unwrap_or(key);
        if !key.is_empty() {
            keys.push(key.parse().map_err(|error: KeyError| at_line(error.problem))?);
        }
    }
    if keys.is_empty() { Err(if_empty.into()) } else { Ok(keys) }
}
