//! Remembers the leaves that have been validated, so that [`super::reach`] need not read them.
//!
//! *Invariant.* A noted page is a valid leaf that refers to no other page. Whether it is reachable,
//! and only once, is still for the walk to find out.

use super::page::{Elements, Kind, PageId};

/// The validated leaves of a file.
#[derive(Debug, Default)]
pub(super) struct Leaves {
    /// For each page, the number of pages of the leaf that starts there, or 0.
    spans: Vec<u16>,
    /// The size of the pages that were read to find them.
    pub(super) bytes_read: u64,
}

impl Leaves {
    /// Notes a valid page of `pages` pages, unless the walk needs its content.
    pub(super) fn note(&mut self, id: PageId, pages: usize, elements: Elements<'_>) {
        if elements.kind() == Kind::Leaf && !(0..elements.len()).any(|at| elements.is_bucket(at)) {
            let at = id.0 as usize;
            self.spans.resize(self.spans.len().max(at + 1), 0);
            self.spans[at] = u16::try_from(pages).unwrap_or(0);
        }
    }

    /// The number of pages of the leaf `id`, if it was noted.
    pub(super) fn span(&self, id: PageId) -> Option<u64> {
        self.spans.get(id.0 as usize).filter(|pages| **pages > 0).map(|pages| u64::from(*pages))
    }
}
