//! Watchers that are behind read the history, in slices that all of a stream share.
//!
//! ```text
//!  few keys:   their changes, by the index ─┐
//!  otherwise:  a scan of all revisions ─────┴─► events, held ─► a response, when it is full
//! ```
//!
//! *Invariants.* Responses are cut as etcd cuts them, however the slices were read. Only a watcher
//! that was live gets smaller ones.

use std::sync::Arc;

use base::mutant::{Mutant, is_on};
use base::{Revision, WatchId};
use store::watch::{Hub, Matcher, Watched, encode_event};
use store::{Change, ReadError, View};

use super::reader::Reader;
use super::response::{Counted, Event, Response, Stored};
use super::{State, WatchStream, Watcher, push};

/// Revisions in one response of a watcher that catches up (`watchBatchMaxRevs` of etcd).
const CATCH_UP_REVISIONS_MAX: usize = 1000;

/// A watcher that was live gets several revisions in one response only up to this size. etcd might
/// have sent them one by one, and clients refuse messages of more than 4 MiB by default.
const WAS_LIVE_BYTES_MAX: usize = 1 << 20;

/// The response that a watcher's slices of history fill.
#[derive(Default)]
pub(super) struct Held {
    events: Vec<Event>,
    /// Revisions that concern its keys, filtered out or not; the last of them.
    revisions: usize,
    last: Revision,
    /// The bytes of the events, and the position of the first event of the last revision.
    bytes: usize,
    last_start: usize,
}

/// How far a watcher has read the history.
pub(super) struct Position {
    id: WatchId,
    /// The next revision that it needs.
    pub(super) from: Revision,
    /// Orders the watchers by when they began to lag.
    since: u64,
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

    /// The watchers that read history.
    pub(super) fn lagging(&self) -> impl Iterator<Item = Position> {
        self.catching_up.iter().filter_map(|id| {
            let watcher = self.watchers.get(id)?;
            let State::CatchingUp(from) = watcher.state else { return None };
            Some(Position { id: *id, from, since: watcher.behind_since })
        })
    }

    /// Reads one slice of history for all watchers whose next revision is in it.
    pub(super) fn catch_up(&mut self) -> Result<(), ReadError> {
        let view = self.shared.view();
        let (current, compacted) = (view.revision(), view.compact_revision());
        if is_on(Mutant::WatchSkipsCompacted) {
            self.skip_to(compacted);
        }
        let (lost, mut lagging): (Vec<_>, Vec<_>) =
            self.lagging().partition(|lagging| lagging.from < compacted);
        for Position { id, .. } in lost {
            self.send_held(id, current);
            self.cancel_compacted(id, compacted);
        }
        let first = self.choose_slice(&lagging).map_or(current.next(), |at| at.min(current.next()));
        lagging.retain(|lagging| lagging.from >= first);
        let mut next = first;
        if first <= current {
            let (found, end) = self.read_slice(&view, &lagging, first)?;
            next = end;
            for found in found {
                self.hold(found, current);
            }
        }
        for Position { id, from, .. } in lagging {
            let Some(watcher) = self.watchers.get_mut(&id) else { continue };
            let from = from.max(next);
            watcher.state = State::CatchingUp(from);
            if from > current {
                self.send_held(id, current);
            }
            self.try_subscribe(id, from, current);
        }
        if !self.is_behind() {
            self.reader = Reader::default();
        }
        Ok(())
    }

    /// Where the next slice begins. Every other slice is for the watcher that is furthest behind,
    /// which joins the others as it reaches them. The rest are for the watcher that has lagged for
    /// the longest time, so that a steady flow of new watchers cannot starve it.
    fn choose_slice(&mut self, lagging: &[Position]) -> Option<Revision> {
        self.slices += 1;
        let chosen = if self.slices % 2 == 1 {
            lagging.iter().min_by_key(|lagging| lagging.from)
        } else {
            lagging.iter().min_by_key(|lagging| (lagging.since, lagging.from))
        };
        chosen.map(|lagging| lagging.from)
    }

    /// What these watchers want of the slice that begins at `first`, in order, and where the next
    /// slice begins.
    fn read_slice(
        &mut self,
        view: &Arc<View>,
        lagging: &[Position],
        first: Revision,
    ) -> Result<(Vec<Found>, Revision), ReadError> {
        let (mut found, mut failure) = (Vec::new(), None);
        let counted = Arc::new(Counted::new(&self.held_bytes));
        let hub = self.shared.hub();
        let watchers = lagging.iter().map(|at| (at, &self.watchers[&at.id].watched));
        let matcher = Matcher::new(watchers.clone().map(|(at, watched)| (watched, (at, watched))));
        let show = |change: &Change| {
            let mut encoded: [Option<Event>; 2] = [None, None];
            let found_before = found.len();
            matcher.find(&change.key, &mut |(at, &Watched { filter, prev_kv, .. })| {
                if change.at.main < at.from {
                    return;
                }
                let event = filter.lets_through(change.tombstone).then(|| {
                    let event = encoded[usize::from(prev_kv)].get_or_insert_with(|| {
                        event(view, change, prev_kv, (&counted, hub), &mut failure)
                    });
                    event.clone()
                });
                found.push((at.id, change.at.main, event));
            });
            found.len() > found_before
        };
        let intervals = watchers.map(|(_, watched)| (&watched.key[..], &watched.range_end[..]));
        let end = match self.reader.read(view, intervals, first, show) {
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
        let Some(Watcher { held, was_live, .. }) = self.watchers.get_mut(&id) else { return };
        if revision > held.last {
            held.revisions += 1;
            (held.last, held.last_start) = (revision, held.events.len());
        }
        held.bytes += event.as_ref().map_or(0, Event::len);
        held.events.extend(event);
        if *was_live && held.bytes > WAS_LIVE_BYTES_MAX && held.last_start > 0 {
            // The revisions before this one go out without it.
            let events = held.events.split_off(held.last_start);
            self.send_held(id, current);
            let Some(Watcher { held, .. }) = self.watchers.get_mut(&id) else { return };
            let bytes = events.iter().map(Event::len).sum();
            *held = Held { events, revisions: 1, last: revision, bytes, last_start: 0 };
        }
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
