//! The database file as of one view. This is the content of a snapshot.
//!
//! As in bbolt, both meta pages describe the same state, page 1 with a txid that is lower by one,
//! so either page may be lost. Pages that the state does not use are zeros, because the live file
//! has purged rows there. No writer leaves data in the unused end of a page.

use bytes::Bytes;

use super::error::Error;
use super::meta::{META_BYTES, Meta, Txid};
use super::page::PageId;
use super::view::View;

/// A readable image of the database file. Pins the pages of its view until it is dropped.
#[derive(Debug, Clone)]
pub struct Image {
    view: View,
}

impl Image {
    pub(super) const fn new(view: View) -> Self {
        Self { view }
    }

    /// The size of the image in bytes: all pages below the high-water mark.
    pub fn len(&self) -> u64 {
        self.view.size_bytes()
    }

    /// Always false, because an image has at least two meta pages.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads at most `max` bytes at `offset`. Returns no bytes at the end of the image.
    pub fn read_at(&self, offset: u64, max: usize) -> Result<Bytes, Error> {
        let len = self.len().saturating_sub(offset).min(max as u64) as usize;
        if len == 0 {
            return Ok(Bytes::new());
        }
        let meta = *self.view.meta();
        let page_size = self.view.pager().page_size as u64;
        // Read whole pages so that their checksums can be verified. Most reads are aligned.
        let (wanted, first) = (offset..offset + len as u64, offset / page_size);
        let offset = first * page_size;
        let mut bytes = vec![0; (wanted.end.next_multiple_of(page_size) - offset) as usize];
        self.view.pager().read_pages(PageId(first), &mut bytes)?;
        let used = self.view.used().expect("an image is made of a validated state");
        for (id, page) in (first..).zip(bytes.chunks_exact_mut(page_size as usize)) {
            if !used.contains(id) {
                page.fill(0);
            }
        }
        for slot in 0..2 {
            let txid = Txid(meta.txid.0.saturating_sub(slot));
            let page = Meta { freelist: None, txid, ..meta }.encode(slot);
            overlay(&mut bytes, offset, &page, slot * page_size, page_size);
        }
        let cut = |at: u64| (at - offset) as usize;
        Ok(Bytes::from(bytes).slice(cut(wanted.start)..cut(wanted.end)))
    }
}

/// Copies the zero-padded meta page at file offset `at` over `bytes`, which were read at `offset`.
fn overlay(bytes: &mut [u8], offset: u64, page: &[u8; META_BYTES], at: u64, page_size: u64) {
    let end = offset + bytes.len() as u64;
    for position in at.max(offset)..end.min(at + page_size) {
        let byte = page.get((position - at) as usize).copied().unwrap_or(0);
        bytes[(position - offset) as usize] = byte;
    }
}
