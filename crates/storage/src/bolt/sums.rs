//! The checksums of the pages in use, in memory: four bytes for each page of the file.
//!
//! *Invariants.*
//! 1. A page has a sum only while it is live or retired: it gets it when it is durable, and loses
//!    it when it becomes free. So a sum that is the same before and after a read belongs to what
//!    was read, although other pages are being written.
//! 2. No sum is 0, which stands for an unknown one.
//!
//! *Absent.* The file that has them between two processes: [`super::journal`].

use parking_lot::Mutex;

use super::page::PageId;

/// Sums that are allocated together: 4 KiB of memory for 4 MiB of small pages.
const CHUNK: usize = 1024;

/// The checksum of a page.
pub(super) fn sum(page: &[u8]) -> u32 {
    crc32c::crc32c(page).max(1)
}

/// A sum for each page, or 0.
#[derive(Default)]
pub(super) struct Sums(Mutex<Vec<Box<[u32; CHUNK]>>>);

impl Sums {
    /// The sums of so many pages from `first` on.
    pub(super) fn get(&self, first: PageId, pages: usize) -> Vec<u32> {
        let chunks = self.0.lock();
        let sum = |id: usize| chunks.get(id / CHUNK).map_or(0, |chunk| chunk[id % CHUNK]);
        let first = first.0 as usize;
        (first..first + pages).map(sum).collect()
    }

    /// Notes the sums of the pages from `first` on.
    pub(super) fn set(&self, first: PageId, sums: impl IntoIterator<Item = u32>) {
        let mut chunks = self.0.lock();
        for (id, sum) in (first.0 as usize..).zip(sums) {
            while chunks.len() <= id / CHUNK {
                chunks.push(Box::new([0; CHUNK]));
            }
            chunks[id / CHUNK][id % CHUNK] = sum;
        }
    }

    /// Forgets the sums of pages that are free now.
    pub(super) fn forget(&self, first: PageId, pages: u64) {
        let mut chunks = self.0.lock();
        let (first, end) = (first.0 as usize, (first.0 + pages) as usize);
        for id in first..end.min(chunks.len() * CHUNK) {
            chunks[id / CHUNK][id % CHUNK] = 0;
        }
    }

    /// The first of the pages in `bytes`, which begin with `first`, that does not have its sum.
    /// `known` has the sums.
    pub(super) fn misfit(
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
    fn the_first_page_that_does_not_fit_is_named() {
        let mut bytes = vec![3; 3 * 4096];
        let right = [0, sum(&bytes[..4096]), sum(&bytes[..4096])];
        assert_eq!(Sums::misfit(PageId(5), &bytes, 4096, &right), None);
        bytes[0] ^= 1;
        assert_eq!(Sums::misfit(PageId(5), &bytes, 4096, &right), None, "its sum is unknown");
        bytes[2 * 4096 + 9] ^= 1;
        assert_eq!(Sums::misfit(PageId(5), &bytes, 4096, &right), Some(PageId(7)));
    }
}
