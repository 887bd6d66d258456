//! Shrinks the file in small commits (slices), returning free pages to the file system.
//!
//! ```text
//!  live live free live free free live │ live free live      pages from the mark on are moved into
//!            ▲              ▲         │  │         │        free ones before it, N a commit;
//!            └──────────────┴─────────┼──┴─────────┘        then the file ends at the mark
//! ```
//!
//! The parent of a page is found by walking the trees in key order, which reads only the branches
//! and the moved pages. The cursor is a key, so other commits may change the trees between slices.
//!
//! *Invariants.*
//! 1. A slice is an ordinary commit: a crash leaves the state before or after it.
//! 2. Leaves move only to lower page numbers. A leaf with no free page below it stays in place and
//!    limits how far the file shrinks.
//! 3. Truncation never removes a page that a durable meta page or a live view covers.
//! 4. A reader of a state before the last slice keeps the old copy of each rewritten page. The
//!    shrink waits for that reader once as many pages are pinned as free, and before it truncates.
//!    So a reader adds at most one slice to the file, and the shrink outlasts it.
//! 5. The number of passes is bounded, and so is the number of attempts to truncate.
//!
//! *Absent.* Moving the pages of nested buckets, which etcd does not use.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::batch::Batch;
use super::db::{Database, merge_buckets};
use super::error::Error;
use super::meta::Txid;
use super::page::{DEPTH_MAX, PageId};
use super::reach::Root;
use super::view::View;
use super::write::Writer;
use crate::disk::is_full;

/// The most leaves that one slice moves.
const RUNS_MAX: usize = 512;
/// A slice ends once it has moved this many bytes of leaves.
const BYTES_MAX: usize = 2 << 20;
/// A step's limits are multiplied by the free space in this unit, up to [`SHARES_MAX`].
const SHARE_BYTES: u64 = 512 << 20;
const SHARES_MAX: u64 = 4;
/// The most branch pages that one slice reads.
const BRANCHES_MAX: usize = 1024;
/// The most passes over the trees per shrink. Each pass can use the pages freed by the last.
const PASSES_MAX: u32 = 4;
/// How often a pass tries to truncate the file before leaving that to later commits.
const ATTEMPTS_MAX: u32 = 16;
/// During other commits, a shrink may leave this many free pages plus a sixteenth of the live ones.
const SPARE_PAGES_MAX: u64 = 16;
/// A file shrinks automatically when more than this many bytes and three quarters of it are free.
const FREE_BYTES_MAX: u64 = 64 << 20;

/// A shrink in progress.
pub(super) struct Shrink {
    stage: Stage,
    /// The number of passes so far, including the current pass.
    passes: u32,
    /// The high-water mark at the start of the current pass.
    before: u64,
    /// The newest transaction after the last slice.
    txid: Txid,
}

enum Stage {
    /// Filling partly empty leaves, before the first pass.
    Packing(Position),
    /// Moving pages towards the start of the file.
    Moving(Cursor),
    /// Truncating the file. Holds the number of attempts so far.
    Settling(u32),
}

/// The position where a slice continues.
struct Cursor {
    /// Pages with this number or higher are to be moved.
    from: u64,
    bucket: Bytes,
    key: Bytes,
}

impl Shrink {
    fn pass(view: &View, passes: u32) -> Self {
        let cursor = Cursor { from: view.live_pages(), bucket: Bytes::new(), key: Bytes::new() };
        Self {
            stage: Stage::Moving(cursor),
            passes,
            before: view.meta().high_water,
            txid: view.meta().txid,
        }
    }
}

impl Database {
    /// Performs one slice of shrinking if [`View::ask_to_shrink`] requested it or most of the file
    /// is free. Call this after each commit, and regularly while [`View::shrink_backlog_bytes`] is
    /// not 0. Returns true if it committed a new state, which has the same rows.
    pub fn shrink(&mut self) -> Result<bool, Error> {
        self.unmovable = self.unmovable.min(self.unused_pages());
        if self.is_worth_shrinking(self.unused_pages()) {
            self.release_unreachable();
        }
        let changed = self.shrink_slice()?;
        let unused = self.unused_pages();
        let is_due = self.shrink.is_some() || self.is_worth_shrinking(unused);
        let backlog = if is_due { unused.max(1) * self.pager.page_size as u64 } else { 0 };
        self.pager.shrink_backlog.store(backlog, Ordering::Relaxed);
        Ok(changed)
    }

