//! An in-memory page cache with a size limit in bytes.
//!
//! The cache is sharded by page number, and each shard evicts with the second-chance (clock)
//! algorithm. It holds only complete, validated pages that some view can reach.
//!
//! Only leaves that are read repeatedly can fill the cache. A leaf that a commit wrote stays only
//! briefly unless it is read. A leaf is admitted on its first read only into free space, and only
//! while such leaves take a small part of the shard; otherwise it needs a second recent read. So
//! one long scan neither fills nor flushes the cache. Admitting every leaf would not pay, because
//! an eviction costs as much as reading a page from the kernel's cache.
//!
//! *Invariant.* A page is removed from the cache when its number becomes free for reuse
//! (`freelist::Reclaim`), so a lookup never returns a stale page. A reader inserts a page only
//! while its view pins the page, so the insert always comes before the removal.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::page::{Page, PageId};

const SHARDS: usize = 16;
/// The memory that a cache entry needs besides its page: map slot, ring slot and allocator header.
const OVERHEAD_BYTES: usize = 160;

/// The leaves that were written but not read take at most the cache's size divided by this number.
const WRITTEN_FRACTION: usize = 16;
/// The leaves that were read only once take at most the cache's size divided by this number.
const READ_ONCE_FRACTION: usize = 4;

/// The usual page size. Used to size the doorkeeper to as many pages as its shard can hold.
const PAGE_BYTES: usize = 4096;
/// Doorkeeper bits per tracked page. About one leaf in 32 is wrongly admitted on its first read.
const DOORKEEPER_BITS: usize = 16;

/// A deterministic hasher for page numbers.
#[derive(Default)]
pub(super) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        let mixed = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 32);
    }
}

/// A hash map keyed by page number.
// order: pages are looked up, inserted and removed by number; nothing iterates over all of them.
pub(super) type IdMap<V> = HashMap<u64, V, BuildHasherDefault<IdHasher>>;

pub(super) struct Entry {
    pub(super) page: Page,
    /// The entry's index in the shard's ring.
    pub(super) position: usize,
    /// Whether the page was accessed since the clock hand last passed it.
    used: bool,
    /// Whether the page is a leaf that was admitted on its first read and not accessed since.
    pub(super) is_read_once: bool,
}

fn hash(id: PageId) -> u64 {
    let mut hasher = IdHasher::default();
    hasher.write_u64(id.0);
    hasher.finish()
}

/// The admission filter: a bitmap of the hashes of leaves that were recently read from the file.
#[derive(Default)]
struct Doorkeeper {
    bits: Vec<u64>,
    /// How many more pages can be recorded before the bitmap is cleared.
    room: usize,
}

impl Doorkeeper {
    /// Records a page and returns whether it was already seen among at most the last `window`.
    fn admits(&mut self, id: PageId, window: usize) -> bool {
        if self.room == 0 {
            self.room = window + 1;
            self.bits = vec![0; (self.room * DOORKEEPER_BITS).div_ceil(64)];
        }
        let at = hash(id) as usize % (self.bits.len() * 64);
        let (word, bit) = (&mut self.bits[at / 64], 1 << (at % 64));
        let is_known = *word & bit != 0;
        *word |= bit;
        self.room -= usize::from(!is_known);
        is_known
    }
}

#[derive(Default)]
pub(super) struct Shard {
    doorkeeper: Doorkeeper,
    pub(super) entries: IdMap<Entry>,
    /// The pages of `entries` in the order in which the clock hand visits them.
    pub(super) ring: Vec<PageId>,
    hand: usize,
    pub(super) bytes: usize,
    /// The most recently written leaves and their costs, oldest first. Some may have been removed.
    pub(super) written: VecDeque<(PageId, usize)>,
    /// The sum of the costs in `written`.
    pub(super) written_bytes: usize,
    /// The cost of the entries that were read only once.
    pub(super) read_once_bytes: usize,
}

impl Shard {
    /// Returns the cached page and records the access.
    fn touch(&mut self, id: PageId) -> Option<&Page> {
        let entry = self.entries.get_mut(&id.0)?;
        entry.used = true;
        if std::mem::take(&mut entry.is_read_once) {
            self.read_once_bytes -= cost(&entry.page);
        }
        Some(&entry.page)
    }

