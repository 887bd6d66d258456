//! Applies v2 requests to the tree.

use std::sync::Arc;

use bytes::Bytes;
use proto::etcdserverpb::Request;

use super::error::{Code, Refused};
use super::event::{Action, Event, Shown};
use super::node::{Content, Node};
use super::path::{self, clean};
use super::stats::Counted;
use super::{Outcome, State};
use crate::backend::Memtable;

/// etcd ignores expiration times before 2000-01-01, because clients have sent them by mistake.
const EXPIRATION_MIN: i64 = 946_684_800_000_000_000;

/// Classifies a request by the change that it makes. The conditions are checked in etcd's order.
fn kind(request: &Request) -> Option<Counted> {
    let compares = request.prev_index() > 0 || !request.prev_value().is_empty();
    Some(match (request.method(), request.prev_exist) {
        ("PUT", Some(false)) | ("POST", _) => Counted::Create,
        ("PUT", _) if compares => Counted::CompareAndSwap,
        ("PUT", Some(true)) => Counted::Update,
        ("PUT", None) => Counted::Set,
        ("DELETE", _) if compares => Counted::CompareAndDelete,
        ("DELETE", _) => Counted::Delete,
        _ => return None,
    })
}

impl State {
    pub(super) fn apply(&mut self, request: &Request, table: &Memtable) -> Outcome {
        if request.method() == "SYNC" {
            self.expire(request.time(), table);
            return Ok(None);
        }
        // An older etcd also logged reads. No client waits for them, so skip them.
        let Some(kind) = kind(request) else { return Ok(None) };
        let path = clean(request.path());
        let changed = match kind {
            Counted::Create => self.create(path, request, table),
            Counted::Set => self.set(path, request, table),
            Counted::Update => self.update(path, request, table),
            Counted::CompareAndSwap => self.compare_and_swap(path, request, table),
            Counted::CompareAndDelete => self.compare_and_delete(path, request, table),
            Counted::Delete | Counted::Get => self.delete(path, request, table),
        };
        let is_ok =
            changed.as_ref().map_or_else(|refused| kind.counts_as_success(refused.code), |_| true);
        self.stats.count(kind, is_ok);
        changed.map(|(event, removed)| Some(self.publish(event, removed, table)))
    }

    /// Stores an event and notifies the watchers.
    fn publish(
        &mut self,
        event: Event,
        removed: Option<Arc<Node>>,
        table: &Memtable,
    ) -> Arc<Event> {
        let event = Arc::new(event);
        self.history.add(&event, table);
        if !event.is_refresh {
            self.watchers.notify(&event, removed.as_deref());
        }
        event
    }

    /// Builds the node that a request wants to store.
    fn requested_node(&self, request: &Request, index: u64, value: Bytes) -> Node {
        let content = match request.dir() {
            true => Content::Children(Default::default()),
            false => Content::Value(value),
        };
        let expiration = expiration(request).filter(|time| *time >= EXPIRATION_MIN);
        Node { created: index, modified: index, expiration, content }
    }

    /// Checks that a node may be stored at `path`, without regard to an existing node there.
    fn check_path(&mut self, path: &Bytes) -> Result<(), Refused> {
        self.tree.check_fixed(path)?;
        path::check_bounds(path)
            .map_err(|cause| self.tree.refuse(Code::InvalidField, cause.to_string()))?;
        self.tree.check_above(path)
    }

    fn create(&mut self, path: Bytes, request: &Request, table: &Memtable) -> Changed {
        let next = self.tree.index() + 1;
        let path = match request.method() {
            "POST" => path::join(&path, format!("{next:020}").as_bytes()),
            _ => path,
        };
        self.check_path(&path).inspect_err(|refused| {
            if refused.code == Code::NotDir {
                self.stats.count(Counted::Set, false);
            }
        })?;
        if self.tree.find(&path).is_ok() {
            return Err(self.tree.refuse(Code::NodeExists, path));
        }
        let node = self.requested_node(request, next, request.val.clone().unwrap_or_default());
        let event = Event::new(Action::Create, node.show(&path, request.time()), None);
        self.tree.put(&path, node, table);
        self.tree.advance(table);
        Ok((event, None))
    }

    fn set(&mut self, path: Bytes, request: &Request, table: &Memtable) -> Changed {
        let before = match self.tree.find(&path) {
            Ok(node) => Some(Arc::clone(node)),
            Err(refused) if refused.code == Code::KeyNotFound && !request.refresh() => None,
            Err(refused) => return Err(refused),
        };
        self.check_path(&path)?;
        if before.as_ref().is_some_and(|before| before.is_dir()) {
            return Err(self.tree.refuse(Code::NotFile, path));
        }
        let next = self.tree.index() + 1;
        let value = value_after(request, before.as_deref());
        let node = self.requested_node(request, next, value);
        let now = request.time();
        let before = before.map(|before| before.show(&path, now));
        let mut event = Event::new(Action::Set, node.show(&path, now), before);
        event.is_refresh = request.refresh();
        self.tree.put(&path, node, table);
        self.tree.advance(table);
        Ok((event, None))
    }

