//! Reads, validates and caches the pages of the file. Shared by the writer and all views.
//!
//! The database file is an array of *pages* of equal size, which form trees. A leaf page holds
//! rows, and a branch page holds the numbers of its children. The *high-water mark* is the number
//! of the first page that is not allocated.
//!
//! A commit never changes a page that is in use. It writes a changed leaf to a free page, and does
//! the same with every branch above that leaf. Here, commit 8 changes a row in page 22:
//!
//! ```text
//!  state 7:  page 20         state 8:  page 31
//!            /     \                   /     \
//!       page 21   page 22         page 21   page 30
//! ```
//!
//! Both states share page 21. A reader with a view of state 7 goes on reading pages 20 and 22, and
//! need not wait for the commit. If the power fails before state 8 is durable, state 7 is still
//! intact; see `docs/how-it-works/crashes.md`.
//!
//! Commit 8 *retires* pages 20 and 22, but they cannot be reused while a view reads them. Each view
//! therefore *pins* its state in the pager until the view is dropped. A commit begins by freeing
//! the retired pages that no pinned state can reach (`freelist.rs`), and removes them from the
//! cache. So the content of a page never changes under a reader, and the cache needs only the page
//! number as its key.
//!
//! A page that is not in the cache is read from the file, which may be damaged. The pager checks
//! its header, then its structure, and then its checksum if that is known (`sums.rs`). A failed
//! check is an [`Error::Corrupt`] with the file and the offset.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use base::Generation;
use bytes::Bytes;
use nix::errno::Errno;
use parking_lot::Mutex;

use super::cache::Cache;
use super::error::Error;
use super::meta::{Seal, Txid};
use super::page::{FLAG_FREELIST, Fault, HEADER, Header, Page, PageId};
use super::reach::Leaves;
use super::sums::{Sums, sum};
use crate::disk::File;

/// The errors by which the kernel reports lost data: an unreadable sector, or a sector that fails
/// the device's own checksum.
const LOST: [Errno; 4] = [Errno::EIO, Errno::EBADMSG, Errno::EILSEQ, Errno::ENODATA];

/// The open file of a database.
pub(super) struct Pager {
    pub(super) file: Arc<dyn File>,
    pub(super) path: PathBuf,
    /// See [`super::Database::set_generation`].
    pub(super) generation: Mutex<Generation>,
    pub(super) page_size: usize,
    pub(super) cache: Cache,
    /// The page checksums, if they are enabled.
    pub(super) sums: Option<Sums>,
    /// See [`super::View::damaged_meta`].
    pub(super) damaged_meta: Option<String>,
    /// The seal that commits write.
    pub(super) seal: Mutex<Option<Seal>>,
    /// The leaves that have been read, until [`super::Database::validate`] takes them.
    pub(super) leaves: Mutex<Option<Leaves>>,
    /// Live views by txid.
    pins: Mutex<BTreeMap<Txid, Pin>>,
    /// Whether a shrink of the file has been requested and has not begun.
    pub(super) is_asked: AtomicBool,
    /// Whether a requested shrink has begun and is not finished.
    pub(super) shrinks: AtomicBool,
    /// See [`super::View::shrink_waits_for_reader`].
    pub(super) shrink_waits: AtomicBool,
    /// Whether packing has been requested and has not begun.
    pub(super) packs: AtomicBool,
    /// See [`super::View::shrink_backlog_bytes`].
    pub(super) shrink_backlog: AtomicU64,
    /// See [`super::Options::pause`].
    pub(super) pause: fn(),
    /// See [`super::Options::progress`].
    pub(super) progress: fn(u64, u64),
}

/// The live views of one state.
#[derive(Debug, Default)]
struct Pin {
    views: usize,
    /// The high-water mark of the state.
    high_water: u64,
    /// The number of retired pages whose oldest reader is this state, as of the last commit.
    retained: u64,
}

/// Returns the first `len` bytes of a reusable read buffer. The buffer grows as needed and is not
/// cleared between uses.
pub(super) fn room(space: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if space.len() < len {
        *space = vec![0; len];
    }
    &mut space[..len]
}

