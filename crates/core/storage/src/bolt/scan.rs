//! Iterates over the rows of a bucket in key order, with read-ahead.

use std::collections::VecDeque;

use bytes::Bytes;

use super::error::Error;
use super::page::{DEPTH_MAX, Page, PageId};
use super::pager::READ_BYTES_MAX;
use super::view::View;

/// After this many cache misses, a scan starts reading ahead and bypasses the page cache, so that a
/// long scan does not evict the pages of other readers.
const CACHED_READS: u32 = 4;

/// After this many cache misses, a scan announces the remaining children of each branch.
const UNANNOUNCED_READS: u32 = 16;

/// A key and a value, borrowed from a scan.
pub type LentRow<'a> = (&'a [u8], &'a [u8]);

/// A scan over the rows of one bucket in key order.
///
/// The iterator yields rows that share their page's bytes. [`Scan::next_row`] borrows them instead,
/// which is cheaper.
#[derive(Debug)]
pub struct Scan {
    view: View,
    /// The path from the bucket's root page to the leaf of the current row.
    frames: Vec<Frame>,
    start: Start,
    /// The number of cache misses so far, which decides how far to read ahead.
    reads: u32,
    /// The number of pages that the last leaf spans. The next ones are probably alike.
    leaf_pages: u64,
    /// The reusable buffer for read-ahead.
    buffer: Vec<u8>,
}

#[derive(Debug)]
enum Start {
    /// Only the bucket's root page has been read.
    Before { from: Bytes },
    /// Finding the bucket's root page failed.
    Failed(Error),
    /// The scan is positioned on a row or has finished.
    Running,
}

#[derive(Debug)]
struct Frame {
    page: Page,
    /// The index of the current element in `page`.
    index: usize,
    /// Children of this page that were read ahead, ascending.
    ahead: VecDeque<Page>,
    /// Whether the disk has been asked to fetch the children.
    is_announced: bool,
}

impl Frame {
    fn new(page: Page) -> Self {
        Self { page, index: 0, ahead: VecDeque::new(), is_announced: false }
    }
}

impl Scan {
    /// Starts a scan at the key `from`. `first` is the result of looking up the bucket's root.
    pub(super) fn new(view: View, first: Result<Option<Page>, Error>, from: &[u8]) -> Self {
        let mut frames = Vec::new();
        let start = match first {
            Ok(Some(page)) => {
                frames.push(Frame::new(page));
                Start::Before { from: Bytes::copy_from_slice(from) }
            }
            Ok(None) => Start::Running,
            Err(error) => Start::Failed(error),
        };
        Self { view, frames, start, reads: 0, leaf_pages: 1, buffer: Vec::new() }
    }

