//! Writes and reads the header, which holds the file key encrypted to each recipient.
//!
//! ```text
//! age-encryption.org/v1
//! -> X25519 EPHEMERAL-PUBLIC-KEY        one stanza per recipient
//! ENCRYPTED-FILE-KEY
//! --- HMAC
//! ```

use std::io::{self, BufRead, Read};

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{hkdf, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;

use crate::DecryptError;
use crate::keys::{Identity, KeyBytes, Recipient};

/// The random key of one file, from which its other keys are derived.
pub(crate) type FileKey = [u8; 16];

/// The maximum number of recipients of a file.
pub(crate) const RECIPIENTS_MAX: usize = 1024;

/// The maximum length of a header. A stanza for X25519 has 98 bytes.
pub(crate) const HEADER_BYTES_MAX: usize = 128 * RECIPIENTS_MAX;

const VERSION_LINE: &str = "age-encryption.org/v1\n";
const X25519_LABEL: &[u8] = b"age-encryption.org/v1/X25519";

/// The length of each line of a stanza's body except the last, which is shorter.
const BODY_COLUMNS: usize = 64;

/// The file key, encrypted to one X25519 recipient.
struct Stanza {
    ephemeral: KeyBytes,
    sealed_key: [u8; 32],
}

/// Returns the header for `recipients`.
pub(crate) fn write(recipients: &[Recipient], file_key: &FileKey) -> Vec<u8> {
    let mut text = VERSION_LINE.to_owned();
    for recipient in recipients {
        let ephemeral = Identity::generate();
        let public = ephemeral.recipient().0;
        let shared = ephemeral.agree(&recipient.0).expect("a recipient is not of low order");
        let mut sealed_key = file_key.to_vec();
        wrapping_key(&shared, &public, recipient)
            .seal_in_place_append_tag(zero_nonce(), Aad::empty(), &mut sealed_key)
            .expect("a key is short enough to encrypt");
        text += &format!("-> X25519 {}\n{}\n", BASE64.encode(public), BASE64.encode(sealed_key));
    }
    finish(text, file_key)
}

/// Appends the line with the HMAC.
pub(crate) fn finish(mut text: String, file_key: &FileKey) -> Vec<u8> {
    text += "---";
    let mac = hmac::sign(&mac_key(file_key), text.as_bytes());
    format!("{text} {}\n", BASE64.encode(mac)).into_bytes()
}

/// Reads and authenticates a header, and returns the file key.
pub(crate) fn read(identities: &[Identity], source: &mut impl BufRead) -> io::Result<FileKey> {
    let mut text = Vec::new();
    source.take(VERSION_LINE.len() as u64).read_to_end(&mut text)?;
    if !VERSION_LINE.as_bytes().starts_with(&text) {
        return Err(DecryptError::NotAge.into());
    }
    let mut stanzas = Vec::new();
    let (mac, signed_len) = loop {
        let start = text.len();
        let line = read_line(source, &mut text)?;
        if let Some(mac) = line.strip_prefix("--- ") {
            break (decode::<32>(mac)?, start + "---".len());
        }
        let arguments = line.strip_prefix("-> ").ok_or(DecryptError::DamagedHeader)?;
        let body = read_body(source, &mut text)?;
        stanzas.extend(parse_stanza(arguments, &body)?);
    };
    let file_key = find_file_key(identities, &stanzas)?;
    hmac::verify(&mac_key(&file_key), &text[..signed_len], &mac)
        .map_err(|_| DecryptError::DamagedHeader)?;
    Ok(file_key)
}

/// Appends the next line to `text`, and returns it without the line feed.
fn read_line(source: &mut impl BufRead, text: &mut Vec<u8>) -> io::Result<String> {
    let start = text.len();
    source.take((HEADER_BYTES_MAX - start) as u64).read_until(b'\n', text)?;
    match text[start..].strip_suffix(b"\n") {
        Some(line) if line.iter().all(|byte| (b' '..=b'~').contains(byte)) => {
            Ok(String::from_utf8_lossy(line).into_owned())
        }
        None if text.len() < HEADER_BYTES_MAX => Err(DecryptError::Truncated.into()),
        _ => Err(DecryptError::DamagedHeader.into()),
    }
}

/// Reads the lines of a stanza's body, and returns them joined.
fn read_body(source: &mut impl BufRead, text: &mut Vec<u8>) -> io::Result<String> {
    let mut body = String::new();
    loop {
        let line = read_line(source, text)?;
        body += &line;
        match line.len() {
            ..BODY_COLUMNS => return Ok(body),
            BODY_COLUMNS => {}
            _ => return Err(DecryptError::DamagedHeader.into()),
        }
    }
}

/// Returns `None` for a well-formed stanza of another type.
fn parse_stanza(arguments: &str, body: &str) -> Result<Option<Stanza>, DecryptError> {
    match arguments.split(' ').collect::<Vec<_>>()[..] {
        ["X25519", ephemeral] => {
            Ok(Some(Stanza { ephemeral: decode(ephemeral)?, sealed_key: decode(body)? }))
        }
        ["X25519", ..] => Err(DecryptError::DamagedHeader),
        ref other if !other.contains(&"") && BASE64.decode(body).is_ok() => Ok(None),
        _ => Err(DecryptError::DamagedHeader),
    }
}

fn find_file_key(identities: &[Identity], stanzas: &[Stanza]) -> Result<FileKey, DecryptError> {
    for identity in identities {
        for Stanza { ephemeral, sealed_key } in stanzas {
            let shared = identity.agree(ephemeral).ok_or(DecryptError::DamagedHeader)?;
            let key = wrapping_key(&shared, ephemeral, &identity.recipient());
            let mut file_key = FileKey::default();
            let (sealed, tag) = sealed_key.split_at(file_key.len());
            let opened =
                key.open_separate_gather(zero_nonce(), Aad::empty(), sealed, tag, &mut file_key);
            if opened.is_ok() {
                return Ok(file_key);
            }
        }
    }
    Err(DecryptError::NoMatchingIdentity)
}

fn decode<const N: usize>(text: &str) -> Result<[u8; N], DecryptError> {
    let bytes = BASE64.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or(DecryptError::DamagedHeader)
}

fn wrapping_key(shared: &KeyBytes, ephemeral: &KeyBytes, recipient: &Recipient) -> LessSafeKey {
    cipher(shared, &[*ephemeral, recipient.0].concat(), X25519_LABEL)
}

/// A wrapping key encrypts only one message, so its nonce is constant.
fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn mac_key(file_key: &FileKey) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &derive(file_key, &[], b"header"))
}

/// Derives a key for ChaCha20-Poly1305.
pub(crate) fn cipher(secret: &[u8], salt: &[u8], label: &[u8]) -> LessSafeKey {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &derive(secret, salt, label));
    LessSafeKey::new(key.expect("the cipher takes a key of 32 bytes"))
}

fn derive(secret: &[u8], salt: &[u8], label: &[u8]) -> KeyBytes {
    let mut key = KeyBytes::default();
    hkdf::Salt::new(hkdf::HKDF_SHA256, salt)
        .extract(secret)
        .expand(&[label], hkdf::HKDF_SHA256)
        .and_then(|output| output.fill(&mut key))
        .expect("HKDF-SHA-256 yields 32 bytes");
    key
}