    fn update(&mut self, path: Bytes, request: &Request, table: &Memtable) -> Changed {
        self.tree.check_fixed(&path)?;
        let before = Arc::clone(self.tree.find(&path)?);
        if before.is_dir() && !request.val().is_empty() {
            return Err(self.tree.refuse(Code::NotFile, path));
        }
        Ok((self.rewrite(Action::Update, &path, &before, request, table), None))
    }

    fn compare_and_swap(&mut self, path: Bytes, request: &Request, table: &Memtable) -> Changed {
        self.tree.check_fixed(&path)?;
        let before = self.compare(&path, request)?;
        Ok((self.rewrite(Action::CompareAndSwap, &path, &before, request, table), None))
    }

    /// Overwrites a node, which keeps its creation index.
    fn rewrite(
        &mut self,
        action: Action,
        path: &Bytes,
        before: &Node,
        request: &Request,
        table: &Memtable,
    ) -> Event {
        let (now, next) = (request.time(), self.tree.advance(table));
        let value = value_after(request, Some(before));
        self.tree.change(path, table, |node| {
            node.expiration = expiration(request);
            // As in etcd, updating a directory does not change its modified index.
            if let Content::Value(old) = &mut node.content {
                (*old, node.modified) = (value, next);
            }
        });
        let after = self.tree.find(path).map(|node| node.show(path, now)).unwrap_or_default();
        let after = Shown { modified: next, ..after };
        let mut event = Event::new(action, after, Some(before.show(path, now)));
        event.is_refresh = request.refresh();
        event
    }

    /// Returns the key at `path` if its value and index match what the request expects.
    fn compare(&mut self, path: &Bytes, request: &Request) -> Result<Arc<Node>, Refused> {
        let node = Arc::clone(self.tree.find(path)?);
        let Some(value) = node.value() else {
            return Err(self.tree.refuse(Code::NotFile, path.clone()));
        };
        let (expected, index) = (request.prev_value(), request.prev_index());
        let has_value = expected.is_empty() || expected == value;
        let has_index = index == 0 || index == node.modified;
        let mut cause = Vec::new();
        if !has_value {
            cause = [b"[", expected, b" != ", value, b"]"].concat();
        }
        if !has_index {
            let space = if cause.is_empty() { "" } else { " " };
            cause.extend_from_slice(format!("{space}[{index} != {}]", node.modified).as_bytes());
        }
        match has_value && has_index {
            true => Ok(node),
            false => Err(self.tree.refuse(Code::TestFailed, cause)),
        }
    }

    fn compare_and_delete(&mut self, path: Bytes, request: &Request, table: &Memtable) -> Changed {
        let before = self.compare(&path, request)?;
        Ok(self.remove_node(Action::CompareAndDelete, path, &before, request.time(), table))
    }

    fn delete(&mut self, path: Bytes, request: &Request, table: &Memtable) -> Changed {
        self.tree.check_fixed(&path)?;
        let before = Arc::clone(self.tree.find(&path)?);
        if let Some(children) = before.children() {
            if !request.dir() && !request.recursive() {
                return Err(self.tree.refuse(Code::NotFile, path));
            }
            if !children.is_empty() && !request.recursive() {
                return Err(self.tree.refuse(Code::DirNotEmpty, path));
            }
        }
        Ok(self.remove_node(Action::Delete, path, &before, request.time(), table))
    }

    /// Removes a node and its descendants, and builds the event.
    fn remove_node(
        &mut self,
        action: Action,
        path: Bytes,
        before: &Node,
        now: i64,
        table: &Memtable,
    ) -> (Event, Option<Arc<Node>>) {
        let before = before.show(&path, now);
        let removed = self.tree.remove(&path, table);
        let node = Shown {
            key: path,
            is_dir: before.is_dir,
            modified: self.tree.advance(table),
            created: before.created,
            ..Shown::default()
        };
        (Event::new(action, node, Some(before)), removed)
    }

    /// Removes the nodes that expire at or before `until`, earliest first.
    fn expire(&mut self, until: i64, table: &Memtable) {
        while let Some(path) = self.tree.expired(until) {
            let Ok(before) = self.tree.find(&path).cloned() else { return };
            let (event, removed) = self.remove_node(Action::Expire, path, &before, until, table);
            self.stats.expired += 1;
            self.publish(event, removed, table);
        }
    }
}

/// The result of a change: its event and the removed node, if any.
type Changed = Result<(Event, Option<Arc<Node>>), Refused>;

fn expiration(request: &Request) -> Option<i64> {
    Some(request.expiration()).filter(|time| *time != 0)
}

/// The value of a node after a request. A TTL refresh keeps the old value.
fn value_after(request: &Request, before: Option<&Node>) -> Bytes {
    let old = before.and_then(Node::value).filter(|_| request.refresh());
    old.or(request.val.as_ref()).cloned().unwrap_or_default()
}
