//! The last changes, for watchers that begin in the past.
//!
//! *Invariants.* Indexes have no gap: the position of an event follows from its index.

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

/// Events that are retained (`newWatchHub` of etcd).
pub(super) const EVENTS_MAX: usize = 1_000;

/// A page of the database, and what a row adds to its value.
const PAGE_BYTES: u64 = 4_096;
const ROW_BYTES: u64 = 32;

/// What an event takes in the database at most: its row, and the unused rest of its page.
fn stored_bytes(event: &Event) -> u64 {
    let row = event.encoded_len() as u64 + ROW_BYTES;
    row + row.min(PAGE_BYTES)
}

/// The newest changes, oldest first.
#[derive(Default)]
pub(super) struct History {
    events: VecDeque<Arc<Event>>,
    bytes: u64,
}

impl History {
    /// Adds a change.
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

    /// Adds a change from the database.
    pub(super) fn restore(&mut self, event: Event) {
        self.bytes += stored_bytes(&event);
        self.events.push_back(Arc::new(event));
    }

    /// All of them, oldest first.
    pub(super) fn events(&self) -> impl Iterator<Item = &Arc<Event>> {
        self.events.iter()
    }

    /// What they take in the database at most.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The first index from which on nothing is missing. What comes before the first event of all
    /// was about members, which cannot be watched.
    fn first(&self) -> u64 {
        match self.events.front() {
            Some(oldest) if self.events.len() == EVENTS_MAX => oldest.index(),
            _ => 1,
        }
    }

    /// The events for a watcher of a key from an index on: the first one, or all for a stream.
    /// `index` is that of the last change.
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
            .filter(|event| !event.is_refresh && is_about(event, path, watched.is_recursive));
        Ok(events.take(if watched.is_stream { EVENTS_MAX } else { 1 }).cloned().collect())
    }
}

/// Whether an event is of a key, or of what is below it, or has removed it.
fn is_about(event: &Event, path: &Bytes, is_recursive: bool) -> bool {
    let node = event.node();
    node.key == *path
        || is_recursive && is_below(&node.key, path)
        || node.is_dir && event.action().removes() && is_below(path, &node.key)
}