    /// Takes the shrink in progress, or begins one if it is requested or due.
    fn next_shrink(&mut self) -> Option<Shrink> {
        let is_asked = self.pager.is_asked.swap(false, Ordering::Relaxed);
        self.pager.shrinks.fetch_or(is_asked, Ordering::Relaxed);
        match self.shrink.take() {
            _ if self.pager.packs.swap(false, Ordering::Relaxed) => {
                let stage = Stage::Packing(Position::default());
                Some(Shrink { stage, ..Shrink::pass(&self.view, 0) })
            }
            // A request also covers the pages that were freed since the current pass began.
            Some(shrink) if !is_asked || shrink.passes == 0 => Some(shrink),
            _ if is_asked || self.is_worth_shrinking(self.free_pages()) => {
                Some(Shrink::pass(&self.view, 1))
            }
            _ => None,
        }
    }

    /// Whether the next slice must wait until a reader has finished.
    fn waits_for_reader(&mut self, shrink: &Shrink) -> bool {
        if self.pager.live().first().is_none_or(|oldest| *oldest >= shrink.txid) {
            return false;
        }
        self.release_unreachable();
        matches!(shrink.stage, Stage::Settling(_)) || self.unused_pages() >= 2 * self.free_pages()
    }

    fn shrink_slice(&mut self) -> Result<bool, Error> {
        let Some(shrink) = self.next_shrink() else { return Ok(false) };
        let waits = self.waits_for_reader(&shrink);
        self.pager.shrink_waits.store(waits, Ordering::Relaxed);
        if waits {
            self.shrink = Some(shrink);
            return Ok(false);
        }
        let before = self.view.meta().txid;
        let next = match shrink.stage {
            Stage::Packing(position) => self.pack_slice(position).map(|rest| match rest {
                Some(rest) => Some(Shrink { stage: Stage::Packing(rest), ..shrink }),
                None => Some(Shrink::pass(&self.view, 1)),
            }),
            Stage::Moving(cursor) => self.move_slice(cursor).map(|rest| {
                let stage = rest.map_or(Stage::Settling(0), Stage::Moving);
                Some(Shrink { stage, ..shrink })
            }),
            Stage::Settling(attempts) => self.settle_end().map(|is_settled| {
                // Concurrent commits keep freeing pages, so under load the end never settles.
                if shrink.txid != before && self.is_nearly_minimal() {
                    return None;
                }
                if !is_settled && attempts < ATTEMPTS_MAX {
                    return Some(Shrink { stage: Stage::Settling(attempts + 1), ..shrink });
                }
                self.is_worth_a_pass(&shrink).then(|| Shrink::pass(&self.view, shrink.passes + 1))
            }),
        };
        self.shrink = match next {
            // The disk is full, but nothing was written: abandon the shrink and keep the database.
            Err(Error::Io { action: "grow", ref source, .. }) if is_full(source) => None,
            next => next?.map(|shrink| Shrink { txid: self.view.meta().txid, ..shrink }),
        };
        if self.shrink.is_none() {
            self.unmovable = self.free_pages();
            self.pager.shrinks.store(false, Ordering::Relaxed);
        }
        Ok(self.view.meta().txid != before)
    }

    /// The pages of the file that the newest state does not use.
    fn unused_pages(&self) -> u64 {
        (self.len / self.pager.page_size as u64).saturating_sub(self.view.live_pages())
    }

    /// The unused pages, except those that are known to be needed by older views.
    fn free_pages(&self) -> u64 {
        let all = self.len / self.pager.page_size as u64;
        self.free.pages() + all.saturating_sub(self.view.meta().high_water)
    }

