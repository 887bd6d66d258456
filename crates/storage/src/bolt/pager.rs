//! The file as checked pages, shared by the writer and all views.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use nix::errno::Errno;
use parking_lot::Mutex;

use super::cache::Cache;
use super::error::Error;
use super::meta::Txid;
use super::page::{FLAG_FREELIST, Fault, HEADER, Header, Page, PageId};
use super::sums::{Sums, sum};
use crate::disk::File;

/// What the system answers when a device does not give back what it was given: an unreadable
/// sector, or one whose own checksum does not fit.
const LOST: [Errno; 4] = [Errno::EIO, Errno::EBADMSG, Errno::EILSEQ, Errno::ENODATA];

/// The open file of a database.
pub(super) struct Pager {
    pub(super) file: Arc<dyn File>,
    pub(super) path: PathBuf,
    pub(super) page_size: usize,
    pub(super) cache: Cache,
    /// The checksums of its pages, if they are kept.
    pub(super) sums: Option<Sums>,
    /// See [`super::View::damaged_meta`].
    pub(super) damaged_meta: Option<String>,
    /// Live views by txid.
    pins: Mutex<BTreeMap<Txid, Pin>>,
    /// A request to shrink the file.
    pub(super) shrinks: AtomicBool,
    /// See [`super::Options::pause`].
    pub(super) pause: fn(),
}

/// The live views of one state.
#[derive(Debug, Default)]
struct Pin {
    views: usize,
    /// The high-water mark of the state.
    high_water: u64,
    /// Pages that no later state reaches and no view of an earlier one, as of the last commit.
    retained: u64,
}

/// The first bytes of a buffer that is used again and again, for a read that fills them: it grows
/// when it must, and is not zeroed again.
pub(super) fn room(space: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if space.len() < len {
        *space = vec![0; len];
    }
    &mut space[..len]
}

