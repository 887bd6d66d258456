//! The open database, and how a commit becomes durable.
//!
//! A commit costs two syncs. The first makes the new pages durable, the second the meta page that
//! names them. One sync would not do: the disk may reorder what lies between two syncs, so the
//! meta page could become durable before a page it names. A large commit syncs between its pages,
//! too, for the sake of the log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::mutant::{Mutant, is_on};
use bytes::Bytes;

use super::batch::Batch;
use super::error::Error;
use super::freelist::{Free, Reclaim};
use super::journal::{Journal, PageSums, Stamp};
use super::meta::{self, Meta, Txid};
use super::open::{choose, create, first_view, known_sums, lock, unreached};
use super::page::{Page, PageId};
use super::pager::Pager;
use super::reach::{self, Root};
use super::run::{Change, Op};
use super::shrink::Shrink;
use super::sums::sum;
use super::view::View;
use super::write::{Built, Writer};
use crate::disk::{Disk, Open, is_full};

/// The format's bound on keys.
const KEY_BYTES_MAX: usize = 32768;
/// The format's bound on values.
const VALUE_BYTES_MAX: usize = (1 << 31) - 2;
/// A bucket that takes no more than this part of a page is stored inline in its value.
const INLINE_PART: usize = 4;
/// Neighbouring pages are written by one call up to this size.
const WRITE_BYTES_MAX: usize = 128 << 10;
/// A commit syncs each time it has written this much: a sync of the log on the same disk waits for
/// all that the disk was given before it.
const SYNC_BYTES: usize = 512 << 10;
/// But no more often than this, so that a disk whose syncs are slow keeps up.
const SYNCS_MAX: usize = 16;
/// The file grows by an eighth, but by no less and no more than this at a time.
const GROW_BYTES: std::ops::RangeInclusive<u64> = 64 << 10..=16 << 20;
/// It is shrunk by itself when so much more of it is free at the end.
const SPARE_BYTES_MAX: u64 = 32 << 20;

/// Changes that are handled between two calls of [`Options::pause`]: some ten microseconds.
pub const STEP: usize = 128;

/// How a database is opened.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The page size of a file that is created: a power of two from 4096 to 65536. An existing
    /// file has its own.
    pub page_size: u32,
    /// Bytes of pages cached in memory.
    pub cache_bytes: usize,
    /// Whether commits are synced. Without it a power loss destroys the database.
    pub sync: bool,
    /// Called between any two pages of a commit, and between some of its changes: a server yields
    /// to other threads.
    pub pause: fn(),
}

impl Default for Options {
    fn default() -> Self {
        Self { page_size: 4096, cache_bytes: 64 << 20, sync: true, pause: || () }
    }
}

/// The database's one writer. Holds the lock of the file.
pub struct Database {
    pub(super) pager: Arc<Pager>,
    /// The newest durable state.
    pub(super) view: View,
    /// The meta page that has it.
    pub(super) slot: u64,
    /// The high-water mark on the other one; 0 when that is damaged.
    pub(super) other_end: u64,
    /// Bytes of the file: at least what both meta pages and all views cover.
    pub(super) len: u64,
    pub(super) free: Free,
    pub(super) reclaim: Reclaim,
    /// The file with the checksums of the pages, if they are kept.
    pub(super) journal: Option<Journal>,
    /// The stamp under which that file has the sums of the newest state, if it has them.
    pub(super) stamp: Option<Stamp>,
    /// The pages of a freelist that bbolt left: not needed after the first commit.
    freelist: Option<(PageId, u64)>,
    sync: bool,
    /// The meta page was written by this process, or written again.
    is_settled: bool,
    damaged: Option<Error>,
    /// The failure after which nothing is committed any more.
    poisoned: Option<String>,
    /// The shrinking under way.
    pub(super) shrink: Option<Shrink>,
    /// Free pages after the last one.
    pub(super) unmovable: u64,
    /// Where the next slice of [`Self::scrub`] begins.
    pub(super) scrubbed: u64,
}

impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database").field("path", &self.pager.path).finish_non_exhaustive()
    }
}

impl Database {
    /// Opens the database, and creates it when missing. Walks all of it, so that damage to its
    /// structure is found now, and to find the free pages.
    pub fn open(disk: &dyn Disk, path: &Path, options: Options) -> Result<Self, Error> {
        Self::open_with(disk, path, options, None)
    }

