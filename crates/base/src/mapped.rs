//! Bytes in a mapping of their own, which goes back to the system when they are dropped.
//!
//! An allocator keeps what was freed for the thread that had asked for it. When one thread after
//! another builds something large, the process comes to hold the sum of all, however little is in
//! use at any time (docs/decisions/039). A mapping costs a fault for each page instead, so it is
//! for what is long and rare.

use bytes::{BufMut, Bytes};
use memmap2::MmapOptions;

/// So many bytes of one request stay with the allocator.
pub const HEAP_BYTES_MAX: usize = 1 << 20;

/// Fewer are not worth two system calls.
const BYTES_MIN: usize = 16 << 10;

/// A copy of `bytes`; with the allocator if they are few, or if the system refuses a mapping.
pub fn copy(bytes: &[u8]) -> Bytes {
    concat(&[bytes])
}

/// The same of several, one behind the other.
pub fn concat(parts: &[&[u8]]) -> Bytes {
    let length = parts.iter().map(|part| part.len()).sum();
    if length >= BYTES_MIN
        && let Ok(mut mapping) = MmapOptions::new().len(length).populate().map_anon()
    {
        let mut room = &mut mapping[..];
        parts.iter().for_each(|part| room.put_slice(part));
        return Bytes::from_owner(mapping);
    }
    parts.concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_equal_at_any_length() {
        for length in [0, 1, BYTES_MIN - 1, BYTES_MIN, HEAP_BYTES_MAX + 1] {
            let bytes: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let (first, second) = bytes.split_at(length / 3);
            assert!(copy(&bytes) == bytes && concat(&[first, &[], second]) == bytes, "{length}");
        }
    }
}
