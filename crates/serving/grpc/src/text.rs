//! A long text that several clients download at the same time, and that can be revoked for all of
//! them.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// The number of bytes that are handed to a connection at a time. The rest stays in the shared
/// text.
pub const PIECE_BYTES: usize = 32 * 1024;

/// A text that is shared between readers. It is empty after it has been revoked.
pub type Shared = Mutex<Bytes>;

/// One client's read position in a shared text.
#[derive(Debug)]
pub struct Text {
    shared: Arc<Shared>,
    at: usize,
    length: usize,
}

impl Text {
    /// Starts to read a shared text from its beginning.
    pub fn new(shared: Arc<Shared>) -> Self {
        let length = shared.lock().len();
        Self { shared, at: 0, length }
    }

    /// Returns the next piece, or `None` at the end or after the text was revoked.
    pub fn next_piece(&mut self) -> Option<Bytes> {
        let text = self.shared.lock();
        let end = text.len().min(self.at + PIECE_BYTES);
        let piece = (self.at < end).then(|| text.slice(self.at..end));
        self.at = end.max(self.at);
        piece
    }

    /// The number of bytes that remain to be read.
    pub fn left(&self) -> usize {
        self.length - self.at
    }
}
