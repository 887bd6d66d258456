//! Maps keys of the source to keys of the destination.

use bytes::Bytes;
use cli::command::Arg;

use crate::range::every_key;

/// Replaces one prefix by another.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Map {
    prefix: Arg,
    mapped: Arg,
}

impl Map {
    /// Builds the map from the flags. Unlike etcdctl, it also keeps the prefix with `--rev`.
    pub(super) fn new(prefix: &str, given: &str, to_root: bool) -> Map {
        let mapped = if given.is_empty() && !to_root { prefix } else { given };
        Map { prefix: prefix.into(), mapped: mapped.into() }
    }

    /// The key and the range end of the source's keys.
    pub(super) fn source(&self) -> (Bytes, Bytes) {
        every_key(&self.prefix)
    }

    /// The key and the range end of the destination's keys.
    pub(super) fn destination(&self) -> (Bytes, Bytes) {
        every_key(&self.mapped)
    }

    pub(super) fn apply(&self, key: &[u8]) -> Bytes {
        let rest = key.strip_prefix(self.prefix.as_slice()).unwrap_or(key);
        [self.mapped.as_slice(), rest].concat().into()
    }

    /// Whether every key in the range of the destination belongs to the mirror. False if a part of
    /// the source becomes the root of the destination, where other keys may live.
    pub(super) fn owns_destination(&self) -> bool {
        !self.mapped.is_empty() || self.prefix.is_empty()
    }

    /// Whether each mapped key is in the source's range again, so that a mirror within one cluster
    /// would never end. A key that gets a shorter prefix leaves that range after some steps.
    pub(super) fn is_endless(&self) -> bool {
        self.mapped.starts_with(&self.prefix)
    }

    /// Whether a change made in the destination's range may be one in the source's, too.
    pub(super) fn overlaps(&self) -> bool {
        self.prefix.starts_with(&self.mapped) || self.is_endless()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_move_from_prefix_to_prefix() {
        for (map, key, mapped, owns) in [
            (Map::new("", "", false), "k", "k", true),
            (Map::new("a/", "", false), "a/k", "a/k", true),
            (Map::new("a/", "b/", false), "a/a/k", "b/a/k", true),
            (Map::new("", "b/", false), "k", "b/k", true),
            (Map::new("a/", "", true), "a/k", "k", false),
            (Map::new("", "", true), "k", "k", true),
        ] {
            assert_eq!(map.apply(key.as_bytes()), mapped, "{map:?}");
            assert_eq!(map.owns_destination(), owns, "{map:?}");
        }
    }

    #[test]
    fn ranges_overlap_where_one_prefix_begins_the_other() {
        assert!(Map::new("", "b", false).overlaps());
        assert!(Map::new("a", "ab", false).overlaps());
        assert!(Map::new("ab", "a", false).overlaps());
        assert!(Map::new("a", "", false).overlaps());
        assert!(!Map::new("a/", "b/", false).overlaps());
    }
}
