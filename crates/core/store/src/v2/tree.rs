//! The v2 tree and its database rows.
//!
//! *Invariants.* Every node has one row, keyed by the node's path. `expiring` lists every node with
//! an expiration time exactly once.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::error::{Code, Refused};
use super::node::{Content, Node};
use super::path;
use crate::backend::Memtable;
use crate::schema;

/// The directories that no request may change: the root, etcd's internal keys, and user keys.
const FIXED: [&[u8]; 3] = [b"/", b"/0", b"/1"];

/// The database row of a node.
#[derive(Clone, PartialEq, Message)]
pub(super) struct NodeRow {
    /// The value of a key, or `None` for a directory.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub(super) value: Option<Bytes>,
    #[prost(uint64, tag = "2")]
    pub(super) created: u64,
    #[prost(uint64, tag = "3")]
    pub(super) modified: u64,
    #[prost(sint64, optional, tag = "4")]
    pub(super) expiration: Option<i64>,
}

/// All nodes of the v2 store, and the store's index.
#[derive(Clone)]
pub(super) struct Tree {
    root: Arc<Node>,
    index: u64,
    expiring: BTreeSet<(i64, Bytes)>,
}

impl Default for Tree {
    fn default() -> Self {
        let mut root = Node::directory(0);
        let names = FIXED[1..].iter().map(|name| Bytes::from_static(&name[1..]));
        let children = names.map(|name| (name, Arc::new(Node::directory(0)))).collect();
        root.content = Content::Children(children);
        Self { root: Arc::new(root), index: 0, expiring: BTreeSet::new() }
    }
}

impl Tree {
    /// The index of the last change.
    pub(super) fn index(&self) -> u64 {
        self.index
    }

    /// Increments the index for a new change, and returns the new index.
    pub(super) fn advance(&mut self, table: &Memtable) -> u64 {
        self.begin(self.index + 1, table);
        self.index
    }

    /// Sets the index and writes its row.
    pub(super) fn begin(&mut self, index: u64, table: &Memtable) {
        self.index = index;
        table.put(schema::V2, schema::name(schema::V2_INDEX), schema::number(index));
    }

    /// Sets the index in memory only.
    pub(super) fn set_index(&mut self, index: u64) {
        self.index = index;
    }

    /// When the next node expires.
    pub(super) fn next_expiration(&self) -> Option<i64> {
        self.expiring.first().map(|(time, _)| *time)
    }

    /// The path of the first node that expires at or before `until`. Ties are ordered by path.
    pub(super) fn expired(&self, until: i64) -> Option<Bytes> {
        self.expiring.first().filter(|(time, _)| *time <= until).map(|(_, path)| path.clone())
    }

    pub(super) fn refuse(&self, code: Code, cause: impl Into<Bytes>) -> Refused {
        Refused { code, cause: cause.into(), index: self.index }
    }

    /// Rejects a change to one of the fixed directories.
    pub(super) fn check_fixed(&self, path: &[u8]) -> Result<(), Refused> {
        match FIXED.contains(&path) {
            true => Err(self.refuse(Code::RootReadOnly, "/")),
            false => Ok(()),
        }
    }

    /// Finds the node at `path`, which must be normalized with [`path::clean`].
    pub(super) fn find(&self, path: &Bytes) -> Result<&Arc<Node>, Refused> {
        let (mut node, mut end) = (&self.root, 0);
        for part in path::parts(path) {
            let Some(children) = node.children() else {
                return Err(self.refuse(Code::NotDir, path.slice(..end)));
            };
            end += 1 + part.len();
            let child = children.get(part);
            node = child.ok_or_else(|| self.refuse(Code::KeyNotFound, path.slice(..end)))?;
        }
        Ok(node)
    }

    /// Inserts a node, or replaces a key that has a value. Creates missing parent directories.
    pub(super) fn put(&mut self, path: &Bytes, node: Node, table: &Memtable) {
        self.forget_expiration(path);
        store(path, &node, table);
        self.insert(path, node, &mut |path, made| store(path, made, table));
    }

    /// Inserts a node that was loaded from the database.
    pub(super) fn restore(&mut self, path: &Bytes, node: Node) {
        self.insert(path, node, &mut |_, _| {});
    }

    fn insert(&mut self, path: &Bytes, node: Node, on_created: &mut dyn FnMut(&Bytes, &Node)) {
        if let Some(expiration) = node.expiration {
            self.expiring.insert((expiration, path.clone()));
        }
        let Some((directory, name)) = path::split(path) else { return };
        let (mut above, mut end) = (Arc::make_mut(&mut self.root), 0);
        for part in path::parts(&directory) {
            end += 1 + part.len();
            // The caller has checked that every ancestor is a directory.
            let Some(children) = above.children_mut() else { return };
            let next = children.entry(Bytes::copy_from_slice(part)).or_insert_with(|| {
                let made = Node::directory(node.created);
                on_created(&path.slice(..end), &made);
                Arc::new(made)
            });
            above = Arc::make_mut(next);
        }
        if let Some(children) = above.children_mut() {
            children.insert(name, Arc::new(node));
        }
    }

    /// Checks that each ancestor of `path` is either a directory or missing.
    pub(super) fn check_above(&self, path: &Bytes) -> Result<(), Refused> {
        let Some((directory, _)) = path::split(path) else { return Ok(()) };
        match self.find(&directory) {
            Ok(node) if !node.is_dir() => Err(self.refuse(Code::NotDir, directory)),
            Err(refused) if refused.code != Code::KeyNotFound => Err(refused),
            _ => Ok(()),
        }
    }

    /// Calls `change` on the node at `path` and rewrites its row.
    pub(super) fn change(
        &mut self,
        path: &Bytes,
        table: &Memtable,
        change: impl FnOnce(&mut Node),
    ) {
        self.forget_expiration(path);
        let Some(node) = self.find_mut(path) else { return };
        change(node);
        store(path, node, table);
        if let Some(expiration) = node.expiration {
            self.expiring.insert((expiration, path.clone()));
        }
    }

    /// Removes a node and its descendants, and returns the node.
    pub(super) fn remove(&mut self, path: &Bytes, table: &Memtable) -> Option<Arc<Node>> {
        let (directory, name) = path::split(path)?;
        let removed = self.find_mut(&directory)?.children_mut()?.remove(&name)?;
        let mut left = vec![(path.clone(), Arc::clone(&removed))];
        while let Some((path, node)) = left.pop() {
            if let Some(expiration) = node.expiration {
                self.expiring.remove(&(expiration, path.clone()));
            }
            let children = node.children().into_iter().flatten();
            left.extend(children.map(|(name, child)| (path::join(&path, name), Arc::clone(child))));
            table.delete(schema::V2, path);
        }
        Some(removed)
    }

    /// The node at `path`. Copies the nodes on the way that a reader shares.
    fn find_mut(&mut self, path: &[u8]) -> Option<&mut Node> {
        let root = Arc::make_mut(&mut self.root);
        path::parts(path)
            .try_fold(root, |node, part| node.children_mut()?.get_mut(part).map(Arc::make_mut))
    }

    fn forget_expiration(&mut self, path: &Bytes) {
        let expiration = self.find(path).ok().and_then(|node| node.expiration);
        if let Some(expiration) = expiration {
            self.expiring.remove(&(expiration, path.clone()));
        }
    }
}

fn store(path: &Bytes, node: &Node, table: &Memtable) {
    let row = NodeRow {
        value: node.value().cloned(),
        created: node.created,
        modified: node.modified,
        expiration: node.expiration,
    };
    table.put(schema::V2, path.clone(), row.encode_to_vec().into());
}
