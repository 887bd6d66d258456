//! Gets of one bucket, each of which begins where earlier ones have ended (a finger search).
//!
//! The rows of neighbouring keys were mostly written together, at a few different times: a range
//! goes back and forth between a few leaves, and forward on each. Any other row is looked for on
//! pages that the processor has not seen for long, where each step of a binary search waits for the
//! memory. Revisions are numbers, so the place on such a page is guessed first (an interpolation
//! search).
//!
//! A caller may say which keys come next. When a leaf has to be read from the file, its neighbours
//! that these keys are on come with the same read.
//!
//! *Invariant.* A lookup holds [`FINGERS`] leaves at most, the branches above one of them, and
//! the pages of one read.

use std::ops::Range;

use bytes::Bytes;

use super::error::Error;
use super::page::{DEPTH_MAX, Elements, Page, PageId, child_at, compare};
use super::pager::Pager;
use super::view::View;

/// Leaves that a lookup returns to without a search of the tree.
const FINGERS: usize = 4;

/// Leaves of one read.
const AHEAD_MAX: usize = 16;

/// Keys elsewhere, one after the other, at which a run of neighbouring keys has ended.
const STRAYS_MAX: usize = 4;

/// Finds rows of one bucket: nearly free while keys stay on a few leaves, and cheap while they stay
/// near the last.
#[derive(Debug)]
pub struct Lookup {
    view: View,
    bucket: Bytes,
    /// The branches of the last search of the tree, from the top.
    path: Vec<Finger>,
    /// The one that was used last comes first.
    leaves: [Option<Finger>; FINGERS],
    ahead: Ahead,
}

/// Neighbouring pages of the file as they were read. Each is checked when it is needed.
#[derive(Debug, Default)]
struct Ahead {
    ids: Range<u64>,
    buffer: Vec<u8>,
}

impl Ahead {
    /// Reads as many of these pages as are worth one read, if that is more than one.
    fn read(&mut self, pager: &Pager, ids: &[PageId]) -> Result<(), Error> {
        let [first, .., last] = ids[..pager.stretch(ids)] else { return Ok(()) };
        self.ids = 0..0;
        pager.read_span(first, last, &mut self.buffer)?;
        self.ids = first.0..last.0 + 1;
        Ok(())
    }

    /// The bytes from a page on; none of a page that is not here.
    fn bytes(&self, id: PageId, page_size: usize) -> &[u8] {
        if !self.ids.contains(&id.0) {
            return &[];
        }
        let at = |id: u64| (id - self.ids.start) as usize * page_size;
        &self.buffer[at(id.0)..at(self.ids.end)]
    }
}

/// [`run_end`] of the keys that come next.
type RunEnd<'a> = dyn Fn(Elements<'_>, usize) -> usize + 'a;

/// A page, and where a search of it begins.
#[derive(Debug)]
struct Finger {
    page: Page,
    /// On a leaf the element after the last one found, on a branch that one; at first a guess.
    next: Option<usize>,
}

/// The first eight bytes of a key as a number.
#[inline]
fn head(key: &[u8]) -> Option<u64> {
    key.first_chunk().map(|head| u64::from_be_bytes(*head))
}

/// Which of the `count` elements below a branch's element `key` would be, if their heads were
/// spread evenly between that element's and the next one's.
#[inline]
fn guess(branch: Elements<'_>, at: usize, count: usize, key: &[u8]) -> Option<usize> {
    if at + 1 == branch.len() {
        return None;
    }
    let (low, high) = (head(branch.key(at))?, head(branch.key(at + 1))?);
    let scaled = head(key)?.checked_sub(low)?.checked_mul(count as u64)?;
    scaled.checked_div(high - low).map(|guess| guess as usize)
}