    /// Adds a page, unless it would evict most of the others.
    fn insert(&mut self, id: PageId, page: Page, is_read_once: bool, bytes_max: usize) {
        let bytes = cost(&page);
        if bytes > bytes_max / 2 {
            return;
        }
        self.remove(id);
        self.shrink(bytes_max - bytes);
        let position = self.ring.len();
        self.bytes += bytes;
        if is_read_once {
            self.read_once_bytes += bytes;
        }
        self.ring.push(id);
        self.entries.insert(id.0, Entry { page, position, used: false, is_read_once });
    }

    /// Records a written leaf, and removes older written leaves that nobody has read.
    fn age_written(&mut self, id: PageId, bytes: usize, bytes_max: usize) {
        self.written.push_back((id, bytes));
        self.written_bytes += bytes;
        while self.written_bytes > bytes_max
            && let Some((oldest, bytes)) = self.written.pop_front()
        {
            self.written_bytes -= bytes;
            if self.entries.get(&oldest.0).is_some_and(|entry| !entry.used && entry.page.is_leaf())
            {
                self.remove(oldest);
            }
        }
    }

    fn remove(&mut self, id: PageId) {
        let Some(entry) = self.entries.remove(&id.0) else { return };
        self.bytes -= cost(&entry.page);
        if entry.is_read_once {
            self.read_once_bytes -= cost(&entry.page);
        }
        self.ring.swap_remove(entry.position);
        if let Some(moved) = self.ring.get(entry.position)
            && let Some(moved) = self.entries.get_mut(&moved.0)
        {
            moved.position = entry.position;
        }
    }

    fn shrink(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max {
            self.evict();
        }
    }

    fn evict(&mut self) {
        // The loop terminates because a full turn of the hand clears every `used` flag.
        loop {
            if self.hand >= self.ring.len() {
                self.hand = 0;
            }
            let id = self.ring[self.hand];
            // Advance even when evicting: the newest page moves into this slot and gets a full
            // turn.
            self.hand += 1;
            match self.entries.get_mut(&id.0) {
                Some(entry) if entry.used => entry.used = false,
                _ => return self.remove(id),
            }
        }
    }
}

pub(super) fn cost(page: &Page) -> usize {
    page.bytes().len() + OVERHEAD_BYTES
}

/// The page cache of one database.
pub(super) struct Cache {
    pub(super) shards: Vec<Mutex<Shard>>,
    shard_bytes_max: AtomicUsize,
}

