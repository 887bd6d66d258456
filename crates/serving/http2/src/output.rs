//! Buffers the bytes that wait to be written to the socket.
//!
//! ```text
//!  queue: [small frames … head][value][head][value] · tail: [small frames …]
//! ```
//!
//! *Invariants.* Long data is never copied. Short data is copied into one buffer, so that many
//! responses are written with one system call.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};

/// Data of at least this size is queued without being copied.
const SHARED_BYTES: usize = 4_096;

/// The largest capacity that an empty buffer keeps.
const IDLE_BYTES: usize = 16 * 1_024;

/// The unsent bytes of a connection, in sending order.
#[derive(Debug, Default)]
pub struct Output {
    queue: VecDeque<Bytes>,
    queued: usize,
    tail: BytesMut,
}

impl Output {
    /// The number of unsent bytes.
    pub fn len(&self) -> usize {
        self.queued + self.tail.len()
    }

    /// Whether all bytes have been written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The buffer to which frame heads and small frames are appended.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    /// Appends the payload of a DATA frame whose head has just been written.
    pub(crate) fn put(&mut self, data: Bytes) {
        if data.len() < SHARED_BYTES {
            self.tail.extend_from_slice(&data);
            return;
        }
        let before = self.tail.split().freeze();
        self.queued += before.len() + data.len();
        self.queue.extend([before, data]);
    }

    /// Fills `slices` with the first unsent bytes for a vectored write. Returns the number of
    /// slices filled.
    pub fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        let waiting = self.queue.iter().map(|bytes| &bytes[..]).chain(tail);
        let mut count = 0;
        for (slice, bytes) in slices.iter_mut().zip(waiting) {
            *slice = IoSlice::new(bytes);
            count += 1;
        }
        count
    }

    /// Removes the bytes that have been written to the socket.
    pub fn advance(&mut self, mut written: usize) {
        while let Some(first) = self.queue.front_mut() {
            let taken = written.min(first.len());
            first.advance(taken);
            written -= taken;
            self.queued -= taken;
            if !first.is_empty() {
                return;
            }
            self.queue.pop_front();
        }
        self.tail.advance(written.min(self.tail.len()));
        if self.tail.is_empty() {
            // Keep a small buffer for the next frames, but free a large buffer.
            match self.tail.capacity() {
                0..=IDLE_BYTES => self.tail.clear(),
                _ => self.tail = BytesMut::new(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_leave_in_order_in_any_pieces() {
        for step in [1, 7, 5_000, 100_000] {
            let mut output = Output::default();
            let mut expected = Vec::new();
            for length in [1, 100, SHARED_BYTES, 10_000, 3, SHARED_BYTES - 1, SHARED_BYTES, 9] {
                let data = vec![length as u8; length];
                output.buffer().extend_from_slice(b"head");
                output.put(data.clone().into());
                expected.extend_from_slice(b"head");
                expected.extend(data);
            }
            assert_eq!(output.len(), expected.len());
            let mut written = Vec::new();
            while !output.is_empty() {
                let mut slices = [IoSlice::new(&[]); 3];
                let count = output.slices(&mut slices);
                let bytes = slices[..count].iter().flat_map(|slice| slice.iter().copied());
                let bytes: Vec<u8> = bytes.take(step).collect();
                let taken = bytes.len();
                written.extend(bytes);
                output.advance(taken);
            }
            assert!(written == expected, "in steps of {step}");
        }
    }
}
