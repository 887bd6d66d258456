//! Buffers that collect a fixed number of bytes from input that arrives in chunks.

use bytes::Bytes;

use super::DecodeError;
use crate::limits;

/// Collects a known number of bytes from chunks of any size.
#[derive(Debug, Default)]
pub(super) struct Piece {
    /// The number of bytes to collect. `bytes.len() <= length`.
    length: usize,
    bytes: Vec<u8>,
}

impl Piece {
    /// Creates a buffer for the `length` that a sender announced. Fails if that exceeds `max`.
    pub(super) fn announced(length: u64, max: u64) -> Result<Self, DecodeError> {
        let allowed = usize::try_from(length).ok().filter(|_| length <= max);
        Ok(Self { length: allowed.ok_or(DecodeError::TooLong { length, max })?, bytes: Vec::new() })
    }

    /// Consumes the missing bytes from `input`, and returns all bytes once they are complete.
    pub(super) fn fill(&mut self, input: &mut &[u8]) -> Option<Bytes> {
        let missing = self.length - self.bytes.len();
        let (taken, rest) = input.split_at(missing.min(input.len()));
        self.reserve(taken.len());
        self.bytes.extend_from_slice(taken);
        *input = rest;
        (self.bytes.len() == self.length).then(|| Bytes::from(std::mem::take(&mut self.bytes)))
    }

    /// Doubles the capacity as needed, but never beyond `length`, so that a complete message has no
    /// spare capacity.
    fn reserve(&mut self, more: usize) {
        let needed = self.bytes.len() + more;
        if needed > self.bytes.capacity() {
            let wanted = needed.max(self.bytes.len() * 2).max(limits::PIECE_BYTES).min(self.length);
            self.bytes.reserve_exact(wanted - self.bytes.len());
        }
    }
}

/// Collects one big-endian number.
#[derive(Debug, Default)]
pub(super) struct Number {
    filled: usize,
    bytes: [u8; 8],
}

impl Number {
    /// Consumes the missing bytes from `input`, and returns the number once it is complete.
    pub(super) fn fill(&mut self, input: &mut &[u8]) -> Option<u64> {
        let (taken, rest) = input.split_at((8 - self.filled).min(input.len()));
        self.bytes[self.filled..self.filled + taken.len()].copy_from_slice(taken);
        self.filled += taken.len();
        *input = rest;
        (self.filled == 8).then(|| u64::from_be_bytes(self.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_false_length_does_not_reserve_memory() {
        let mut piece = Piece::announced(1 << 40, u64::MAX).unwrap();
        assert_eq!(piece.fill(&mut &[1_u8; 10][..]), None);
        assert!(piece.bytes.capacity() <= limits::PIECE_BYTES);
        assert_eq!(piece.fill(&mut &vec![1_u8; 100_000][..]), None);
        assert!(piece.bytes.capacity() <= 200_000);
    }

    #[test]
    fn a_complete_piece_has_its_exact_size() {
        let mut piece = Piece::announced(100_000, u64::MAX).unwrap();
        for _ in 0..10 {
            assert_eq!(piece.fill(&mut &[7_u8; 9_999][..]), None);
        }
        let mut input = &[8_u8; 20][..];
        assert_eq!(piece.fill(&mut input).map(|bytes| bytes.len()), Some(100_000));
        assert_eq!(input.len(), 10);
        assert_eq!(Piece::announced(0, u64::MAX).unwrap().fill(&mut &[][..]), Some(Bytes::new()));
    }
}
