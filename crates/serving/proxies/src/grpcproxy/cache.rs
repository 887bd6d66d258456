//! Caches responses to serializable reads.
//!
//! *Invariants.*
//! 1. An entry is served for at most [`AGE_MAX`]. After that, clients see writes and changes of
//!    authentication that bypassed this proxy.
//! 2. An entry is never older than an earlier response. It is removed as soon as the proxy sends a
//!    newer response for the same range, or a change of one of its keys.
//! 3. The cache holds at most [`ENTRIES_MAX`] entries and [`BYTES_MAX`] bytes.
//!
//! *Absent.* Linearizable reads and reads with credentials, which always go to a member.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use base::key::KeyRange;
use bytes::Bytes;
use parking_lot::Mutex;

use super::caller::Anonymous;

/// The TTL of a cache entry.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The maximum number of cache entries, the same as in etcd.
const ENTRIES_MAX: usize = 2_048;

/// The maximum total size of the cached responses.
const BYTES_MAX: usize = 64 << 20;

/// The maximum size of one cached response.
pub(super) const ENTRY_BYTES_MAX: usize = 1 << 20;

/// The key range of a read or a write, in the encoding of etcd's requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Range {
    pub key: Bytes,
    /// The exclusive end. Empty means the single key; a zero byte means no upper bound.
    pub end: Bytes,
}

impl Range {
    fn is_before(&self, key: &[u8]) -> bool {
        KeyRange::new(&self.key, &self.end).is_before(key)
    }

    /// Whether the two ranges have a key in common.
    fn overlaps(&self, other: &Self) -> bool {
        !self.is_before(&other.key) && !other.is_before(&self.key)
    }
}

struct Entry {
    /// The encoded request. Different requests for the same range have separate entries.
    request: Bytes,
    framed: Bytes,
    revision: i64,
    asked: Instant,
}

#[derive(Default)]
struct Inner {
    entries: HashMap<Range, Vec<Entry>>,
    /// The insertion time and range of each entry, oldest first. May list removed entries.
    order: VecDeque<(Instant, Range)>,
    count: usize,
    bytes: usize,
    /// The newest revision that was sent to any client.
    newest: i64,
}

/// The response cache, shared by all client connections.
#[derive(Default)]
pub(super) struct Cache(Mutex<Inner>);

impl Inner {
    /// Removes the entries of `range` for which `is_valid` returns false.
    fn retain(&mut self, range: &Range, is_valid: impl Fn(&Entry) -> bool) {
        let Some(entries) = self.entries.get_mut(range) else { return };
        let (count, bytes) = (&mut self.count, &mut self.bytes);
        entries.retain(|entry| {
            let stays = is_valid(entry);
            if !stays {
                *count -= 1;
                *bytes -= entry.framed.len();
            }
            stays
        });
        if entries.is_empty() {
            self.entries.remove(range);
        }
    }

    /// Evicts expired entries, and then the oldest entries until the cache is within its limits.
    fn trim(&mut self, now: Instant) {
        while let Some((asked, _)) = self.order.front() {
            let is_full = self.order.len() > ENTRIES_MAX || self.bytes > BYTES_MAX;
            if !is_full && now.saturating_duration_since(*asked) < AGE_MAX {
                break;
            }
            if let Some((asked, range)) = self.order.pop_front() {
                self.retain(&range, |entry| entry.asked > asked);
            }
        }
    }
}

impl Cache {
    /// Returns the cached response to a request, unless it has expired.
    pub(super) fn get(
        &self,
        _: Anonymous,
        range: &Range,
        request: &Bytes,
        now: Instant,
    ) -> Option<Bytes> {
        let inner = self.0.lock();
        let entry = inner.entries.get(range)?.iter().find(|entry| entry.request == *request)?;
        let is_fresh = now.saturating_duration_since(entry.asked) < AGE_MAX;
        is_fresh.then(|| entry.framed.clone())
    }

    /// The newest revision that was sent to any client.
    pub(super) fn newest(&self) -> i64 {
        self.0.lock().newest
    }

    /// Records that a client received `range` at `revision`, and evicts older entries for it.
    pub(super) fn sent(&self, range: &Range, revision: i64) {
        let mut inner = self.0.lock();
        inner.newest = inner.newest.max(revision);
        inner.retain(range, |entry| entry.revision >= revision);
    }

    /// Caches a response, unless a client has already received a newer revision.
    pub(super) fn insert(
        &self,
        _: Anonymous,
        range: &Range,
        request: Bytes,
        framed: Bytes,
        revision: i64,
        asked: Instant,
    ) {
        let mut inner = self.0.lock();
        if framed.len() > ENTRY_BYTES_MAX || revision < inner.newest {
            return;
        }
        inner.retain(range, |entry| entry.request != request);
        inner.count += 1;
        inner.bytes += framed.len();
        inner.order.push_back((asked, range.clone()));
        let entry = Entry { request, framed, revision, asked };
        inner.entries.entry(range.clone()).or_default().push(entry);
        inner.trim(asked);
    }

