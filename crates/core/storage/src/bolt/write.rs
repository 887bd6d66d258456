//! Merges sorted changes into trees, copying only the pages they touch.
//!
//! ```text
//!          [ branch ]            every touched page is taken apart into a run, neighbours' runs
//!         /    |     \           are joined, a run that became too small takes in a neighbour
//!     [leaf] [leaf] [leaf]       page, and what results is written to new pages; the runs of
//!       |  changes  |            children then form the run of their parent, up to the root
//! ```
//!
//! *Invariants.*
//! 1. No page of an existing state is overwritten: new pages come from [`Free`] or from beyond the
//!    high-water mark.
//! 2. Until [`Writer::finish`], only `Free` and the bytes of free pages change outside the writer,
//!    and [`Writer::abort`] restores `Free`.
//! 3. All leaves of a tree have the same depth, only a root leaf may be empty, and every branch has
//!    at least two children unless another program wrote it with fewer.
//!
//! *Contract.* The file format is that of go.etcd.io/bbolt v1.5.0. The algorithm is our own.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::db::{STEP, grow};
use super::error::Error;
use super::freelist::Free;
use super::page::{Builder, DEPTH_MAX, Kind, Page, PageId};
use super::pager::Pager;
use super::reach::Root;
use super::run::{Change, Child, Op, Run};
use super::sums::sum;

/// To bound memory, a run that exceeds this many pages is written before it is extended further.
const RUN_PAGES_MAX: usize = 64;

/// Builds the pages of one commit on top of the newest state (the base).
pub(super) struct Writer<'a> {
    pager: &'a Pager,
    free: &'a mut Free,
    /// The first page above all pages that the base state or any view uses.
    base: u64,
    /// The number of free pages trimmed from the end of the file. An abort restores them.
    trimmed: u64,
    high_water: u64,
    /// New pages by number.
    built: BTreeMap<u64, Page>,
    /// The checksums of the new leaves that are already in the file, and no longer in `built`.
    spilled: BTreeMap<u64, Vec<u32>>,
    /// The length of the file in bytes.
    len: &'a mut u64,
    /// The first page and length of every allocation, in order.
    taken: Vec<(PageId, u64)>,
    /// Pages that this commit built and then replaced again.
    undone: Vec<(PageId, u64)>,
    /// Pages of the base state that the new state no longer reaches.
    dropped: Vec<(PageId, u64)>,
    /// Moved pages that were not in the cache and should not enter it.
    cold: BTreeSet<u64>,
}

/// The pages that a commit writes and retires.
pub(super) struct Built {
    pub(super) high_water: u64,
    /// The new pages by page number.
    pub(super) pages: BTreeMap<u64, Page>,
    /// The new leaves that are already written, with one checksum for each page that they span.
    pub(super) spilled: BTreeMap<u64, Vec<u32>>,
    /// The first page and length of each retired page.
    pub(super) dropped: Vec<(PageId, u64)>,
    /// The pages that are not worth caching.
    pub(super) cold: BTreeSet<u64>,
}

impl<'a> Writer<'a> {
    /// Starts a commit on a state with the given high-water mark, trimming trailing free pages.
    pub(super) fn new(
        pager: &'a Pager,
        free: &'a mut Free,
        len: &'a mut u64,
        high_water: u64,
    ) -> Self {
        let base = free.trim(high_water);
        Self {
            pager,
            free,
            base,
            trimmed: high_water - base,
            high_water: base,
            built: BTreeMap::new(),
            spilled: BTreeMap::new(),
            len,
            taken: Vec::new(),
            undone: Vec::new(),
            dropped: Vec::new(),
            cold: BTreeSet::new(),
        }
    }

    /// Returns the new pages, and leaves `Free` as it must be once they are durable.
    pub(super) fn finish(self) -> Built {
        for (id, pages) in self.undone {
            self.free.release(id, pages);
        }
        self.free.settle();
        let (pages, dropped, cold) = (self.built, self.dropped, self.cold);
        Built { high_water: self.high_water, pages, spilled: self.spilled, dropped, cold }
    }

