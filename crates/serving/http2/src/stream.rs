//! The protocol state of one HTTP/2 stream.

use bytes::BytesMut;

use crate::frame::MAX_31;

/// The state of an open stream.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// The caller's token for this stream, which is set when the request is accepted.
    pub(crate) token: Option<usize>,
    /// Received body data that the caller has not taken yet.
    pub(crate) data: BytesMut,
    /// Whether the client has sent its last frame.
    pub(crate) is_received: bool,
    /// Whether an `Event::Received` for this stream is pending, so that no second event is needed.
    pub(crate) is_reported: bool,
    /// The number of body bytes that are still expected according to `content-length`.
    pub(crate) expected: Option<u64>,
    /// The receive window: the number of bytes that the client may still send.
    window: i64,
    /// The number of bytes consumed since the last window update.
    consumed: u32,
    /// The send window, as an offset from the initial window in the client's settings.
    credit: i64,
    /// Whether response data is waiting for the client to enlarge the send window.
    pub(crate) is_blocked: bool,
}

impl Stream {
    pub(crate) fn new(window: u32, expected: Option<u64>, is_received: bool) -> Self {
        Self { is_received, expected, window: i64::from(window), ..Self::default() }
    }

    /// Charges a received frame to the window. Returns false if the frame exceeds the window.
    pub(crate) fn receive(&mut self, bytes: usize) -> bool {
        self.window -= bytes as i64;
        self.window >= 0
    }

    /// Counts consumed bytes, and returns the size of the window update to send, if any. Updates
    /// are batched until half of the window is consumed.
    pub(crate) fn consume(&mut self, bytes: usize, window: u32) -> Option<u32> {
        // The cast cannot overflow, because the consumed bytes all fit in the window.
        self.consumed += bytes as u32;
        if self.is_received || self.consumed < window / 2 {
            return None;
        }
        self.window += i64::from(self.consumed);
        Some(std::mem::take(&mut self.consumed))
    }

    /// The number of bytes that may be sent, given the `initial` window from the client's settings.
    pub(crate) fn room(&self, initial: u32) -> usize {
        usize::try_from(self.credit.saturating_add(i64::from(initial))).unwrap_or(0)
    }

    pub(crate) fn sent(&mut self, bytes: usize) {
        self.credit -= bytes as i64;
    }

    /// Applies a WINDOW_UPDATE. Returns false if the window exceeds the protocol's maximum.
    pub(crate) fn allow(&mut self, bytes: u32, initial: u32) -> bool {
        self.credit = self.credit.saturating_add(i64::from(bytes));
        self.room(initial) <= MAX_31 as usize
    }
}
