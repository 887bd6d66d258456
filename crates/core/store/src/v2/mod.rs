//! The store of the v2 API: a tree of directories and keys with optional TTLs. It is separate from
//! the v3 keys.
//!
//! ```text
//!  Request (in the log) ─► change ─► Tree ─► rows of bucket `v2`
//!                             └────► Event ─► History (1,000) ─► watchers
//!  readers ─► Found: a node of a tree that never changes
//! ```
//!
//! *Invariants.*
//! 1. Every change, including each expiry, increments the store's index by one.
//! 2. The time is part of each request and no clock is read, so all members agree on which keys
//!    expire and in what order.
//! 3. A reader holds the lock only to find a node. A writer copies nodes that readers still hold.
//!
//! *Absent.* HTTP, JSON and v2 users, which `server` stores as ordinary keys.
//!
//! *Contract.* `server/etcdserver/api/v2store` of etcd v3.4, except that etcd sends only one event
//! to a stream that starts in the past.

mod census;
mod change;
mod error;
mod event;
mod export;
mod history;
mod import;
mod node;
mod path;
mod stats;
mod tree;
mod watch;

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb::Request;

use crate::backend::{Memtable, Tables};
use crate::error::Damage;
use crate::schema;
use crate::sync::Mutex;
pub use census::Census;
pub use error::{Code, Refused};
pub use event::{Action, Event, Shown};
pub use export::{ExportError, Made, ToV3};
use history::History;
pub use import::{ImportError, Old};
pub use node::{Content, Node};
pub use path::{DEPTH_MAX, PATH_BYTES_MAX, TooLong, clean, clean_path};
pub use stats::{Counted, Stats};
use tree::{NodeRow, Tree};
pub use watch::Watcher;
use watch::Watchers;

/// The result of a v2 request: its event, or its rejection. A request that only expires keys has no
/// event.
pub type Outcome = Result<Option<Arc<Event>>, Refused>;

/// The result of reading a node.
#[derive(Debug, Clone)]
pub struct Found {
    /// The node with all its descendants.
    pub node: Arc<Node>,
    /// The index of the store's last change.
    pub index: u64,
}

/// The parameters of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watched {
    /// Whether changes to the key's descendants are reported too.
    pub is_recursive: bool,
    /// Whether the watch continues after its first event.
    pub is_stream: bool,
    /// The first index to report, or 0 to start with the next change.
    pub since: u64,
}

#[derive(Default)]
pub(crate) struct State {
    tree: Tree,
    history: History,
    watchers: Watchers,
    stats: Stats,
}

/// The v2 store, shared by readers and the apply worker.
#[derive(Default)]
pub struct V2 {
    state: Mutex<State>,
}

impl V2 {
    /// Reads the node at `path`.
    pub fn get(&self, path: &[u8]) -> Result<Found, Refused> {
        let mut state = self.state.lock();
        let found = state.tree.find(&clean(path)).cloned();
        state.stats.count(Counted::Get, found.is_ok());
        let index = state.tree.index();
        found.map(|node| Found { node, index })
    }

    /// Like [`Self::get`], but does not count in the statistics.
    pub fn peek(&self, path: &[u8]) -> Option<Arc<Node>> {
        self.state.lock().tree.find(&clean(path)).ok().cloned()
    }

    /// The index of the last change.
    pub fn index(&self) -> u64 {
        self.state.lock().tree.index()
    }

    /// When the next key expires, in nanoseconds since 1970. `None` if no key has a TTL.
    pub fn next_expiration(&self) -> Option<i64> {
        self.state.lock().tree.next_expiration()
    }

    /// An upper bound on the database space that the event history takes.
    pub(crate) fn history_bytes(&self) -> u64 {
        self.state.lock().history.bytes()
    }

    /// Counts the user data in the store.
    pub fn census(&self) -> Census {
        Census::of(&self.state.lock().tree)
    }

    /// The request counters of this member's v2 store since the member started.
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

    /// Checks whether a request would be rejected now, by applying it to a copy of the tree.
    pub fn try_out(&self, request: &Request) -> Result<(), Refused> {
        let mut copy = State { tree: self.state.lock().tree.clone(), ..State::default() };
        copy.apply(request, &Memtable::default()).map(drop)
    }

    /// Applies a request from the log.
    pub(crate) fn apply(&self, request: &Request, table: &Memtable) -> Outcome {
        self.state.lock().apply(request, table)
    }

    /// Sets the initial index to the value that etcd has in a cluster of this size, where
    /// publishing the members and the cluster version increments the index.
    pub(crate) fn begin(&self, members: usize, table: &Memtable) {
        self.state.lock().tree.begin(first_index(members), table);
    }

    /// Sets the initial index in memory only, unless the store already has an index.
    pub(crate) fn preview_index(&self, members: usize) {
        let tree = &mut self.state.lock().tree;
        if tree.index() == 0 {
            tree.set_index(first_index(members));
        }
    }

    /// Replaces the store's content with that of `other`, which ends all watches.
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

impl V2 {
    /// Loads bucket `v2`. A missing bucket yields an empty store.
    pub(crate) fn load(tables: &Tables) -> Result<Self, Damage> {
        let mut state = State::default();
        let buckets = tables.database.buckets()?;
        if !buckets.iter().any(|bucket| bucket == schema::V2) {
            return Ok(Self::default());
        }
        for (key, row) in tables.bucket_rows(schema::V2)? {
            let damaged = |what: String| Damage::row(schema::V2, &key, what);
            if key.starts_with(b"/") {
                let row = NodeRow::decode(row).map_err(|error| damaged(error.to_string()))?;
                let content = match row.value {
                    Some(value) => Content::Value(value),
                    None => Content::Children(Default::default()),
                };
                let NodeRow { created, modified, expiration, .. } = row;
                state.tree.restore(&key, Node { created, modified, expiration, content });
            } else if key == schema::V2_INDEX {
                let index = schema::read_number(&row);
                state.tree.set_index(
                    index.ok_or_else(|| damaged("the value is not an 8-byte number".to_owned()))?,
                );
            } else {
                let event = Event::decode(row).map_err(|error| damaged(error.to_string()))?;
                state.history.restore(event);
            }
        }
        Ok(Self { state: Mutex::new(state) })
    }
}

impl std::fmt::Debug for V2 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("V2").field("index", &self.index()).finish()
    }
}
