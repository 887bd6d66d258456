//! Point lookups in one bucket that resume where earlier lookups ended (finger search).
//!
//! The rows of adjacent keys were usually written in a few bursts, so a range read alternates
//! between a few leaves and moves forward on each. Any other row is on pages that are not in the
//! CPU cache, where every step of a binary search stalls on memory. Because revisions are numbers,
//! the position on such a page is estimated first (interpolation search).
//!
//! A caller may announce the keys it will look up next. When a leaf has to be read from the file,
//! the adjacent leaves that hold those keys are fetched by the same read. While the keys are
//! scattered, their rows are loaded into the CPU cache in groups, so that the stalls overlap.
//!
//! *Invariant.* A lookup holds at most [`FINGERS`] leaves, the branches above one of them, the
//! pages of one read, and [`WARMED_ROWS`] small leaves from the cache.

use std::ops::Range;

use bytes::Bytes;

use super::error::Error;
use super::page::{DEPTH_MAX, Elements, Page, PageId, child_at, compare};
use super::pager::GAP_PAGES_MAX;
use super::pager::Pager;
use super::view::View;

/// The number of recently used leaves that a lookup checks before it searches the tree.
const FINGERS: usize = 4;

/// The most leaves that one read fetches.
const AHEAD_MAX: usize = 16;

/// Read-ahead planning stops after this many consecutive upcoming keys on unrelated leaves.
const UNRELATED_KEYS_MAX: usize = 4;

/// The number of scattered rows that are loaded into the CPU cache together, and the number of
/// cache lines of each.
const WARMED_ROWS: usize = 16;
const WARMED_LINES: usize = 6;
const LINE_BYTES: usize = 64;

/// Looks up rows in one bucket. A lookup is almost free while the keys stay on a few leaves, and
/// cheap while each key is near the previous key.
#[derive(Debug)]
pub struct Lookup {
    view: View,
    bucket: Bytes,
    /// The branch pages visited by the last tree search, starting at the root.
    path: Vec<Finger>,
    /// The recently used leaves, most recent first.
    leaves: [Option<Finger>; FINGERS],
    ahead: Ahead,
    /// How many lookups in a row have needed another leaf than the recent ones.
    searches: usize,
    /// The leaves of upcoming keys, last first.
    warmed: Vec<Finger>,
}

/// The read-ahead buffer: raw adjacent pages, each of which is validated when it is first used.
#[derive(Debug, Default)]
struct Ahead {
    ids: Range<u64>,
    buffer: Vec<u8>,
}

impl Ahead {
    /// Reads the leading pages of `ids` that are close enough for one read, if there are several.
    fn read(&mut self, pager: &Pager, ids: &[PageId]) -> Result<(), Error> {
        let [first, .., last] = ids[..pager.readable_at_once(ids, GAP_PAGES_MAX)] else {
            return Ok(());
        };
        self.ids = 0..0;
        pager.read_span(first, last, &mut self.buffer)?;
        self.ids = first.0..last.0 + 1;
        Ok(())
    }

    /// The buffered bytes from page `id` onwards. Empty if the page is not in the buffer.
    fn bytes(&self, id: PageId, page_size: usize) -> &[u8] {
        if !self.ids.contains(&id.0) {
            return &[];
        }
        let at = |id: u64| (id - self.ids.start) as usize * page_size;
        &self.buffer[at(id.0)..at(self.ids.end)]
    }
}

/// A closure that calls [`run_end`] with the upcoming keys.
type RunEnd<'a> = dyn Fn(Elements<'_>, usize) -> usize + 'a;

/// A page and the position at which the next search in it starts.
#[derive(Debug)]
struct Finger {
    page: Page,
    /// In a leaf, the element after the last match; in a branch, the last match. At first a guess.
    next: Option<usize>,
}

/// The first eight bytes of a key as a number.
#[inline]
fn head(key: &[u8]) -> Option<u64> {
    key.first_chunk().map(|head| u64::from_be_bytes(*head))
}

