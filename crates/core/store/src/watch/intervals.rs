//! Finds the key ranges that contain a given key.
//!
//! The ranges form an AVL tree, ordered by start, whose nodes store the greatest end in their
//! subtree. A lookup descends only where a start is at or below the key and an end is above it,
//! which takes logarithmic time per match.
//!
//! *Invariants.* The heights of the two children of a node differ by at most one.

use std::cmp::Ordering;

use base::mutant;
use bytes::Bytes;

pub(super) const LEFT: usize = 0;
pub(super) const RIGHT: usize = 1;

/// The half-open key range from `start` to `end`. An `end` of `None` is unbounded.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Interval {
    pub(super) start: Bytes,
    pub(super) end: Option<Bytes>,
}

fn is_before(key: &[u8], end: Option<&Bytes>) -> bool {
    end.is_none_or(|end| key < &end[..])
}

/// A set of intervals, each with a value.
#[derive(Debug)]
pub(super) struct Intervals<V>(pub(super) Option<Box<Node<V>>>);

#[derive(Debug)]
pub(super) struct Node<V> {
    pub(super) interval: Interval,
    pub(super) value: V,
    pub(super) greatest_end: Option<Bytes>,
    pub(super) height: u8,
    pub(super) children: [Intervals<V>; 2],
}

impl<V> Default for Intervals<V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<V: Copy> Intervals<V> {
    /// Builds a set at once, which is several times faster than adding each interval.
    pub(super) fn of(mut intervals: Vec<(Interval, V)>) -> Self {
        intervals.sort_by(|(one, _), (other, _)| one.cmp(other));
        Self::of_sorted(&intervals)
    }

    fn of_sorted(intervals: &[(Interval, V)]) -> Self {
        let (left, rest) = intervals.split_at(intervals.len() / 2);
        let Some((middle, right)) = rest.split_first() else { return Self(None) };
        let ((interval, value), children) = (middle.clone(), [left, right].map(Self::of_sorted));
        let mut node = Box::new(Node { interval, value, greatest_end: None, height: 0, children });
        node.summarize();
        Self(Some(node))
    }

    /// Adds an interval, even if the set has an equal one.
    pub(super) fn insert(&mut self, interval: Interval, value: V) {
        let Some(node) = &mut self.0 else {
            *self = Self::of_sorted(&[(interval, value)]);
            return;
        };
        let side = if interval < node.interval { LEFT } else { RIGHT };
        node.children[side].insert(interval, value);
        node.rebalance();
    }

    /// Removes one occurrence of an interval.
    pub(super) fn remove(&mut self, interval: &Interval) {
        let Some(node) = &mut self.0 else { return };
        match interval.cmp(&node.interval) {
            Ordering::Less => node.children[LEFT].remove(interval),
            Ordering::Greater => node.children[RIGHT].remove(interval),
            Ordering::Equal => {
                let Some(next) = node.children[RIGHT].pop_first() else {
                    self.0 = node.children[LEFT].0.take();
                    return;
                };
                (node.interval, node.value) = next;
            }
        }
        node.rebalance();
    }

    /// Calls `found` with the value of every interval that holds `key`.
    pub(super) fn stab(&self, key: &[u8], found: &mut impl FnMut(V)) {
        let reaching = self.0.as_ref().filter(|node| is_before(key, node.greatest_end.as_ref()));
        let Some(node) = reaching else { return };
        node.children[LEFT].stab(key, found);
        if &node.interval.start[..] <= key {
            if is_before(key, node.interval.end.as_ref()) {
                found(node.value);
            }
            node.children[RIGHT].stab(key, found);
        }
    }

    fn pop_first(&mut self) -> Option<(Interval, V)> {
        let node = self.0.as_mut()?;
        if let Some(first) = node.children[LEFT].pop_first() {
            node.rebalance();
            return Some(first);
        }
        let rest = node.children[RIGHT].0.take();
        std::mem::replace(&mut self.0, rest).map(|node| (node.interval, node.value))
    }

    pub(super) fn height(&self) -> u8 {
        self.0.as_ref().map_or(0, |node| node.height)
    }
}

impl<V: Copy> Node<V> {
    /// Restores the balance and the summary after a child has gained or lost one interval.
    fn rebalance(&mut self) {
        let [left, right] = self.children.each_ref().map(Intervals::height);
        if left.abs_diff(right) <= 1 {
            return self.summarize();
        }
        let side = if left > right { LEFT } else { RIGHT };
        if let Some(child) = &mut self.children[side].0
            && child.children[1 - side].height() > child.children[side].height()
        {
            child.rotate(1 - side);
        }
        self.rotate(side);
    }

    /// Lifts the child on `side` into the place of this node.
    fn rotate(&mut self, side: usize) {
        let mut other = self.children[side].0.take().expect("the taller side has a node");
        self.children[side].0 = other.children[1 - side].0.take();
        self.summarize();
        std::mem::swap(self, &mut *other);
        self.children[1 - side].0 = Some(other);
        self.summarize();
    }

    /// Computes the height and the greatest end from those of the children.
    fn summarize(&mut self) {
        self.height = 1 + self.children[LEFT].height().max(self.children[RIGHT].height());
        let mut greatest = self.interval.end.as_ref();
        for child in self.children.iter().flat_map(|child| &child.0) {
            if greatest.is_some_and(|end| is_before(end, child.greatest_end.as_ref())) {
                greatest = child.greatest_end.as_ref();
            }
        }
        mutant!(RangeHidesLonger, let greatest = self.interval.end.as_ref());
        self.greatest_end = greatest.cloned();
    }
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;

    fn random(rng: &mut Rng) -> Interval {
        let start = u8::try_from(rng.below(60)).unwrap();
        let end = match rng.below(5) {
            0 => None,
            _ => Some(Bytes::from(vec![start + 1 + u8::try_from(rng.below(20)).unwrap()])),
        };
        Interval { start: vec![start].into(), end }
    }

    /// Checks the balance of every node, and returns the true height.
    fn balanced_height(tree: &Intervals<u64>) -> u8 {
        let Some(node) = &tree.0 else { return 0 };
        let [left, right] = node.children.each_ref().map(balanced_height);
        assert!(left.abs_diff(right) <= 1);
        1 + left.max(right)
    }

    #[test]
    fn lookups_agree_with_looking_at_all() {
        let mut rng = Rng::new(3);
        let (mut intervals, mut naive) = (Intervals::default(), Vec::<(Interval, u64)>::new());
        for round in 0..6_000_u64 {
            let interval = random(&mut rng);
            let grows = (round / 1000) % 2 == 0;
            if let Some(at) = naive.iter().position(|(there, _)| *there == interval) {
                if !grows || rng.one_in(2) {
                    naive.swap_remove(at);
                    intervals.remove(&interval);
                }
            } else if grows {
                naive.push((interval.clone(), round));
                intervals.insert(interval, round);
            }
            assert_eq!(balanced_height(&intervals), intervals.height());
            let key = [u8::try_from(rng.below(90)).unwrap()];
            let mut found = Vec::new();
            intervals.stab(&key, &mut |value| found.push(value));
            found.sort_unstable();
            let mut expected: Vec<_> = naive
                .iter()
                .filter(|(it, _)| it.start[..] <= key[..] && is_before(&key, it.end.as_ref()))
                .map(|(_, value)| *value)
                .collect();
            expected.sort_unstable();
            assert_eq!(found, expected, "round {round}");
        }
    }
}
