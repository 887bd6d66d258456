//! The open database and its commit protocol.
//!
//! A commit takes two syncs: the first for the new pages, the second for the meta page that points
//! to them. One sync is not enough, because the disk may reorder writes between syncs and persist
//! the meta page before a page it points to. A large commit also syncs while writing its pages, so
//! that it does not delay syncs of the WAL.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::mutant;
use base::mutant::{Mutant, is_on};
use bytes::Bytes;

use super::batch::Batch;
use super::error::Error;
use super::freelist::{Free, Reclaim};
use super::journal::{Journal, PageSums, Tag};
use super::meta::{self, Meta, Seal, Txid};
use super::open::{choose, create, first_view, known_sums, lock, validate};
use super::page::{Page, PageId};
use super::pager::Pager;
use super::reach::{Leaves, Root};
use super::run::{Change, Op};
use super::shrink::Shrink;
use super::sums::sum;
use super::view::View;
use super::write::{Built, Writer};
use crate::disk::{Disk, Open, is_full};

/// The longest key that the bbolt format allows.
const KEY_BYTES_MAX: usize = 32768;
/// The longest value that the bbolt format allows.
const VALUE_BYTES_MAX: usize = (1 << 31) - 2;
/// A bucket of at most `page_size / INLINE_PART` bytes is stored inline in its parent's leaf.
const INLINE_PART: usize = 4;
/// Adjacent pages are combined into one write of up to this size.
const WRITE_BYTES_MAX: usize = 128 << 10;
/// A commit syncs each time it has written this many bytes, because a WAL sync on the same disk has
/// to wait for all earlier writes.
const SYNC_BYTES: usize = 512 << 10;
/// The limit on intermediate syncs per commit, so that a disk with slow syncs can keep up.
const SYNCS_MAX: usize = 16;
/// Like [`SYNC_BYTES`], for the pages that a commit in parts writes before its size is known.
const SPILL_SYNC_BYTES: usize = 8 << 20;
/// The file grows by an eighth of its size, clamped to this range.
const GROW_BYTES: std::ops::RangeInclusive<u64> = 64 << 10..=16 << 20;
/// A commit truncates the file when more than this many extra bytes are free at its end.
const SPARE_BYTES_MAX: u64 = 32 << 20;

/// The number of changes applied between two calls of [`Options::pause`] (tens of microseconds).
pub const STEP: usize = 128;

/// Options for opening a database.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The page size for a new file: a power of two from 4096 to 65536. An existing file keeps its
    /// own page size.
    pub page_size: u32,
    /// The size of the page cache.
    pub cache_bytes: usize,
    /// Whether commits are synced. Without syncs, a power loss can destroy the database.
    pub sync: bool,
    /// Called between the pages of a commit and after every few changes, so that a server can yield
    /// to other threads.
    pub pause: fn(),
    /// Called regularly between [`Database::open_unvalidated`] and [`Database::validate`], with the
    /// bytes read so far and the size of the database, which includes its free pages.
    pub progress: fn(u64, u64),
}

impl Default for Options {
    fn default() -> Self {
        Self {
            page_size: 4096,
            cache_bytes: 64 << 20,
            sync: true,
            pause: || (),
            progress: |_, _| (),
        }
    }
}

/// The single writer of a database. Holds the file lock.
pub struct Database {
    pub(super) pager: Arc<Pager>,
    /// The newest durable state.
    pub(super) view: View,
    /// The meta page (0 or 1) that holds the newest durable state.
    pub(super) slot: u64,
    /// The high-water mark in the other meta page, or 0 if that page is damaged.
    pub(super) other_end: u64,
    /// The file length in bytes. Covers the states of both meta pages and of all views.
    pub(super) len: u64,
    pub(super) free: Free,
    pub(super) reclaim: Reclaim,
    /// The page checksum file, if checksums are enabled.
    pub(super) journal: Option<Journal>,
    /// The tag of the newest state, if the checksum file has the checksums of that state.
    pub(super) tag: Option<Tag>,
    /// The first page and length of a freelist written by bbolt. The first commit frees it.
    pub(super) freelist: Option<(PageId, u64)>,
    /// Whether [`Self::validate`] has succeeded. Until then, the free pages are unknown.
    pub(super) is_validated: bool,
    sync: bool,
    /// Whether this process has written or rewritten the newest meta page.
    is_meta_rewritten: bool,
    damaged: Option<Error>,
    /// The first write or sync error. Once it is set, every commit fails.
    pub(super) poisoned: Option<String>,
    /// The shrink in progress.
    pub(super) shrink: Option<Shrink>,
    /// The number of free pages that the last shrink could not release.
    pub(super) unmovable: u64,
    /// The page at which the next call of [`Self::scrub`] starts.
    pub(super) scrubbed: u64,
}

impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database").field("path", &self.pager.path).finish_non_exhaustive()
    }
}

impl Database {
    /// Opens the database, creating it if missing. Walks every tree to detect structural damage
    /// early and to find the free pages.
    pub fn open(disk: &dyn Disk, path: &Path, options: Options) -> Result<Self, Error> {
        let mut database = Self::open_with(disk, path, options, None)?;
        database.validate().map(|()| database)
    }

    /// Opens a long-lived database with page checksums, which are stored in the file at `sums` by
    /// [`Self::write_again`] and by commits. Stored checksums that do not belong to the opened
    /// state are ignored.
    pub fn open_with_sums(
        disk: &Arc<dyn Disk>,
        path: &Path,
        sums: PathBuf,
        options: Options,
    ) -> Result<Self, Error> {
        let mut database = Self::open_unvalidated(disk, path, sums, options)?;
        database.validate().map(|()| database)
    }

    /// Like [`Self::open_with_sums`], for a caller that reads most rows anyway. It must then call
    /// [`Self::validate`], before it writes or relies on what it has read.
    pub fn open_unvalidated(
        disk: &Arc<dyn Disk>,
        path: &Path,
        sums: PathBuf,
        options: Options,
    ) -> Result<Self, Error> {
        let journal = Journal::new(Arc::clone(disk), sums);
        Self::open_with(&**disk, path, options, Some(journal))
    }

    pub(super) fn open_with(
        disk: &dyn Disk,
        path: &Path,
        options: Options,
        journal: Option<Journal>,
    ) -> Result<Self, Error> {
        let io = |action, source| Error::Io { file: path.into(), action, offset: 0, source };
        let existing = disk.exists(path).map_err(|source| io("check for the file", source))?;
        let mut opened = None;
        if existing {
            let file = disk.open(path, Open::Write).map_err(|source| io("open", source))?;
            lock(&*file, path)?;
            let len = file.len().map_err(|source| io("get the file size", source))?;
            opened = (len > 0).then_some((file, len));
        }
        let (file, len) = match opened {
            Some(opened) => opened,
            None => create(disk, path, options)?,
        };
        let chosen = choose(&*file, path, len)?;
        let meta = chosen.meta;
        let page_size = meta.page_size as usize;
        if options.sync {
            // The state just read may not be durable: a process killed between writing and syncing
            // a meta page leaves that page in the kernel's cache. Sync it before the next commit
            // can overwrite pages of the previous state.
            file.sync_data().map_err(|source| io("sync", source))?;
        }
        let mut pager = Pager::new(file, path.into(), page_size, options.cache_bytes);
        (pager.pause, pager.progress) = (options.pause, options.progress);
        let mut tag = None;
        if let Some(journal) = &journal {
            let known = known_sums(disk, &journal.path, &pager, &chosen)?;
            tag = known.as_ref().map(|known| known.tag);
            pager.sums = Some(known.map(|known| known.sums).unwrap_or_default());
        }
        *pager.leaves.get_mut() = Some(Leaves::default());
        let pager = Arc::new(pager);
        let view = first_view(Arc::clone(&pager), meta)?;
        Ok(Self {
            pager,
            view,
            slot: chosen.slot,
            other_end: chosen.other.as_ref().map_or(0, |meta| meta.high_water),
            len,
            free: Free::default(),
            reclaim: Reclaim::default(),
            journal,
            tag,
            freelist: None,
            is_validated: false,
            sync: options.sync,
            is_meta_rewritten: !options.sync,
            damaged: chosen.other.err(),
            poisoned: None,
            shrink: None,
            unmovable: 0,
            scrubbed: 0,
        })
    }