    fn is_worth_shrinking(&self, free: u64) -> bool {
        free * self.pager.page_size as u64 > FREE_BYTES_MAX
            && free / 3 > self.view.live_pages()
            && free / 2 > self.unmovable
    }

    /// The file size, in pages, below which moving more pages gains too little.
    fn target_pages(&self) -> u64 {
        let live = self.view.live_pages();
        live + live / 16
    }

    fn is_nearly_minimal(&self) -> bool {
        self.len / self.pager.page_size as u64 <= self.target_pages() + SPARE_PAGES_MAX
    }

    /// Whether the last pass moved pages, and there are more to move.
    fn is_worth_a_pass(&self, last: &Shrink) -> bool {
        let end = self.view.meta().high_water;
        last.passes < PASSES_MAX && end < last.before && end > self.target_pages()
    }

    /// Commits one slice of page moves and returns the next cursor, or `None` after the last slice.
    fn move_slice(&mut self, cursor: Cursor) -> Result<Option<Cursor>, Error> {
        let mut next = None;
        self.change(|writer, view| {
            let (root, rest) = move_pages(writer, view, cursor)?;
            next = rest;
            Ok(root)
        })?;
        Ok(next)
    }

    /// Truncates the file after the last page in use. Meant for a database without readers.
    pub(super) fn settle(&mut self) -> Result<(), Error> {
        for _ in 0..ATTEMPTS_MAX {
            if self.settle_end()? {
                break;
            }
        }
        Ok(())
    }

    /// Lowers the high-water mark in both meta pages to the last page in use, then truncates the
    /// file. Returns false if another call is needed, for example because a view pins pages.
    fn settle_end(&mut self) -> Result<bool, Error> {
        self.release_unreachable();
        let meta = *self.view.meta();
        let end = self.free.end_before(meta.high_water);
        let is_root_last = meta.root.0 + 1 == end && self.free.pages() > meta.high_water - end;
        if end < meta.high_water || self.other_end > end || is_root_last {
            self.change(|writer, view| {
                let root = writer.load(view.meta().root)?;
                Ok(Some(if is_root_last { writer.lower(&root) } else { root.id() }))
            })?;
        }
        self.truncate(0)?;
        let end = self.view.size_bytes();
        Ok(self.len == end && self.end_bytes() == end && self.reclaim.is_empty() && !is_root_last)
    }
}

/// Moves one slice of pages. Returns the top tree's new root and the next cursor, if any.
fn move_pages(
    writer: &mut Writer<'_>,
    view: &View,
    cursor: Cursor,
) -> Result<(Option<PageId>, Option<Cursor>), Error> {
    let top = view.meta().root;
    let (from, mut next) = (cursor.from, None);
    let mut mover = Mover::new(writer, view, from);
    let mut moved: Vec<(Bytes, Vec<u8>)> = Vec::new();
    for bucket in view.buckets()?.into_iter().filter(|bucket| *bucket >= cursor.bucket) {
        let Some((Root::Page(root), sequence)) = view.bucket(&bucket)? else { continue };
        let key = if bucket == cursor.bucket { cursor.key.clone() } else { Bytes::new() };
        let (new, rest) = mover.tree(root, &key)?;
        if new != root {
            moved.push((bucket.clone(), Root::Page(new).value(sequence)));
        }
        if let Some(key) = rest {
            next = Some(Cursor { from, bucket, key });
            break;
        }
    }
    let changed = moved.iter().map(|(bucket, value)| (bucket, Some(&value[..])));
    let merged = merge_buckets(writer, top, changed)?;
    if next.is_some() {
        return Ok((merged, next));
    }
    // The top tree is small, so it gets one slice. Pages that the slice misses stay in place.
    let root = merged.unwrap_or(top);
    let (new, _) = Mover::new(writer, view, from).tree(root, &[])?;
    Ok((merged.or((new != root).then_some(new)).map(|_| new), None))
}

/// Moves leaves and rewrites the branches above them until the slice's budget is used up.
struct Mover<'m, 'w> {
    writer: &'m mut Writer<'w>,
    view: &'m View,
    from: u64,
    runs: usize,
    bytes: usize,
    branches: usize,
}

