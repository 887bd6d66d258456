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
use std::sync::atomic::{AtomicUsize, Ordering};

use base::mutant::{Mutant, is_on};
use base::{Revision, WatchId};
use bytes::Bytes;
use store::watch::{EVENT_OVERHEAD_BYTES, Event, Events, Hub, Matcher, Stored, Watched};
use store::{Change, ReadError, View};

use super::reader::Reader;
use super::response::Response;
use super::{State, WatchStream, Watcher, push};

/// Revisions in one response of a watcher that catches up (`watchBatchMaxRevs` of etcd).
const CATCH_UP_REVISIONS_MAX: usize = 1000;

/// The size limit for a response with several revisions, for a watcher that was once up to date.
/// etcd might have sent those revisions one by one, and by default clients reject messages over 4
/// MiB.
const WAS_LIVE_BYTES_MAX: usize = 1 << 20;

/// The maximum size of the encoded history events that one stream keeps in memory.
const HELD_BYTES_MAX: usize = 8 << 20;

/// The changes of a revision are only referred to from this position on, because an encoded event
/// takes memory for each of its watchers.
const STORED_SUB_MIN: i64 = 256;

/// Preparing a slice costs time for each lagging watcher. So a slice takes one more read for this
/// many watchers, which cost about as much as that read.
const WATCHERS_PER_READ: usize = 250;

/// The history events collected for a watcher's next response.
#[derive(Default)]
pub(super) struct Held {
    events: Events,
    /// The number of revisions that changed watched keys, even if filtered out.
    revisions: usize,
}

/// How far a watcher has read the history.
pub(super) struct Position {
    id: WatchId,
    /// The next revision that the watcher needs.
    pub(super) from: Revision,
    /// Orders the watchers by when they began to lag.
    since: u64,
}

/// A revision that changed a watcher's keys, with the events that pass the watcher's filter.
type Found = (WatchId, Revision, Events);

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
        let (mut found, mut failure) = (Vec::<Found>::new(), None);
        // The position of each watcher's newest entry in `found`.
        let mut newest = vec![usize::MAX; lagging.len()];
        let memory = (&self.held_bytes, self.shared.hub());
        let watchers = lagging.iter().map(|at| (at, &self.watchers[&at.id].watched));
        let matcher = Matcher::new(watchers.clone().enumerate().map(|it| (it.1.1, it)));
        let mut show = |change: &Change, found: &mut Vec<Found>| {
            let (mut built, mut is_watched) = ([None, None], false);
            matcher.find(&change.key, &mut |(number, (at, &Watched { filter, prev_kv, .. }))| {
                if change.at.main < at.from {
                    return;
                }
                is_watched = true;
                if found.get(newest[number]).is_none_or(|(_, main, _)| *main < change.at.main) {
                    newest[number] = found.len();
                    found.push((at.id, change.at.main, Events::default()));
                }
                let build =
                    || event(view, change, prev_kv, memory).map_err(|it| failure = Some(it));
                if filter.lets_through(change.tombstone)
                    && let Ok(event) = built[usize::from(prev_kv)].get_or_insert_with(build)
                {
                    found[newest[number]].2.push(event.borrowed());
                }
            });
            is_watched
        };
        let intervals = watchers.map(|(_, watched)| (&watched.key[..], &watched.range_end[..]));
        // The first slice stays short, because it may run on a thread that serves other clients.
        let more_reads = if self.needs_more_slices { lagging.len() / WATCHERS_PER_READ } else { 0 };
        let mut end = first;
        for _ in 0..=more_reads {
            end = match self.reader.read(view, intervals.clone(), end, |it| show(it, &mut found)) {
                // A compaction began during the read. The next slice cancels the affected watchers.
                Err(ReadError::Compacted) => return Ok((Vec::new(), first)),
                end => end?,
            };
            if end > view.revision() || found.len() >= lagging.len() {
                break;
            }
        }
        if let Some(error) = failure {
            return Err(error);
        }
        Ok((found, end))
    }

    /// Adds a revision to the watcher's next response, after sending that response if it is full.
    fn hold(&mut self, (id, _, events): Found, current: Revision) {
        let Some(Watcher { held, was_live, .. }) = self.watchers.get(&id) else { return };
        let bytes = held.events.encoded_len() + events.encoded_len();
        if held.revisions >= CATCH_UP_REVISIONS_MAX || *was_live && bytes > WAS_LIVE_BYTES_MAX {
            self.send_held(id, current);
        }
        let Some(Watcher { held, .. }) = self.watchers.get_mut(&id) else { return };
        held.revisions += 1;
        held.events.append(events);
    }

    fn send_held(&mut self, id: WatchId, current: Revision) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        let Held { events, .. } = std::mem::take(&mut watcher.held);
        if !events.is_empty() {
            watcher.was_busy = true;
            let response = Response::with_events(id, current, Arc::new(events));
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
    (held_bytes, hub): (&Arc<AtomicUsize>, &Hub),
) -> Result<Event, ReadError> {
    let stored = Stored::new(view, change, prev_kv)?;
    if stored.is_negligible() {
        return stored.encode(change).map(Event::Here);
    }
    let bytes = stored.len + EVENT_OVERHEAD_BYTES;
    if change.at.sub < STORED_SUB_MIN
        && held_bytes.load(Ordering::Relaxed) + bytes <= HELD_BYTES_MAX
        && let Some(event) = hub.hold(stored.encode(change)?)
    {
        held_bytes.fetch_add(bytes, Ordering::Relaxed);
        let held_bytes = Arc::clone(held_bytes);
        return Ok(Event::Here(Bytes::from_owner(Counted { event, bytes, held_bytes })));
    }
    Ok(Event::Stored(stored))
}

/// An encoded event that counts against its stream's memory limit until it is dropped.
struct Counted {
    event: Bytes,
    bytes: usize,
    held_bytes: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.event
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.held_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