    /// Walks every tree, but reads only the leaves that have not been read since the file was
    /// opened. Does nothing after its first success.
    pub fn validate(&mut self) -> Result<(), Error> {
        if !self.is_validated {
            let leaves = self.pager.leaves.lock().take().unwrap_or_default();
            let (free, reached) = validate(&self.view, &leaves)?;
            (self.free, self.freelist, self.is_validated) = (free, reached.freelist, true);
        }
        Ok(())
    }

    /// The seal in the newest meta page.
    pub fn stored_seal(&self) -> Result<Option<Seal>, Error> {
        let mut page = vec![0; self.pager.page_size];
        self.pager.read(&mut page, PageId(self.slot).offset(self.pager.page_size))?;
        Ok(Seal::read(&page))
    }

    /// Stores `seal` with each meta page that is written or rewritten from now on.
    pub fn set_seal(&mut self, seal: Option<Seal>) {
        *self.pager.seal.lock() = seal;
    }

    /// Rewrites and syncs the meta page so that the opened state is certainly durable. After a
    /// failed sync, the kernel may mark a page as clean and keep serving it from its cache. The
    /// first commit does this too; call it to rely on the state before then. Also saves the page
    /// checksums if they are enabled and not yet stored.
    pub fn write_again(&mut self) -> Result<(), Error> {
        if self.is_meta_rewritten {
            return Ok(());
        }
        let root_sum = self.root_sum();
        self.rewrite_meta(root_sum)?;
        self.is_meta_rewritten = true;
        let tag = Tag::new(self.view.meta(), root_sum);
        if let (Some(journal), Some(sums)) = (&mut self.journal, &self.pager.sums)
            && self.tag != Some(tag)
        {
            journal.start(tag, self.view.meta().high_water, sums);
            self.tag = Some(tag);
        }
        Ok(())
    }

    /// Like [`Self::write_again`], but changes no byte and leaves saving checksums to the first
    /// commit. Meant for a tool that may still reject the data directory.
    pub fn write_again_unchanged(&mut self) -> Result<(), Error> {
        if self.is_meta_rewritten { Ok(()) } else { self.rewrite_meta(0) }
    }

    /// Rewrites and syncs the newest meta page, storing `root_sum` in it unless that is 0.
    fn rewrite_meta(&mut self, root_sum: u32) -> Result<(), Error> {
        assert!(self.is_validated, "a database is validated before it is written");
        let slot = PageId(self.slot);
        self.poison_on_error(|Self { pager, .. }| {
            let (mut page, offset) = (vec![0; pager.page_size], slot.offset(pager.page_size));
            pager.read(&mut page, offset)?;
            if root_sum != 0 {
                meta::set_root_sum(&mut page, root_sum);
            }
            pager.seal.lock().iter().for_each(|seal| seal.write(&mut page));
            match pager.file.write_all_at(&page, offset) {
                // Only a copy-on-write file system is full here, and its reads reflect the disk.
                Err(error) if is_full(&error) => Ok(()),
                other => other.map_err(|source| pager.io("write", offset, source)),
            }
        })?;
        self.poison_on_error(|database| database.sync(slot))
    }

    /// The checksum of the newest root's first page, or 0 if checksums are disabled.
    fn root_sum(&self) -> u32 {
        self.pager.sums.as_ref().map_or(0, |sums| sums.get(self.view.meta().root, 1)[0])
    }

    /// Sets the generation that reports of damage in this file name.
    pub fn set_generation(&mut self, generation: base::Generation) {
        *self.pager.generation.lock() = generation;
    }

    /// The damage found in one of the two meta pages at open, in which case the other page was
    /// used. This is expected after a power loss during a commit.
    pub const fn damaged_meta(&self) -> Option<&Error> {
        self.damaged.as_ref()
    }

    /// Closes the database and returns [`Self::damaged_meta`], if the older state is of no use.
    pub fn into_damaged_meta(self) -> Option<Error> {
        self.damaged
    }

    /// Returns a view of the newest state.
    pub fn view(&self) -> View {
        self.view.clone()
    }