    /// The same for a database that is written to for long: its pages have checksums, and the next
    /// process finds them in the file at `sums`. That is written by [`Self::write_again`] and by
    /// commits; whatever is there that does not belong to this state is not used.
    pub fn open_with_sums(
        disk: &Arc<dyn Disk>,
        path: &Path,
        sums: PathBuf,
        options: Options,
    ) -> Result<Self, Error> {
        let journal = Journal::new(Arc::clone(disk), sums);
        Self::open_with(&**disk, path, options, Some(journal))
    }

    fn open_with(
        disk: &dyn Disk,
        path: &Path,
        options: Options,
        journal: Option<Journal>,
    ) -> Result<Self, Error> {
        let io = |action, source| Error::Io { file: path.into(), action, offset: 0, source };
        let there = disk.exists(path).map_err(|source| io("look for", source))?;
        let mut opened = None;
        if there {
            let file = disk.open(path, Open::Write).map_err(|source| io("open", source))?;
            lock(&*file, path)?;
            let len = file.len().map_err(|source| io("measure", source))?;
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
            // What is read may not be durable: a process that was killed between the write and the
            // sync of a meta page leaves it in the system's cache. Until it is, the next commit
            // must not overwrite pages of the state before it.
            file.sync_data().map_err(|source| io("sync", source))?;
        }
        let mut pager = Pager::new(file, path.into(), page_size, options.cache_bytes);
        pager.pause = options.pause;
        let mut stamp = None;
        if let Some(journal) = &journal {
            let known = known_sums(disk, &journal.path, &pager, &chosen)?;
            stamp = known.as_ref().map(|known| known.stamp);
            pager.sums = Some(known.map(|known| known.sums).unwrap_or_default());
        }
        let pager = Arc::new(pager);
        let reached = reach::walk(&pager, &meta)?;
        let free = unreached(&reached.pages, meta.high_water);
        free.runs().for_each(|(id, pages)| pager.forget_sums(PageId(id), pages));
        let view = first_view(&pager, meta, &reached)?;
        Ok(Self {
            pager,
            view,
            slot: chosen.slot,
            other_end: chosen.other.as_ref().map_or(0, |meta| meta.high_water),
            len,
            free,
            reclaim: Reclaim::default(),
            journal,
            stamp,
            freelist: reached.freelist,
            sync: options.sync,
            is_settled: !options.sync,
            damaged: chosen.other.err(),
            poisoned: None,
            shrink: None,
            unmovable: 0,
            scrubbed: 0,
        })
    }

    /// Makes the state that was opened durable, whatever happened before: when a sync fails, the
    /// system may count the meta page as written that it could not write, and still shows it. For
    /// callers that rely on that state before the first commit, which does the same. Saves the
    /// checksums, too, if they are kept and the file does not have them.
    pub fn write_again(&mut self) -> Result<(), Error> {
        if self.is_settled {
            return Ok(());
        }
        let root_sum = self.root_sum();
        self.rewrite_meta(root_sum)?;
        self.is_settled = true;
        let stamp = Stamp::new(self.view.meta(), root_sum);
        if let (Some(journal), Some(sums)) = (&mut self.journal, &self.pager.sums)
            && self.stamp != Some(stamp)
        {
            journal.start(stamp, self.view.meta().high_water, sums);
            self.stamp = Some(stamp);
        }
        Ok(())
    }

    /// Like [`Self::write_again`], but changes no byte: checksums are saved by the first commit.
    /// For a tool that may still refuse the directory.
    pub fn write_again_unchanged(&mut self) -> Result<(), Error> {
        if self.is_settled { Ok(()) } else { self.rewrite_meta(0) }
    }

    /// Writes and syncs the newest meta page, marked with `root_sum` unless that is 0.
    fn rewrite_meta(&mut self, root_sum: u32) -> Result<(), Error> {
        let slot = PageId(self.slot);
        self.poison_on_error(|Self { pager, .. }| {
            let (mut page, offset) = (vec![0; pager.page_size], slot.offset(pager.page_size));
            pager.read(&mut page, offset)?;
            if root_sum != 0 {
                meta::set_root_sum(&mut page, root_sum);
            }
            match pager.file.write_all_at(&page, offset) {
                // Only where nothing is written in place: there the disk itself is shown.
                Err(error) if is_full(&error) => Ok(()),
                other => other.map_err(|source| pager.io("write", offset, source)),
            }
        })?;
        self.poison_on_error(|database| database.sync(slot))
    }

