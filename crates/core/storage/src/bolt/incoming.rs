//! Validates the leaves of a database file while its bytes arrive in order.
//!
//! *Absent.* Errors. A page that is no valid leaf may be free. If not, the walk reports it.

use std::path::Path;

use super::db::{Database, Options};
use super::error::Error;
use super::meta::{META_BYTES, Meta};
use super::page::{Elements, Header, PageId};
use super::reach::Leaves;
use crate::disk::Disk;

/// A larger leaf is not buffered, but left to the walk.
const LEAF_BYTES_MAX: u64 = 16 << 20;

/// What is known about a file that is being written from its start.
#[derive(Debug, Default)]
pub struct Incoming {
    /// The page size and the high-water mark in the first meta page.
    shape: Option<(u32, u64)>,
    /// The page with which `pending` begins.
    next: u64,
    pending: Vec<u8>,
    leaves: Leaves,
}

impl Incoming {
    /// Takes the next bytes of the file.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.shape.is_none() && self.pending.len() >= META_BYTES {
            // The first meta page is damaged.
            return;
        }
        self.pending.extend_from_slice(bytes);
        if self.shape.is_none() && self.pending.len() >= META_BYTES {
            self.shape = Meta::read(&self.pending, 0).ok().map(|it| (it.page_size, it.high_water));
        }
        let Some((page_size, high_water)) = self.shape else { return };
        let mut rest = &self.pending[..];
        while rest.len() >= page_size as usize {
            let id = PageId(self.next);
            let pages = Header::read(rest).check(id, high_water).ok();
            if let Some(pages) =
                pages.filter(|pages| pages * u64::from(page_size) <= LEAF_BYTES_MAX)
            {
                let Some(page) = rest.get(..pages as usize * page_size as usize) else { break };
                if let Ok(elements) = Elements::parse(page, high_water) {
                    self.leaves.note(id, pages as usize, elements);
                }
            }
            // Advance by one page, because a free leaf's later pages may be in use again.
            (rest, self.next) = (&rest[page_size as usize..], self.next + 1);
        }
        self.pending.drain(..self.pending.len() - rest.len());
    }

    /// Like [`Database::open`] for the complete file, but does not read the validated leaves.
    pub fn open(self, disk: &dyn Disk, path: &Path, options: Options) -> Result<Database, Error> {
        let mut database = Database::open_with(disk, path, options, None)?;
        let meta = database.view.meta();
        if self.shape == Some((meta.page_size, meta.high_water)) {
            *database.pager.leaves.lock() = Some(self.leaves);
        }
        database.validate().map(|()| database)
    }
}