    /// Makes a batch durable and returns the resulting state. A batch that changes nothing writes
    /// nothing.
    ///
    /// If a write or sync fails, every later commit fails too, and a restart finds the state either
    /// before or after this commit. Any other error leaves the database unchanged.
    pub fn commit(&mut self, batch: Batch) -> Result<View, Error> {
        self.commit_parts(std::iter::once(batch))
    }

    /// Like [`Self::commit`], for more changes than fit into memory. The parts become durable
    /// together, but only one is in memory at a time. A later part overrides an earlier one,
    /// and must not remove a bucket that an earlier one has changed.
    pub fn commit_parts(&mut self, parts: impl Iterator<Item = Batch>) -> Result<View, Error> {
        let mut parts = parts.peekable();
        let first = parts.next();
        if parts.peek().is_some() && self.poisoned.is_none() {
            // Free pages may be overwritten only once the opened state is durable.
            self.write_again()?;
        }
        let (parts, sync) = (first.into_iter().chain(parts), self.sync);
        self.change(|writer, view| merge_parts(writer, view, parts, sync)).inspect_err(
            |error| {
                if let Error::Io { action: "write" | "sync", .. } = error {
                    self.poisoned.get_or_insert_with(|| error.to_string());
                }
            },
        )?;
        self.truncate(SPARE_BYTES_MAX)?;
        Ok(self.view.clone())
    }

    /// The callback that was passed as [`Options::pause`].
    pub fn pause(&self) -> fn() {
        self.pager.pause
    }