impl Pager {
    pub(super) fn new(
        file: Arc<dyn File>,
        path: PathBuf,
        page_size: usize,
        cache_bytes: usize,
    ) -> Self {
        let cache = Cache::new(cache_bytes);
        Self {
            file,
            path,
            generation: Mutex::default(),
            page_size,
            cache,
            sums: None,
            damaged_meta: None,
            seal: Mutex::default(),
            leaves: Mutex::default(),
            pins: Mutex::default(),
            is_asked: AtomicBool::new(false),
            shrinks: AtomicBool::new(false),
            shrink_waits: AtomicBool::new(false),
            packs: AtomicBool::new(false),
            shrink_backlog: AtomicU64::new(0),
            pause: || (),
            progress: |_, _| (),
        }
    }

    /// Returns a tree page from the cache or the disk, validated against `high_water`.
    pub(super) fn page(&self, id: PageId, high_water: u64) -> Result<Page, Error> {
        if let Some(page) = self.cache.get(id) {
            return Ok(page);
        }
        let page = self.read_page(id, high_water)?;
        self.cache.offer(id, &page);
        Ok(page)
    }

    /// Reads and validates a tree page, bypassing the cache.
    pub(super) fn read_page(&self, id: PageId, high_water: u64) -> Result<Page, Error> {
        let offset = id.offset(self.page_size);
        let mut bytes = vec![0; self.page_size];
        self.read(&mut bytes, offset)?;
        let header = Header::read(&bytes);
        // Check the header before using its length, or damage could cause a huge allocation.
        let pages = header.check(id, high_water).map_err(|fault| self.corrupt(offset, fault))?;
        if pages > 1 {
            // Avoid `resize`, which would zero bytes that the read overwrites anyway.
            let mut all = vec![0; pages as usize * self.page_size];
            let (first, rest) = all.split_at_mut(self.page_size);
            first.copy_from_slice(&bytes);
            self.read(rest, offset + first.len() as u64)?;
            bytes = all;
        }
        self.parse(id, Bytes::from(bytes), high_water)
    }

    /// Parses page `id` from the start of `bytes`, which may extend beyond the page. Returns `None`
    /// if `bytes` does not contain the entire page.
    pub(super) fn parse_buffered(
        &self,
        id: PageId,
        bytes: &[u8],
        high_water: u64,
    ) -> Result<Option<Page>, Error> {
        if bytes.len() < HEADER {
            return Ok(None);
        }
        let offset = id.offset(self.page_size);
        let header = Header::read(bytes);
        let pages = header.check(id, high_water).map_err(|fault| self.corrupt(offset, fault))?;
        let Some(bytes) = bytes.get(..pages as usize * self.page_size) else { return Ok(None) };
        // Copy the page, so that holding one row does not keep the entire read buffer alive.
        self.parse(id, Bytes::copy_from_slice(bytes), high_water).map(Some)
    }

    /// Validates a page's structure before its checksum, because structural errors say more.
    fn parse(&self, id: PageId, bytes: Bytes, high_water: u64) -> Result<Page, Error> {
        let page = Page::parse(bytes, high_water)
            .map_err(|fault| self.corrupt(id.offset(self.page_size), fault))?;
        if let Some(leaves) = &mut *self.leaves.lock() {
            // `validate` does not read a noted leaf again, so an unknown checksum must be recorded
            // now. Later damage to its rows could otherwise go unnoticed.
            self.check_or_record(id, page.bytes())?;
            leaves.note(id, page.bytes().len() / self.page_size, page.elements());
            let bytes = page.bytes().len() as u64;
            leaves.bytes_read += bytes;
            if leaves.bytes_read % PROGRESS_BYTES < bytes {
                (self.progress)(leaves.bytes_read, high_water * self.page_size as u64);
            }
            return Ok(page);
        }
        self.check(id, page.bytes())?;
        Ok(page)
    }

    /// Reads a freelist page, including its overflow pages.
    pub(super) fn read_freelist(&self, id: PageId, high_water: u64) -> Result<Vec<u8>, Error> {
        let offset = id.offset(self.page_size);
        let mut bytes = vec![0; self.page_size];
        self.read(&mut bytes, offset)?;
        let header = Header::read(&bytes);
        let pages = u64::from(header.overflow) + 1;
        if header.id != id.0 || header.flags != FLAG_FREELIST || id.0 + pages > high_water {
            let what = format!("page {id} is not a freelist (flags {:#x})", header.flags);
            return Err(self.corrupt(offset, Fault { at: 0, what }));
        }
        let mut bytes = vec![0; pages as usize * self.page_size];
        self.read(&mut bytes, offset)?;
        Ok(bytes)
    }

