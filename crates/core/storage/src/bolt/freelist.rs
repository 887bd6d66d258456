//! Tracks free pages, and retired pages that become free once no old view reads them.
//!
//! ```text
//!  free --allocate--> live (born in a commit) --retire--> retired (freed in a later one)
//!    ^                                                      |
//!    +-------- no live view v with born <= v < freed -------+
//! ```
//!
//! *Invariants.*
//! 1. Every page below the high-water mark, except the meta pages, is exactly one of free, live and
//!    retired.
//! 2. A page that a live view or the newest durable state can reach is never free.
//! 3. Runs in [`Free`] are never empty, adjacent or overlapping.
//!
//! *Absent.* An on-disk freelist. Opening the database finds the free pages by walking the trees.

use std::collections::{BTreeMap, BTreeSet};

use super::cache::IdMap;
use super::meta::Txid;
use super::page::PageId;

/// How many distinct run lengths an allocation examines to find the lowest run that fits.
const LENGTHS_MAX: usize = 64;

/// The free pages, stored as runs of consecutive pages.
#[derive(Debug, Default)]
pub(super) struct Free {
    /// Maps the first page of each run to the run's length.
    runs: BTreeMap<u64, u64>,
    /// The same runs as `runs`, ordered by (length, first page).
    pub(super) sizes: BTreeSet<(u64, u64)>,
    /// The start and end of the run that pages are being allocated from. It is not in `runs`.
    pub(super) current: (u64, u64),
    pages: u64,
}

impl Free {
    /// The total number of free pages.
    pub(super) const fn pages(&self) -> u64 {
        self.pages
    }

    /// Allocates `pages` consecutive pages, preferring low page numbers. Single pages come from the
    /// lowest run, so that a commit's pages are adjacent. Free space thus collects at the end of
    /// the file, where it can be truncated.
    pub(super) fn allocate(&mut self, pages: u64) -> Option<PageId> {
        self.allocate_below(pages, u64::MAX)
    }

    /// Like [`Self::allocate`], but fails unless the first page is below `limit`.
    pub(super) fn allocate_below(&mut self, pages: u64, limit: u64) -> Option<PageId> {
        if pages == 1 && self.current.0 == self.current.1 {
            let (&start, &len) = self.runs.first_key_value()?;
            if start >= limit {
                return None;
            }
            self.remove(start, len);
            self.current = (start, start + len);
        }
        let fits_current = self.current.1 - self.current.0 >= pages;
        let (start, len) = if fits_current { (self.current.0, 0) } else { self.lowest(pages)? };
        if start >= limit {
            return None;
        }
        if fits_current {
            self.current.0 += pages;
        } else {
            self.remove(start, len);
            self.insert(start + pages, len - pages);
        }
        self.pages -= pages;
        Some(PageId(start))
    }

    /// Finds a low run of at least `pages` pages and returns its start and length.
    fn lowest(&self, pages: u64) -> Option<(u64, u64)> {
        let (mut found, mut shortest) = (None, pages);
        for _ in 0..LENGTHS_MAX {
            let Some(&(len, start)) = self.sizes.range((shortest, 0)..).next() else { break };
            if found.is_none_or(|(lowest, _)| start < lowest) {
                found = Some((start, len));
            }
            shortest = len + 1;
        }
        found
    }

    /// Removes the free run that ends at the high-water mark `end`, and returns the new mark.
    pub(super) fn trim(&mut self, end: u64) -> u64 {
        let start = self.end_before(end);
        if start < end {
            self.remove(start, end - start);
            self.pages -= end - start;
        }
        start
    }

    /// The start of the free run that ends at `end`, or `end` if there is no such run.
    pub(super) fn end_before(&self, end: u64) -> u64 {
        match self.runs.last_key_value() {
            Some((&start, &len)) if start + len == end => start,
            _ => end,
        }
    }

    /// Marks pages as free.
    pub(super) fn release(&mut self, id: PageId, pages: u64) {
        self.insert(id.0, pages);
        self.pages += pages;
    }

    /// Returns the unused part of the current allocation run to the free runs.
    pub(super) fn settle(&mut self) {
        let (start, end) = std::mem::take(&mut self.current);
        self.insert(start, end - start);
    }

    fn remove(&mut self, start: u64, len: u64) {
        self.runs.remove(&start);
        self.sizes.remove(&(len, start));
    }