    /// Evicts entries that a write made stale. `revision` is `None` if its outcome is unknown.
    pub(super) fn changed(&self, ranges: &[Range], revision: Option<i64>) {
        let mut inner = self.0.lock();
        inner.newest = inner.newest.max(revision.unwrap_or_default());
        let is_changed = |cached: &Range| ranges.iter().any(|range| range.overlaps(cached));
        let changed_ranges: Vec<_> =
            inner.entries.keys().filter(|cached| is_changed(cached)).cloned().collect();
        for range in changed_ranges {
            inner.retain(&range, |entry| revision.is_some_and(|new| entry.revision >= new));
        }
    }

    /// Removes all entries, for use when unknown keys may have changed.
    pub(super) fn clear(&self) {
        let mut inner = self.0.lock();
        *inner = Inner { newest: inner.newest, ..Inner::default() };
    }

    /// Removes all entries and lowers the newest revision, after a restore from a backup.
    pub(super) fn reset(&self, revision: i64) {
        *self.0.lock() = Inner { newest: revision, ..Inner::default() };
    }

    pub(super) fn len(&self) -> usize {
        self.0.lock().count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpcproxy::caller::Caller;

    fn anonymous() -> Anonymous {
        Caller::default().anonymous().unwrap()
    }

    fn range(key: &str, end: &str) -> Range {
        Range { key: key.to_owned().into(), end: end.to_owned().into() }
    }

    fn insert(cache: &Cache, range: &Range, revision: i64, now: Instant) {
        cache.insert(anonymous(), range, "asked".into(), "answer".into(), revision, now);
    }

    #[test]
    fn ranges_overlap_where_they_share_a_key() {
        for (a, b, expected) in [
            (range("a", ""), range("a", ""), true),
            (range("a", ""), range("b", ""), false),
            (range("a", "c"), range("b", ""), true),
            (range("a", "c"), range("c", ""), false),
            (range("b", "\0"), range("c", "d"), true),
            (range("b", "\0"), range("a", "b"), false),
            (range("a", "b"), range("aa", "\0"), true),
        ] {
            assert_eq!((a.overlaps(&b), b.overlaps(&a)), (expected, expected), "{a:?} {b:?}");
        }
    }

    #[test]
    fn an_entry_is_removed_by_age_and_by_newer_revisions() {
        let (cache, now) = (Cache::default(), Instant::now());
        let (all, one, other) = (range("a", "z"), range("k", ""), range("l", ""));
        for range in [&all, &one, &other] {
            insert(&cache, range, 5, now);
        }
        let is_cached =
            |range: &Range| cache.get(anonymous(), range, &"asked".into(), now).is_some();
        assert!(is_cached(&all) && is_cached(&one));
        assert_eq!(cache.get(anonymous(), &all, &"another question".into(), now), None);
        assert_eq!(cache.get(anonymous(), &all, &"asked".into(), now + AGE_MAX), None);
        cache.sent(&one, 6);
        assert!(!is_cached(&one) && is_cached(&all), "only the same range is evicted");
        cache.changed(&[range("b", "")], Some(5));
        assert!(is_cached(&all), "the entry already includes the change");
        cache.changed(&[range("b", "")], Some(7));
        assert!(!is_cached(&all) && is_cached(&other));
        insert(&cache, &all, 6, now);
        assert!(!is_cached(&all), "something newer was sent");
        cache.changed(&[other], None);
        assert_eq!((cache.len(), cache.newest()), (0, 7));
        assert_eq!(cache.0.lock().bytes, 0);
    }

    #[test]
    fn the_cache_is_bounded_in_entries_and_in_bytes() {
        let (cache, now) = (Cache::default(), Instant::now());
        let insert = |number: usize, length: usize| {
            let (range, entry) = (range(&number.to_string(), ""), vec![0; length].into());
            cache.insert(
                anonymous(),
                &range,
                "asked".into(),
                entry,
                1,
                now + Duration::from_nanos(number as u64),
            );
        };
        (0..2 * ENTRIES_MAX).for_each(|number| insert(number, 1));
        assert_eq!(cache.len(), ENTRIES_MAX);
        cache.clear();
        (0..100).for_each(|number| insert(number, ENTRY_BYTES_MAX));
        assert_eq!(cache.len(), BYTES_MAX / ENTRY_BYTES_MAX);
        cache.clear();
        insert(1, ENTRY_BYTES_MAX + 1);
        assert_eq!(cache.len(), 0);
    }
}
