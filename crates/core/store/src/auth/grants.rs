//! A user's key permissions, merged from all of the user's roles.
//!
//! *Invariants.* A check takes time logarithmic in the number of ranges. An inverted range (end
//! before start) is checked with [`super::tree`], because etcd's answer depends on its tree's
//! shape.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use proto::authpb::Permission;
use proto::authpb::permission::Type;

use super::need::Right;
use super::ranges::{Ranges, is_open};
use super::tree::Tree;

/// The key ranges that a user may read and write.
#[derive(Debug, Default)]
pub(super) struct Grants {
    read: Granted,
    write: Granted,
    /// Whether etcd may have sorted one of the roles differently on another member.
    pub(super) has_unstable_order: bool,
}

#[derive(Debug, Default)]
struct Granted {
    ranges: Arc<Ranges>,
    /// The unmerged ranges in their original order, for building a [`Tree`].
    intervals: Vec<(Bytes, Bytes)>,
    tree: OnceLock<Tree>,
}

impl Grants {
    /// Merges permissions, given in the order in which etcd inserts them.
    pub(super) fn merge<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Self {
        let mut grants = Self::default();
        for permission in permissions {
            let interval = interval(permission);
            let kind = Type::try_from(permission.perm_type);
            if matches!(kind, Ok(Type::Read | Type::Readwrite)) {
                grants.read.intervals.push(interval.clone());
            }
            if matches!(kind, Ok(Type::Write | Type::Readwrite)) {
                grants.write.intervals.push(interval);
            }
        }
        for granted in [&mut grants.read, &mut grants.write] {
            granted.ranges = Arc::new(Ranges::merge(granted.intervals.clone()));
        }
        grants
    }

    /// The ranges that the user may read.
    pub(super) fn readable(&self) -> Arc<Ranges> {
        Arc::clone(&self.read.ranges)
    }

    fn of(&self, right: Right) -> &Granted {
        match right {
            Right::Read => &self.read,
            Right::Write => &self.write,
        }
    }

    /// The end of the granted range that contains `key`. An empty end is unbounded.
    pub(super) fn end_around(&self, right: Right, key: &[u8]) -> Option<&[u8]> {
        self.of(right).ranges.end_around(key)
    }

    /// Whether the user has `right` for a single key, or for every key of a range.
    pub(super) fn allow(&self, right: Right, key: &[u8], range_end: &[u8]) -> bool {
        let granted = self.of(right);
        if range_end.is_empty() {
            granted.ranges.holds(key)
        } else if is_open(range_end) {
            granted.ranges.covers(key, &[])
        } else if key < range_end {
            granted.ranges.covers(key, range_end)
        } else {
            granted.tree.get_or_init(|| Tree::grow(&granted.intervals)).contains(key, range_end)
        }
    }
}

/// Converts a permission to a half-open range. An empty end means that the range is unbounded.
fn interval(permission: &Permission) -> (Bytes, Bytes) {
    let Permission { key, range_end, .. } = permission;
    let end = match &range_end[..] {
        [] => [key, &[0][..]].concat().into(),
        end if is_open(end) => Bytes::new(),
        _ => range_end.clone(),
    };
    (key.clone(), end)
}