/// Estimates the position of `key` among the `count` elements of the branch's child `at`, assuming
/// that the keys' first eight bytes are evenly spread between the two separators.
#[inline]
fn guess(branch: Elements<'_>, at: usize, count: usize, key: &[u8]) -> Option<usize> {
    if at + 1 == branch.len() {
        return None;
    }
    let (low, high) = (head(branch.key(at))?, head(branch.key(at + 1))?);
    // The rows of one transaction share those bytes. Their sub revisions, from byte 9 on, count up.
    let count_of = |key: &[u8]| head(key.get(9..)?).map(|number| number as usize);
    if head(key)? == low {
        return count_of(key)?.checked_sub(count_of(branch.key(at))?);
    } else if head(key)? == high {
        return count.checked_sub(count_of(branch.key(at + 1))?.checked_sub(count_of(key)?)?);
    }
    let scaled = head(key)?.checked_sub(low)?.checked_mul(count as u64)?;
    scaled.checked_div(high - low).map(|guess| guess as usize)
}

/// The last child in the unbroken sequence of children, starting at `at`, that `keys` will visit.
fn run_end(branch: Elements<'_>, at: usize, keys: impl Iterator<Item: AsRef<[u8]>>) -> usize {
    let is_before = |key: &[u8], at| compare(key, branch.key(at)).is_lt();
    // Exclude the last child, because the branch has no upper bound for its keys.
    let last_max = (at + AHEAD_MAX - 1).min(branch.len().saturating_sub(2));
    let (mut last, mut unrelated) = (at, 0);
    for key in keys {
        let key = key.as_ref();
        if last >= last_max || unrelated == UNRELATED_KEYS_MAX {
            break;
        } else if is_before(key, last + 1) {
            unrelated = if is_before(key, at) { unrelated + 1 } else { 0 };
        } else if is_before(key, last + 2) {
            (last, unrelated) = (last + 1, 0);
        } else {
            unrelated += 1;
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

    /// The index of `key` on the page, or `Err` with the index of the first greater key.
    #[inline]
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let elements = self.page.elements();
        self.next.map_or_else(|| elements.search(key), |next| elements.search_near(next, key))
    }

    /// Looks up the value of `key` in this leaf.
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
        let (path, leaves, ahead, warmed) = Default::default();
        Self { view, bucket, path, leaves, ahead, searches: 0, warmed }
    }

    /// Returns the value of `key`.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.get_before(key, std::iter::empty::<&[u8]>())
    }

    /// Returns the value of `key`. `coming` lists the keys to be looked up next, for read-ahead.
    pub fn get_before(
        &mut self,
        key: &[u8],
        coming: impl Iterator<Item: AsRef<[u8]>> + Clone,
    ) -> Result<Option<Bytes>, Error> {
        let held = self.leaves.iter().map_while(Option::as_ref).position(|leaf| leaf.covers(key));
        self.searches = if held.is_none() { self.searches + 1 } else { 0 };
        if held.is_none() {
            let warmed = std::iter::from_fn(|| self.warmed.pop()).find(|leaf| leaf.covers(key));
            let leaf = match warmed {
                None => self.find_leaf(key, &|branch, at| run_end(branch, at, coming.clone()))?,
                found => found,
            };
            let Some(leaf) = leaf else { return Ok(None) };
            self.leaves[FINGERS - 1] = Some(leaf);
            if self.searches % WARMED_ROWS == FINGERS {
                self.warm(coming.take(WARMED_ROWS));
            }
        }
        for at in (0..held.unwrap_or(FINGERS - 1)).rev() {
            self.leaves.swap(at, at + 1);
        }
        Ok(self.leaves[0].as_mut().and_then(|leaf| leaf.value(key)))
    }

    /// Finds the cached leaves of `keys`, and loads what their lookups will touch.
    fn warm(&mut self, keys: impl Iterator<Item: AsRef<[u8]>>) {
        self.warmed = keys.filter_map(|key| self.cached_leaf(key.as_ref())).collect();
        self.warmed.reverse();
        // The loads of one leaf do not depend on those of another, and no lock lies between them.
        let touch = |Finger { page, next }: &Finger| {
            let (elements, last) = (page.elements(), page.len() - 1);
            let row = elements.key_at(last.min(next.unwrap_or(0)));
            let lines = page.bytes()[row..].iter().step_by(LINE_BYTES).take(WARMED_LINES);
            lines.fold(elements.key(0)[0] ^ elements.key(last)[0], |all, byte| all ^ byte)
        };
        std::hint::black_box(self.warmed.iter().fold(0, |all, leaf| all ^ touch(leaf)));
    }

    /// The leaf that would hold `key`, if it is a single page, is not empty and needs no read.
    fn cached_leaf(&self, key: &[u8]) -> Option<Finger> {
        let (pager, mut below) = (self.view.pager(), None);
        for _ in 0..DEPTH_MAX {
            let branch = below.as_ref().or(self.path.first())?;
            let at = child_at(branch.search(key));
            let page = pager.cache.get(branch.page.child(at))?;
            let next = guess(branch.page.elements(), at, page.len(), key);
            if page.is_leaf() {
                let is_small = page.len() > 0 && page.bytes().len() == pager.page_size;
                return is_small.then_some(Finger { page, next });
            }
            below = Some(Finger { page, next });
        }
        None
    }

    /// Finds the leaf that would hold `key`. Returns `None` if the bucket does not exist.
    fn find_leaf(&mut self, key: &[u8], run_end: &RunEnd<'_>) -> Result<Option<Finger>, Error> {
        // The branches at depth `known` and deeper were not on the previous search path.
        let mut known = self.path.len();
        if self.path.is_empty() {
            match self.view.find(&[&self.bucket])?.map(|page| Finger { page, next: None }) {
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
        Err(self.view.pager().malformed_tree(self.path[0].page.id()))
    }

    /// Loads child `at` of the branch at `depth` in the search path.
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
        let page =
            match pager.parse_buffered(id, self.ahead.bytes(id, pager.page_size), high_water)? {
                Some(page) => page,
                None => pager.read_page(id, high_water)?,
            };
        pager.cache.offer(id, &page);
        Ok(page)
    }
}