/// The last element of a branch that keys get to, from the one `at` on, without leaving one out.
fn run_end(branch: Elements<'_>, at: usize, keys: impl Iterator<Item: AsRef<[u8]>>) -> usize {
    let is_before = |key: &[u8], at| compare(key, branch.key(at)).is_lt();
    // Nothing tells where the last element ends.
    let last_max = (at + AHEAD_MAX - 1).min(branch.len().saturating_sub(2));
    let (mut last, mut strays) = (at, 0);
    for key in keys {
        let key = key.as_ref();
        if last >= last_max || strays == STRAYS_MAX {
            break;
        } else if is_before(key, last + 1) {
            strays = if is_before(key, at) { strays + 1 } else { 0 };
        } else if is_before(key, last + 2) {
            (last, strays) = (last + 1, 0);
        } else {
            strays += 1;
        }
    }
    last
}

impl Finger {
    /// Whether `key`, if it exists, is on this leaf.
    #[inline]
    fn covers(&self, key: &[u8]) -> bool {
        let elements = self.page.elements();
        elements.len() > 0
            && compare(key, elements.key(elements.len() - 1)).is_le()
            && compare(elements.key(0), key).is_le()
    }

    /// Where `key` is on the page, or the first element after it.
    #[inline]
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let elements = self.page.elements();
        self.next.map_or_else(|| elements.search(key), |next| elements.search_near(next, key))
    }

    /// The value of a row of this leaf.
    #[inline]
    fn value(&mut self, key: &[u8]) -> Option<Bytes> {
        let at = self.search(key).ok()?;
        self.next = Some(at + 1);
        (!self.page.elements().is_bucket(at)).then(|| self.page.value(at))
    }
}

impl Lookup {
    pub(super) fn new(view: View, bucket: &[u8]) -> Self {
        let bucket = Bytes::copy_from_slice(bucket);
        Self { view, bucket, path: Vec::new(), leaves: Default::default(), ahead: Ahead::default() }
    }

    /// The value of a row.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.get_before(key, std::iter::empty::<&[u8]>())
    }

    /// The same before the gets of `coming`, in that order.
    pub fn get_before(
        &mut self,
        key: &[u8],
        coming: impl Iterator<Item: AsRef<[u8]>> + Clone,
    ) -> Result<Option<Bytes>, Error> {
        let held = self.leaves.iter().map_while(Option::as_ref).position(|leaf| leaf.covers(key));
        if held.is_none() {
            let Some(leaf) =
                self.find_leaf(key, &|branch, at| run_end(branch, at, coming.clone()))?
            else {
                return Ok(None);
            };
            self.leaves[FINGERS - 1] = Some(leaf);
        }
        for at in (0..held.unwrap_or(FINGERS - 1)).rev() {
            self.leaves.swap(at, at + 1);
        }
        Ok(self.leaves[0].as_mut().and_then(|leaf| leaf.value(key)))
    }

    /// The leaf on which `key` would be; none without the bucket.
    fn find_leaf(&mut self, key: &[u8], run_end: &RunEnd<'_>) -> Result<Option<Finger>, Error> {
        // The branches from here on were not on the path before.
        let mut known = self.path.len();
        if self.path.is_empty() {
            match self.view.bucket_page(&self.bucket)?.map(|page| Finger { page, next: None }) {
                Some(branch) if !branch.page.is_leaf() => self.path.push(branch),
                leaf => return Ok(leaf),
            }
        }
        for depth in 0..DEPTH_MAX {
            let branch = &mut self.path[depth];
            let at = child_at(branch.search(key));
            let is_sequential = depth < known && branch.next.map(|last| last + 1) == Some(at);
            branch.next = Some(at);
            let child = branch.page.child(at);
            if self.path.get(depth + 1).is_some_and(|below| below.page.id() == child) {
                continue;
            }
            self.path.truncate(depth + 1);
            known = known.min(depth + 1);
            let page = self.child(depth, at, run_end)?;
            if is_sequential {
                prefetch(&page);
            }
            let next = guess(self.path[depth].page.elements(), at, page.len(), key);
            if page.is_leaf() {
                return Ok(Some(Finger { page, next }));
            }
            self.path.push(Finger { page, next });
        }
        Err(self.view.pager().misshapen(self.path[0].page.id()))
    }

    /// The page below an element of a branch of the path.
    fn child(&mut self, depth: usize, at: usize, run_end: &RunEnd<'_>) -> Result<Page, Error> {
        let (branch, pager) = (&self.path[depth].page, self.view.pager());
        let id = branch.child(at);
        if !self.ahead.ids.contains(&id.0) {
            if let Some(page) = pager.cache.get(id) {
                return Ok(page);
            }
            let last = run_end(branch.elements(), at);
            if last > at {
                let ids: Vec<PageId> = (at..=last).map(|at| branch.child(at)).collect();
                self.ahead.read(pager, &ids)?;
            }
        }
        let high_water = self.view.meta().high_water;
        let page = match pager.cut_page(id, self.ahead.bytes(id, pager.page_size), high_water)? {
            Some(page) => page,
            None => pager.read_page(id, high_water)?,
        };
        pager.cache.offer(id, &page);
        Ok(page)
    }
}