    /// Verifies the checksums of pages. A live view must pin them against concurrent writes.
    fn check(&self, first: PageId, bytes: &[u8]) -> Result<(), Error> {
        let Some(sums) = &self.sums else { return Ok(()) };
        self.compare(first, bytes, &sums.get(first, bytes.len() / self.page_size))
    }

    /// Verifies the known checksums of pages and records the unknown ones. Used while opening.
    fn check_or_record(&self, first: PageId, bytes: &[u8]) -> Result<(), Error> {
        let Some(sums) = &self.sums else { return Ok(()) };
        let known = sums.get(first, bytes.len() / self.page_size);
        self.compare(first, bytes, &known)?;
        if known.contains(&0) {
            sums.set(first, bytes.chunks_exact(self.page_size).map(sum));
        }
        Ok(())
    }

    pub(super) fn compare(&self, first: PageId, bytes: &[u8], known: &[u32]) -> Result<(), Error> {
        let Some(id) = Sums::first_mismatch(first, bytes, self.page_size, known) else {
            return Ok(());
        };
        let what = format!("the checksum of page {id} does not match");
        Err(self.corrupt(id.offset(self.page_size), Fault { at: 0, what }))
    }

    /// Reads consecutive raw pages and verifies their checksums, except for pages that are free or
    /// are rewritten during the read.
    pub(super) fn read_pages(&self, first: PageId, buffer: &mut [u8]) -> Result<(), Error> {
        let pages = buffer.len() / self.page_size;
        let sums = || self.sums.as_ref().map(|sums| sums.get(first, pages)).unwrap_or_default();
        // A commit may free or reuse some of these pages during the read. A checksum that has
        // changed meanwhile need not match the bytes read, and would report false damage.
        let before = sums();
        self.read(buffer, first.offset(self.page_size))?;
        let known: Vec<u32> = before
            .into_iter()
            .zip(sums())
            .map(|(before, after)| if before == after { before } else { 0 })
            .collect();
        self.compare(first, buffer, &known)
    }

    /// Forgets the checksums of pages that have become free.
    pub(super) fn forget_sums(&self, first: PageId, pages: u64) {
        if let Some(sums) = &self.sums {
            sums.forget(first, pages);
        }
    }

    /// Reads raw bytes. An unreadable sector is reported as damage, just like wrong content.
    pub(super) fn read(&self, buffer: &mut [u8], offset: u64) -> Result<(), Error> {
        self.file.read_exact_at(buffer, offset).map_err(|source| {
            if source.raw_os_error().is_some_and(|code| LOST.contains(&Errno::from_raw(code))) {
                let what = format!("the disk cannot read it: {source}");
                return self.corrupt(offset, Fault { at: 0, what });
            }
            self.io("read", offset, source)
        })
    }

    /// Calls `f` with the bytes of each tree page in `ids` (sorted), including overflow pages.
    /// Nearby pages are fetched by one read. Used while opening, so it also records the checksums
    /// that are not known yet.
    pub(super) fn for_each(
        &self,
        ids: &[PageId],
        high_water: u64,
        mut f: impl FnMut(PageId, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut space = Vec::new();
        let mut rest = ids;
        let mut unannounced = ids;
        while let Some(&first) = rest.first() {
            if rest.len() <= unannounced.len() {
                let (announced, later) = rest.split_at(rest.len().min(ANNOUNCED_PAGES_MAX));
                self.announce(announced, 1);
                unannounced = later;
            }
            let count = self.readable_at_once(rest, GAP_PAGES_MAX);
            let (group, next) = rest.split_at(count);
            let last = group.last().copied().unwrap_or(first);
            let buffer = self.read_span(first, last, &mut space)?;
            for &id in group {
                let start = (id.0 - first.0) as usize * self.page_size;
                let offset = id.offset(self.page_size);
                let pages = Header::read(&buffer[start..])
                    .check(id, high_water)
                    .map_err(|fault| self.corrupt(offset, fault))?;
                let end = start + pages as usize * self.page_size;
                let large;
                let bytes = match buffer.get(start..end) {
                    Some(bytes) => bytes,
                    None => {
                        large = self.read_page(id, high_water)?;
                        large.bytes()
                    }
                };
                f(id, bytes)?;
                self.check_or_record(id, bytes)?;
            }
            rest = next;
        }
        Ok(())
    }

    /// Reads the pages `first..=last` into `space` with one read, without validating them.
    pub(super) fn read_span<'a>(
        &self,
        first: PageId,
        last: PageId,
        space: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], Error> {
        let buffer = room(space, (last.0 - first.0 + 1) as usize * self.page_size);
        self.read(buffer, first.offset(self.page_size))?;
        Ok(buffer)
    }