    fn insert(&mut self, mut start: u64, mut len: u64) {
        if len == 0 {
            return;
        }
        if let Some((&before, &length)) = self.runs.range(..start).next_back() {
            assert!(before + length <= start, "page {start} is freed twice");
            if before + length == start {
                self.remove(before, length);
                start = before;
                len += length;
            }
        }
        if let Some((&after, &length)) = self.runs.range(start..).next() {
            assert!(start + len <= after, "page {after} is freed twice");
            if start + len == after {
                self.remove(after, length);
                len += length;
            }
        }
        self.runs.insert(start, len);
        self.sizes.insert((len, start));
    }

    /// The start and length of each free run, in file order.
    pub(super) fn runs(&self) -> impl Iterator<Item = (u64, u64)> {
        assert_eq!(self.current.0, self.current.1, "`settle` must be called first");
        self.runs.iter().map(|(start, len)| (*start, *len))
    }
}

/// A page that a commit has replaced. Only views of older states can still reach it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retired {
    pub(super) id: PageId,
    /// The number of pages, including overflow pages.
    pub(super) pages: u64,
    /// The commit that wrote the page. Views with `born <= txid < freed` can reach the page.
    pub(super) born: Txid,
    pub(super) freed: Txid,
}

/// Holds retired pages until no live view can reach them.
#[derive(Debug, Default)]
pub(super) struct Reclaim {
    /// Retired pages that have not been checked against the live views yet.
    unchecked: Vec<Retired>,
    /// Retired pages by the oldest view that reaches them. Rechecked when that view is dropped.
    pub(super) blocked: BTreeMap<Txid, Vec<Retired>>,
    /// The commit that wrote each page newer than the oldest live view; older entries may linger. A
    /// page without an entry is older than every live view.
    births: IdMap<Txid>,
    /// The number of pages to be written before `births` is pruned again.
    prune_after: usize,
}

impl Reclaim {
    /// The minimum number of pages written between two prunings of `births`. The interval is also
    /// at least the size of `births`, so pruning takes amortized constant time per page.
    const PRUNE_PAGES: usize = 1024;

    /// Calls `free` for every retired page that no view in `live` (sorted) can reach.
    pub(super) fn settle(&mut self, live: &[Txid], mut free: impl FnMut(&Retired)) {
        let mut again = std::mem::take(&mut self.unchecked);
        let dropped_views: Vec<Txid> =
            self.blocked.keys().filter(|view| live.binary_search(view).is_err()).copied().collect();
        for view in dropped_views {
            again.extend(self.blocked.remove(&view).unwrap_or_default());
        }
        for page in again {
            let first = live.partition_point(|view| *view < page.born);
            match live.get(first) {
                Some(view) if *view < page.freed => {
                    self.blocked.entry(*view).or_default().push(page);
                }
                _ => free(&page),
            }
        }
        if self.prune_after == 0 {
            let oldest = live.first().copied().unwrap_or(Txid(u64::MAX));
            self.births.retain(|_, born| *born > oldest);
            self.prune_after = self.births.len().max(Self::PRUNE_PAGES);
        }
    }

    /// The number of pages retained for each state.
    pub(super) fn retained(&self) -> BTreeMap<Txid, u64> {
        let pages = |retired: &Vec<Retired>| retired.iter().map(|page| page.pages).sum();
        self.blocked.iter().map(|(view, retired)| (*view, pages(retired))).collect()
    }

    /// Records the pages that a durable commit has written (`made`) and replaced (`dropped`).
    pub(super) fn committed(
        &mut self,
        txid: Txid,
        made: impl Iterator<Item = PageId>,
        dropped: impl Iterator<Item = (PageId, u64)>,
    ) {
        for (id, pages) in dropped {
            let born = self.births.get(&id.0).copied().unwrap_or(Txid(0));
            self.unchecked.push(Retired { id, pages, born, freed: txid });
        }
        for id in made {
            self.births.insert(id.0, txid);
            self.prune_after = self.prune_after.saturating_sub(1);
        }
    }

    /// Whether no retired page is waiting to be freed.
    pub(super) fn is_empty(&self) -> bool {
        self.unchecked.is_empty() && self.blocked.is_empty()
    }

