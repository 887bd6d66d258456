//! Buffers in anonymous memory mappings, which return to the operating system when dropped.
//!
//! The allocator caches freed memory per thread. If several threads build large buffers one after
//! another, the process retains the sum of all of them, even though little is in use at any time
//! (docs/decisions/039). A mapping avoids that but costs a page fault per page, so it suits only
//! large, infrequent buffers.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::{BufMut, Bytes};
use memmap2::{MmapMut, MmapOptions};

/// The number of bytes that one request may allocate on the heap before it switches to mappings.
pub const HEAP_BYTES_MAX: usize = 1 << 20;

/// The smallest buffer that gets a mapping. For smaller ones, the two system calls cost too much.
const BYTES_MIN: usize = 16 << 10;

/// Copies `bytes` into a mapping. Uses the heap for a small buffer, or if the mapping fails.
pub fn copy(bytes: &[u8]) -> Bytes {
    concat(&[bytes])
}

/// Concatenates `parts` into a mapping, with the same heap fallback as [`copy`].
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

/// A pool of equally sized mappings for short-lived copies. A few freed mappings are reused to
/// avoid their page faults; the rest return to the operating system.
#[derive(Debug, Clone)]
pub struct BlockCache {
    spare: Arc<Mutex<Vec<MmapMut>>>,
    spare_max: usize,
    block_bytes: usize,
}

/// A mapping that returns to its [`BlockCache`] when dropped.
struct Block {
    mapping: Option<MmapMut>,
    cache: BlockCache,
}

impl BlockCache {
    /// Creates a cache that retains at most `spare_max` unused mappings of `block_bytes` each.
    pub fn new(block_bytes: usize, spare_max: usize) -> Self {
        Self { spare: Arc::default(), spare_max, block_bytes }
    }

    /// Copies `bytes` into a block. Uses the heap if the length differs from the block size, or if
    /// the mapping fails.
    pub fn copy(&self, bytes: &[u8]) -> Bytes {
        if bytes.len() != self.block_bytes {
            return Bytes::copy_from_slice(bytes);
        }
        let spare = self.spare.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let fresh = || MmapOptions::new().len(bytes.len()).populate().map_anon().ok();
        let Some(mut mapping) = spare.or_else(fresh) else { return Bytes::copy_from_slice(bytes) };
        mapping.copy_from_slice(bytes);
        Bytes::from_owner(Block { mapping: Some(mapping), cache: self.clone() })
    }
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        self.mapping.as_deref().unwrap_or_default()
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        let mut spare = self.cache.spare.lock().unwrap_or_else(PoisonError::into_inner);
        if spare.len() < self.cache.spare_max {
            spare.extend(self.mapping.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cache_reuses_a_bounded_number_of_blocks() {
        let cache = BlockCache::new(4, 2);
        let spare = || cache.spare.lock().expect("no panic").len();
        let blocks = [b"aaaa", b"bbbb", b"cccc"].map(|bytes| cache.copy(bytes));
        assert_eq!(blocks.concat(), b"aaaabbbbcccc");
        drop(blocks);
        assert_eq!(spare(), 2);
        let (reused, short) = (cache.copy(b"dddd"), cache.copy(b"e"));
        assert_eq!((&reused[..], &short[..], spare()), (&b"dddd"[..], &b"e"[..], 1));
    }

    #[test]
    fn a_copy_is_equal_at_any_length() {
        for length in [0, 1, BYTES_MIN - 1, BYTES_MIN, HEAP_BYTES_MAX + 1] {
            let bytes: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let (first, second) = bytes.split_at(length / 3);
            assert!(copy(&bytes) == bytes && concat(&[first, &[], second]) == bytes, "{length}");
        }
    }
}
