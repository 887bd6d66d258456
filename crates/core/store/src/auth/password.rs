//! Password hashing with bcrypt, in the format that Go's bcrypt library reads.

use base::LogIndex;
use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use sha1::{Digest as _, Sha1};

/// The lowest bcrypt cost.
pub const COST_MIN: u32 = 4;
/// The highest bcrypt cost. The work of hashing is proportional to 2^cost.
pub const COST_MAX: u32 = 31;
/// The bcrypt cost that is used when the configured cost is out of range.
pub const COST_DEFAULT: u32 = 10;

/// The most password bytes that bcrypt uses. Go refuses to hash a longer password.
pub const BYTES_MAX: usize = 72;

const SALT_BYTES: usize = 16;

/// A base64 engine that accepts the same input as Go's decoder.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical),
);

/// Hashes a password. Returns `None` if the password is too long or the cost is invalid.
pub fn hash(password: &str, cost: u32, salt: [u8; SALT_BYTES]) -> Option<Bytes> {
    if password.len() > BYTES_MAX {
        return None;
    }
    let parts = bcrypt::hash_with_salt(password, cost, salt).ok()?;
    Some(parts.format_for_version(bcrypt::Version::TwoA).into_bytes().into())
}

/// Whether a password matches a stored hash. Bytes beyond bcrypt's limit are ignored.
pub fn verify(password: &str, stored: &[u8]) -> bool {
    let Ok(stored) = std::str::from_utf8(stored) else { return false };
    bcrypt::verify(password, stored).unwrap_or(false)
}

/// Whether bcrypt takes a password for the empty one. It repeats the password and a zero byte.
pub fn is_empty(password: &str) -> bool {
    password.bytes().take(BYTES_MAX).all(|byte| byte == 0)
}

/// Encodes a password hash as base64, the form used in log entries.
pub fn encode(hashed: &[u8]) -> String {
    BASE64.encode(hashed)
}

/// Decodes a password hash from a log entry. Line breaks are skipped, as in Go.
pub(super) fn decode(text: &str) -> Option<Bytes> {
    let text: Vec<u8> = text.bytes().filter(|byte| !b"\r\n".contains(byte)).collect();
    BASE64.decode(text).ok().map(Bytes::from)
}

/// Hashes a clear-text password that etcd before 3.5 wrote to the log. Each etcd member picked a
/// random salt; here the salt is derived from the entry, so that applying is deterministic.
pub(super) fn hash_old(password: &str, user: &str, index: LogIndex) -> Option<Bytes> {
    let digest = Sha1::new().chain_update(index.0.to_be_bytes()).chain_update(user).finalize();
    let salt = digest[..SALT_BYTES].try_into().ok()?;
    hash(password, COST_DEFAULT, salt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_gos() {
        let hashed = hash("secret", COST_MIN, *b"0123456789abcdef").unwrap();
        assert!(hashed.starts_with(b"$2a$04$") && hashed.len() == 60, "{hashed:?}");
        assert!(verify("secret", &hashed) && !verify("Secret", &hashed));
        assert!(!verify("", b"") && !verify("secret", b"nonsense"));
        assert!(verify("", &hash("", COST_MIN, [0; 16]).unwrap()), "an empty one is one");
        assert_eq!(hash(&"x".repeat(BYTES_MAX + 1), COST_MIN, [0; 16]), None);
    }

    #[test]
    fn hashes_are_decoded_like_go_base64() {
        assert_eq!(decode(&encode(b"$2a$")), Some("$2a$".into()));
        assert_eq!(decode("JDJh\r\nJA=="), Some("$2a$".into()));
        assert_eq!(decode(""), Some(Bytes::new()));
        assert_eq!((decode("JDJhJA"), decode("!")), (None, None));
    }

    #[test]
    fn clear_text_passwords_hash_deterministically() {
        let hashed = hash_old("secret", "u", LogIndex(7)).unwrap();
        assert_eq!(hashed, hash_old("secret", "u", LogIndex(7)).unwrap());
        assert!(verify("secret", &hashed));
    }
}
