//! The in-memory table of page checksums, which takes four bytes per page of the file.
//!
//! *Invariants.*
//! 1. A page has a checksum only from when it is durable until it is freed. So a checksum that is
//!    the same before and after a read applies to the bytes read, despite concurrent commits.
//! 2. A checksum is never 0, because 0 means unknown.
//!
//! *Absent.* Storing the checksums across restarts, which [`super::journal`] does.

use parking_lot::Mutex;

use super::page::PageId;

/// The number of checksums per allocation: 4 KiB of memory covers 4 MiB of 4 KiB pages.
const CHUNK: usize = 1024;

/// The checksum of a page.
pub(super) fn sum(page: &[u8]) -> u32 {
    crc32c::crc32c(page).max(1)
}

/// The checksum of each page, or 0 where it is unknown.
#[derive(Default)]
pub(super) struct Sums(Mutex<Vec<Box<[u32; CHUNK]>>>);

impl Sums {
    /// Returns the checksums of `pages` consecutive pages, starting at `first`.
    pub(super) fn get(&self, first: PageId, pages: usize) -> Vec<u32> {
        let chunks = self.0.lock();
        let sum = |id: usize| chunks.get(id / CHUNK).map_or(0, |chunk| chunk[id % CHUNK]);
        let first = first.0 as usize;
        (first..first + pages).map(sum).collect()
    }

    /// Stores the checksums of consecutive pages, starting at `first`.
    pub(super) fn set(&self, first: PageId, sums: impl IntoIterator<Item = u32>) {
        let mut chunks = self.0.lock();
        for (id, sum) in (first.0 as usize..).zip(sums) {
            while chunks.len() <= id / CHUNK {
                chunks.push(Box::new([0; CHUNK]));
            }
            chunks[id / CHUNK][id % CHUNK] = sum;
        }
    }

    /// Forgets the checksums of pages that have become free.
    pub(super) fn forget(&self, first: PageId, pages: u64) {
        let mut chunks = self.0.lock();
        let (first, end) = (first.0 as usize, (first.0 + pages) as usize);
        for id in first..end.min(chunks.len() * CHUNK) {
            chunks[id / CHUNK][id % CHUNK] = 0;
        }
    }

    /// Returns the first page in `bytes` whose checksum differs from its entry in `known`. `bytes`
    /// starts at page `first`. Pages with an unknown checksum are skipped.
    pub(super) fn first_mismatch(
        first: PageId,
        bytes: &[u8],
        page_size: usize,
        known: &[u32],
    ) -> Option<PageId> {
        let pages = bytes.chunks_exact(page_size).zip(known);
        let at = pages.into_iter().position(|(page, known)| *known != 0 && sum(page) != *known)?;
        Some(PageId(first.0 + at as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_found_where_they_were_set() {
        let sums = Sums::default();
        sums.set(PageId(1022), [7, 8, 9, 10]);
        assert_eq!(sums.get(PageId(1021), 6), [0, 7, 8, 9, 10, 0]);
        assert_eq!(sums.get(PageId(1 << 40), 1), [0]);
        sums.forget(PageId(1023), 2);
        assert_eq!(sums.get(PageId(1022), 4), [7, 0, 0, 10]);
        sums.forget(PageId(1025), 1 << 40);
        assert_eq!(sums.get(PageId(1025), 1), [0]);
    }

    #[test]
    fn the_first_checksum_mismatch_is_reported() {
        let mut bytes = vec![3; 3 * 4096];
        let right = [0, sum(&bytes[..4096]), sum(&bytes[..4096])];
        assert_eq!(Sums::first_mismatch(PageId(5), &bytes, 4096, &right), None);
        bytes[0] ^= 1;
        assert_eq!(
            Sums::first_mismatch(PageId(5), &bytes, 4096, &right),
            None,
            "its sum is unknown"
        );
        bytes[2 * 4096 + 9] ^= 1;
        assert_eq!(Sums::first_mismatch(PageId(5), &bytes, 4096, &right), Some(PageId(7)));
    }
}
