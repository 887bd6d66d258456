//! Builds a `UsageResponse` from the sizes of keys that arrive in key order.
//!
//! *Invariants.* The memory is bounded by the size of the response, whatever the number of keys.

use bytes::Bytes;
use proto::quorate::v1::usage_request::Order;
use proto::quorate::v1::{UsageEntry, UsageRequest, UsageResponse};

use crate::ranking::Ranking;
use crate::{Level, PAGE_BYTES_MAX, PAGE_ITEMS, page_items};

/// The most keys in the list of the largest keys.
const LARGEST_KEYS_MAX: i64 = 1_000;

/// The space that one key, or a set of keys, takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeySize {
    /// The number of keys that exist: 1, or 0 for a deleted key that still has history.
    pub keys: i64,
    /// The size of the current version.
    pub live_bytes: i64,
    /// The number of old versions and deletions.
    pub history_revisions: i64,
    /// The size of the old versions and deletions.
    pub history_bytes: i64,
}

impl KeySize {
    fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.history_revisions += other.history_revisions;
        self.history_bytes += other.history_bytes;
    }

    fn bytes(self) -> i64 {
        self.live_bytes + self.history_bytes
    }

    fn entry(self, key: &[u8], is_directory: bool) -> UsageEntry {
        let Self { keys, live_bytes, history_revisions, history_bytes } = self;
        let key = Bytes::copy_from_slice(key);
        UsageEntry { key, is_directory, keys, live_bytes, history_revisions, history_bytes }
    }
}

/// The finished entries of a page.
#[derive(Debug)]
enum Entries {
    BySize(Ranking),
    ByKey { entries: Vec<UsageEntry>, limit: usize, key_bytes: usize },
}

/// The state of one `UsageRequest`.
#[derive(Debug)]
pub struct Tally {
    level: Level,
    entries: Entries,
    largest: Ranking,
    total: KeySize,
    total_entries: i64,
    /// The key of the entry that is being summed. It is empty before the first key.
    open_key: Vec<u8>,
    open_size: KeySize,
    is_open_directory: bool,
    next: Bytes,
}

impl Tally {
    /// Starts an empty response.
    pub fn new(request: &UsageRequest) -> Self {
        let limit = page_items(request.limit, PAGE_ITEMS);
        Self {
            level: Level::new(&request.prefix, &request.separator),
            entries: match request.order() {
                Order::Size => Entries::BySize(Ranking::new(limit)),
                Order::Key => Entries::ByKey { entries: Vec::new(), limit, key_bytes: 0 },
            },
            largest: Ranking::new(request.largest.clamp(0, LARGEST_KEYS_MAX) as usize),
            total: KeySize::default(),
            total_entries: 0,
            open_key: Vec::new(),
            open_size: KeySize::default(),
            is_open_directory: false,
            next: Bytes::new(),
        }
    }

    /// Adds the next key. Returns false if the key belongs to the next page; add no further keys
    /// then.
    pub fn add(&mut self, key: &[u8], size: KeySize) -> bool {
        if !(self.is_open_directory && key.starts_with(&self.open_key)) {
            self.close_entry();
            let directory = self.level.directory_of(key);
            if self.is_page_full() {
                self.next = Bytes::copy_from_slice(directory.unwrap_or(key));
                return false;
            }
            self.open_key.extend_from_slice(directory.unwrap_or(key));
            self.is_open_directory = directory.is_some();
        }
        self.open_size.add(size);
        if self.largest.accepts(size.bytes()) {
            self.largest.insert(size.entry(key, false));
        }
        true
    }

    /// The response, without its header.
    pub fn finish(mut self) -> UsageResponse {
        self.close_entry();
        UsageResponse {
            entries: match self.entries {
                Entries::BySize(ranking) => ranking.finish(),
                Entries::ByKey { entries, .. } => entries,
            },
            next: self.next,
            total: Some(self.total.entry(self.level.prefix(), true)),
            total_entries: self.total_entries,
            largest: self.largest.finish(),
            ..UsageResponse::default()
        }
    }

    fn is_page_full(&self) -> bool {
        match &self.entries {
            Entries::BySize(_) => false,
            Entries::ByKey { entries, limit, key_bytes } => {
                entries.len() >= *limit || *key_bytes >= PAGE_BYTES_MAX
            }
        }
    }

    fn close_entry(&mut self) {
        if self.open_key.is_empty() {
            return;
        }
        let size = std::mem::take(&mut self.open_size);
        let is_directory = std::mem::take(&mut self.is_open_directory);
        self.total.add(size);
        self.total_entries += 1;
        match &mut self.entries {
            Entries::BySize(ranking) if ranking.accepts(size.bytes()) => {
                ranking.insert(size.entry(&self.open_key, is_directory));
            }
            Entries::BySize(_) => {}
            Entries::ByKey { entries, key_bytes, .. } => {
                *key_bytes += self.open_key.len();
                entries.push(size.entry(&self.open_key, is_directory));
            }
        }
        self.open_key.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(request: &UsageRequest, keys: &[(&str, i64)]) -> UsageResponse {
        let mut tally = Tally::new(request);
        let size = |live_bytes| KeySize { keys: 1, live_bytes, ..KeySize::default() };
        keys.iter().all(|(key, bytes)| tally.add(key.as_bytes(), size(*bytes)));
        tally.finish()
    }

    fn sizes(entries: &[UsageEntry]) -> Vec<(&str, i64)> {
        entries.iter().map(|it| (str::from_utf8(&it.key).unwrap(), it.live_bytes)).collect()
    }

    const KEYS: [(&str, i64); 6] =
        [("a", 5), ("a/", 1), ("a/x", 3), ("b", 4), ("c/x", 2), ("c/y/z", 6)];

    #[test]
    fn the_total_includes_entries_beyond_the_limit() {
        let response = tally(&UsageRequest { limit: 3, largest: 2, ..Default::default() }, &KEYS);
        assert_eq!(sizes(&response.entries), [("c/", 8), ("a", 5), ("a/", 4)]);
        assert_eq!(sizes(&response.largest), [("c/y/z", 6), ("a", 5)]);
        assert_eq!((response.total.unwrap().live_bytes, response.total_entries), (21, 4));
        assert!(response.next.is_empty());
    }

    #[test]
    fn a_page_in_key_order_ends_between_entries() {
        let request = UsageRequest { limit: 3, order: Order::Key.into(), ..Default::default() };
        let response = tally(&request, &KEYS);
        assert_eq!(sizes(&response.entries), [("a", 5), ("a/", 4), ("b", 4)]);
        assert_eq!((&response.next[..], response.total.unwrap().keys), (&b"c/"[..], 4));
        assert!(response.largest.is_empty());
    }

    #[test]
    fn long_keys_shorten_the_ranking_without_leaving_a_gap() {
        let long = ["a", "b"].map(|letter| letter.repeat(PAGE_BYTES_MAX * 2 / 3));
        let response = tally(&UsageRequest::default(), &[(&long[0], 9), (&long[1], 8), ("c", 7)]);
        assert_eq!(sizes(&response.entries), [(&long[0][..], 9)]);
        assert_eq!(response.total_entries, 3);
    }
}
