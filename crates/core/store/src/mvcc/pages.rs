//! Caches how many keys follow the latest pages of paginated lists. A client requests every page at
//! the first page's revision, and each page would otherwise count the remaining keys again.
//!
//! *Invariants.* A count at a completed revision never changes. The cached keys take at most
//! `PAGES_MAX * KEYS_BYTES_MAX` bytes.

use std::collections::VecDeque;

use base::Revision;

use crate::sync::Mutex;

/// The number of cached counts. Each concurrent paginated list needs one.
const PAGES_MAX: usize = 256;

/// A count is not cached if its start and end keys together exceed this size.
const KEYS_BYTES_MAX: usize = 4096;

/// The number of keys in `first..end` at revision `at`.
#[derive(Debug)]
struct CachedCount {
    at: Revision,
    first: Box<[u8]>,
    end: Box<[u8]>,
    count: i64,
}

impl CachedCount {
    fn is(&self, at: Revision, first: &[u8], end: &[u8]) -> bool {
        self.at == at && *self.first == *first && *self.end == *end
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pages {
    /// The cached counts, oldest first.
    counts: Mutex<VecDeque<CachedCount>>,
}

impl Pages {
    /// The cached number of keys in `first..end` at revision `at`, if a page ended just before the
    /// key `first`.
    pub(super) fn count_from(&self, at: Revision, first: &[u8], end: &[u8]) -> Option<i64> {
        let counts = self.counts.lock();
        counts.iter().rev().find(|cached| cached.is(at, first, end)).map(|cached| cached.count)
    }

    /// Caches the number of keys in `first..end` at revision `at`.
    pub(super) fn note(&self, at: Revision, first: &[u8], end: &[u8], count: i64) {
        if first.len() + end.len() > KEYS_BYTES_MAX {
            return;
        }
        let mut counts = self.counts.lock();
        if counts.iter().rev().any(|cached| cached.is(at, first, end)) {
            return;
        }
        if counts.len() == PAGES_MAX {
            counts.pop_front();
        }
        counts.push_back(CachedCount { at, first: first.into(), end: end.into(), count });
    }
}
