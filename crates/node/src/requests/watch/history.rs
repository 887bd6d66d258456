//! Watchers that are behind read the history, in slices that all of a stream share.
//!
//! ```text
//!  few keys:   their changes, by the index ─┐
//!  otherwise:  a scan of all revisions ─────┴─► events, held ─► a response, when it is full
//! ```
//!
//! *Invariants.* Responses are cut as etcd cuts them, however the slices were read.

use std::sync::Arc;

use base::mutant::{Mutant, is_on};
use base::{Revision, WatchId};
use store::watch::{Hub, Watched, encode_event};
use store::{Change, ReadError, View};

use super::response::{Counted, Event, Response, Stored};
use super::{State, WatchStream, Watcher, push};

/// Revisions in one response of a watcher that catches up (`watchBatchMaxRevs` of etcd).
const CATCH_UP_REVISIONS_MAX: usize = 1000;
/// Revisions that one slice of history may hold.
const SLICE_REVISIONS_MAX: usize = 1000;
/// Bytes of rows that one slice of history may hold, full revisions apart.
const SLICE_BYTES_MAX: usize = 1 << 20;
/// Slices that are scanned after the index was of no use, before it is searched again.
const SCANS_BETWEEN_SEARCHES: u32 = 64;

/// The response that a watcher's slices of history fill.
#[derive(Default)]
pub(super) struct Held {
    events: Vec<Event>,
    /// Revisions that concern its keys, filtered out or not; the last of them.
    revisions: usize,
    last: Revision,
}

/// A change that concerns the keys of a watcher; `None` when its filter leaves it out.
type Found = (WatchId, Revision, Option<Event>);

impl WatchStream {
    /// The behaviour of a mutant towards watchers that want what was compacted.
    fn skip_to(&mut self, compacted: Revision) {
        for watcher in self.watchers.values_mut() {
            if let State::CatchingUp(from) = &mut watcher.state {
                *from = compacted.max(*from);
            }
        }
    }

    /// Reads one slice of history for all watchers that lag behind its end.
    pub(super) fn catch_up(&mut self, revisions_max: usize) -> Result<(), ReadError> {
        let view = self.shared.view();
        let (current, compacted) = (view.revision(), view.compact_revision());
        if is_on(Mutant::WatchSkipsCompacted) {
            self.skip_to(compacted);
        }
        let lagging: Vec<WatchId> = self.catching_up.iter().copied().collect();
        let mut first = current.next();
        for id in lagging {
            let Some(Watcher { state: State::CatchingUp(from), .. }) = self.watchers.get(&id)
            else {
                continue;
            };
            let from = *from;
            if from < compacted {
                self.send_held(id, current);
                self.cancel_compacted(id, compacted);
            } else {
                first = first.min(from);
            }
        }
        let mut next = first;
        if first <= current {
            let (found, end) = self.read_slice(&view, first, revisions_max)?;
            next = end;
            for found in found {
                self.hold(found, current);
            }
        }
        self.covered = next.0.abs_diff(first.0);
        for id in self.catching_up.iter().copied().collect::<Vec<_>>() {
            let Some(watcher) = self.watchers.get_mut(&id) else { continue };
            let State::CatchingUp(from) = watcher.state else { continue };
            let from = from.max(next);
            watcher.state = State::CatchingUp(from);
            if from > current {
                self.send_held(id, current);
            }
            self.try_subscribe(id, from, current);
        }
        Ok(())
    }

    /// What the watchers that lag want of the slice that begins at `first`, in order, and where
    /// the next one begins.
    fn read_slice(
        &mut self,
        view: &Arc<View>,
        first: Revision,
        revisions_max: usize,
    ) -> Result<(Vec<Found>, Revision), ReadError> {
        let (mut found, mut failure) = (Vec::new(), None);
        let counted = Arc::new(Counted::new(&self.held_bytes));
        let (watchers, catching_up) = (&self.watchers, &self.catching_up);
        let hub = self.shared.hub();
        let mut show = |change: &Change| {
            let mut encoded: [Option<Event>; 2] = [None, None];
            for id in catching_up {
                let watcher = &watchers[id];
                let State::CatchingUp(from) = watcher.state else { continue };
                if change.at.main < from || !watcher.watched.covers(&change.key) {
                    continue;
                }
                let Watched { filter, prev_kv, .. } = watcher.watched;
                let event = filter.lets_through(change.tombstone).then(|| {
                    let event = encoded[usize::from(prev_kv)].get_or_insert_with(|| {
                        event(view, change, prev_kv, (&counted, hub), &mut failure)
                    });
                    event.clone()
                });
                found.push((*id, change.at.main, event));
            }
        };
        let (revisions, bytes) = (revisions_max.min(SLICE_REVISIONS_MAX), SLICE_BYTES_MAX);
        let mut end = None;
        if self.is_far_behind && self.scans_left > 0 {
            self.scans_left -= 1;
        } else {
            let watched = catching_up.iter().map(|id| &watchers[id].watched);
            let mut keys = watched.map(|watched| (&watched.key[..], &watched.range_end[..]));
            end = view.changes_of(&mut keys, first, revisions, bytes, &mut show)?;
            self.scans_left = if end.is_some() { 0 } else { SCANS_BETWEEN_SEARCHES };
        }
        let end = match end.map_or_else(|| view.changes(first, revisions, bytes, &mut show), Ok) {
            // A compaction began while we read: the next slice finds out whom it concerns.
            Err(ReadError::Compacted) => return Ok((Vec::new(), first)),
            end => end?,
        };
        if let Some(error) = failure {
            return Err(error);
        }
        Ok((found, end))
    }

    /// Keeps a change for the watcher's next response, which goes out when it is full.
    fn hold(&mut self, (id, revision, event): Found, current: Revision) {
        let Some(Watcher { held, .. }) = self.watchers.get(&id) else { return };
        if revision > held.last && held.revisions >= CATCH_UP_REVISIONS_MAX {
            self.send_held(id, current);
        }
        let Some(Watcher { held, .. }) = self.watchers.get_mut(&id) else { return };
        if revision > held.last {
            held.revisions += 1;
            held.last = revision;
        }
        held.events.extend(event);
    }

    fn send_held(&mut self, id: WatchId, current: Revision) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        let Held { events, .. } = std::mem::take(&mut watcher.held);
        if !events.is_empty() {
            watcher.was_busy = true;
            let response = Response { events, ..Response::new(id, current) };
            push(&mut self.out, response, watcher.fragment, &self.limits);
        }
    }

    fn cancel_compacted(&mut self, id: WatchId, compacted: Revision) {
        self.remove(id);
        self.out.push(Response {
            canceled: true,
            compact_revision: compacted,
            ..Response::new(id, Revision(0))
        });
    }
}

/// The event of a change, with the row before it when that is wanted and not compacted; to be read
/// again when too much is held already.
fn event(
    view: &Arc<View>,
    change: &Change,
    prev_kv: bool,
    (counted, hub): (&Arc<Counted>, &Hub),
    failure: &mut Option<ReadError>,
) -> Event {
    let wants_before = prev_kv && !change.creates();
    let before = wants_before.then(|| view.put_before(&change.key, change.at.main)).flatten();
    let row = before.map(|before| view.existing_row(before)).transpose().unwrap_or_else(|error| {
        *failure = Some(error);
        None
    });
    let event = encode_event(change, row.as_ref());
    let len = event.len();
    match counted.hold(event, hub) {
        Some(event) => Event::Here(event, Some(Arc::clone(counted))),
        None => Event::Stored(Arc::new(Stored::new(view, change, before, len))),
    }
}
