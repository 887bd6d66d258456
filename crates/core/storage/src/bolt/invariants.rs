//! Checks the invariants of the pager, its cache, the free pages and the trees. Only tests call it
//! (decision 113).
//!
//! *Invariants.* Pages are read from a copy of the file, so a check meets no injected fault and
//! leaves the cache as it is.
//!
//! *Absent.* What a power loss leaves behind, which `tests/crash.rs` checks.

use base::invariant;
use base::invariant::{Broken, Checked};
use bytes::Bytes;

use super::cache::{Cache, cost};
use super::db::Database;
use super::freelist::Free;
use super::page::{DEPTH_MAX, FIRST, Fault, Header, Page, PageId};
use super::pager::Pager;
use super::reach::Root;
use super::view::View;
use crate::disk::Blob;

/// What a page below the high-water mark is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Use {
    Free,
    Retired,
    Live,
}

/// The use of each page, where it is known.
struct Uses(Vec<Option<Use>>);

impl Uses {
    fn mark(&mut self, first: u64, pages: u64, now: Use) -> Checked {
        invariant!(first + pages <= self.0.len() as u64, first, pages, now);
        for page in first..first + pages {
            let before = self.0[page as usize].replace(now);
            invariant!(before.is_none(), page, before, now);
        }
        Ok(())
    }

    /// Whether no commit may write to the page.
    fn is_protected(&self, page: u64) -> bool {
        self.0.get(page as usize).is_some_and(|known| *known != Some(Use::Free))
    }
}

impl Database {
    /// Checks the accounts of pages, views and the cache between two commits.
    pub fn check_invariants(&self) -> Checked {
        self.account().map(drop)
    }

    /// Like [`Self::check_invariants`], and compares the accounts with the trees in `file`, which
    /// is the content of the database's file. `older` may be any live view.
    pub fn check_against_file(&self, file: &Blob, older: &View) -> Checked {
        let Some(mut uses) = self.account()? else { return Ok(()) };
        invariant!(self.end_bytes() <= file.len(), self.end_bytes(), file.len());
        if std::ptr::eq(older.pager(), &*self.pager) && older.meta().txid != self.view.meta().txid {
            walk(older, file, &mut |first, pages| {
                invariant!(
                    (first..first + pages).all(|page| uses.is_protected(page)),
                    first,
                    older
                );
                Ok(())
            })?;
        }
        walk(&self.view, file, &mut |first, pages| uses.mark(first, pages, Use::Live))?;
        let leaked = uses.0.iter().position(Option::is_none);
        invariant!(leaked.is_none(), leaked);
        for (page, known) in (0..).zip(&uses.0).skip(FIRST as usize) {
            let is_used = self.view.used().is_some_and(|used| used.contains(page));
            invariant!(is_used == (*known == Some(Use::Live)), page, known);
        }
        Ok(())
    }

    /// Checks everything that needs no read, and returns the use of the pages outside the newest
    /// trees. Returns `None` if this database accepts no commit, and so keeps no accounts.
    fn account(&self) -> Result<Option<Uses>, Broken> {
        if !self.is_validated || self.poisoned.is_some() {
            return Ok(None);
        }
        let (pager, meta) = (&*self.pager, self.view.meta());
        self.free.check()?;
        let mut uses = Uses(vec![None; meta.high_water as usize]);
        uses.mark(0, FIRST, Use::Live)?;
        if let Some((id, pages)) = self.freelist {
            uses.mark(id.0, pages, Use::Live)?;
        }
        for (first, pages) in self.free.runs() {
            uses.mark(first, pages, Use::Free)?;
            let sums = pager.sums.iter().flat_map(|sums| sums.get(PageId(first), pages as usize));
            invariant!(sums.max().unwrap_or(0) == 0, first, pages);
        }
        let mut retired = 0;
        for page in self.reclaim.retired() {
            invariant!(page.born < page.freed && page.freed <= meta.txid, page, meta.txid);
            uses.mark(page.id.0, page.pages, Use::Retired)?;
            retired += page.pages;
        }
        for (reader, pages) in &self.reclaim.blocked {
            invariant!(pages.iter().all(|page| (page.born..page.freed).contains(reader)), reader);
        }
        let (free, live) = (self.free.pages(), self.view.live_pages());
        invariant!(free + retired + live == meta.high_water, free, retired, live, meta.high_water);
        invariant!(pager.live().last() == Some(&meta.txid), pager.live(), meta.txid);
        invariant!(self.end_bytes() <= self.len, self.end_bytes(), self.len);
        pager.cache.check(&uses)?;
        Ok(Some(uses))
    }
}