    /// The checksum of the first page of the newest state's root; 0 when checksums are not kept.
    fn root_sum(&self) -> u32 {
        self.pager.sums.as_ref().map_or(0, |sums| sums.get(self.view.meta().root, 1)[0])
    }

    /// The damage to one of the two meta pages when the database was opened. The other one was
    /// used; after a power loss during a commit that is expected.
    pub const fn damaged_meta(&self) -> Option<&Error> {
        self.damaged.as_ref()
    }

    /// The same, for a caller that cannot use the older state and closes the database.
    pub fn into_damaged_meta(self) -> Option<Error> {
        self.damaged
    }

    /// The newest state.
    pub fn view(&self) -> View {
        self.view.clone()
    }

    /// Makes a batch durable and returns the state after it. A batch that changes nothing writes
    /// nothing.
    ///
    /// When the disk fails while pages are written, every later commit fails too; restarting
    /// finds the state before or after this one. Any other error leaves all as it was.
    pub fn commit(&mut self, batch: Batch) -> Result<View, Error> {
        check(&batch)?;
        self.change(|writer, view| merge(writer, view, &batch))?;
        self.cut(SPARE_BYTES_MAX)?;
        Ok(self.view.clone())
    }

    /// [`Options::pause`].
    pub fn pause(&self) -> fn() {
        self.pager.pause
    }

