//! Merges watches. Clients that watch the same keys share one watch at a member, and watches at a
//! member share streams.
//!
//! ```text
//!  client ─► create ─┬─ a group watches these keys ─► authorize ─► join the group
//!                    └─ no group, or a start in the past ─► one watch for each start (`unsynced`)
//!                                                           └─ caught up: join or create the group
//! ```
//!
//! *Invariants.* 1. A watcher joins a group only after a member has authorized its token. 2. Each
//! watcher receives every event once and in order. 3. No client in a group waits for another.
//! 4. Only callers with the same token share watches and streams, so a token's permissions and
//! expiry affect no other caller.
//!
//! *Contract.* Clients receive what `server/etcdserver/api/v3rpc/watch.go` of etcd v3.7 sends.

mod cancellation;
mod client;
mod follower;
mod group;
mod permitted;
mod position;
mod stream;
mod unsynced;
mod watcher;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use grpc::Status;
use parking_lot::Mutex;
use proto::mvccpb::Event;

use super::Proxy;
use super::cache::Range;
use super::caller::Caller;
use follower::{Follower, Update, Watched};
use group::Slot;
use position::Position;
use stream::Streams;

pub(super) use client::serve;

/// Unused slots are not cleaned up until the table has at least this many slots.
const SLOTS_MIN: usize = 64;

/// The proxy's watcher groups, and its watch streams to members.
#[derive(Default)]
pub(super) struct Watches {
    slots: Mutex<Slots>,
    streams: Streams,
    watchers: AtomicU64,
}

#[derive(Default)]
struct Slots {
    by_watched: HashMap<Arc<Watched>, Weak<Slot>>,
    /// The table size that triggers the next cleanup of unused slots.
    full: usize,
}

impl Watches {
    /// Returns the slot for `watched`, creating it if necessary. A slot lives while it is in use.
    fn slot(&self, watched: &Arc<Watched>) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.by_watched.get(watched).and_then(Weak::upgrade) {
            return slot;
        }
        if slots.by_watched.len() >= slots.full.max(SLOTS_MIN) {
            slots.by_watched.retain(|_, slot| slot.strong_count() > 0);
            slots.full = 2 * slots.by_watched.len();
        }
        let slot = Arc::new(Slot::new(watched));
        slots.by_watched.insert(Arc::clone(watched), Arc::downgrade(&slot));
        slot
    }

    /// Returns a watcher number that is unique within this proxy.
    fn next_number(&self) -> u64 {
        self.watchers.fetch_add(1, Ordering::Relaxed)
    }
}

/// A watch that the proxy uses for its own purposes, rather than for a client.
pub(super) struct Follow(Follower);

/// Watches a key range from revision `start`. The keys must include the namespace prefix.
pub(super) fn follow(proxy: &Arc<Proxy>, key: Bytes, end: Bytes, start: i64) -> Follow {
    let watched = Watched {
        range: Range { key, end },
        prev_kv: false,
        fragment: false,
        filters: Vec::new(),
        caller: Caller::default(),
    };
    Follow(Follower::at(proxy, &Arc::new(watched), Position::at(start)))
}

impl Follow {
    /// Returns the next events, or `None` when the member has cancelled the watch.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Event>>, Status> {
        loop {
            match self.0.next().await? {
                Update::Events(fragments) => {
                    return Ok(Some(fragments.into_iter().flat_map(|it| it.events).collect()));
                }
                Update::Progress(..) => {}
                Update::Ended(_) => return Ok(None),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_slots_are_removed() {
        let watches = Watches::default();
        let watched = |number: usize| {
            let range = Range { key: number.to_string().into(), end: "".into() };
            let (filters, caller) = (Vec::new(), Caller::default());
            Arc::new(Watched { range, prev_kv: false, fragment: false, filters, caller })
        };
        let held = watches.slot(&watched(0));
        assert!(Arc::ptr_eq(&held, &watches.slot(&watched(0))));
        (1..10 * SLOTS_MIN).for_each(|number| drop(watches.slot(&watched(number))));
        assert!(watches.slots.lock().by_watched.len() <= SLOTS_MIN);
        assert!(Arc::ptr_eq(&held, &watches.slot(&watched(0))));
    }
}
