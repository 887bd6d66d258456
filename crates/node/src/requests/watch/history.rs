//! Catches up lagging watchers from the history, in slices that all watchers of a stream share.
//!
//! ```text
//!  few watched keys:  search the index ───┐
//!  otherwise:         scan all revisions ─┴─► collect events ─► send each full response
//! ```
//!
//! *Invariants.* Events are grouped into responses as in etcd, however the slices were read. Only a
//! watcher that was once up to date gets smaller responses.

use std::sync::Arc;

use base::mutant::{Mutant, is_on};
use base::{Revision, WatchId};
use store::watch::{Hub, Matcher, Stored, Watched, encode_event};
use store::{Change, ReadError, View};

use super::reader::Reader;
use super::response::{Counted, Event, Response};
use super::{State, WatchStream, Watcher, push};

/// Revisions in one response of a watcher that catches up (`watchBatchMaxRevs` of etcd).
const CATCH_UP_REVISIONS_MAX: usize = 1000;

/// The size limit for a response with several revisions, for a watcher that was once up to date.
/// etcd might have sent those revisions one by one, and by default clients reject messages over 4
/// MiB.
const WAS_LIVE_BYTES_MAX: usize = 1 << 20;

/// The history events collected for a watcher's next response.
#[derive(Default)]
pub(super) struct Held {
    events: Vec<Event>,
    /// The number of revisions that changed watched keys, even if filtered out, and the last of
    /// them.
    revisions: usize,
    last: Revision,
    /// The bytes of the events, and the position of the first event of the last revision.
    bytes: usize,
    last_start: usize,
}

/// How far a watcher has read the history.
pub(super) struct Position {
    id: WatchId,
    /// The next revision that the watcher needs.
    pub(super) from: Revision,
    /// Orders the watchers by when they began to lag.
    since: u64,
}

/// A change to a watcher's keys. The event is `None` if the watcher's filter excludes it.
type Found = (WatchId, Revision, Option<Event>);

impl WatchStream {
    /// A deliberate bug for mutation tests: skips compacted revisions instead of canceling
    /// watchers.
    fn skip_to(&mut self, compacted: Revision) {
        for watcher in self.watchers.values_mut() {
            if let State::CatchingUp(from) = &mut watcher.state {
                *from = compacted.max(*from);
            }
        }
    }

    /// The positions of the watchers that are reading the history.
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

    /// Chooses the revision at which the next slice begins. Slices alternate between two watchers:
    /// the one furthest behind, which joins the others as it reaches them, and the one that has
    /// lagged longest, so that a steady flow of new watchers cannot starve it.
    fn choose_slice(&mut self, lagging: &[Position]) -> Option<Revision> {
        self.slices += 1;
        let chosen = if self.slices % 2 == 1 {
            lagging.iter().min_by_key(|lagging| lagging.from)
        } else {
            lagging.iter().min_by_key(|lagging| (lagging.since, lagging.from))
        };
        chosen.map(|lagging| lagging.from)
    }

    /// Reads the slice that begins at `first`. Returns the changes that match the watchers, in
    /// order, and the first revision of the next slice.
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
            // A compaction began during the read. The next slice cancels the affected watchers.
            Err(ReadError::Compacted) => return Ok((Vec::new(), first)),
            end => end?,
        };
        if let Some(error) = failure {
            return Err(error);
        }
        Ok((found, end))
    }

    /// Adds a change to the watcher's next response, and sends that response when it is full.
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
            // Send the earlier revisions now, and keep the current revision for the next response.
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

/// Builds the event for a change, with the previous value if that is requested and not compacted.
/// If the memory limit is reached, returns a reference from which the event is read again later.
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