    /// All retired pages.
    #[cfg(not(feature = "no-invariants"))]
    pub(super) fn retired(&self) -> impl Iterator<Item = &Retired> {
        self.unchecked.iter().chain(self.blocked.values().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_join_and_are_cut_from_the_lowest() {
        let mut free = Free::default();
        for (start, pages) in [(10, 2), (20, 5), (12, 3), (40, 1)] {
            free.release(PageId(start), pages);
        }
        assert_eq!(free.allocate(1), Some(PageId(10)));
        assert_eq!(free.allocate(5), Some(PageId(20)));
        assert_eq!(free.allocate(5), None);
        assert_eq!(free.allocate(1), Some(PageId(11)));
        free.release(PageId(10), 1);
        free.settle();
        assert_eq!(free.runs().collect::<Vec<_>>(), [(10, 1), (12, 3), (40, 1)]);
        assert_eq!(free.pages(), 5);
    }

    #[test]
    fn low_pages_are_taken_and_the_end_is_given_back() {
        let mut free = Free::default();
        for (start, pages) in [(5, 1), (10, 9), (30, 4), (50, 3)] {
            free.release(PageId(start), pages);
        }
        // The lowest run that fits is chosen, not the shortest.
        assert_eq!(free.allocate(3), Some(PageId(10)));
        assert_eq!(free.allocate_below(3, 13), None);
        assert_eq!(free.allocate_below(3, 14), Some(PageId(13)));
        assert_eq!(free.allocate_below(1, 5), None);
        assert_eq!(free.allocate(1), Some(PageId(5)));
        assert_eq!(free.trim(54), 54);
        assert_eq!(free.trim(53), 50);
        assert_eq!(free.runs().collect::<Vec<_>>(), [(16, 3), (30, 4)]);
        assert_eq!(free.pages(), 7);
    }

    #[test]
    fn a_view_keeps_its_own_pages_and_no_others() {
        let mut reclaim = Reclaim::default();
        let free = |reclaim: &mut Reclaim, live: &[u64]| {
            let live: Vec<Txid> = live.iter().map(|txid| Txid(*txid)).collect();
            let mut freed = Vec::new();
            reclaim.settle(&live, |page| freed.push(page.id.0));
            freed.sort_unstable();
            freed
        };
        // Page 5 exists from the start, commit 11 writes page 6, and commit 12 drops both.
        reclaim.committed(Txid(11), [PageId(6)].into_iter(), [].into_iter());
        assert!(free(&mut reclaim, &[10, 11]).is_empty());
        reclaim.committed(Txid(12), [].into_iter(), [(PageId(5), 1), (PageId(6), 1)].into_iter());
        // View 10 pins page 5 but not page 6. View 12 pins neither.
        assert_eq!(free(&mut reclaim, &[10, 12]), [6]);
        assert_eq!(reclaim.retained(), BTreeMap::from([(Txid(10), 1)]));
        assert_eq!(free(&mut reclaim, &[12, 13]), [5]);
        assert_eq!(reclaim.retained(), BTreeMap::new());
    }

    #[test]
    fn births_are_forgotten_when_the_oldest_view_is_gone() {
        let mut reclaim = Reclaim::default();
        let pages = |txid: u64| (0..100).map(move |at| PageId(100 * (txid % 50) + at));
        for txid in 11..1000 {
            reclaim.committed(Txid(txid), pages(txid), [].into_iter());
            reclaim.settle(&[Txid(10), Txid(txid)], |_| ());
            assert!(reclaim.births.len() <= 5000);
        }
        // No entry is pruned, because every page is newer than view 10.
        assert_eq!(reclaim.births.len(), 5000);
        let tenth = PageId(100 * (990 % 50));
        reclaim.settle(&[Txid(990), Txid(999)], |_| ());
        reclaim.committed(
            Txid(1000),
            [].into_iter(),
            [(tenth, 1), (PageId(tenth.0 + 100), 1)].into_iter(),
        );
        // View 990 pins the page written by commit 990, but not the page written later.
        let mut freed = Vec::new();
        reclaim.settle(&[Txid(990), Txid(1000)], |page| freed.push(page.id));
        assert_eq!(freed, [PageId(tenth.0 + 100)]);
        for txid in 1001..1060 {
            reclaim.committed(Txid(txid), pages(txid), [].into_iter());
            reclaim.settle(&[Txid(txid)], |_| ());
        }
        assert!(reclaim.births.len() <= Reclaim::PRUNE_PAGES + 100);
    }
}
