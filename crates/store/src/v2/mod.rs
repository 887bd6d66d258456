//! The store of the v2 API: a tree of directories whose keys can have a time to live, beside the
//! keys of v3.
//!
//! ```text
//!  Request (in the log) ─► change ─► Tree ─► rows of bucket `v2`
//!                             └────► Event ─► History (1,000) ─► watchers
//!  readers ─► Found: a node of a tree that never changes
//! ```
//!
//! *Invariants.*
//! 1. Every change, also each key that expires, has an index of its own, one above the last one's.
//! 2. Time comes with the request: nothing here asks a clock, so members agree on what has expired
//!    and in which order.
//! 3. A reader holds the lock for as long as it takes to find a node; a writer copies what readers
//!    still hold.
//!
//! *Absent.* HTTP, JSON, and users of the v2 API, which are keys like others (`server`).
//!
//! *Contract.* `server/etcdserver/api/v2store` of etcd v3.4, but for a stream that begins in the
//! past: etcd sends it one event and nothing more.

mod census;
mod change;
mod error;
mod event;
mod export;
mod history;
mod import;
mod load;
mod node;
mod path;
mod stats;
mod tree;
mod watch;

use std::sync::Arc;

use bytes::Bytes;
use proto::etcdserverpb::Request;

use crate::backend::Memtable;
use crate::sync::Mutex;
pub use census::Census;
pub use error::{Code, Refused};
pub use event::{Action, Event, Shown};
pub use export::{Made, ToV3};
use history::History;
pub use import::Old;
pub use node::{Content, Node};
pub use path::{DEPTH_MAX, PATH_BYTES_MAX, clean, clean_path};
pub use stats::{Counted, Stats};
use tree::Tree;
pub use watch::Watcher;
use watch::Watchers;

/// The result of a request: its change, or why it was refused. Nothing for one that only expires
/// keys.
pub type Outcome = Result<Option<Arc<Event>>, Refused>;

/// A node as it is now.
#[derive(Debug, Clone)]
pub struct Found {
    /// The node, and what is below it.
    pub node: Arc<Node>,
    /// The index of the store's last change.
    pub index: u64,
}

/// The parameters of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watched {
    /// Whether changes below the key count.
    pub is_recursive: bool,
    /// Whether it goes on after the first event.
    pub is_stream: bool,
    /// The first index that counts; 0 for the next change.
    pub since: u64,
}

#[derive(Default)]
pub(crate) struct State {
    tree: Tree,
    history: History,
    watchers: Watchers,
    stats: Stats,
}

/// The store, for readers and for the one that applies.
#[derive(Default)]
pub struct V2 {
    state: Mutex<State>,
}

impl V2 {
    /// The node with this name.
    pub fn get(&self, path: &[u8]) -> Result<Found, Refused> {
        let mut state = self.state.lock();
        let found = state.tree.find(&clean(path)).cloned();
        state.stats.count(Counted::Get, found.is_ok());
        let index = state.tree.index();
        found.map(|node| Found { node, index })
    }

    /// The index of the last change.
    pub fn index(&self) -> u64 {
        self.state.lock().tree.index()
    }

    /// When the next key expires, in nanoseconds since 1970; `None` while none will.
    pub fn next_expiration(&self) -> Option<i64> {
        self.state.lock().tree.next_expiration()
    }

    /// What the history of changes takes in the database.
    pub(crate) fn history_bytes(&self) -> u64 {
        self.state.lock().history.bytes()
    }

    /// The data of users in it.
    pub fn census(&self) -> Census {
        Census::of(&self.state.lock().tree)
    }

    /// The requests to this member's store since it has started.
    pub fn stats(&self) -> Stats {
        let state = self.state.lock();
        Stats { watchers: state.watchers.len(), ..state.stats.clone() }
    }

    /// Watches a key. Matching events of the history come first.
    pub fn watch(self: &Arc<Self>, path: &[u8], watched: Watched) -> Result<Watcher, Refused> {
        let path = clean(path);
        let mut state = self.state.lock();
        let index = state.tree.index();
        let since = if watched.since == 0 { index + 1 } else { watched.since };
        let watched = Watched { since, ..watched };
        let known = state.history.since(&path, watched, index)?;
        Ok(Watcher::new(self, state.watchers.add(path, watched, known), index))
    }

    /// Fails if the tree would refuse a request now. It works on a copy.
    pub fn try_out(&self, request: &Request) -> Result<(), Refused> {
        let mut copy = State { tree: self.state.lock().tree.clone(), ..State::default() };
        copy.apply(request, &Memtable::default()).map(drop)
    }

    /// Applies a request of the log.
    pub(crate) fn apply(&self, request: &Request, table: &Memtable) -> Outcome {
        self.state.lock().apply(request, table)
    }

    /// Starts the index where a cluster with that many members does in etcd, whose members publish
    /// their names and the cluster's version by changes of this store.
    pub(crate) fn begin(&self, members: usize, table: &Memtable) {
        self.state.lock().tree.begin(first_index(members), table);
    }

    /// Sets that index in memory only, if the tree has not begun.
    pub(crate) fn preview_index(&self, members: usize) {
        let tree = &mut self.state.lock().tree;
        if tree.index() == 0 {
            tree.set_index(first_index(members));
        }
    }

    /// Replaces the state by another one. Watches end.
    pub(crate) fn replace(&self, other: Self) {
        let other = std::mem::take(&mut *other.state.lock());
        let mut state = self.state.lock();
        let stats = std::mem::take(&mut state.stats);
        *state = State { stats, ..other };
    }

    fn forget(&self, path: &Bytes, id: u64) {
        self.state.lock().watchers.remove(path, id);
    }
}

fn first_index(members: usize) -> u64 {
    2 * members as u64 + 1
}