    /// Discards the commit and returns all allocated pages to `Free`.
    pub(super) fn abort(self) {
        for (id, pages) in self.taken {
            if id.0 < self.base {
                self.free.release(id, pages);
            }
        }
        self.free.release(PageId(self.base), self.trimmed);
        self.free.settle();
    }

    /// Extends the file to hold all pages that have been built so far.
    pub(super) fn grow(&mut self) -> Result<(), Error> {
        *self.len = grow(self.pager, *self.len, self.high_water)?;
        Ok(())
    }

    /// Moves the new leaves from memory to the file, without a sync. Returns their size.
    pub(super) fn spill(&mut self) -> Result<usize, Error> {
        self.grow()?;
        let (pager, mut written) = (self.pager, 0);
        for (id, page) in self.built.extract_if(.., |_, page| page.is_leaf()) {
            let (bytes, offset) = (page.bytes(), PageId(id).offset(pager.page_size));
            pager.file.write_all_at(bytes, offset).map_err(|it| pager.io("write", offset, it))?;
            self.spilled.insert(id, bytes.chunks_exact(pager.page_size).map(sum).collect());
            written += bytes.len();
        }
        Ok(written)
    }

    /// Retires pages of the base state.
    pub(super) fn drop_pages(&mut self, id: PageId, pages: u64) {
        self.dropped.push((id, pages));
    }

