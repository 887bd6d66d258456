//! The database as of one commit.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::error::Error;
use super::image::Image;
use super::lookup::Lookup;
use super::meta::Meta;
use super::page::{BUCKET, DEPTH_MAX, FIRST, Fault, Page, PageId};
use super::pager::Pager;
use super::reach::{PageSet, Root};
use super::scan::Scan;

/// An immutable state of the database. Cloning is cheap. The state's pages and the file lock are
/// held until the last clone is dropped.
#[derive(Clone)]
pub struct View(Arc<Pinned>);

struct Pinned {
    pager: Arc<Pager>,
    meta: Meta,
    /// The pages that this state uses besides the meta pages, once its trees have been walked.
    used: OnceLock<PageSet>,
    /// The root page of the top tree, which lists the buckets.
    root: Page,
}

impl Drop for Pinned {
    fn drop(&mut self) {
        self.pager.unpin(self.meta.txid);
    }
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("txid", &self.0.meta.txid.0).finish_non_exhaustive()
    }
}

impl View {
    /// Creates a view and pins the pages of its state.
    pub(super) fn new(pager: Arc<Pager>, meta: Meta, root: Page) -> Self {
        pager.pin(meta.txid, meta.high_water);
        Self(Arc::new(Pinned { pager, meta, used: OnceLock::new(), root }))
    }

    /// The seal that was passed to [`super::Database::set_seal`].
    pub fn seal(&self) -> Option<super::Seal> {
        *self.0.pager.seal.lock()
    }

    /// Returns the value of `key`. A missing bucket is treated as empty.
    pub fn get(&self, bucket: &[u8], key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.lookup(bucket).get(key)
    }

    /// Builds a damage error with the file offset of a row. Returns `None` if the row is missing.
    pub fn damaged_row(
        &self,
        bucket: &[u8],
        key: &[u8],
        what: impl Into<String>,
    ) -> Result<Option<Error>, Error> {
        let mut rows = self.scan(bucket, key);
        if !rows.advance()? || rows.row().0 != key {
            return Ok(None);
        }
        let Some((page, at)) = rows.position() else { return Ok(None) };
        let fault = Fault { at, what: what.into() };
        let page_size = self.0.pager.page_size;
        if page != PageId::INLINE {
            return Ok(Some(self.0.pager.corrupt(page.offset(page_size), fault)));
        }
        let Some((page, index)) = self.bucket_element(self.0.root.clone(), bucket)? else {
            return Ok(None);
        };
        let value = page.elements().value_at(index) + BUCKET;
        Ok(Some(self.0.pager.corrupt(page.id().offset(page_size) + value as u64, fault)))
    }

    /// Scans a bucket in key order, starting at the key `from`.
    pub fn scan(&self, bucket: &[u8], from: &[u8]) -> Scan {
        self.scan_nested(&[bucket], from)
    }

    /// Scans a nested bucket, identified by the bucket names in `path`.
    pub fn scan_nested(&self, path: &[&[u8]], from: &[u8]) -> Scan {
        Scan::new(self.clone(), self.find(path), from)
    }

    /// Creates a cursor for repeated lookups in one bucket, which remembers recently used leaves.
    pub fn lookup(&self, bucket: &[u8]) -> Lookup {
        Lookup::new(self.clone(), bucket)
    }

    /// The names of the buckets, ascending.
    pub fn buckets(&self) -> Result<Vec<Bytes>, Error> {
        self.buckets_nested(&[])
    }

    /// The names of the buckets inside a bucket.
    pub fn buckets_nested(&self, path: &[&[u8]]) -> Result<Vec<Bytes>, Error> {
        let mut names = Vec::new();
        let mut scan = Scan::new(self.clone(), self.find(path), &[]);
        while scan.advance()? {
            if scan.is_bucket() {
                names.push(scan.row().0);
            }
        }
        Ok(names)
    }

    /// The size of the database as etcd counts it: all pages ever used, free ones included.
    pub fn size_bytes(&self) -> u64 {
        self.0.meta.high_water * self.0.pager.page_size as u64
    }

    /// The total size of the pages that this state uses.
    pub fn in_use_bytes(&self) -> u64 {
        self.live_pages() * self.0.pager.page_size as u64
    }

    /// The memory used by the page cache, which all views share.
    pub fn cached_bytes(&self) -> usize {
        self.0.pager.cache.bytes()
    }

    /// Changes the size limit of the page cache.
    pub fn resize_cache(&self, bytes_max: usize) {
        self.0.pager.cache.resize(bytes_max);
    }