impl Pager {
    /// The pages of a file.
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
            page_size,
            cache,
            sums: None,
            damaged_meta: None,
            pins: Mutex::default(),
            shrinks: AtomicBool::new(false),
            pause: || (),
        }
    }

    /// A page of a tree of a state with that high-water mark.
    pub(super) fn page(&self, id: PageId, high_water: u64) -> Result<Page, Error> {
        if let Some(page) = self.cache.get(id) {
            return Ok(page);
        }
        let page = self.read_page(id, high_water)?;
        self.cache.offer(id, &page);
        Ok(page)
    }

    /// The same, from the disk.
    pub(super) fn read_page(&self, id: PageId, high_water: u64) -> Result<Page, Error> {
        let offset = id.offset(self.page_size);
        let mut bytes = vec![0; self.page_size];
        self.read(&mut bytes, offset)?;
        let header = Header::read(&bytes);
        let pages = header.check(id, high_water).map_err(|fault| self.corrupt(offset, fault))?;
        if pages > 1 {
            // Not `resize`, which zeroes what is read over.
            let mut all = vec![0; pages as usize * self.page_size];
            let (first, rest) = all.split_at_mut(self.page_size);
            first.copy_from_slice(&bytes);
            self.read(rest, offset + first.len() as u64)?;
            bytes = all;
        }
        self.parse(id, Bytes::from(bytes), high_water)
    }

    /// The page at the start of `bytes`, which were read from its offset and may hold more, or
    /// less: then it returns nothing.
    pub(super) fn cut_page(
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
        // Copied, so that a row that is held does not hold its neighbours' pages.
        self.parse(id, Bytes::copy_from_slice(bytes), high_water).map(Some)
    }

    /// Checks what was read, the structure first: its faults are told more precisely.
    fn parse(&self, id: PageId, bytes: Bytes, high_water: u64) -> Result<Page, Error> {
        let page = Page::parse(bytes, high_water)
            .map_err(|fault| self.corrupt(id.offset(self.page_size), fault))?;
        self.check(id, page.bytes())?;
        Ok(page)
    }

    /// A page that lists free pages, with its overflow.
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

    /// Checks pages that a live view reaches, so that nobody writes them.
    fn check(&self, first: PageId, bytes: &[u8]) -> Result<(), Error> {
        let Some(sums) = &self.sums else { return Ok(()) };
        self.compare(first, bytes, &sums.get(first, bytes.len() / self.page_size))
    }

    /// The same when the database is opened: a page whose sum is unknown gets it now.
    fn learn(&self, first: PageId, bytes: &[u8]) -> Result<(), Error> {
        let Some(sums) = &self.sums else { return Ok(()) };
        let known = sums.get(first, bytes.len() / self.page_size);
        self.compare(first, bytes, &known)?;
        if known.contains(&0) {
            sums.set(first, bytes.chunks_exact(self.page_size).map(sum));
        }
        Ok(())
    }

    fn compare(&self, first: PageId, bytes: &[u8], known: &[u32]) -> Result<(), Error> {
        let Some(id) = Sums::misfit(first, bytes, self.page_size, known) else { return Ok(()) };
        let what = format!("the checksum of page {id} does not fit");
        Err(self.corrupt(id.offset(self.page_size), Fault { at: 0, what }))
    }

    /// Neighbouring pages, whatever they are for. Those that are free, or are written meanwhile,
    /// are not checked.
    pub(super) fn read_pages(&self, first: PageId, buffer: &mut [u8]) -> Result<(), Error> {
        let pages = buffer.len() / self.page_size;
        let sums = || self.sums.as_ref().map(|sums| sums.get(first, pages)).unwrap_or_default();
        let before = sums();
        self.read(buffer, first.offset(self.page_size))?;
        let known: Vec<u32> = before
            .into_iter()
            .zip(sums())
            .map(|(before, after)| if before == after { before } else { 0 })
            .collect();
        self.compare(first, buffer, &known)
    }

    /// Forgets the sums of pages that are free now.
    pub(super) fn forget_sums(&self, first: PageId, pages: u64) {
        if let Some(sums) = &self.sums {
            sums.forget(first, pages);
        }
    }

    /// Raw bytes. What the disk has lost is damage, as if it had given back others.
    pub(super) fn read(&self, buffer: &mut [u8], offset: u64) -> Result<(), Error> {
        self.file.read_exact_at(buffer, offset).map_err(|source| {
            if source.raw_os_error().is_some_and(|code| LOST.contains(&Errno::from_raw(code))) {
                let what = format!("the disk cannot read it: {source}");
                return self.corrupt(offset, Fault { at: 0, what });
            }
            self.io("read", offset, source)
        })
    }

    /// Pages of a tree, given by ascending numbers: hands each one's bytes (overflow included)
    /// to `f`. Reads what lies close together at once. For a database that is being opened: notes
    /// the sums of pages that have none.
    pub(super) fn for_each(
        &self,
        ids: &[PageId],
        high_water: u64,
        mut f: impl FnMut(PageId, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut space = Vec::new();
        let mut rest = ids;
        while let Some(&first) = rest.first() {
            let count = self.stretch(rest);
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
                self.learn(id, bytes)?;
            }
            rest = next;
        }
        Ok(())
    }

    /// The bytes of the pages from `first` to `last`, by one read into `space`. None is checked.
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

    /// How many of these pages are worth one read: ascending, close together, not too many.
    pub(super) fn stretch(&self, ids: &[PageId]) -> usize {
        let span_max = (READ_BYTES_MAX / self.page_size) as u64;
        let Some(first) = ids.first() else { return 0 };
        let mut previous = first.0;
        let fits = |id: &&PageId| {
            let near =
                id.0 >= previous && id.0 - previous <= GAP_PAGES_MAX && id.0 - first.0 < span_max;
            previous = id.0;
            near
        };
        ids.iter().take_while(fits).count()
    }

    /// Damage in the page that begins at `offset`.
    pub(super) fn corrupt(&self, offset: u64, fault: Fault) -> Error {
        Error::Corrupt {
            file: self.path.clone(),
            offset: offset + fault.at as u64,
            what: fault.what,
        }
    }

    /// A tree that loops, or mixes branches and leaves.
    pub(super) fn misshapen(&self, id: PageId) -> Error {
        let what = format!("the tree through page {id} is misshapen");
        self.corrupt(id.offset(self.page_size), Fault { at: 0, what })
    }

    /// An error of the system.
    pub(super) fn io(&self, action: &'static str, offset: u64, source: io::Error) -> Error {
        Error::Io { file: self.path.clone(), action, offset, source }
    }

    /// Notes a live view of a state with that high-water mark.
    pub(super) fn pin(&self, txid: Txid, high_water: u64) {
        let mut pins = self.pins.lock();
        let pin = pins.entry(txid).or_default();
        pin.views += 1;
        pin.high_water = high_water;
    }

    /// The end of the pages that live views may read.
    pub(super) fn views_end(&self) -> u64 {
        self.pins.lock().values().map(|pin| pin.high_water).max().unwrap_or(0)
    }

    /// Notes that a view is gone.
    pub(super) fn unpin(&self, txid: Txid) {
        let mut pins = self.pins.lock();
        if let Some(pin) = pins.get_mut(&txid) {
            pin.views -= 1;
            if pin.views == 0 {
                pins.remove(&txid);
            }
        }
    }

    /// How many views are alive.
    pub(super) fn views(&self) -> usize {
        self.pins.lock().values().map(|pin| pin.views).sum()
    }

    /// Notes how many pages are retained for each state.
    pub(super) fn note_retained(&self, retained: &BTreeMap<Txid, u64>) {
        for (txid, pin) in self.pins.lock().iter_mut() {
            pin.retained = retained.get(txid).copied().unwrap_or(0);
        }
    }

    /// Bytes of pages that are retained for all live states together.
    pub(super) fn retained_bytes(&self) -> u64 {
        self.pins.lock().values().map(|pin| pin.retained).sum::<u64>() * self.page_size as u64
    }

    /// The live views, ascending.
    pub(super) fn live(&self) -> Vec<Txid> {
        self.pins.lock().keys().copied().collect()
    }
}

/// Bytes read or written by one call.
pub(super) const READ_BYTES_MAX: usize = 256 << 10;
/// Unwanted pages between two wanted ones that are read along rather than skipped.
const GAP_PAGES_MAX: u64 = 8;
