//! Reproduces etcd's permission check for an inverted range, whose end is before its start.
//!
//! Such a range holds no key, so no answer is right. etcd's answer depends on the shape of its
//! interval tree: a red-black tree whose nodes store the greatest end in their subtree (Cormen,
//! chapters 13 and 14). The answer decides whether a transaction with such a delete is applied, so
//! Quorate must give the same answer.
//!
//! *Absent.* Checks of ordinary ranges, which use [`super::ranges`].

use std::cmp::Ordering;

use bytes::Bytes;

/// The node index that represents a missing node.
const NONE: usize = 0;

#[derive(Debug, Clone, Default)]
struct Node {
    first: Bytes,
    end: Bytes,
    /// The greatest range end in this node's subtree, including the node itself.
    last: Bytes,
    parent: usize,
    /// The left and the right child.
    children: [usize; 2],
    is_red: bool,
}

/// An interval tree, built by inserting permissions in the same order as etcd.
#[derive(Debug)]
pub(super) struct Tree {
    nodes: Vec<Node>,
    root: usize,
}

/// Compares keys, treating the empty key as greater than all others.
fn order(one: &[u8], other: &[u8]) -> Ordering {
    one.is_empty().cmp(&other.is_empty()).then_with(|| one.cmp(other))
}

/// Compares two ranges as etcd does. Overlapping ranges are `Equal`.
fn compare_ranges(one: (&[u8], &[u8]), other: (&[u8], &[u8])) -> Ordering {
    if order(one.0, other.0).is_lt() && order(one.1, other.0).is_le() {
        Ordering::Less
    } else if order(one.0, other.1).is_ge() {
        Ordering::Greater
    } else {
        Ordering::Equal
    }
}

impl Tree {
    pub(super) fn grow(intervals: &[(Bytes, Bytes)]) -> Self {
        let mut tree = Self { nodes: vec![Node::default()], root: NONE };
        for (first, end) in intervals {
            tree.insert(first, end);
        }
        tree
    }

    fn insert(&mut self, first: &Bytes, end: &Bytes) {
        let (mut parent, mut at, mut side) = (NONE, self.root, 0);
        while at != NONE {
            let node = &self.nodes[at];
            let ordering = order(first, &node.first).then_with(|| order(end, &node.end));
            side = usize::from(ordering.is_ge());
            (parent, at) = (at, node.children[side]);
        }
        let new = self.nodes.len();
        let (first, end, last) = (first.clone(), end.clone(), end.clone());
        self.nodes.push(Node { first, end, last, parent, children: [NONE; 2], is_red: true });
        if parent == NONE {
            self.root = new;
        } else {
            self.nodes[parent].children[side] = new;
            self.update_max_end(parent);
        }
        self.recolor(new);
    }

    /// Recomputes the greatest range end of a node and of its ancestors.
    fn update_max_end(&mut self, mut at: usize) {
        while at != NONE {
            let node = &self.nodes[at];
            let below = node.children.iter().filter(|child| **child != NONE);
            let ends = below.map(|child| &self.nodes[*child].last).chain([&node.end]);
            let last = ends.max_by(|one, other| order(one, other)).cloned().unwrap_or_default();
            self.nodes[at].last = last;
            at = self.nodes[at].parent;
        }
    }

    /// Restores the red-black invariants after a red node was inserted.
    fn recolor(&mut self, mut at: usize) {
        while self.nodes[self.nodes[at].parent].is_red {
            let parent = self.nodes[at].parent;
            let above = self.nodes[parent].parent;
            let side = usize::from(self.nodes[above].children[1] == parent);
            let uncle = self.nodes[above].children[1 - side];
            if self.nodes[uncle].is_red {
                self.nodes[uncle].is_red = false;
                self.nodes[parent].is_red = false;
                self.nodes[above].is_red = true;
                at = above;
                continue;
            }
            if self.nodes[parent].children[1 - side] == at {
                at = parent;
                self.rotate(at, side);
            }
            let parent = self.nodes[at].parent;
            self.nodes[parent].is_red = false;
            self.nodes[above].is_red = true;
            self.rotate(above, 1 - side);
        }
        let root = self.root;
        self.nodes[root].is_red = false;
    }