    /// The number of open views of the database, including this one. Clones count once.
    pub fn open_views(&self) -> usize {
        self.0.pager.views()
    }

    /// The size of the pages that only views of older states still need, as of the last commit.
    pub fn pinned_bytes(&self) -> u64 {
        self.0.pager.retained_bytes()
    }

    /// Requests that free pages be returned to the file system. The owner of the database does so
    /// in slices, one after each commit ([`super::Database::shrink`]).
    pub fn ask_to_shrink(&self) {
        self.0.pager.is_asked.store(true, Ordering::Relaxed);
    }

    /// Requests a shrink that first fills partly empty pages. That rewrites most of the file.
    pub fn ask_to_pack(&self) {
        self.0.pager.packs.store(true, Ordering::Relaxed);
        self.ask_to_shrink();
    }

    /// Whether a requested shrink is still unfinished.
    pub fn is_shrinking(&self) -> bool {
        let pager = &self.0.pager;
        pager.is_asked.load(Ordering::Relaxed) || pager.shrinks.load(Ordering::Relaxed)
    }

    /// Whether the last slice of a shrink was put off, because a reader pins old pages.
    pub fn shrink_waits_for_reader(&self) -> bool {
        self.0.pager.shrink_waits.load(Ordering::Relaxed)
    }

    /// The unused bytes of the file while a shrink is due or in progress, and otherwise 0.
    pub fn shrink_backlog_bytes(&self) -> u64 {
        self.0.pager.shrink_backlog.load(Ordering::Relaxed)
    }

    /// Returns the image of a database file that holds exactly this state, which must have been
    /// validated.
    pub fn image(&self) -> Image {
        Image::new(self.clone())
    }

    /// Finds the root and sequence counter of bucket `name` in the tree rooted at `page`.
    fn bucket_in(&self, page: Page, name: &[u8]) -> Result<Option<(Root, u64)>, Error> {
        let Some((page, at)) = self.bucket_element(page, name)? else { return Ok(None) };
        let parsed = Root::parse(page.value(at), self.0.meta.high_water);
        parsed.map(Some).map_err(|mut fault| {
            fault.at += page.elements().value_at(at);
            self.0.pager.corrupt(page.id().offset(self.0.pager.page_size), fault)
        })
    }

    /// Finds the leaf and element index of bucket `name` in the tree rooted at `page`.
    fn bucket_element(&self, mut page: Page, name: &[u8]) -> Result<Option<(Page, usize)>, Error> {
        for _ in 0..DEPTH_MAX {
            let elements = page.elements();
            if page.is_leaf() {
                let found = elements.search(name).ok().filter(|at| elements.is_bucket(*at));
                return Ok(found.map(|at| (page.clone(), at)));
            }
            let child = elements.child(elements.child_for(name));
            page = self.page(child)?;
        }
        Err(self.0.pager.malformed_tree(page.id()))
    }

    /// Loads the root page of the nested bucket at `path`, or of the top tree for an empty path.
    pub(super) fn find(&self, path: &[&[u8]]) -> Result<Option<Page>, Error> {
        let mut page = self.0.root.clone();
        for name in path {
            page = match self.bucket_in(page, name)? {
                Some((Root::Page(id), _)) => self.page(id)?,
                Some((Root::Inline(inline), _)) => inline,
                None => return Ok(None),
            };
        }
        Ok(Some(page))
    }

    /// Finds the root and sequence counter of a top-level bucket.
    pub(super) fn bucket(&self, name: &[u8]) -> Result<Option<(Root, u64)>, Error> {
        self.bucket_in(self.0.root.clone(), name)
    }

    /// Loads a page of this state.
    pub(super) fn page(&self, id: PageId) -> Result<Page, Error> {
        self.0.pager.page(id, self.0.meta.high_water)
    }

    pub(super) fn pager(&self) -> &Pager {
        &self.0.pager
    }

    pub(super) fn meta(&self) -> &Meta {
        &self.0.meta
    }

    /// The number of pages that this state uses, including the meta pages.
    pub(super) fn live_pages(&self) -> u64 {
        self.used().map_or(self.0.meta.high_water, |used| used.count() + FIRST)
    }

    /// The pages that this state uses. `None` for an opened state that is not validated.
    pub(super) fn used(&self) -> Option<&PageSet> {
        self.0.used.get()
    }

    pub(super) fn set_used(&self, pages: PageSet) {
        self.0.used.get_or_init(|| pages);
    }
}
