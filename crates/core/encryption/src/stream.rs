//! Presents the library's streams as readers, and tells errors of the source from damaged data.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, BufReader, Cursor, ErrorKind, Read, Write};
use std::rc::Rc;

use age::stream::StreamWriter;

use crate::{DecryptError, Identity, Recipient};

/// The format encrypts this much plaintext at a time.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// The maximum number of recipients of a file.
pub(crate) const RECIPIENTS_MAX: usize = 1024;

/// The limits of a header, which the library does not bound. A recipient takes 98 bytes in 2 lines.
pub(crate) const HEADER_BYTES_MAX: usize = 128 * RECIPIENTS_MAX;
pub(crate) const HEADER_LINES_MAX: usize = 3 * RECIPIENTS_MAX;

const VERSION_LINE: &[u8] = b"age-encryption.org/v1\n";

/// Reads plaintext from a source, and yields the age file.
///
/// An error of the source is returned unchanged, and every later read fails too.
pub struct Encryptor<R> {
    plain: R,
    /// `None` after the last chunk, and after an error.
    writer: Option<StreamWriter<Output>>,
    is_complete: bool,
    output: Output,
}

/// The bytes that the library has written and nobody has read yet: the header, or up to two chunks.
#[derive(Clone, Default)]
struct Output(Rc<RefCell<VecDeque<u8>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<R: Read> Encryptor<R> {
    /// Prepares to encrypt `plain`, so that each of the recipients can decrypt it.
    pub fn new(recipients: &[Recipient], plain: R) -> io::Result<Self> {
        let count = recipients.len();
        if !(1..=RECIPIENTS_MAX).contains(&count) {
            let text = format!("encryption needs 1 to {RECIPIENTS_MAX} public keys, not {count}");
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        let (keys, output) = (recipients.iter().map(|key| &key.0 as _), Output::default());
        let header = age::Encryptor::with_recipients(keys).map_err(io::Error::other)?;
        let writer = Some(header.wrap_output(output.clone())?);
        Ok(Self { plain, writer, is_complete: false, output })
    }
}

impl<R: Read> Read for Encryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.is_complete && self.output.0.borrow().is_empty() {
            let failed = || io::Error::other("an earlier read has failed");
            let mut writer = self.writer.take().ok_or_else(failed)?;
            let mut chunk = self.plain.by_ref().take(CHUNK_BYTES as u64);
            self.is_complete = io::copy(&mut chunk, &mut writer)? < CHUNK_BYTES as u64;
            self.writer =
                if self.is_complete { writer.finish().map(|_| None)? } else { Some(writer) };
        }
        self.output.0.borrow_mut().read(buffer)
    }
}

/// Reads an age file from a source, and yields the plaintext.
///
/// An error of the source is returned unchanged. Other errors wrap a [`DecryptError`]. The
/// plaintext is complete only if a read has returned 0.
pub struct Decryptor<'a>(Box<dyn Read + 'a>);

impl<'a> Decryptor<'a> {
    /// Reads the header of `encrypted`, and finds the identity that can decrypt it.
    pub fn new(identities: &[Identity], mut encrypted: impl Read + 'a) -> io::Result<Self> {
        let mut start = Vec::new();
        encrypted.by_ref().take(HEADER_BYTES_MAX as u64).read_to_end(&mut start)?;
        check_header_bounds(&start)?;
        let source = Cursor::new(start).chain(BufReader::new(Source(encrypted)));
        let keys = identities.iter().map(|key| &key.0 as _);
        match age::Decryptor::new_buffered(source).and_then(|file| file.decrypt(keys)) {
            Ok(plain) => Ok(Self(Box::new(plain))),
            Err(age::DecryptError::Io(error)) => Err(classify(error)),
            Err(age::DecryptError::NoMatchingKeys) => Err(DecryptError::NoMatchingIdentity)?,
            Err(_) => Err(DecryptError::DamagedHeader)?,
        }
    }
}

impl Read for Decryptor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(classify)
    }
}

/// Checks that the first bytes of a file hold the first and the last line of a header.
fn check_header_bounds(start: &[u8]) -> Result<(), DecryptError> {
    let mut lines = start.split_inclusive(|byte| *byte == b'\n');
    let is_last = |line: &[u8]| line.starts_with(b"---") && line.ends_with(b"\n");
    if !VERSION_LINE.starts_with(lines.next().unwrap_or_default()) {
        Err(DecryptError::NotAge)
    } else if lines.by_ref().take(HEADER_LINES_MAX).any(is_last) {
        Ok(())
    } else if start.len() < HEADER_BYTES_MAX && start.is_ascii() && lines.next().is_none() {
        Err(DecryptError::Truncated)
    } else {
        Err(DecryptError::DamagedHeader)
    }
}

/// Marks the errors of a source, because the library reports damage with the same error kinds.
struct Source<R>(R);

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct SourceError(io::Error);

impl<R: Read> Read for Source<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| io::Error::new(error.kind(), SourceError(error)))
    }
}

fn classify(error: io::Error) -> io::Error {
    match error.downcast() {
        Ok(SourceError(error)) => error,
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => DecryptError::Truncated.into(),
        Err(_) => DecryptError::DamagedChunk.into(),
    }
}