    /// Merges `ops` (sorted, with unique keys) into a tree and returns its new root, or `None` if
    /// the tree is unchanged. A `root` of `None` creates the tree. A tree of at most `inline_max`
    /// bytes is stored inline.
    pub(super) fn merge_tree(
        &mut self,
        root: Option<Root>,
        ops: &[Op<'_>],
        inline_max: usize,
    ) -> Result<Option<Root>, Error> {
        let new = root.is_none();
        let (page, on_page) = match root {
            Some(Root::Page(id)) => (self.load(id)?, true),
            Some(Root::Inline(page)) => (page, false),
            None => (Page::empty(), false),
        };
        let mut run = match self.merge(&page, ops, 0..ops.len(), true, 0)? {
            Some(run) => run,
            None if new => Run::new(Kind::Leaf),
            None => return Ok(None),
        };
        if on_page {
            self.drop_page(&page);
        }
        // The loop terminates: each round unwraps one level or at least halves the elements.
        loop {
            if let Some(below) = run.below.take() {
                run = *below;
            } else if let Some(root) = run.only_child() {
                return Ok(Some(Root::Page(root)));
            } else if run.is_inline(ops, inline_max) {
                return Ok(Some(Root::Inline(run.inline(ops))));
            } else if run.len() == 0 {
                let root = self.build(&Run::new(Kind::Leaf), 0..0, ops);
                return Ok(Some(Root::Page(root.id)));
            } else {
                let mut above = Run::new(Kind::Branch);
                above.append = run.append;
                self.flush(&run, &mut above, ops);
                run = above;
            }
        }
    }

    /// Applies `ops[range]` to the subtree at `page` and returns the page's new elements, or `None`
    /// if nothing changes. `last` says whether the page is the rightmost on its level.
    fn merge(
        &mut self,
        page: &Page,
        ops: &[Op<'_>],
        range: Range<usize>,
        last: bool,
        depth: usize,
    ) -> Result<Option<Run>, Error> {
        if depth > DEPTH_MAX {
            return Err(self.pager.malformed_tree(page.id()));
        }
        // A large commit is CPU-heavy and no request waits for it, so yield to request threads.
        (self.pager.pause)();
        if page.is_leaf() {
            merge_leaf(page, ops, range, last, self.pager.pause)
        } else {
            self.merge_branch(page, ops, range, last, depth)
        }
    }

    fn merge_branch(
        &mut self,
        page: &Page,
        ops: &[Op<'_>],
        range: Range<usize>,
        last: bool,
        depth: usize,
    ) -> Result<Option<Run>, Error> {
        let elements = page.elements();
        let count = elements.len();
        let mut out = Out { run: Run::new(Kind::Branch), source: 0, pending: None };
        out.source = out.run.source(page.clone());
        let (mut index, mut at, mut changed) = (0, range.start, false);
        while index < count {
            // Keep unchanged children, unless an underfull sibling has to absorb them.
            let next =
                if at < range.end { elements.child_for(ops[at].key).max(index) } else { count };
            while index < next {
                if self.settle(&mut out, page, index, ops)? {
                    index += 1;
                } else {
                    out.run.keep(out.source, elements, index..next);
                    index = next;
                }
            }
            if index == count {
                break;
            }
            let end = if index + 1 < count {
                let separator = elements.key(index + 1);
                at + ops[at..range.end].partition_point(|op| &op.key[..] < separator)
            } else {
                range.end
            };
            let child = self.load(elements.child(index))?;
            match self.merge(&child, ops, at..end, last && index + 1 == count, depth + 1)? {
                Some(run) => {
                    changed = true;
                    self.drop_page(&child);
                    self.join(&mut out, run, ops)?;
                }
                None => {
                    if !self.settle(&mut out, page, index, ops)? {
                        out.run.keep(out.source, elements, index..index + 1);
                    }
                }
            }
            (at, index) = (end, index + 1);
        }
        if !changed {
            return Ok(None);
        }
        self.finish_branch(&mut out, ops)?;
        out.run.shrunk = out.run.len() < count;
        Ok(Some(out.run))
    }

    /// Resolves the pending run before child `index` of `page` is reused. An underfull run absorbs
    /// the child and true is returned; otherwise the run is written.
    fn settle(
        &mut self,
        out: &mut Out,
        page: &Page,
        index: usize,
        ops: &[Op<'_>],
    ) -> Result<bool, Error> {
        let Some(pending) = out.pending.take() else { return Ok(false) };
        if !pending.is_underfull(self.pager.page_size) {
            self.flush(&pending, &mut out.run, ops);
            return Ok(false);
        }
        let sibling = self.take(page.child(index), pending.kind())?;
        out.pending = Some(self.merge_runs(pending, sibling, ops)?);
        Ok(true)
    }

    /// Appends the run of a changed child to the pending run.
    fn join(&mut self, out: &mut Out, run: Run, ops: &[Op<'_>]) -> Result<(), Error> {
        out.pending = Some(match out.pending.take() {
            None => run,
            Some(pending) if pending.bytes() > RUN_PAGES_MAX * self.pager.page_size => {
                self.flush(&pending, &mut out.run, ops);
                run
            }
            Some(pending) => self.merge_runs(pending, run, ops)?,
        });
        Ok(())
    }

    /// Writes the pending run after the last child. An underfull run first absorbs its left
    /// siblings.
    fn finish_branch(&mut self, out: &mut Out, ops: &[Op<'_>]) -> Result<(), Error> {
        let Some(mut pending) = out.pending.take() else { return Ok(()) };
        let append = pending.append;
        while pending.is_underfull(self.pager.page_size) {
            let Some(before) = out.run.pop_child() else { break };
            let before = self.take(before, pending.kind())?;
            pending = self.merge_runs(before, pending, ops)?;
        }
        self.put_below(pending, &mut out.run, ops);
        out.run.append = append;
        Ok(())
    }

    /// Merges two adjacent runs of the same level.
    fn merge_runs(&mut self, mut left: Run, mut right: Run, ops: &[Op<'_>]) -> Result<Run, Error> {
        if left.kind() != right.kind() {
            return Err(self.pager.malformed_tree(PageId(0)));
        }
        let page_size = self.pager.page_size;
        let below = match (left.below.take(), right.below.take()) {
            (None, None) => {
                left.join(right);
                return Ok(left);
            }
            (Some(below), Some(after)) => self.merge_runs(*below, *after, ops)?,
            (Some(below), None) => {
                let mut below = *below;
                while below.is_underfull(page_size) {
                    let Some(after) = right.pop_first_child() else { break };
                    let after = self.take(after, below.kind())?;
                    below = self.merge_runs(below, after, ops)?;
                }
                below
            }
            (None, Some(below)) => {
                let mut below = *below;
                while below.is_underfull(page_size) {
                    let Some(before) = left.pop_child() else { break };
                    let before = self.take(before, below.kind())?;
                    below = self.merge_runs(before, below, ops)?;
                }
                below
            }
        };
        self.put_below(below, &mut left, ops);
        left.join(right);
        left.shrunk = true;
        Ok(left)
    }

    /// Writes `run` to pages and adds them to `above`. A branch with a single child and no sibling
    /// is instead stored in `above.below`, to be merged when its parent is merged with a sibling.
    fn put_below(&mut self, run: Run, above: &mut Run, ops: &[Op<'_>]) {
        if run.below.is_some() || (run.len() > 0 && run.lacks_children()) {
            assert!(above.len() == 0, "an underfull run must have absorbed its siblings");
            above.below = Some(Box::new(run));
        } else {
            self.flush(&run, above, ops);
        }
    }

    /// Writes a run to new pages and adds them to the run of their parent.
    fn flush(&mut self, run: &Run, above: &mut Run, ops: &[Op<'_>]) {
        let mut start = 0;
        for end in run.plan(self.pager.page_size) {
            above.child(self.build(run, start..end, ops));
            start = end;
        }
    }

    fn build(&mut self, run: &Run, part: Range<usize>, ops: &[Op<'_>]) -> Child {
        (self.pager.pause)();
        let page_size = self.pager.page_size;
        let pages = run.pages(part.clone(), page_size);
        let id = self.allocate(pages as u64);
        let mut builder = Builder::new(id, run.kind(), part.len(), pages, page_size);
        match run.kind() {
            Kind::Leaf => run.rows(part, ops, |flags, key, value| builder.row(flags, key, value)),
            Kind::Branch => run.branches(part, |key, child| builder.child(key, child)),
        }
        let page = builder.finish();
        let key = if page.len() > 0 { page.key(0) } else { Bytes::new() };
        self.built.insert(id.0, page);
        Child { key, id }
    }

    fn allocate(&mut self, pages: u64) -> PageId {
        let id = self.free.allocate(pages).unwrap_or_else(|| {
            let id = PageId(self.high_water);
            self.high_water += pages;
            id
        });
        self.taken.push((id, pages));
        id
    }

    /// Loads a page of the base state or of this commit. A leaf is not offered to the cache: the
    /// commit is about to replace it, and the next page with its number would count as read before.
    pub(super) fn load(&self, id: PageId) -> Result<Page, Error> {
        if let Some(page) = self.built.get(&id.0).cloned().or_else(|| self.pager.cache.get(id)) {
            return Ok(page);
        }
        if let Some(sums) = self.spilled.get(&id.0) {
            let page = self.pager.read_page(id, self.high_water)?;
            return self.pager.compare(id, page.bytes(), sums).map(|()| page);
        }
        let page = self.pager.read_page(id, self.base)?;
        if !page.is_leaf() {
            self.pager.cache.offer(id, &page);
        }
        Ok(page)
    }

    /// Like [`Self::load`], but does not add the page to the cache.
    pub(super) fn load_uncached(&self, id: PageId) -> Result<Page, Error> {
        let here = self.built.get(&id.0).cloned().or_else(|| self.pager.cache.get(id));
        here.map_or_else(|| self.pager.read_page(id, self.base), Ok)
    }

    /// Moves a page to a lower free page number, if there is one, and returns its number.
    pub(super) fn lower(&mut self, page: &Page) -> PageId {
        let (id, pages) = (page.id(), (page.bytes().len() / self.pager.page_size) as u64);
        let Some(lower) = self.free.allocate_below(pages, id.0) else { return id };
        self.taken.push((lower, pages));
        if self.pager.cache.get(id).is_none() {
            self.cold.insert(lower.0);
        }
        self.replace(page, page.moved(lower, &[]));
        lower
    }

    /// Copies a branch to a new page, replacing the child pointers at the given indexes.
    pub(super) fn relink(&mut self, page: &Page, children: &[(usize, PageId)]) -> PageId {
        let id = self.allocate((page.bytes().len() / self.pager.page_size) as u64);
        self.replace(page, page.moved(id, children));
        id
    }

    fn replace(&mut self, old: &Page, new: Page) {
        self.drop_page(old);
        self.built.insert(new.id().0, new);
    }

    /// Retires page `id` and returns its elements as a run.
    fn take(&mut self, id: PageId, kind: Kind) -> Result<Run, Error> {
        let page = self.load(id)?;
        let elements = page.elements();
        if elements.kind() != kind {
            return Err(self.pager.malformed_tree(id));
        }
        self.drop_page(&page);
        let mut run = Run::new(kind);
        let source = run.source(page.clone());
        run.keep(source, elements, 0..elements.len());
        // A page is absorbed only because its sibling became underfull.
        run.shrunk = true;
        Ok(run)
    }

    /// Frees all pages of a bucket. `rows` must delete every row in it.
    pub(super) fn drop_tree(
        &mut self,
        root: Root,
        rows: &[Op<'_>],
        inline_max: usize,
    ) -> Result<(), Error> {
        let page = match &root {
            Root::Page(id) => Some(*id),
            Root::Inline(_) => None,
        };
        // The emptied bucket is either inline or a single page.
        let left = match self.merge_tree(Some(root), rows, inline_max)? {
            Some(Root::Page(id)) => Some(id),
            Some(Root::Inline(_)) => None,
            None => page,
        };
        if let Some(id) = left {
            let page = self.load(id)?;
            self.drop_page(&page);
        }
        Ok(())
    }

    /// Marks a page as unreachable from the new state.
    fn drop_page(&mut self, page: &Page) {
        let id = page.id();
        let pages = (page.bytes().len() / self.pager.page_size) as u64;
        if self.built.remove(&id.0).is_some() || self.spilled.remove(&id.0).is_some() {
            self.undone.push((id, pages));
        } else {
            self.dropped.push((id, pages));
        }
    }
}

/// The output of merging a branch: its new elements, and a pending child run not yet written.
struct Out {
    run: Run,
    /// The source index of the old branch page in `run`.
    source: u32,
    pending: Option<Run>,
}

fn merge_leaf(
    page: &Page,
    ops: &[Op<'_>],
    range: Range<usize>,
    last: bool,
    pause: fn(),
) -> Result<Option<Run>, Error> {
    let elements = page.elements();
    let mut run = Run::new(Kind::Leaf);
    let source = run.source(page.clone());
    let (mut copied, mut changed) = (0, false);
    for at in range {
        if at % STEP == 0 {
            pause();
        }
        let op = &ops[at];
        let found = if copied == page.len() { Err(copied) } else { elements.search(op.key) };
        let position = found.unwrap_or_else(|position| position);
        run.keep(source, elements, copied..position);
        copied = position;
        if found.is_ok() {
            let is_bucket = matches!(op.change, Change::Bucket(_) | Change::DropBucket);
            if elements.is_bucket(position) != is_bucket {
                let key = String::from_utf8_lossy(op.key).into_owned();
                return Err(Error::Incompatible { key });
            }
            copied += 1;
            changed = true;
        }
        match op.change {
            Change::Delete | Change::DropBucket => run.shrunk |= found.is_ok(),
            Change::Put(_) | Change::Bucket(_) => {
                run.write(at, op);
                changed = true;
                run.append = last && copied == page.len() && found.is_err();
            }
        }
    }
    run.keep(source, elements, copied..page.len());
    Ok(changed.then_some(run))
}
