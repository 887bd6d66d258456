//! Scrubbing: rereads rarely used pages to find damage while other members still have the data.
//!
//! *Invariant.* Each call performs one read. Free pages are read too, but not verified.
//!
//! *Absent.* Scheduling. The owner of the database decides when to scrub.

use super::db::Database;
use super::error::Error;
use super::page::{FIRST, PageId};
use super::pager::READ_BYTES_MAX;

impl Database {
    /// Reads the next pages from the disk, bypassing the kernel's cache, and verifies their
    /// checksums. Wraps around at the end of the file. Returns the number of bytes read.
    pub fn scrub(&mut self) -> Result<u64, Error> {
        let (page_size, end) = (self.pager.page_size, self.view.meta().high_water);
        let pages_max = (READ_BYTES_MAX / page_size) as u64;
        let first = if self.scrubbed < end { self.scrubbed.max(FIRST) } else { FIRST };
        let pages = pages_max.min(end - first);
        let offset = PageId(first).offset(page_size);
        let mut buffer = vec![0; pages as usize * page_size];
        self.pager.file.forget(offset, buffer.len() as u64);
        self.pager.read_pages(PageId(first), &mut buffer)?;
        self.scrubbed = first + pages;
        Ok(buffer.len() as u64)
    }
}