impl Free {
    fn check(&self) -> Checked {
        invariant!(self.current.0 == self.current.1, self.current);
        let (mut end, mut pages) = (0, 0);
        for (first, len) in self.runs() {
            invariant!(end < first && len > 0 && self.sizes.contains(&(len, first)), first, len);
            (end, pages) = (first + len, pages + len);
        }
        invariant!(self.sizes.len() == self.runs().count() && pages == self.pages(), self);
        Ok(())
    }
}

impl Cache {
    fn check(&self, uses: &Uses) -> Checked {
        for shard in &self.shards {
            let shard = shard.lock();
            invariant!(shard.ring.len() == shard.entries.len(), shard.ring);
            let (mut bytes, mut read_once) = (0, 0);
            for (position, id) in shard.ring.iter().enumerate() {
                let entry = shard.entries.get(&id.0).filter(|entry| entry.position == position);
                let Some(entry) = entry else {
                    return Err(Broken(format!("the cache has lost the entry of page {id}")));
                };
                invariant!(entry.page.id() == *id && uses.is_protected(id.0), id);
                bytes += cost(&entry.page);
                read_once += if entry.is_read_once { cost(&entry.page) } else { 0 };
            }
            let written: usize = shard.written.iter().map(|(_, bytes)| bytes).sum();
            let counters = (shard.bytes, shard.read_once_bytes, shard.written_bytes);
            invariant!(counters == (bytes, read_once, written), counters, bytes, read_once);
            invariant!(bytes <= self.shard_bytes_max(), bytes);
        }
        Ok(())
    }
}

/// Checks all trees of a state, and calls `reach` with the first page and the length of each node.
fn walk(view: &View, file: &Blob, reach: &mut dyn FnMut(u64, u64) -> Checked) -> Checked {
    let (pager, high_water) = (view.pager(), view.meta().high_water);
    Walk { pager, file, high_water, reach }.subtree(view.meta().root, b"", None, 0).map(drop)
}

struct Walk<'a> {
    pager: &'a Pager,
    file: &'a Blob,
    high_water: u64,
    reach: &'a mut dyn FnMut(u64, u64) -> Checked,
}

impl Walk<'_> {
    /// Checks a subtree whose keys must lie in `[low, high)`, and returns the depth of its leaves.
    fn subtree(
        &mut self,
        id: PageId,
        low: &[u8],
        high: Option<&[u8]>,
        depth: usize,
    ) -> Result<usize, Broken> {
        invariant!(depth <= DEPTH_MAX, id);
        let page = self.read(id)?;
        let elements = page.elements();
        let count = elements.len();
        invariant!(count >= if page.is_leaf() { depth.min(1) } else { 2 }, id, count);
        if let Some(last) = count.checked_sub(1) {
            let is_below = high.is_none_or(|high| elements.key(last) < high);
            invariant!(low <= elements.key(0) && is_below, id, low, high);
        }
        if page.is_leaf() {
            for index in (0..count).filter(|index| elements.is_bucket(*index)) {
                let root = Root::parse(page.value(index), self.high_water);
                if let (Root::Page(root), _) = root.map_err(|fault| damaged(id, &fault))? {
                    self.subtree(root, b"", None, 0)?;
                }
            }
            return Ok(depth);
        }
        let mut leaves = None;
        for index in 0..count {
            let high = if index + 1 < count { Some(elements.key(index + 1)) } else { high };
            let own = self.subtree(elements.child(index), elements.key(index), high, depth + 1)?;
            invariant!(*leaves.get_or_insert(own) == own, id, leaves, own);
        }
        Ok(leaves.unwrap_or(depth))
    }

    /// Reads a page, and compares it with its checksum and with its copy in the cache.
    fn read(&mut self, id: PageId) -> Result<Page, Broken> {
        let (pager, size) = (self.pager, self.pager.page_size);
        let mut bytes = vec![0; size];
        self.file.read(&mut bytes, id.offset(size)).map_err(Broken::of)?;
        let pages = Header::read(&bytes).check(id, self.high_water);
        let pages = pages.map_err(|fault| damaged(id, &fault))?;
        (self.reach)(id.0, pages)?;
        bytes.resize(pages as usize * size, 0);
        self.file.read(&mut bytes[size..], PageId(id.0 + 1).offset(size)).map_err(Broken::of)?;
        if let Some(sums) = &pager.sums {
            pager.compare(id, &bytes, &sums.get(id, pages as usize)).map_err(Broken::of)?;
        }
        let shard = pager.cache.shard(id).lock();
        invariant!(shard.entries.get(&id.0).is_none_or(|entry| *entry.page.bytes() == bytes), id);
        Page::parse(Bytes::from(bytes), self.high_water).map_err(|fault| damaged(id, &fault))
    }
}

fn damaged(id: PageId, fault: &Fault) -> Broken {
    Broken(format!("page {id} is damaged: {}", fault.what))
}