    /// Makes durable what `make` writes, which returns the new root of the top tree, or nothing
    /// when nothing changes; whether there is a new state.
    pub(super) fn change(
        &mut self,
        make: impl FnOnce(&mut Writer<'_>, &View) -> Result<Option<PageId>, Error>,
    ) -> Result<bool, Error> {
        if let Some(first) = &self.poisoned {
            return Err(Error::Poisoned { file: self.pager.path.clone(), first: first.clone() });
        }
        self.release_unseen();
        let old = *self.view.meta();
        let mut writer = Writer::new(&self.pager, &mut self.free, old.high_water);
        let root = match make(&mut writer, &self.view) {
            Ok(Some(root)) => root,
            Ok(None) => {
                writer.abort();
                return Ok(false);
            }
            Err(error) => {
                writer.abort();
                return Err(error);
            }
        };
        if let Some((id, pages)) = self.freelist {
            writer.drop_pages(id, pages);
        }
        let ready = writer
            .load(root)
            .and_then(|page| Ok((page, grow(&self.pager, self.len, writer.high_water())?)));
        let (root_page, len) = match ready {
            Ok(ready) => ready,
            Err(error) => {
                writer.abort();
                return Err(error);
            }
        };
        self.len = len;
        let built = writer.finish();
        let mut txid = Txid(old.txid.0 + 1);
        if txid.0 % 2 == self.slot {
            // In an image the newest state may be on either page: never overwrite it.
            txid.0 += 1;
        }
        let meta = Meta { root, freelist: None, high_water: built.high_water, txid, ..old };
        self.write_again()?;
        self.poison_on_error(|database| database.write_pages(&built.pages))?;
        let first_page = &root_page.bytes()[..self.pager.page_size];
        let root_sum = if self.journal.is_some() { sum(first_page) } else { 0 };
        let sums = self.note_sums(&built, Stamp::new(&meta, root_sum));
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
    pub(super) fn release_unseen(&mut self) {
        let live = self.pager.live();
        self.reclaim.settle(&live, |page| {
            self.pager.cache.remove(page.id);
            self.pager.forget_sums(page.id, page.pages);
            self.free.release(page.id, page.pages);
        });
        self.pager.note_retained(&self.reclaim.retained());
    }

    /// After a failure nothing is committed any more.
    fn poison_on_error(
        &mut self,
        write: impl FnOnce(&Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        write(self).inspect_err(|error| self.poisoned = Some(error.to_string()))
    }

    /// The lowest possible end of the file: neither meta page has a state that goes further,
    /// whichever of them survives a damage, and no view reads beyond.
    pub(super) fn end_bytes(&self) -> u64 {
        let pages = self.view.meta().high_water.max(self.other_end).max(self.pager.views_end());
        pages * self.pager.page_size as u64
    }

    /// Truncates the file when more than `spare` bytes, and more than the next commits need, are
    /// free at its end.
    pub(super) fn cut(&mut self, spare: u64) -> Result<(), Error> {
        let end = self.end_bytes();
        let end = if spare == 0 { end } else { with_room(end) };
        if self.len <= end + spare {
            return Ok(());
        }
        self.poison_on_error(|database| {
            let pager = &database.pager;
            pager.file.set_len(end).map_err(|source| pager.io("cut", end, source))
        })?;
        self.len = end;
        Ok(())
    }

    /// The checksums of new pages, which the next process is to know when it finds that stamp.
    fn note_sums(&mut self, built: &Built, after: Stamp) -> PageSums {
        let root_sum = self.root_sum();
        let (Some(journal), Some(known)) = (&mut self.journal, &self.pager.sums) else {
            return PageSums::new();
        };
        let mut sums = PageSums::new();
        for (id, page) in &built.pages {
            let pages = page.bytes().chunks_exact(self.pager.page_size);
            sums.extend((*id..).map(PageId).zip(pages.map(sum)));
        }
        let before = self.view.meta();
        let stamp = self.stamp.replace(after).unwrap_or_else(|| Stamp::new(before, root_sum));
        journal.append((stamp, before.high_water, known), after, &sums);
        sums
    }

    /// Writes the meta page that names what was written before.
    fn write_meta(&self, meta: &Meta, root_sum: u32) -> Result<(), Error> {
        let slot = meta.txid.0 % 2;
        let offset = PageId(slot).offset(self.pager.page_size);
        let mut page = vec![0; self.pager.page_size];
        let encoded = meta.encode(slot);
        page[..encoded.len()].copy_from_slice(&encoded);
        meta::set_root_sum(&mut page, root_sum);
        self.write_at(&page, offset)?;
        self.sync(PageId(slot))
    }

    /// Writes pages in the order of the file, neighbours together, and makes them durable.
    fn write_pages(&self, pages: &BTreeMap<u64, Page>) -> Result<(), Error> {
        let mut buffer: Vec<u8> = Vec::new();
        let all: usize = pages.values().map(|page| page.bytes().len()).sum();
        let unsynced_max = SYNC_BYTES.max(all.div_ceil(SYNCS_MAX));
        let (mut start, mut unsynced) = (0, 0);
        for (id, page) in pages {
            let offset = PageId(*id).offset(self.pager.page_size);
            let bytes = page.bytes();
            let next = start + buffer.len() as u64;
            if offset != next || buffer.len() + bytes.len() > WRITE_BYTES_MAX {
                self.write_at(&buffer, start)?;
                buffer.clear();
                start = offset;
                if unsynced >= unsynced_max {
                    self.sync(PageId(*id))?;
                    unsynced = 0;
                }
            }
            unsynced += bytes.len();
            if bytes.len() >= WRITE_BYTES_MAX {
                self.write_at(bytes, offset)?;
                start = offset + bytes.len() as u64;
            } else {
                buffer.extend_from_slice(bytes);
            }
        }
        self.write_at(&buffer, start)?;
        if pages.is_empty() || is_on(Mutant::MetaBeforePages) {
            return Ok(());
        }
        self.sync(PageId(0))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), Error> {
        if bytes.is_empty() {
            return Ok(());
        }
        let written = self.pager.file.write_all_at(bytes, offset);
        written.map_err(|source| self.pager.io("write", offset, source))
    }

    fn sync(&self, page: PageId) -> Result<(), Error> {
        if !self.sync {
            return Ok(());
        }
        let synced = self.pager.file.sync_data();
        synced.map_err(|source| self.pager.io("sync", page.offset(self.pager.page_size), source))
    }

    /// Syncs the complete file, whatever the options are.
    pub(super) fn sync_all(&self) -> Result<(), Error> {
        let synced = self.pager.file.sync_data();
        synced.map_err(|source| self.pager.io("sync", 0, source))
    }

    /// Takes over the new durable state; so nothing here may fail.
    fn publish(&mut self, built: Built, meta: Meta, root: Page) {
        let page_size = self.pager.page_size;
        let dropped: u64 = built.dropped.iter().map(|(_, pages)| pages).sum();
        let made: usize = built.pages.values().map(|page| page.bytes().len() / page_size).sum();
        let ids = built.pages.keys().map(|id| PageId(*id));
        self.reclaim.committed(meta.txid, ids, built.dropped.into_iter());
        for (id, page) in built.pages {
            if !built.cold.contains(&id) {
                self.pager.cache.insert(PageId(id), page);
            }
        }
        let live_pages = self.view.live_pages() + made as u64 - dropped;
        self.view = View::new(self.pager.clone(), meta, live_pages, root);
    }
}

/// Refuses rows that the format cannot hold.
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

/// Merges a batch into the buckets, and their new roots into the top tree. The new root of that,
/// or nothing when nothing changes.
fn merge(writer: &mut Writer<'_>, view: &View, batch: &Batch) -> Result<Option<PageId>, Error> {
    let inline_max = view.pager().page_size / INLINE_PART;
    let mut buckets: Vec<(&Bytes, Option<Vec<u8>>)> = Vec::new();
    for (name, rows) in batch.buckets() {
        let there = view.bucket(name)?;
        if rows.remove {
            if let Some((root, _)) = there {
                drop_bucket(writer, view, name, root)?;
                buckets.push((name, None));
            }
            continue;
        }
        if there.is_none() && !rows.create {
            let bucket = String::from_utf8_lossy(name).into_owned();
            return Err(Error::NoBucket { bucket });
        }
        let (root, sequence) = there.map_or((None, 0), |(root, sequence)| (Some(root), sequence));
        let mut ops = Vec::with_capacity(rows.len());
        ops.extend(rows.iter().map(|(key, value)| Op {
            key,
            change: value.map_or(Change::Delete, |value| Change::Put(value)),
        }));
        if let Some(root) = writer.merge_tree(root, &ops, inline_max)? {
            buckets.push((name, Some(root.value(sequence))));
        }
    }
    let changed = buckets.iter().map(|(name, value)| (*name, value.as_deref()));
    merge_buckets(writer, view.meta().root, changed)
}

/// Gives back the pages of a bucket.
fn drop_bucket(writer: &mut Writer<'_>, view: &View, name: &[u8], root: Root) -> Result<(), Error> {
    let keys = view.scan(name, &[]).map(|row| row.map(|(key, _)| key));
    let keys = keys.collect::<Result<Vec<Bytes>, _>>()?;
    let rows: Vec<Op<'_>> = keys.iter().map(|key| Op { key, change: Change::Delete }).collect();
    writer.drop_tree(root, &rows, view.pager().page_size / INLINE_PART)
}

/// Writes buckets into the top tree, and takes out those without a value. Its new root, or nothing
/// when there are none.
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
        Some(Root::Inline(_)) => unreachable!("the top tree stands in no bucket"),
        None => Ok(None),
    }
}

/// Makes room for all pages below the high-water mark; the new length. Space that the system
/// reserves now cannot be missing when pages are written. On a disk that is nearly full it is no
/// more than is needed.
fn grow(pager: &Pager, len: u64, high_water: u64) -> Result<u64, Error> {
    let needed = high_water * pager.page_size as u64;
    if needed <= len {
        return Ok(len);
    }
    let mut new = with_room(needed);
    loop {
        match pager.file.allocate(new) {
            Ok(()) => return Ok(new),
            Err(error) if is_full(&error) => {
                // Others may need the space that was reserved.
                pager.file.set_len(len).map_err(|source| pager.io("cut", len, source))?;
                if new == needed {
                    return Err(pager.io("grow", len, error));
                }
                new = needed + (new - needed) / 4 / pager.page_size as u64 * pager.page_size as u64;
            }
            Err(error) => return Err(pager.io("grow", len, error)),
        }
    }
}

/// The length of a file that must hold `needed` bytes, and is to grow rarely.
fn with_room(needed: u64) -> u64 {
    let step = (needed / 8).clamp(*GROW_BYTES.start(), *GROW_BYTES.end()).next_power_of_two();
    needed.next_multiple_of(step)
}