/// Brings the first 4 KiB of a page into the processor's cache. These loads do not depend on each
/// other, and wait for the memory together; those of a search wait one after the other.
fn prefetch(page: &Page) {
    const LINE_BYTES: usize = 64;
    let lines = page.bytes().chunks_exact(LINE_BYTES).take(4096 / LINE_BYTES);
    std::hint::black_box(lines.fold(0, |all, line| all ^ line[0]));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bolt::page::{Builder, Kind, PageId};

    #[test]
    fn a_run_goes_on_past_a_few_strays_and_leaves_out_no_element() {
        let mut builder = Builder::new(PageId(2), Kind::Branch, 25, 1, 4096);
        (0..25).for_each(|at| builder.child(&[at * 10], PageId(3)));
        let branch = builder.finish();
        let end = |at, keys: &[u8]| run_end(branch.elements(), at, keys.chunks(1));
        assert_eq!(end(2, &[]), 2);
        assert_eq!(end(2, &[25, 30, 39, 41]), 4);
        assert_eq!(end(2, &[25, 40, 50]), 2, "nobody asks for the next");
        assert_eq!(end(2, &[0, 200, 0, 30, 200, 21, 40]), 4);
        assert_eq!(end(2, &[0, 200, 0, 200, 30]), 2, "too many strays");
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!((end(0, &all), end(22, &all[220..]), end(24, &all)), (AHEAD_MAX - 1, 23, 24));
    }

    #[test]
    fn evenly_spread_keys_are_guessed_and_others_are_not() {
        let key = |head: u64, rest: u8| [&head.to_be_bytes()[..], &[rest]].concat();
        let separators = [b"\0".to_vec(), key(100, 0), key(200, 0), key(200, 9), key(u64::MAX, 0)];
        let mut builder = Builder::new(PageId(2), Kind::Branch, separators.len(), 1, 4096);
        separators.iter().for_each(|separator| builder.child(separator, PageId(3)));
        let branch = builder.finish();
        let guessed = |at, key: &[u8]| guess(branch.elements(), at, 10, key);
        let even = [100, 109, 110, 199].map(|head| guessed(1, &key(head, 0)));
        assert_eq!(even, [0, 0, 1, 9].map(Some));
        assert_eq!(guessed(0, &key(5, 0)), None, "a short separator");
        assert_eq!(guessed(1, &key(99, 0)), None, "below the element");
        assert_eq!(guessed(2, &key(200, 5)), None, "rows of one transaction");
        assert_eq!(guessed(3, &key(u64::MAX - 1, 0)), None, "too far apart");
        assert_eq!(guessed(4, &key(u64::MAX, 1)), None, "the last element");
    }
}
