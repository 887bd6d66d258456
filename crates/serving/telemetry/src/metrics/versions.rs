//! Counts gRPC calls by the API version that the client reports.
//!
//! *Invariants.* Regardless of what clients send, at most `VERSIONS_MAX` version strings of
//! `VERSION_BYTES_MAX` bytes each are stored. Only the first call with a new version allocates, and
//! no call takes a lock.

use std::sync::OnceLock;

use super::Counter;

/// The maximum number of distinct versions. Further versions are counted as [`OTHER`].
const VERSIONS_MAX: usize = 64;

/// The maximum length of a version string. Longer strings are counted as [`OTHER`].
const VERSION_BYTES_MAX: usize = 64;

/// The label for all versions that have no counter of their own.
const OTHER: &str = "other";

#[derive(Debug, Default)]
struct Slot {
    version: OnceLock<Box<str>>,
    unary: Counter,
    streams: Counter,
}

impl Slot {
    /// Returns whether this slot counts `version`. An unused slot is claimed for that version.
    fn is_for(&self, version: &str) -> bool {
        self.version.get_or_init(|| version.into()).as_ref() == version
    }
}

/// The number of unary and streaming calls for each client version.
#[derive(Debug)]
pub(super) struct Versions {
    slots: Vec<Slot>,
    other: Slot,
}

impl Default for Versions {
    fn default() -> Self {
        let slots = (0..VERSIONS_MAX).map(|_| Slot::default()).collect();
        let other = Slot { version: OnceLock::from(Box::from(OTHER)), ..Slot::default() };
        Self { slots, other }
    }
}

impl Versions {
    /// Counts a call from a client with this version.
    pub(super) fn count(&self, is_stream: bool, version: &str) {
        let slot = if version.len() > VERSION_BYTES_MAX {
            &self.other
        } else {
            // A server sees few versions, so this linear search ends within the first slots.
            self.slots.iter().find(|slot| slot.is_for(version)).unwrap_or(&self.other)
        };
        if is_stream { &slot.streams } else { &slot.unary }.increment();
    }

    /// Returns the version, the call type and the count of every non-zero counter.
    pub(super) fn counted(&self) -> impl Iterator<Item = (&str, &'static str, u64)> {
        self.slots.iter().chain([&self.other]).flat_map(|slot| {
            let version = slot.version.get().map_or("", AsRef::as_ref);
            [(version, "stream", slot.streams.get()), (version, "unary", slot.unary.get())]
                .into_iter()
                .filter(|(_, _, count)| *count > 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_counted_separately_up_to_a_limit() {
        let versions = Versions::default();
        versions.count(false, &"9".repeat(VERSION_BYTES_MAX + 1));
        for number in 0..2 * VERSIONS_MAX {
            versions.count(false, &format!("3.{number}"));
        }
        versions.count(true, "3.0");
        let counted: Vec<_> = versions.counted().collect();
        assert_eq!(counted.len(), VERSIONS_MAX + 2);
        assert_eq!(counted[..2], [("3.0", "stream", 1), ("3.0", "unary", 1)]);
        assert_eq!(counted.last(), Some(&(OTHER, "unary", VERSIONS_MAX as u64 + 1)));
    }
}