    /// Commits the pages that `make` writes, and returns whether there is a new state. `make`
    /// returns the new root of the top tree, or `None` if nothing changes.
    pub(super) fn change(
        &mut self,
        make: impl FnOnce(&mut Writer<'_>, &View) -> Result<Option<PageId>, Error>,
    ) -> Result<bool, Error> {
        // After a failed write or sync, it is unknown which state is on disk, and so which pages
        // may be overwritten.
        if let Some(first) = &self.poisoned {
            return Err(Error::Poisoned { file: self.pager.path.clone(), first: first.clone() });
        }
        assert!(self.is_validated, "a database is validated before it is written");
        self.release_unreachable();
        let old = *self.view.meta();
        let mut writer = Writer::new(&self.pager, &mut self.free, &mut self.len, old.high_water);
        let root = match make(&mut writer, &self.view) {
            Ok(Some(root)) => root,
            unchanged => {
                writer.abort();
                return unchanged.map(|_| false);
            }
        };
        if let Some((id, pages)) = self.freelist {
            writer.drop_pages(id, pages);
        }
        let root_page = match writer.load(root).and_then(|page| writer.grow().map(|()| page)) {
            Ok(page) => page,
            Err(error) => {
                writer.abort();
                return Err(error);
            }
        };
        let built = writer.finish();
        let mut txid = Txid(old.txid.0 + 1);
        if txid.0 % 2 == self.slot {
            // In a snapshot image, either meta page may be the newest. Never overwrite that page.
            txid.0 += 1;
        }
        let meta = Meta { root, freelist: None, high_water: built.high_water, txid, ..old };
        // The opened state must be durable before its free pages are overwritten. A power loss
        // could otherwise bring back the previous state, which still uses them.
        self.write_again()?;
        self.poison_on_error(|database| database.write_pages(&built.pages))?;
        let first_page = &root_page.bytes()[..self.pager.page_size];
        let root_sum = if self.journal.is_some() { sum(first_page) } else { 0 };
        // Store the checksums before the meta page. A process that is killed in between would
        // otherwise leave a state without stored checksums.
        let sums = self.record_sums(&built, Tag::new(&meta, root_sum));
        self.poison_on_error(|database| database.write_meta(&meta, root_sum))?;
        self.slot = txid.0 % 2;
        self.other_end = old.high_water;
        self.freelist = None;
        if let Some(known) = &self.pager.sums {
            sums.chunk_by(|(one, _), (next, _)| one.0 + 1 == next.0)
                .for_each(|run| known.set(run[0].0, run.iter().map(|(_, sum)| *sum)));
        }
        self.publish(built, meta, root_page);
        Ok(true)
    }

    /// Frees the pages that no view can reach any more.
    pub(super) fn release_unreachable(&mut self) {
        let live = self.pager.live();
        self.reclaim.settle(&live, |page| {
            // The page will get new content. A cached copy could be served in its place, and the
            // old checksum would report it as damaged.
            if !is_on(Mutant::FreePageStaysCached) {
                self.pager.cache.remove(page.id);
            }
            self.pager.forget_sums(page.id, page.pages);
            self.free.release(page.id, page.pages);
        });
        self.pager.record_retained(&self.reclaim.retained());
    }

    /// Runs `write` and, if it fails, makes all later commits fail.
    fn poison_on_error(
        &mut self,
        write: impl FnOnce(&Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        write(self).inspect_err(|error| self.poisoned = Some(error.to_string()))
    }

    /// The shortest safe file length. It covers every live view and the states of both meta pages,
    /// because either page may be the one that survives damage.
    pub(super) fn end_bytes(&self) -> u64 {
        let pages = self.view.meta().high_water.max(self.other_end).max(self.pager.views_end());
        pages * self.pager.page_size as u64
    }

    /// Truncates the file if its free tail exceeds the room for the next commits by more than
    /// `spare` bytes.
    pub(super) fn truncate(&mut self, spare: u64) -> Result<(), Error> {
        let end = self.end_bytes();
        let end = if spare == 0 { end } else { with_headroom(end) };
        if self.len <= end + spare {
            return Ok(());
        }
        self.poison_on_error(|database| {
            let pager = &database.pager;
            pager.file.set_len(end).map_err(|source| pager.io("truncate", end, source))
        })?;
        self.len = end;
        Ok(())
    }

    /// Computes the checksums of a commit's new pages and appends them to the checksum file.
    fn record_sums(&mut self, built: &Built, after: Tag) -> PageSums {
        let root_sum = self.root_sum();
        let (Some(journal), Some(known)) = (&mut self.journal, &self.pager.sums) else {
            return PageSums::new();
        };
        let mut sums = PageSums::new();
        for (id, spilled) in &built.spilled {
            sums.extend((*id..).map(PageId).zip(spilled.iter().copied()));
        }
        for (id, page) in &built.pages {
            let pages = page.bytes().chunks_exact(self.pager.page_size);
            sums.extend((*id..).map(PageId).zip(pages.map(sum)));
        }
        let before = self.view.meta();
        let tag = self.tag.replace(after).unwrap_or_else(|| Tag::new(before, root_sum));
        journal.append((tag, before.high_water, known), after, &sums);
        sums
    }

    /// Writes and syncs the meta page, which makes the previously written pages the newest state.
    fn write_meta(&self, meta: &Meta, root_sum: u32) -> Result<(), Error> {
        let slot = meta.txid.0 % 2;
        let offset = PageId(slot).offset(self.pager.page_size);
        let mut page = vec![0; self.pager.page_size];
        let encoded = meta.encode(slot);
        page[..encoded.len()].copy_from_slice(&encoded);
        meta::set_root_sum(&mut page, root_sum);
        self.pager.seal.lock().iter().for_each(|seal| seal.write(&mut page));
        self.write_at(&[&page], offset)?;
        self.sync(PageId(slot))
    }

    /// Writes pages in file order, combining adjacent ones, and syncs them.
    fn write_pages(&self, pages: &BTreeMap<u64, Page>) -> Result<(), Error> {
        let mut adjacent: Vec<&[u8]> = Vec::new();
        let all: usize = pages.values().map(|page| page.bytes().len()).sum();
        let unsynced_max = SYNC_BYTES.max(all.div_ceil(SYNCS_MAX));
        let (mut start, mut end, mut unsynced) = (0, 0, 0);
        for (id, page) in pages {
            let offset = PageId(*id).offset(self.pager.page_size);
            let bytes = page.bytes();
            if offset != end || (end - start) as usize + bytes.len() > WRITE_BYTES_MAX {
                self.write_at(&adjacent, start)?;
                adjacent.clear();
                start = offset;
                if unsynced >= unsynced_max {
                    self.sync(PageId(*id))?;
                    unsynced = 0;
                }
            }
            unsynced += bytes.len();
            end = offset + bytes.len() as u64;
            adjacent.push(bytes);
        }
        self.write_at(&adjacent, start)?;
        mutant!(MetaBeforePages, return Ok(()));
        if pages.is_empty() {
            return Ok(());
        }
        // Without this sync, a power loss could keep the meta page and lose a page that it needs.
        self.sync(PageId(0))
    }

    fn write_at(&self, parts: &[&[u8]], offset: u64) -> Result<(), Error> {
        if parts.is_empty() {
            return Ok(());
        }
        let written = self.pager.file.write_parts_at(parts, offset);
        written.map_err(|source| self.pager.io("write", offset, source))
    }

    fn sync(&self, page: PageId) -> Result<(), Error> {
        if !self.sync {
            return Ok(());
        }
        let synced = self.pager.file.sync_data();
        synced.map_err(|source| self.pager.io("sync", page.offset(self.pager.page_size), source))
    }

    /// Syncs the file even if [`Options::sync`] is off.
    pub(super) fn sync_all(&self) -> Result<(), Error> {
        let synced = self.pager.file.sync_data();
        synced.map_err(|source| self.pager.io("sync", 0, source))
    }

    /// Switches to the new state. The state is already durable, so this must not fail.
    fn publish(&mut self, built: Built, meta: Meta, root: Page) {
        let page_size = self.pager.page_size;
        let mut used = self.view.used().expect("a database is validated before a commit").clone();
        let made = built.pages.iter().map(|(id, page)| (*id, page.bytes().len() / page_size));
        for (first, pages) in made.chain(built.spilled.iter().map(|(id, sums)| (*id, sums.len()))) {
            (first..first + pages as u64).for_each(|id| _ = used.set(id, true));
        }
        // A commit in several parts may drop a page that it has made.
        for (first, pages) in &built.dropped {
            (first.0..first.0 + pages).for_each(|id| _ = used.set(id, false));
        }
        let ids = built.pages.keys().chain(built.spilled.keys()).map(|id| PageId(*id));
        self.reclaim.committed(meta.txid, ids, built.dropped.into_iter());
        for (id, page) in built.pages {
            if !built.cold.contains(&id) {
                self.pager.cache.insert(PageId(id), page);
            }
        }
        self.view = View::new(self.pager.clone(), meta, root);
        self.view.set_used(used);
    }
}

/// Rejects keys and values whose length the bbolt format does not allow.
fn check(batch: &Batch) -> Result<(), Error> {
    for (name, rows) in batch.buckets() {
        let names = rows.iter().map(|(key, _)| key.len());
        if let Some(len) = names.chain([name.len()]).find(|len| !(1..=KEY_BYTES_MAX).contains(len))
        {
            return Err(Error::KeyLength(len));
        }
        let values = rows.iter().filter_map(|(_, value)| value.map(Bytes::len));
        if let Some(len) = values.max().filter(|len| *len > VALUE_BYTES_MAX) {
            return Err(Error::ValueLength(len));
        }
    }
    Ok(())
}

/// The new root and the sequence of each bucket that a commit has changed; `None` if it is removed.
type Roots = BTreeMap<Bytes, Option<(Root, u64)>>;

/// Merges batches into their buckets, and the buckets' new roots into the top tree. Returns the new
/// root of the top tree, or `None` if nothing changes.
fn merge_parts(
    writer: &mut Writer<'_>,
    view: &View,
    parts: impl Iterator<Item = Batch>,
    sync: bool,
) -> Result<Option<PageId>, Error> {
    let (pager, mut roots, mut unsynced) = (view.pager(), Roots::new(), 0);
    for batch in parts {
        check(&batch)?;
        if !roots.is_empty() {
            unsynced += writer.spill()?;
        }
        if sync && unsynced >= SPILL_SYNC_BYTES {
            pager.file.sync_data().map_err(|source| pager.io("sync", 0, source))?;
            unsynced = 0;
        }
        merge(writer, view, &batch, &mut roots)?;
    }
    let encode = |(root, sequence): &(Root, u64)| root.value(*sequence);
    let values = Vec::from_iter(roots.values().map(|root| root.as_ref().map(encode)));
    merge_buckets(writer, view.meta().root, roots.keys().zip(values.iter().map(Option::as_deref)))
}

fn merge(
    writer: &mut Writer<'_>,
    view: &View,
    batch: &Batch,
    roots: &mut Roots,
) -> Result<(), Error> {
    let inline_max = view.pager().page_size / INLINE_PART;
    for (name, rows) in batch.buckets() {
        let existing = roots.get(name).cloned().map_or_else(|| view.bucket(name), Ok)?;
        if rows.remove {
            if let Some((root, _)) = existing {
                assert!(!roots.contains_key(name), "a commit cannot change and remove a bucket");
                drop_bucket(writer, view, name, root)?;
                roots.insert(name.clone(), None);
            }
            continue;
        }
        if existing.is_none() && !rows.create {
            let bucket = String::from_utf8_lossy(name).into_owned();
            return Err(Error::NoBucket { bucket });
        }
        let (root, sequence) =
            existing.map_or((None, 0), |(root, sequence)| (Some(root), sequence));
        let mut ops = Vec::with_capacity(rows.len());
        ops.extend(rows.iter().map(|(key, value)| Op {
            key,
            change: value.map_or(Change::Delete, |value| Change::Put(value)),
        }));
        if let Some(root) = writer.merge_tree(root, &ops, inline_max)? {
            roots.insert(name.clone(), Some((root, sequence)));
        }
    }
    Ok(())
}

/// Frees the pages of a bucket.
fn drop_bucket(writer: &mut Writer<'_>, view: &View, name: &[u8], root: Root) -> Result<(), Error> {
    let keys = view.scan(name, &[]).map(|row| row.map(|(key, _)| key));
    let keys = keys.collect::<Result<Vec<Bytes>, _>>()?;
    let rows: Vec<Op<'_>> = keys.iter().map(|key| Op { key, change: Change::Delete }).collect();
    writer.drop_tree(root, &rows, view.pager().page_size / INLINE_PART)
}

/// Writes bucket values into the top tree; a value of `None` removes the bucket. Returns the new
/// root of the top tree, or `None` if nothing changes.
pub(super) fn merge_buckets<'a>(
    writer: &mut Writer<'_>,
    top: PageId,
    buckets: impl Iterator<Item = (&'a Bytes, Option<&'a [u8]>)>,
) -> Result<Option<PageId>, Error> {
    let change = |value: Option<&'a [u8]>| value.map_or(Change::DropBucket, Change::Bucket);
    let ops: Vec<Op<'_>> = buckets.map(|(key, value)| Op { key, change: change(value) }).collect();
    if ops.is_empty() {
        return Ok(None);
    }
    match writer.merge_tree(Some(Root::Page(top)), &ops, 0)? {
        Some(Root::Page(root)) => Ok(Some(root)),
        Some(Root::Inline(_)) => unreachable!("the top tree is never inline"),
        None => Ok(None),
    }
}

/// Extends the file to hold all pages below `high_water` and returns its new length. Reserving the
/// space first keeps the page writes from failing on a full disk. If the disk is nearly full,
/// reserves less headroom, down to none.
pub(super) fn grow(pager: &Pager, len: u64, high_water: u64) -> Result<u64, Error> {
    let needed = high_water * pager.page_size as u64;
    if needed <= len {
        return Ok(len);
    }
    let mut new = with_headroom(needed);
    loop {
        match pager.file.allocate(new) {
            Ok(()) => return Ok(new),
            Err(error) if is_full(&error) => {
                // Release the partial reservation, because other files may need the space.
                pager.file.set_len(len).map_err(|source| pager.io("truncate", len, source))?;
                if new == needed {
                    return Err(pager.io("grow", len, error));
                }
                new = needed + (new - needed) / 4 / pager.page_size as u64 * pager.page_size as u64;
            }
            Err(error) => return Err(pager.io("grow", len, error)),
        }
    }
}

/// Rounds a file length up so that the file rarely has to grow.
fn with_headroom(needed: u64) -> u64 {
    let step = (needed / 8).clamp(*GROW_BYTES.start(), *GROW_BYTES.end()).next_power_of_two();
    needed.next_multiple_of(step)
}
