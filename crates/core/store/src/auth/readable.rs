//! The keys that one caller may read, for requests that filter keys instead of being rejected.

use std::sync::Arc;

use bytes::Bytes;

use super::ranges::{Ranges, is_open};

/// A copy of a caller's read permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readable(
    /// `None` if the caller is root, or if authentication is disabled.
    pub(super) Option<Arc<Ranges>>,
);

impl Readable {
    /// The permissions of root, and of everybody while authentication is disabled.
    pub const ALL: Self = Self(None);

    /// Whether the caller is root, or authentication is disabled.
    pub fn is_all(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the caller may read `key`.
    pub fn holds(&self, key: &[u8]) -> bool {
        self.0.as_ref().is_none_or(|ranges| ranges.holds(key))
    }

    /// Whether the caller may read all keys that a request with `key` and `range_end` selects.
    pub fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        match range_end {
            [] => self.holds(key),
            _ => self.0.as_ref().is_none_or(|ranges| ranges.covers(key, bound(range_end))),
        }
    }

    /// The readable parts of a range with more than one key, in order, as `key` and `range_end`.
    pub fn within(&self, key: &[u8], range_end: &[u8]) -> Vec<(Bytes, Bytes)> {
        let parts = match &self.0 {
            Some(ranges) => ranges.within(key, bound(range_end)),
            None => Ranges::all().within(key, bound(range_end)),
        };
        let open = Bytes::from_static(&[0]);
        let range_end = |end: Bytes| if end.is_empty() { open.clone() } else { end };
        parts.into_iter().map(|(key, end)| (key, range_end(end))).collect()
    }
}

/// Converts a `range_end` to the form of [`Ranges`], in which an unbounded end is empty.
fn bound(range_end: &[u8]) -> &[u8] {
    if is_open(range_end) { &[] } else { range_end }
}