impl Cache {
    /// Creates a cache that holds at most `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> Self {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Self { shards, shard_bytes_max: (bytes_max / SHARDS).into() }
    }

    pub(super) fn shard_bytes_max(&self) -> usize {
        self.shard_bytes_max.load(Ordering::Relaxed)
    }

    /// Changes the size limit, and evicts the pages above it.
    pub(super) fn resize(&self, bytes_max: usize) {
        self.shard_bytes_max.store(bytes_max / SHARDS, Ordering::Relaxed);
        self.shards.iter().for_each(|shard| shard.lock().shrink(bytes_max / SHARDS));
    }

    pub(super) fn shard(&self, id: PageId) -> &Mutex<Shard> {
        // Use the high bits, because the shard's map picks its bucket by the low bits.
        &self.shards[(hash(id) >> 56) as usize % SHARDS]
    }

    /// Returns the cached page and marks it as recently used.
    pub(super) fn get(&self, id: PageId) -> Option<Page> {
        self.shard(id).lock().touch(id).cloned()
    }

    /// Caches a page that was just read, if it is likely to be read again or there is room for it.
    pub(super) fn offer(&self, id: PageId, page: &Page) {
        let (bytes, bytes_max) = (cost(page), self.shard_bytes_max());
        let mut shard = self.shard(id).lock();
        // A read-ahead also fetches pages that are cached.
        if shard.touch(id).is_some() {
            return;
        }
        if !page.is_leaf() || shard.doorkeeper.admits(id, bytes_max / PAGE_BYTES) {
            shard.insert(id, page.clone(), false, bytes_max);
        } else if shard.bytes + bytes <= bytes_max
            && shard.read_once_bytes + bytes <= bytes_max / READ_ONCE_FRACTION
        {
            shard.insert(id, page.clone(), true, bytes_max);
        }
    }

    /// Caches a page that a commit wrote, bypassing the admission filter.
    pub(super) fn insert(&self, id: PageId, page: Page) {
        let (is_leaf, bytes) = (page.is_leaf(), cost(&page));
        let mut shard = self.shard(id).lock();
        shard.insert(id, page, false, self.shard_bytes_max());
        if is_leaf {
            shard.age_written(id, bytes, self.shard_bytes_max() / WRITTEN_FRACTION);
        }
    }

    pub(super) fn remove(&self, id: PageId) {
        self.shard(id).lock().remove(id);
    }

    /// The memory used by all cached pages.
    pub(super) fn bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bolt::page::{Builder, Kind};

    #[test]
    fn the_bound_holds_and_hot_pages_stay() {
        let cache = Cache::new(16 * 20 * 4400);
        let page = |id| Builder::new(PageId(id), Kind::Branch, 0, 1, 4096).finish();
        for id in 2..5000 {
            cache.insert(PageId(id), page(id));
            assert!(cache.get(PageId(2)).is_some(), "page 2 is asked for all the time");
            assert!(cache.bytes() <= 16 * 20 * 4400);
        }
        assert!(cache.get(PageId(3)).is_none());
        assert_eq!(cache.get(PageId(4999)).map(|page| page.id()), Some(PageId(4999)));
        cache.remove(PageId(4999));
        assert!(cache.get(PageId(4999)).is_none());
        cache.insert(PageId(9), Builder::new(PageId(9), Kind::Leaf, 0, 100, 4096).finish());
        assert!(cache.get(PageId(9)).is_none(), "too large to keep");
    }

    #[test]
    fn written_leaves_stay_only_if_they_are_recent_or_were_read() {
        let cache = Cache::new(1600 * (4096 + OVERHEAD_BYTES));
        let page = |id, kind| Builder::new(PageId(id), kind, 0, 1, 4096).finish();
        cache.insert(PageId(2), page(2, Kind::Branch));
        cache.insert(PageId(3), page(3, Kind::Leaf));
        assert!(cache.get(PageId(3)).is_some());
        (4..1000).for_each(|id| cache.insert(PageId(id), page(id, Kind::Leaf)));
        assert!(cache.bytes() <= 102 * (4096 + OVERHEAD_BYTES));
        let cached = [2, 3, 4, 999].map(|id| cache.get(PageId(id)).is_some());
        assert_eq!(cached, [true, true, false, true]);
    }

    /// Reads leaves through the cache and returns the number of cache misses.
    fn misses(cache: &Cache, ids: std::ops::Range<u64>) -> usize {
        let page = |id| Builder::new(id, Kind::Leaf, 0, 1, 4096).finish();
        let missing = ids.map(PageId).filter(|id| cache.get(*id).is_none());
        missing.inspect(|id| cache.offer(*id, &page(*id))).count()
    }

    #[test]
    fn a_scan_does_not_flush_the_cache_and_repeated_reads_are_admitted() {
        let cache = Cache::new(1600 * (4096 + OVERHEAD_BYTES));
        let rounds = [(); 3].map(|()| misses(&cache, 0..1400));
        assert_eq!(rounds[2], 0, "{rounds:?}");
        misses(&cache, 10_000..15_000);
        assert!(misses(&cache, 0..1400) < 140);
        let rounds = [(); 5].map(|()| misses(&cache, 20_000..21_000));
        assert!(rounds[1] > 900 && rounds[4] < 50, "{rounds:?}");
    }

    #[test]
    fn leaves_that_are_read_once_take_a_quarter_of_the_cache() {
        let cache = Cache::new(1600 * (4096 + OVERHEAD_BYTES));
        let pages = || cache.bytes() / (4096 + OVERHEAD_BYTES);
        assert_eq!([(); 2].map(|()| misses(&cache, 0..300)), [300, 0], "a small set fits at once");
        for ids in [10_000..11_200, 20_000..21_200] {
            misses(&cache, ids.clone());
            // The margin is for the leaves that the doorkeeper admits wrongly.
            assert!((700..800).contains(&pages()), "{} pages", pages());
            ids.for_each(|id| cache.remove(PageId(id)));
            assert_eq!(pages(), 300);
        }
    }

    #[test]
    fn the_size_can_change() {
        let cache = Cache::new(1600 * (4096 + OVERHEAD_BYTES));
        let pages = || cache.bytes() / (4096 + OVERHEAD_BYTES);
        misses(&cache, 0..300);
        cache.resize(32 * (4096 + OVERHEAD_BYTES));
        assert_eq!(pages(), 32);
        cache.resize(1600 * (4096 + OVERHEAD_BYTES));
        misses(&cache, 0..300);
        assert_eq!(pages(), 300);
    }

    #[test]
    fn a_repeated_scan_of_more_than_the_cache_fills_it() {
        let cache = Cache::new(1600 * (4096 + OVERHEAD_BYTES));
        let rounds = [(); 5].map(|()| misses(&cache, 0..5000));
        assert!(rounds[4] < 3600, "{rounds:?}");
    }
}
