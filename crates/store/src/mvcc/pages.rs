//! How many keys follow the pages that were read last. Whoever reads a list page by page names the
//! revision of the first one, and the keys at both ends would be counted again for each.
//!
//! *Invariants.* A count at a revision that is complete never changes. What is remembered takes
//! `PAGES_MAX * KEYS_BYTES_MAX` at most.

use std::collections::VecDeque;

use base::Revision;

use crate::sync::Mutex;

/// Pages that are remembered: of so many lists at once, each has its last one.
const PAGES_MAX: usize = 256;

/// Bytes of the keys of a page that is remembered.
const KEYS_BYTES_MAX: usize = 4096;

/// The keys from somewhere on.
#[derive(Debug)]
struct Rest {
    at: Revision,
    first: Box<[u8]>,
    end: Box<[u8]>,
    count: i64,
}

impl Rest {
    fn is(&self, at: Revision, first: &[u8], end: &[u8]) -> bool {
        self.at == at && *self.first == *first && *self.end == *end
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pages {
    /// The oldest first.
    rests: Mutex<VecDeque<Rest>>,
}

impl Pages {
    /// How many keys existed at `at` from `first` on, which is one of them, if a page has ended
    /// before it.
    pub(super) fn count_from(&self, at: Revision, first: &[u8], end: &[u8]) -> Option<i64> {
        let rests = self.rests.lock();
        rests.iter().rev().find(|rest| rest.is(at, first, end)).map(|rest| rest.count)
    }

    /// Remembers it.
    pub(super) fn note(&self, at: Revision, first: &[u8], end: &[u8], count: i64) {
        if first.len() + end.len() > KEYS_BYTES_MAX {
            return;
        }
        let mut rests = self.rests.lock();
        if rests.iter().rev().any(|rest| rest.is(at, first, end)) {
            return;
        }
        if rests.len() == PAGES_MAX {
            rests.pop_front();
        }
        rests.push_back(Rest { at, first: first.into(), end: end.into(), count });
    }
}