impl<'m, 'w> Mover<'m, 'w> {
    const fn new(writer: &'m mut Writer<'w>, view: &'m View, from: u64) -> Self {
        Self { writer, view, from, runs: 0, bytes: 0, branches: 0 }
    }

    fn is_over(&self) -> bool {
        let free = self.view.size_bytes().saturating_sub(self.view.in_use_bytes());
        let shares = (free / SHARE_BYTES).clamp(1, SHARES_MAX) as usize;
        self.runs >= shares * RUNS_MAX
            || self.bytes >= shares * BYTES_MAX
            || self.branches >= BRANCHES_MAX
    }

    /// Moves the pages of a tree, starting at `key`. Returns the tree's new root and, if the budget
    /// ran out, the key at which to continue.
    fn tree(&mut self, root: PageId, key: &[u8]) -> Result<(PageId, Option<Bytes>), Error> {
        if self.is_over() {
            return Ok((root, Some(Bytes::copy_from_slice(key))));
        }
        let (mut height, mut id) = (0, root);
        loop {
            let page = self.writer.load(id)?;
            if page.is_leaf() {
                return self.below(root, height, key);
            }
            if height > DEPTH_MAX {
                return Err(self.view.pager().malformed_tree(root));
            }
            (height, id) = (height + 1, page.child(0));
        }
    }

    /// Like [`Self::tree`], for the subtree at page `id`, which is `height` levels above the
    /// leaves.
    fn below(
        &mut self,
        id: PageId,
        height: usize,
        key: &[u8],
    ) -> Result<(PageId, Option<Bytes>), Error> {
        if height == 0 {
            if id.0 < self.from {
                return Ok((id, None));
            }
            let page = self.writer.load_uncached(id)?;
            self.runs += 1;
            self.bytes += page.bytes().len();
            return Ok((self.writer.lower(&page), None));
        }
        let page = self.writer.load(id)?;
        if page.is_leaf() {
            return Err(self.view.pager().malformed_tree(id));
        }
        self.branches += 1;
        let elements = page.elements();
        let first = elements.child_for(key);
        let (mut children, mut rest) = (Vec::new(), None);
        for index in first..elements.len() {
            if index > first && self.is_over() {
                rest = Some(page.key(index));
                break;
            }
            let child = elements.child(index);
            let (new, more) =
                self.below(child, height - 1, if index == first { key } else { &[] })?;
            if new != child {
                children.push((index, new));
            }
            if more.is_some() {
                rest = more;
                break;
            }
        }
        let new = match children[..] {
            [] if id.0 < self.from => id,
            [] => self.writer.lower(&page),
            _ => self.writer.relink(&page, &children),
        };
        Ok((new, rest))
    }
}

/// A slice that packs ends once it has read this many bytes of rows.
const PACKED_BYTES_MAX: usize = if cfg!(test) { 256 << 10 } else { 4 << 20 };

/// The bucket and the key at which a slice begins.
type Position = (Bytes, Bytes);

impl Database {
    /// Fills the leaves that deletions have left partly empty, by committing one slice of rows
    /// unchanged: a commit joins the adjacent leaves that it touches. Returns the position of the
    /// next slice, if there is one.
    fn pack_slice(&mut self, (first, key): Position) -> Result<Option<Position>, Error> {
        let (mut batch, mut bytes, mut next) = (Batch::default(), 0, None);
        'buckets: for bucket in self.view.buckets()?.into_iter().filter(|it| *it >= first) {
            for row in self.view.scan(&bucket, if bucket == first { &key } else { &[] }) {
                let (key, value) = row?;
                if bytes >= PACKED_BYTES_MAX {
                    next = Some((bucket.clone(), key));
                    break 'buckets;
                }
                bytes += key.len() + value.len();
                // A larger row fills its own pages.
                if value.len() < self.pager.page_size {
                    batch.put(&bucket, key, value);
                }
            }
        }
        self.commit(batch).map(|_| next)
    }
}
