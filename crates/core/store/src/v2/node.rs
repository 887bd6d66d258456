//! The nodes of the v2 tree: keys and directories.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::event::Shown;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// A key or a directory.
#[derive(Debug, Clone)]
pub struct Node {
    /// The index at which the node was created.
    pub created: u64,
    /// The index of the node's last change.
    pub modified: u64,
    /// When the node expires, in nanoseconds since 1970.
    pub expiration: Option<i64>,
    /// The value of a key, or the children of a directory.
    pub content: Content,
}

/// The content of a node.
#[derive(Debug, Clone)]
pub enum Content {
    /// The value of a key.
    Value(Bytes),
    /// The children of a directory, by name.
    Children(BTreeMap<Bytes, Arc<Node>>),
}

impl Node {
    pub(super) fn directory(index: u64) -> Self {
        let content = Content::Children(BTreeMap::new());
        Self { created: index, modified: index, expiration: None, content }
    }

    /// The children of a directory; `None` for a key with a value.
    pub fn children(&self) -> Option<&BTreeMap<Bytes, Arc<Self>>> {
        match &self.content {
            Content::Children(children) => Some(children),
            Content::Value(_) => None,
        }
    }

    pub(super) fn children_mut(&mut self) -> Option<&mut BTreeMap<Bytes, Arc<Self>>> {
        match &mut self.content {
            Content::Children(children) => Some(children),
            Content::Value(_) => None,
        }
    }

    /// Whether the node is a directory.
    pub fn is_dir(&self) -> bool {
        self.children().is_some()
    }

    /// The value of a key, or `None` for a directory.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.content {
            Content::Value(value) => Some(value),
            Content::Children(_) => None,
        }
    }

    /// The remaining TTL in seconds, rounded up. Returns 0 if the node does not expire, or if `now`
    /// is 0 (unknown), as it is in the log of an older etcd.
    pub fn ttl(&self, now: i64) -> i64 {
        let expiration = self.expiration.filter(|_| now != 0);
        let left = expiration.map_or(0, |expiration| expiration.saturating_sub(now));
        left / NANOS_PER_SECOND + i64::from(left % NANOS_PER_SECOND > 0)
    }

    /// Describes the node for an event that happens at time `now`.
    pub(super) fn show(&self, path: &Bytes, now: i64) -> Shown {
        Shown {
            key: path.clone(),
            value: self.value().cloned(),
            is_dir: self.is_dir(),
            expiration: self.expiration,
            ttl: self.ttl(now),
            modified: self.modified,
            created: self.created,
        }
    }
}
