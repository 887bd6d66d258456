//! Encrypts and decrypts the payload, in chunks of 64 KiB.
//!
//! The nonce of a chunk holds its number and whether it is the last, so chunks cannot be reordered,
//! dropped or appended unnoticed. Both directions read one byte ahead to recognize the last chunk.

use std::io::{self, BufReader, Cursor, Read};

use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};

use crate::DecryptError;
use crate::header::{self, FileKey, RECIPIENTS_MAX, cipher};
use crate::keys::{Identity, Recipient, random};

pub(crate) const CHUNK_BYTES: usize = 64 << 10;
pub(crate) const TAG_BYTES: usize = 16;
pub(crate) const SALT_BYTES: usize = 16;

/// Reads plaintext from a source, and yields the age file.
///
/// An error of the source is returned unchanged, and every later read fails too.
pub struct Encryptor<R>(Chunks<R>);

/// Reads an age file from a source, and yields the plaintext.
///
/// An error of the source is returned unchanged. Other errors wrap a [`DecryptError`]. After an
/// error, every later read fails too. The plaintext is complete only if a read has returned 0.
pub struct Decryptor<R>(Chunks<BufReader<R>>);

impl<R: Read> Encryptor<R> {
    /// Prepares to encrypt `plain`, so that each of the recipients can decrypt it.
    pub fn new(recipients: &[Recipient], plain: R) -> io::Result<Self> {
        let count = recipients.len();
        if !(1..=RECIPIENTS_MAX).contains(&count) {
            let message =
                format!("encryption needs 1 to {RECIPIENTS_MAX} public keys, not {count}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let (file_key, salt): (FileKey, [u8; SALT_BYTES]) = (random(), random());
        let mut chunks = Chunks::new(plain, &file_key, &salt);
        chunks.output = Cursor::new([&header::write(recipients, &file_key), &salt[..]].concat());
        Ok(Self(chunks))
    }
}

impl<R: Read> Read for Encryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer, CHUNK_BYTES, |key, position, plain, sealed| {
            seal(key, position, plain, sealed);
            Ok(())
        })
    }
}

impl<R: Read> Decryptor<R> {
    /// Reads the header of `encrypted`, and finds the identity that can decrypt it.
    pub fn new(identities: &[Identity], encrypted: R) -> io::Result<Self> {
        let mut source = BufReader::new(encrypted);
        let file_key = header::read(identities, &mut source)?;
        // `read_exact` would make the end of the source look like one of the source's errors.
        let mut salt = Vec::new();
        if source.by_ref().take(SALT_BYTES as u64).read_to_end(&mut salt)? < SALT_BYTES {
            return Err(DecryptError::Truncated.into());
        }
        Ok(Self(Chunks::new(source, &file_key, &salt)))
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer, CHUNK_BYTES + TAG_BYTES, open)
    }
}

/// The place of a chunk in its stream.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    pub(crate) number: u64,
    pub(crate) is_last: bool,
}

impl Position {
    fn nonce(self) -> Nonce {
        let mut nonce = [0; 12];
        nonce[3..11].copy_from_slice(&self.number.to_be_bytes());
        nonce[11] = u8::from(self.is_last);
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Converts one chunk, and writes the result to an empty vector.
type Convert = fn(&LessSafeKey, Position, &[u8], &mut Vec<u8>) -> Result<(), DecryptError>;

enum State {
    /// The chunk with this number is next.
    Before(u64),
    Ended,
    SourceFailed,
    Invalid(DecryptError),
}

/// Splits a source into chunks, and yields each after its conversion.
struct Chunks<R> {
    source: R,
    key: LessSafeKey,
    state: State,
    /// The bytes of the source that are not converted yet.
    input: Vec<u8>,
    output: Cursor<Vec<u8>>,
}

impl<R: Read> Chunks<R> {
    fn new(source: R, file_key: &FileKey, salt: &[u8]) -> Self {
        let key = cipher(file_key, salt, b"payload");
        Self { source, key, state: State::Before(0), input: Vec::new(), output: Cursor::default() }
    }

    fn read(&mut self, buffer: &mut [u8], chunk_len: usize, convert: Convert) -> io::Result<usize> {
        loop {
            let len = self.output.read(buffer)?;
            if len > 0 || buffer.is_empty() {
                return Ok(len);
            }
            match self.state {
                State::Before(number) => self.advance(number, chunk_len, convert)?,
                State::Ended => return Ok(0),
                State::SourceFailed => return Err(io::Error::other("an earlier read has failed")),
                State::Invalid(error) => return Err(error.into()),
            }
        }
    }

    fn advance(&mut self, number: u64, chunk_len: usize, convert: Convert) -> io::Result<()> {
        let missing = chunk_len + 1 - self.input.len();
        self.input.reserve_exact(missing);
        if let Err(error) = self.source.by_ref().take(missing as u64).read_to_end(&mut self.input) {
            self.state = State::SourceFailed;
            return Err(error);
        }
        let position = Position { number, is_last: self.input.len() <= chunk_len };
        let len = self.input.len().min(chunk_len);
        self.output.set_position(0);
        let output = self.output.get_mut();
        output.clear();
        self.state = match convert(&self.key, position, &self.input[..len], output) {
            Ok(()) if position.is_last => State::Ended,
            Ok(()) => State::Before(number + 1),
            Err(error) => {
                output.clear();
                State::Invalid(error)
            }
        };
        self.input.drain(..len);
        Ok(())
    }
}

pub(crate) fn seal(key: &LessSafeKey, position: Position, plain: &[u8], sealed: &mut Vec<u8>) {
    sealed.reserve_exact(plain.len() + TAG_BYTES);
    sealed.extend_from_slice(plain);
    key.seal_in_place_append_tag(position.nonce(), Aad::empty(), sealed)
        .expect("a chunk is short enough to encrypt");
}

fn open(
    key: &LessSafeKey,
    position: Position,
    sealed: &[u8],
    plain: &mut Vec<u8>,
) -> Result<(), DecryptError> {
    let len = sealed.len().checked_sub(TAG_BYTES).ok_or(DecryptError::Truncated)?;
    // Only an empty stream ends with an empty chunk.
    if len == 0 && position.number > 0 {
        return Err(DecryptError::DamagedChunk);
    }
    let mut opens_at = |position: Position| {
        plain.clear();
        plain.extend_from_slice(sealed);
        let is_authentic = key.open_in_place(position.nonce(), Aad::empty(), plain).is_ok();
        plain.truncate(len);
        is_authentic
    };
    if opens_at(position) {
        Ok(())
    } else if !opens_at(Position { is_last: !position.is_last, ..position }) {
        Err(DecryptError::DamagedChunk)
    } else if position.is_last {
        Err(DecryptError::Truncated)
    } else {
        Err(DecryptError::TrailingData)
    }
}