    /// Returns the next row, borrowed until the next call.
    pub fn next_row(&mut self) -> Result<Option<LentRow<'_>>, Error> {
        if !self.advance_row()? {
            return Ok(None);
        }
        Ok(self.frames.last().map(|frame| {
            let elements = frame.page.elements();
            (elements.key(frame.index), elements.value(frame.index))
        }))
    }

    /// Advances to the next row, skipping nested buckets.
    fn advance_row(&mut self) -> Result<bool, Error> {
        while self.advance()? {
            if !self.is_bucket() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Advances to the next row or nested bucket. Returns false at the end. An error ends the scan.
    pub(super) fn advance(&mut self) -> Result<bool, Error> {
        let result = self.step();
        if result.is_err() {
            self.frames.clear();
        }
        result
    }

    fn step(&mut self) -> Result<bool, Error> {
        match std::mem::replace(&mut self.start, Start::Running) {
            Start::Before { from } => self.descend(Some(&from))?,
            Start::Failed(error) => return Err(error),
            Start::Running => {
                if let Some(leaf) = self.frames.last_mut() {
                    leaf.index += 1;
                }
            }
        }
        loop {
            // Pop the exhausted pages, then descend to the next leaf.
            while let Some(frame) = self.frames.last() {
                if frame.index < frame.page.len() {
                    break;
                }
                self.frames.pop();
                if let Some(above) = self.frames.last_mut() {
                    above.index += 1;
                }
            }
            match self.frames.last() {
                None => return Ok(false),
                Some(frame) if frame.page.is_leaf() => return Ok(true),
                Some(_) => self.descend(None)?,
            }
        }
    }

    /// Descends from the last frame to the first key that is at least `from`, or to the first key.
    fn descend(&mut self, from: Option<&[u8]>) -> Result<(), Error> {
        while let Some(frame) = self.frames.last_mut() {
            let elements = frame.page.elements();
            if frame.page.is_leaf() {
                self.leaf_pages =
                    frame.page.bytes().len().div_ceil(self.view.pager().page_size) as u64;
                frame.index = from.map_or(0, |key| elements.search(key).unwrap_or_else(|at| at));
                return Ok(());
            }
            if let Some(key) = from {
                frame.index = elements.child_for(key);
            }
            if self.frames.len() > DEPTH_MAX {
                return Err(self.view.pager().malformed_tree(self.frames[0].page.id()));
            }
            let page = self.child()?;
            self.frames.push(Frame::new(page));
        }
        Ok(())
    }

    /// Loads the child page that the current element of the last frame points to.
    fn child(&mut self) -> Result<Page, Error> {
        let Some(frame) = self.frames.last_mut() else {
            unreachable!("a scan can only descend from an open page");
        };
        let id = frame.page.child(frame.index);
        while let Some(page) = frame.ahead.pop_front() {
            if page.id() == id {
                return Ok(page);
            }
        }
        let pager = self.view.pager();
        if let Some(page) = pager.cache.get(id) {
            return Ok(page);
        }
        self.reads += 1;
        if self.reads <= CACHED_READS {
            return self.view.page(id);
        }
        let count_max = (READ_BYTES_MAX / pager.page_size) >> (8u32.saturating_sub(self.reads));
        let children = (frame.index..frame.page.len()).map(|index| frame.page.child(index));
        if self.reads > UNANNOUNCED_READS && !std::mem::replace(&mut frame.is_announced, true) {
            pager.announce(&Vec::from_iter(children.clone()), self.leaf_pages);
        }
        let ids = Vec::from_iter(children.take(count_max.max(1)));
        frame.ahead = read_ahead(&self.view, &ids, self.leaf_pages, &mut self.buffer)?;
        match frame.ahead.pop_front() {
            Some(page) => Ok(page),
            None => pager.read_page(id, self.view.meta().high_water),
        }
    }

    /// Whether the current element is a bucket.
    pub(super) fn is_bucket(&self) -> bool {
        self.frames.last().is_some_and(|frame| frame.page.elements().is_bucket(frame.index))
    }

    /// The page that holds the current element, and the offset of the element's key in that page.
    pub(super) fn position(&self) -> Option<(PageId, usize)> {
        let frame = self.frames.last()?;
        Some((frame.page.id(), frame.page.elements().key_at(frame.index)))
    }

    /// The key and value of the current element. Both are empty at the end of the scan.
    pub(super) fn row(&self) -> (Bytes, Bytes) {
        self.frames.last().map_or_else(Default::default, |frame| frame.page.row(frame.index))
    }
}

/// Reads the leading pages of `ids` that are adjacent if each spans `leaf_pages` pages. Pages in
/// gaps are not parsed, because the writer may be changing them. A damaged page is reported when
/// the scan reaches it.
fn read_ahead(
    view: &View,
    ids: &[PageId],
    leaf_pages: u64,
    space: &mut Vec<u8>,
) -> Result<VecDeque<Page>, Error> {
    let pager = view.pager();
    let high_water = view.meta().high_water;
    let ids = &ids[..pager.readable_at_once(ids, leaf_pages)];
    let mut pages = VecDeque::with_capacity(ids.len());
    let [first, .., last] = ids else { return Ok(pages) };
    // The end of a long last leaf is unknown, so that leaf is left for the next read.
    let end = PageId(first.0.max(last.0 - u64::from(leaf_pages > 1)));
    let buffer = pager.read_span(*first, end, space)?;
    for id in ids {
        let at = (id.0 - first.0) as usize * pager.page_size;
        match pager.parse_buffered(*id, &buffer[at..], high_water) {
            Ok(Some(page)) => pages.push_back(page),
            Ok(None) | Err(_) => break,
        }
    }
    Ok(pages)
}

impl Iterator for Scan {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance_row().map(|has_row| has_row.then(|| self.row())).transpose()
    }
}