    /// Lets the disk fetch the scattered pages among `ids` in parallel, assuming that each spans
    /// `pages` pages. The kernel's own read-ahead is better for long sequences.
    pub(super) fn announce(&self, ids: &[PageId], pages: u64) {
        for run in ids.chunk_by(|one, next| next.0.wrapping_sub(one.0) <= pages) {
            let bytes = (run[run.len() - 1].0 - run[0].0 + pages) * self.page_size as u64;
            if bytes < READ_BYTES_MAX as u64 {
                self.file.prefetch(run[0].offset(self.page_size), bytes);
            }
        }
    }

    /// How many leading pages of `ids` ascend in steps of at most `step_max`, and fit one read.
    pub(super) fn readable_at_once(&self, ids: &[PageId], step_max: u64) -> usize {
        let span_max = (READ_BYTES_MAX / self.page_size) as u64;
        let Some(first) = ids.first() else { return 0 };
        let mut previous = first.0;
        let fits = |id: &&PageId| {
            let near = id.0 >= previous && id.0 - previous <= step_max && id.0 - first.0 < span_max;
            previous = id.0;
            near
        };
        ids.iter().take_while(fits).count()
    }

    /// Builds the error for damage in the page that starts at `offset`.
    pub(super) fn corrupt(&self, offset: u64, fault: Fault) -> Error {
        Error::Corrupt {
            file: self.path.clone(),
            generation: *self.generation.lock(),
            offset: offset + fault.at as u64,
            what: fault.what,
        }
    }

    /// Builds the error for a tree that has a cycle, or branches and leaves on the same level.
    pub(super) fn malformed_tree(&self, id: PageId) -> Error {
        let what = format!("the tree at page {id} has a cycle or leaves of unequal depth");
        self.corrupt(id.offset(self.page_size), Fault { at: 0, what })
    }

    /// Adds the path, the operation and the offset to an I/O error.
    pub(super) fn io(&self, action: &'static str, offset: u64, source: io::Error) -> Error {
        Error::Io { file: self.path.clone(), action, offset, source }
    }

    /// Registers a live view of the state `txid`.
    pub(super) fn pin(&self, txid: Txid, high_water: u64) {
        let mut pins = self.pins.lock();
        let pin = pins.entry(txid).or_default();
        pin.views += 1;
        pin.high_water = high_water;
    }

    /// The greatest high-water mark of all live views.
    pub(super) fn views_end(&self) -> u64 {
        self.pins.lock().values().map(|pin| pin.high_water).max().unwrap_or(0)
    }

    /// Unregisters a dropped view.
    pub(super) fn unpin(&self, txid: Txid) {
        let mut pins = self.pins.lock();
        if let Some(pin) = pins.get_mut(&txid) {
            pin.views -= 1;
            if pin.views == 0 {
                pins.remove(&txid);
            }
        }
    }

    /// The number of live views.
    pub(super) fn views(&self) -> usize {
        self.pins.lock().values().map(|pin| pin.views).sum()
    }

    /// Records how many retired pages each live state pins.
    pub(super) fn record_retained(&self, retained: &BTreeMap<Txid, u64>) {
        for (txid, pin) in self.pins.lock().iter_mut() {
            pin.retained = retained.get(txid).copied().unwrap_or(0);
        }
    }

    /// The total size of the retired pages that live views pin.
    pub(super) fn retained_bytes(&self) -> u64 {
        self.pins.lock().values().map(|pin| pin.retained).sum::<u64>() * self.page_size as u64
    }

    /// The txids of the live views in ascending order.
    pub(super) fn live(&self) -> Vec<Txid> {
        self.pins.lock().keys().copied().collect()
    }
}

/// The most bytes that one call reads when it combines several pages.
pub(super) const READ_BYTES_MAX: usize = 256 << 10;
/// The longest gap between two wanted pages that a combined read covers instead of skipping.
pub(super) const GAP_PAGES_MAX: u64 = 8;
/// The most pages that a walk announces to the disk at once.
const ANNOUNCED_PAGES_MAX: usize = 256;
/// The bytes read between two calls of [`super::Options::progress`].
const PROGRESS_BYTES: u64 = if cfg!(test) { 64 << 10 } else { 512 << 20 };
