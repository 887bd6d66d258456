//! One request and its response, as far as the protocol knows them.

use bytes::BytesMut;

use crate::frame::MAX_31;

/// A stream that is open.
#[derive(Debug)]
pub(crate) struct Stream {
    /// What the caller knows it by; set when the request is taken.
    pub(crate) token: Option<usize>,
    /// Data that came and was not yet taken.
    pub(crate) data: BytesMut,
    /// The client has sent its last frame.
    pub(crate) is_received: bool,
    /// The caller will look for more without being asked.
    pub(crate) is_reported: bool,
    /// Bytes that are still to come by `content-length`.
    pub(crate) expected: Option<u64>,
    /// Bytes that the client may send.
    window: i64,
    /// Bytes that were consumed since the window was last enlarged.
    consumed: u32,
    /// Bytes that may be sent, beside the initial window of the client's settings.
    credit: i64,
    /// Data waits for the client to allow more.
    pub(crate) is_blocked: bool,
}

impl Stream {
    pub(crate) fn new(window: u32, expected: Option<u64>, is_received: bool) -> Self {
        Self {
            token: None,
            data: BytesMut::new(),
            is_received,
            is_reported: false,
            expected,
            window: i64::from(window),
            consumed: 0,
            credit: 0,
            is_blocked: false,
        }
    }

    /// Counts a frame of the client; false when it is longer than allowed.
    pub(crate) fn receive(&mut self, bytes: usize) -> bool {
        self.window -= bytes as i64;
        self.window >= 0
    }

    /// Counts what was consumed, and returns by how much the window is to be enlarged. That is
    /// done in large steps.
    pub(crate) fn consume(&mut self, bytes: usize, window: u32) -> Option<u32> {
        // Not more than came, which had room in a window.
        self.consumed += bytes as u32;
        if self.is_received || self.consumed < window / 2 {
            return None;
        }
        self.window += i64::from(self.consumed);
        Some(std::mem::take(&mut self.consumed))
    }

    /// Bytes that may be sent when the client's settings give each stream `initial`.
    pub(crate) fn room(&self, initial: u32) -> usize {
        usize::try_from(self.credit.saturating_add(i64::from(initial))).unwrap_or(0)
    }

    pub(crate) fn sent(&mut self, bytes: usize) {
        self.credit -= bytes as i64;
    }

    /// The client allows more; false when that is more than there can be.
    pub(crate) fn allow(&mut self, bytes: u32, initial: u32) -> bool {
        self.credit = self.credit.saturating_add(i64::from(bytes));
        self.room(initial) <= MAX_31 as usize
    }
}
