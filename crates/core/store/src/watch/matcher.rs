//! Finds the watchers of a key among a fixed set, without visiting each of them.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::hub::{Scope, Watched};
use super::intervals::Intervals;

/// A fixed set of watched keys and ranges, each with a value.
#[derive(Debug)]
pub struct Matcher<V> {
    keys: BTreeMap<Bytes, Vec<V>>,
    ranges: Intervals<V>,
}

impl<V: Copy> Matcher<V> {
    /// Indexes these watchers. Several may watch the same keys.
    pub fn new<'a>(watchers: impl Iterator<Item = (&'a Watched, V)>) -> Self {
        let (mut keys, mut ranges) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (watched, value) in watchers {
            match watched.scope() {
                Scope::Key(key) => keys.entry(key).or_default().push(value),
                Scope::Range(interval) => ranges.push((interval, value)),
            }
        }
        Self { keys, ranges: Intervals::of(ranges) }
    }

    /// Calls `found` with the value of every watcher that covers `key`.
    pub fn find(&self, key: &[u8], found: &mut impl FnMut(V)) {
        self.keys.get(key).into_iter().flatten().copied().for_each(&mut *found);
        self.ranges.stab(key, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::Filter;

    #[test]
    fn it_finds_exactly_the_watchers_that_cover_a_key() {
        let ranges = [("a", ""), ("a", ""), ("a", "c"), ("a", "c"), ("b", "\0"), ("ba", "bb")];
        let watchers = ranges.map(|(key, range_end)| Watched {
            key: key.into(),
            range_end: range_end.into(),
            filter: Filter::default(),
            prev_kv: false,
        });
        let matcher = Matcher::new(watchers.iter().zip(0..));
        for key in ["0", "a", "aa", "b", "ba", "bb", "c", "z"].map(str::as_bytes) {
            let mut found = Vec::new();
            matcher.find(key, &mut |number| found.push(number));
            found.sort_unstable();
            let covers =
                |it: &Watched| base::key::KeyRange::new(&it.key, &it.range_end).contains(key);
            let covering = (0..watchers.len()).filter(|number| covers(&watchers[*number]));
            assert_eq!(found, covering.collect::<Vec<_>>());
        }
    }
}