/// Loads the first 4 KiB of a page into the CPU cache. These loads are independent, so their cache
/// misses overlap, unlike the misses of a binary search.
fn prefetch(page: &Page) {
    let lines = page.bytes().as_chunks::<LINE_BYTES>().0.iter().take(4096 / LINE_BYTES);
    std::hint::black_box(lines.fold(0, |all, line| all ^ line[0]));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bolt::page::{Builder, Kind, PageId};

    #[test]
    fn read_ahead_tolerates_a_few_unrelated_keys_but_skips_no_leaf() {
        let mut builder = Builder::new(PageId(2), Kind::Branch, 25, 1, 4096);
        (0..25).for_each(|at| builder.child(&[at * 10], PageId(3)));
        let branch = builder.finish();
        let end = |at, keys: &[u8]| run_end(branch.elements(), at, keys.chunks(1));
        assert_eq!(end(2, &[]), 2);
        assert_eq!(end(2, &[25, 30, 39, 41]), 4);
        assert_eq!(end(2, &[25, 40, 50]), 2, "no key is on the next leaf");
        assert_eq!(end(2, &[0, 200, 0, 30, 200, 21, 40]), 4);
        assert_eq!(end(2, &[0, 200, 0, 200, 30]), 2, "too many strays");
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!((end(0, &all), end(22, &all[220..]), end(24, &all)), (AHEAD_MAX - 1, 23, 24));
    }

    #[test]
    fn evenly_spread_keys_are_guessed_and_others_are_not() {
        let key =
            |head: u64, sub: u64| [&head.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat();
        let separators = [b"\0".to_vec(), key(100, 0), key(200, 3), key(200, 13), key(u64::MAX, 0)];
        let mut builder = Builder::new(PageId(2), Kind::Branch, separators.len(), 1, 4096);
        separators.iter().for_each(|separator| builder.child(separator, PageId(3)));
        let branch = builder.finish();
        let guessed = |at, key: &[u8]| guess(branch.elements(), at, 10, key);
        let even = [100, 109, 110, 199].map(|head| guessed(1, &key(head, 0)));
        assert_eq!(even, [0, 0, 1, 9].map(Some));
        assert_eq!(guessed(0, &key(5, 0)), None, "a short separator");
        assert_eq!(guessed(1, &key(99, 0)), None, "below the element");
        assert_eq!(guessed(2, &key(200, 5)), Some(2), "rows of one transaction");
        assert_eq!(guessed(1, &key(200, 1)), Some(8), "a transaction that continues behind");
        assert_eq!(guessed(3, &key(u64::MAX - 1, 0)), None, "too far apart");
        assert_eq!(guessed(4, &key(u64::MAX, 1)), None, "the last element");
    }
}