    /// Rotates node `at` down to `side`. Its child on the other side takes its place.
    fn rotate(&mut self, at: usize, side: usize) {
        let child = self.nodes[at].children[1 - side];
        let inner = self.nodes[child].children[side];
        self.nodes[at].children[1 - side] = inner;
        if inner != NONE {
            self.nodes[inner].parent = at;
        }
        let parent = self.nodes[at].parent;
        self.nodes[child].parent = parent;
        if parent == NONE {
            self.root = child;
        } else {
            let side = usize::from(self.nodes[parent].children[1] == at);
            self.nodes[parent].children[side] = child;
        }
        self.nodes[child].children[side] = at;
        self.nodes[at].parent = child;
        self.update_max_end(at);
    }

    /// Whether etcd would consider the range `key..end` covered by the tree's ranges.
    pub(super) fn contains(&self, key: &[u8], end: &[u8]) -> bool {
        let mut found = Vec::new();
        self.visit(self.root, (key, end), &mut found);
        let Some((first, last)) = found.first().copied() else { return false };
        let mut last: &[u8] = last;
        for (next, its_end) in &found[1..] {
            if order(last, next).is_lt() {
                return false;
            }
            last = if order(its_end, last).is_gt() { its_end } else { last };
        }
        order(last, end).is_ge() && order(first, key).is_le()
    }

    /// Collects, in order, the nodes that etcd's search visits. The search skips a subtree whose
    /// bounds do not overlap the range. For an inverted range it sometimes skips too much, which is
    /// why the answer depends on the tree's shape.
    fn visit<'a>(
        &'a self,
        at: usize,
        asked: (&[u8], &[u8]),
        found: &mut Vec<(&'a Bytes, &'a Bytes)>,
    ) {
        if at == NONE {
            return;
        }
        let node = &self.nodes[at];
        let [left, right] = node.children;
        match compare_ranges(asked, (&node.first, &node.end)) {
            Ordering::Less => self.visit(left, asked, found),
            Ordering::Greater => {
                if compare_ranges((&node.first, &node.last), asked).is_eq() {
                    self.visit(left, asked, found);
                    self.visit(right, asked, found);
                }
            }
            Ordering::Equal => {
                self.visit(left, asked, found);
                found.push((&node.first, &node.end));
                self.visit(right, asked, found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::super::ranges::Ranges;
    use super::*;

    #[test]
    fn intervals_with_keys_are_judged_as_by_the_merged_ranges() {
        let mut rng = Rng::new(5);
        for _ in 0..3_000 {
            let mut intervals = Vec::new();
            for _ in 0..rng.below(20) {
                let first = b'a' + rng.below(20) as u8;
                let end = first + 1 + rng.below(4) as u8;
                let end = if rng.one_in(12) { vec![] } else { vec![end] };
                intervals.push((Bytes::from(vec![first]), Bytes::from(end)));
            }
            let (tree, ranges) = (Tree::grow(&intervals), Ranges::merge(intervals.clone()));
            let key = [b'a' + rng.below(20) as u8];
            let end = [key[0] + 1 + rng.below(6) as u8];
            assert_eq!(tree.contains(&key, &end), ranges.covers(&key, &end), "{intervals:?}");
            assert_eq!(tree.contains(&key, &[]), ranges.covers(&key, &[]), "{intervals:?}");
        }
    }

    #[test]
    fn the_shape_decides_about_an_inverted_interval() {
        let of = |pairs: &[(&'static str, &'static str)]| {
            let pairs: Vec<_> =
                pairs.iter().map(|&(first, end)| (Bytes::from(first), Bytes::from(end))).collect();
            Tree::grow(&pairs).contains(b"d", b"a")
        };
        assert!(of(&[("c", "z")]));
        assert!(!of(&[("a", "b"), ("c", "z")]), "the root begins behind the end");
        assert!(of(&[("c", "z"), ("a", "b")]));
    }
}
