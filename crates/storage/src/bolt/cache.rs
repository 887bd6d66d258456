//! Pages cached in memory, bounded by bytes.
//!
//! Sharded by page number; each shard evicts by second chance. Only complete, checked pages that
//! some view can reach are held. A leaf that was read evicts another page only when it is read a
//! second time soon: one long list does not empty the cache, and an eviction costs as much as the
//! read of a page that the kernel has.
//!
//! *Invariant.* A page is dropped from the cache when its number becomes free for reuse
//! (`freelist::Reclaim`), so a number never returns an earlier page. Readers insert a page while
//! they hold a view that pins it, which comes before that moment.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use parking_lot::Mutex;

use super::page::{Page, PageId};

const SHARDS: usize = 16;
/// The memory of an entry beside its page: map, ring and the allocator.
const OVERHEAD_BYTES: usize = 160;

/// The usual size of a page, by which a doorkeeper notes as many as its shard has room for.
const PAGE_BYTES: usize = 4096;
/// Bits of a doorkeeper for each page that it notes: one leaf in 32 passes at its first read.
const DOORKEEPER_BITS: usize = 16;

/// Spreads page numbers; the same in every process.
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

/// A map by page number.
// order: pages are looked up, inserted and removed by number; nothing iterates over all of them.
pub(super) type IdMap<V> = HashMap<u64, V, BuildHasherDefault<IdHasher>>;

struct Entry {
    page: Page,
    /// Its index in the ring.
    position: usize,
    /// Asked for since the hand passed.
    used: bool,
}

fn hash(id: PageId) -> u64 {
    let mut hasher = IdHasher::default();
    hasher.write_u64(id.0);
    hasher.finish()
}

/// The pages that were turned away lately, a bit for each hash.
#[derive(Default)]
struct Doorkeeper {
    bits: Vec<u64>,
    /// How many more it notes before it forgets all.
    room: usize,
}

impl Doorkeeper {
    /// Whether a page was here before, among the last `window` at most. Notes it if not.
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
struct Shard {
    doorkeeper: Doorkeeper,
    entries: IdMap<Entry>,
    /// The pages of `entries` in the order in which the hand meets them.
    ring: Vec<PageId>,
    hand: usize,
    bytes: usize,
}

impl Shard {
    /// Adds a page, unless it would evict most of the others.
    fn insert(&mut self, id: PageId, page: Page, bytes_max: usize) {
        let bytes = cost(&page);
        if bytes > bytes_max / 2 {
            return;
        }
        self.remove(id);
        while self.bytes + bytes > bytes_max {
            self.evict();
        }
        let position = self.ring.len();
        self.bytes += bytes;
        self.ring.push(id);
        self.entries.insert(id.0, Entry { page, position, used: false });
    }

    fn remove(&mut self, id: PageId) {
        let Some(entry) = self.entries.remove(&id.0) else { return };
        self.bytes -= cost(&entry.page);
        self.ring.swap_remove(entry.position);
        if let Some(moved) = self.ring.get(entry.position)
            && let Some(moved) = self.entries.get_mut(&moved.0)
        {
            moved.position = entry.position;
        }
    }

    fn evict(&mut self) {
        // Ends: a full turn of the hand clears every `used`.
        loop {
            if self.hand >= self.ring.len() {
                self.hand = 0;
            }
            let id = self.ring[self.hand];
            // Also past an evicted one: the newest page takes its place, and gets a full turn.
            self.hand += 1;
            match self.entries.get_mut(&id.0) {
                Some(entry) if entry.used => entry.used = false,
                _ => return self.remove(id),
            }
        }
    }
}

fn cost(page: &Page) -> usize {
    page.bytes().len() + OVERHEAD_BYTES
}

/// The cache of one database.
pub(super) struct Cache {
    shards: Vec<Mutex<Shard>>,
    shard_bytes_max: usize,
}

impl Cache {
    /// A cache of at most `bytes_max`.
    pub(super) fn new(bytes_max: usize) -> Self {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Self { shards, shard_bytes_max: bytes_max / SHARDS }
    }

    fn shard(&self, id: PageId) -> &Mutex<Shard> {
        // The low bits choose the bucket inside the shard's map.
        &self.shards[(hash(id) >> 56) as usize % SHARDS]
    }

    /// The page, if it is here.
    pub(super) fn get(&self, id: PageId) -> Option<Page> {
        let mut shard = self.shard(id).lock();
        let entry = shard.entries.get_mut(&id.0)?;
        entry.used = true;
        Some(entry.page.clone())
    }

    /// Adds a page that was read, if there is room or it is likely to be read again.
    pub(super) fn offer(&self, id: PageId, page: &Page) {
        let mut shard = self.shard(id).lock();
        let has_room = shard.bytes + cost(page) <= self.shard_bytes_max;
        let window = self.shard_bytes_max / PAGE_BYTES;
        if has_room || !page.is_leaf() || shard.doorkeeper.admits(id, window) {
            shard.insert(id, page.clone(), self.shard_bytes_max);
        }
    }

    /// Adds a page.
    pub(super) fn insert(&self, id: PageId, page: Page) {
        self.shard(id).lock().insert(id, page, self.shard_bytes_max);
    }

    /// Removes a page.
    pub(super) fn remove(&self, id: PageId) {
        self.shard(id).lock().remove(id);
    }

    /// Bytes held.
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
        let page = |id| Builder::new(PageId(id), Kind::Leaf, 0, 1, 4096).finish();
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

    /// Reads leaves through the cache; returns how many it did not have.
    fn misses(cache: &Cache, ids: std::ops::Range<u64>) -> usize {
        let page = |id| Builder::new(id, Kind::Leaf, 0, 1, 4096).finish();
        let missing = ids.map(PageId).filter(|id| cache.get(*id).is_none());
        missing.inspect(|id| cache.offer(*id, &page(*id))).count()
    }

    #[test]
    fn one_long_read_leaves_the_cache_and_what_is_read_again_gets_in() {
        let cache = Cache::new(1600 * (4096 + OVERHEAD_BYTES));
        assert_eq!(misses(&cache, 0..1400), 1400);
        assert_eq!(misses(&cache, 0..1400), 0, "there was room");
        misses(&cache, 10_000..15_000);
        assert!(misses(&cache, 0..1400) < 140);
        let rounds = [(); 5].map(|()| misses(&cache, 20_000..21_000));
        assert!(rounds[1] > 900 && rounds[4] < 50, "{rounds:?}");
    }
}
