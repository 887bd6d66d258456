//! Encrypts and decrypts streams in the age file format, with X25519 keys. The `age` library
//! implements the format; this crate adds key files, bounds and error messages.
//!
//! ```text
//!  plaintext ─► Encryptor(recipients) ─► age file ─► Decryptor(identities) ─► plaintext
//! ```
//!
//! *Invariants.*
//! 1. A [`Decryptor`] returns only authenticated bytes, and reports the end of the stream only
//!    after the chunk that is marked as the last.
//! 2. An [`Encryptor`] writes the last chunk only if its source ended without an error.
//! 3. No error and no `Debug` output contains a secret key or the text of a key file.
//!
//! *Absent.* Passphrases, SSH keys, plugins, post-quantum keys, ASCII armor and seeking.
//!
//! *Contract.* Version 1 of the format, <https://c2sp.org/age>.

#![expect(deprecated, reason = "the library prefers post-quantum keys, but users have X25519 keys")]

#[cfg(test)]
mod fuzz;
mod key_file;
mod keys;
mod stream;
#[cfg(test)]
mod tests;

use std::io;

use thiserror::Error;

pub use key_file::{parse_identities, parse_recipients, read_key_file};
pub use keys::{Identity, KeyError, Recipient};
pub use stream::{Decryptor, Encryptor};

/// Why a stream cannot be decrypted. It is the payload of an [`io::Error`] of the kind
/// `InvalidData`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecryptError {
    /// The stream does not start like an age file of version 1.
    #[error("the data is not in the binary age format, version 1")]
    NotAge,
    /// The stream was encrypted to other keys, or the stanza for our key was altered.
    #[error("none of the given secret keys can decrypt the data")]
    NoMatchingIdentity,
    /// The header is malformed, too long, or fails its authentication.
    #[error("the header of the encrypted data is damaged")]
    DamagedHeader,
    /// A chunk fails its authentication. A stream that is extended, or cut in the middle of a
    /// chunk, looks the same.
    #[error("the encrypted data is damaged or truncated")]
    DamagedChunk,
    /// The stream ends before its last chunk.
    #[error("the encrypted data is truncated")]
    Truncated,
}

impl From<DecryptError> for io::Error {
    fn from(error: DecryptError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}
