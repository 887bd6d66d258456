//! The most recent v2 events, for watches that start at a past index.
//!
//! *Invariants.* Event indexes have no gaps, so an event's index determines its position.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use super::Watched;
use super::error::{Code, Refused};
use super::event::Event;
use super::path::is_below;
use crate::backend::Memtable;
use crate::schema;

/// The number of events that the history keeps, as in etcd's `newWatchHub`.
pub(super) const EVENTS_MAX: usize = 1_000;

/// The size of a database page. `ROW_BYTES` is the overhead of one row.
const PAGE_BYTES: u64 = 4_096;
const ROW_BYTES: u64 = 32;

/// An upper bound on an event's database space: its row plus the unused rest of its page.
fn stored_bytes(event: &Event) -> u64 {
    let row = event.encoded_len() as u64 + ROW_BYTES;
    row + row.min(PAGE_BYTES)
}

/// The most recent events, oldest first.
#[derive(Default)]
pub(super) struct History {
    events: VecDeque<Arc<Event>>,
    bytes: u64,
}

impl History {
    /// Adds a new event and writes its row. If the history is full, drops the oldest event.
    pub(super) fn add(&mut self, event: &Arc<Event>, table: &Memtable) {
        table.put(schema::V2, schema::v2_event(event.index()), event.encode_to_vec().into());
        if self.events.len() == EVENTS_MAX
            && let Some(oldest) = self.events.pop_front()
        {
            table.delete(schema::V2, schema::v2_event(oldest.index()));
            self.bytes -= stored_bytes(&oldest);
        }
        self.bytes += stored_bytes(event);
        self.events.push_back(Arc::clone(event));
    }

    /// Adds an event that was loaded from the database.
    pub(super) fn restore(&mut self, event: Event) {
        self.bytes += stored_bytes(&event);
        self.events.push_back(Arc::new(event));
    }

    /// All events, oldest first.
    pub(super) fn events(&self) -> impl Iterator<Item = &Arc<Event>> {
        self.events.iter()
    }

    /// An upper bound on the database space that the events take.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The oldest index at which a watch can start. Until the history is full this is 1, because
    /// the changes before the first event concerned members and cannot be watched.
    fn first(&self) -> u64 {
        match self.events.front() {
            Some(oldest) if self.events.len() == EVENTS_MAX => oldest.index(),
            _ => 1,
        }
    }

    /// The past events for a new watch on `path`: the first match, or all matches for a stream.
    /// `index` is the store's current index.
    pub(super) fn since(
        &self,
        path: &Bytes,
        watched: Watched,
        index: u64,
    ) -> Result<Vec<Arc<Event>>, Refused> {
        let first = self.first();
        if watched.since < first {
            let since = watched.since;
            let cause = format!("the requested history has been cleared [{first}/{since}]");
            return Err(Refused { code: Code::EventIndexCleared, cause: cause.into(), index });
        }
        let start = self.events.partition_point(|event| event.index() < watched.since);
        let events = self
            .events
            .range(start..)
            .filter(|event| !event.is_refresh && affects(event, path, watched.is_recursive));
        Ok(events.take(if watched.is_stream { EVENTS_MAX } else { 1 }).cloned().collect())
    }
}

/// Whether an event changes `path`, deletes a parent of it, or (if recursive) changes a child.
fn affects(event: &Event, path: &Bytes, is_recursive: bool) -> bool {
    let node = event.node();
    node.key == *path
        || is_recursive && is_below(&node.key, path)
        || node.is_dir && event.action().removes() && is_below(path, &node.key)
}
