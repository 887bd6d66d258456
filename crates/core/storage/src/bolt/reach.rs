//! Finds and validates every page that is reachable from a meta page.
//!
//! The walk visits all trees together, level by level, and each level in file order. Opening a
//! large database therefore takes only a few nearly sequential passes. Leaves that a reader has
//! already validated are not read again.

use std::sync::Arc;

use bytes::Bytes;

use super::error::Error;
use super::meta::Meta;
use super::page::{BUCKET, Elements, FIRST, Fault, Kind, Page, PageId, parse_freelist, u64_at};
use super::pager::Pager;

/// The nesting limit for inline buckets, because each is read again for every enclosing bucket.
const INLINE_DEPTH_MAX: usize = 16;

/// The words of a bitmap in one allocation, which covers 64 MiB of 4 KiB pages.
const CHUNK_WORDS: usize = 256;

/// A set of page numbers, stored as a bitmap. A clone shares the chunks that it does not change.
#[derive(Clone, Default)]
pub(super) struct PageSet {
    chunks: Vec<Arc<[u64; CHUNK_WORDS]>>,
    count: u64,
}

impl PageSet {
    /// The chunk, the word and the mask of a page's bit.
    const fn locate(id: u64) -> (usize, usize, u64) {
        let word = (id / 64) as usize;
        (word / CHUNK_WORDS, word % CHUNK_WORDS, 1 << (id % 64))
    }

    /// Adds or removes a page, and returns whether that has changed the set.
    pub(super) fn set(&mut self, id: u64, is_member: bool) -> bool {
        if self.contains(id) == is_member {
            return false;
        }
        let (chunk, word, bit) = Self::locate(id);
        self.chunks.resize_with(self.chunks.len().max(chunk + 1), || Arc::new([0; CHUNK_WORDS]));
        Arc::make_mut(&mut self.chunks[chunk])[word] ^= bit;
        self.count = if is_member { self.count + 1 } else { self.count - 1 };
        true
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        let (chunk, word, bit) = Self::locate(id);
        self.chunks.get(chunk).is_some_and(|words| words[word] & bit != 0)
    }

    pub(super) const fn count(&self) -> u64 {
        self.count
    }
}

/// The pages that are reachable from a meta page.
pub(super) struct Reached {
    /// The tree pages and the pages that store the freelist.
    pub(super) pages: PageSet,
    /// The first page and the length of the freelist, if the state has one.
    pub(super) freelist: Option<(PageId, u64)>,
}

/// Validates all pages that are reachable from `meta` and returns them.
pub(super) fn walk(pager: &Pager, meta: &Meta, leaves: &Leaves) -> Result<Reached, Error> {
    let mut reached = Reached { pages: PageSet::default(), freelist: None };
    let mut level = vec![meta.root];
    // The loop terminates because `mark` rejects a page that is visited twice.
    while !level.is_empty() {
        level.sort_unstable();
        let (mut next, mut found) = (Vec::new(), Vec::new());
        pager.for_each(&level, meta.high_water, |id, bytes| {
            let offset = id.offset(pager.page_size);
            mark(&mut reached.pages, id, (bytes.len() / pager.page_size) as u64)
                .and_then(|()| Elements::parse(bytes, meta.high_water))
                .and_then(|elements| children(elements, meta.high_water, &mut found, 0))
                .map_err(|fault| pager.corrupt(offset, fault))?;
            for child in found.drain(..) {
                match leaves.span(child) {
                    Some(pages) => mark(&mut reached.pages, child, pages)
                        .map_err(|fault| pager.corrupt(child.offset(pager.page_size), fault))?,
                    None => next.push(child),
                }
            }
            Ok(())
        })?;
        level = next;
    }
    if let Some(id) = meta.freelist {
        reached.freelist = Some((id, freelist(pager, meta, id, &mut reached.pages)?));
    }
    Ok(reached)
}

fn mark(pages: &mut PageSet, id: PageId, count: u64) -> Result<(), Fault> {
    for page in id.0..id.0 + count {
        if !pages.set(page, true) {
            return Err(Fault { at: 0, what: format!("page {page} is referenced twice") });
        }
    }
    Ok(())
}

/// Appends to `next` the children of a branch, or the root pages of the buckets in a leaf. `depth`
/// is the number of inline buckets that enclose `elements`.
fn children(
    elements: Elements<'_>,
    high_water: u64,
    next: &mut Vec<PageId>,
    depth: usize,
) -> Result<(), Fault> {
    if depth > INLINE_DEPTH_MAX {
        return Err(Fault { at: 0, what: "inline buckets are nested too deeply".into() });
    }
    for index in 0..elements.len() {
        if elements.kind() == Kind::Branch {
            next.push(elements.child(index));
        } else if elements.is_bucket(index) {
            let value = Bytes::copy_from_slice(elements.value(index));
            let inside = |fault: Fault| Fault { at: elements.value_at(index) + fault.at, ..fault };
            match Root::parse(value, high_water).map_err(inside)? {
                (Root::Page(id), _) => next.push(id),
                // bbolt never inlines a bucket that contains buckets, but other writers might.
                (Root::Inline(page), _) => {
                    children(page.elements(), high_water, next, depth + 1).map_err(inside)?;
                }
            }
        }
    }
    Ok(())
}

/// The location of a bucket's root page.
#[derive(Clone)]
pub(super) enum Root {
    /// The root is a separate page.
    Page(PageId),
    /// The root is stored inline in the bucket's value.
    Inline(Page),
}

impl Root {
    /// Encodes the value of a bucket with this root and `sequence`.
    pub(super) fn value(&self, sequence: u64) -> Vec<u8> {
        let (id, page) = match self {
            Self::Page(id) => (id.0, &[][..]),
            Self::Inline(page) => (PageId::INLINE.0, &page.bytes()[..]),
        };
        [&id.to_le_bytes()[..], &sequence.to_le_bytes(), page].concat()
    }

    /// Decodes the value of a bucket into its root and its sequence counter.
    pub(super) fn parse(value: Bytes, high_water: u64) -> Result<(Self, u64), Fault> {
        if value.len() < BUCKET {
            return Err(Fault { at: 0, what: "a bucket's header is truncated".into() });
        }
        let (id, sequence) = (u64_at(&value, 0), u64_at(&value, 8));
        if id == 0 {
            let page = Page::parse_inline(value.slice(BUCKET..), high_water)?;
            return Ok((Self::Inline(page), sequence));
        }
        if !(FIRST..high_water).contains(&id) {
            return Err(Fault { at: 0, what: format!("a bucket has invalid root page {id}") });
        }
        Ok((Self::Page(PageId(id)), sequence))
    }
}

/// Validates a freelist written by bbolt and marks the pages that store it as reachable.
fn freelist(pager: &Pager, meta: &Meta, id: PageId, pages: &mut PageSet) -> Result<u64, Error> {
    let offset = id.offset(pager.page_size);
    let bytes = pager.read_freelist(id, meta.high_water)?;
    let count = (bytes.len() / pager.page_size) as u64;
    let fault = |fault| pager.corrupt(offset, fault);
    mark(pages, id, count).map_err(fault)?;
    for listed in parse_freelist(&bytes).map_err(fault)? {
        if !(FIRST..meta.high_water).contains(&listed.0) || pages.contains(listed.0) {
            let what = format!("page {listed} is listed as free, but is in use or out of range");
            return Err(fault(Fault { at: 0, what }));
        }
    }
    Ok(count)
}

/// The leaves of a file that have been validated, and that the walk need not read. Such a leaf
/// refers to no other page. Whether it is reachable, and only once, is still for the walk to find.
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
