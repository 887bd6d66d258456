//! Catches up lagging watchers. A *pass* reads the history once, in slices, for the watchers that
//! have waited longest. As in etcd, they take turns: one that got a response leaves the pass.
//!
//! *Invariants.* A pass moves no cursor, so it can be dropped at any time. Events are grouped into
//! responses as in etcd. Only a watcher that was once up to date gets smaller responses. A
//! compaction cancels a watcher only if the watcher's [`Hold`] has no view with its cursor.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use base::mutant;
use base::{Revision, WatchId};
use bytes::Bytes;
use store::watch::{EVENT_OVERHEAD_BYTES, Event, EventMemory, Events, Hold, Matcher, Pin, Watched};
use store::{Change, ReadError, RevKey, Shared, View};

use super::reader::Reader;
use super::{Response, STEPS_MAX, WatchStream};

/// Revisions in one response of a watcher that catches up (`watchBatchMaxRevs` of etcd).
const CATCH_UP_REVISIONS_MAX: usize = 1000;

/// The size limit for a response with several revisions, for a watcher that was once up to date.
/// etcd might have sent them one by one, and by default clients reject messages over 4 MiB.
const WAS_LIVE_BYTES_MAX: usize = 1 << 20;

/// The most watchers in one pass.
const PASS_WATCHERS_MAX: usize = 4096;

/// The memory for the encoded events of a pass. Further events are references.
const HELD_BYTES_MAX: usize = 8 << 20;

/// The memory for the lists of a pass. Above it, half of the watchers wait for a later pass.
const LISTS_BYTES_MAX: usize = 16 << 20;

/// A watcher that lags by at most this many revisions is cheap to catch up.
const NEAR_REVISIONS_MAX: i64 = 64;

/// Responses from history.
pub(super) type Read = VecDeque<(Response, Span)>;

/// The part of the history that a response covers.
pub(super) struct Span {
    pub(super) revisions: Range<Revision>,
    /// The revision of the last event, if the response has one. The header's may be much later.
    pub(super) last_event: Revision,
}

pub(super) struct Pass {
    collectors: Vec<Collector>,
    matcher: Matcher<usize>,
    reader: Reader,
    next: RevKey,
    /// The pass ends after this revision, so that other watchers get their turn.
    until: Revision,
    /// The hold of the watcher with the lowest cursor.
    pub(super) hold: Arc<Hold>,
}

/// Collects the next response for watchers that agree in keys, options and cursor.
#[derive(Default)]
struct Collector {
    /// The watchers, as keys of [`WatchStream::behind`].
    watchers: Vec<(u64, WatchId)>,
    watched: Watched,
    was_live: bool,
    from: Revision,
    events: Events,
    /// The revision of the last of `events`.
    last_event: Revision,
    /// The number of revisions in `events`, including those whose events were filtered out.
    revisions: usize,
    /// The last revision that changed watched keys. It may be incomplete.
    newest: Option<(Revision, Events)>,
    /// The memory of the events that were encoded for this response.
    held_bytes: usize,
    /// Whether the current slice has ended a response.
    is_served: bool,
}

impl Collector {
    /// Adds the newest revision to the response, after ending that response if it is full.
    fn close_revision(&mut self, stream: &mut WatchStream, current: Revision) {
        let Some((revision, events)) = self.newest.take() else { return };
        let bytes = self.events.encoded_len() + events.encoded_len();
        if self.revisions >= CATCH_UP_REVISIONS_MAX || self.was_live && bytes > WAS_LIVE_BYTES_MAX {
            self.end_response(stream, revision, current);
        }
        self.revisions += 1;
        if !events.is_empty() {
            self.last_event = revision;
        }
        self.events.append(events);
    }

    fn end_response(&mut self, stream: &mut WatchStream, end: Revision, current: Revision) {
        let events = take(&mut self.events).share(stream.shared.hub().memory());
        self.watchers.retain(|place| stream.behind.contains(place));
        for (_, id) in &self.watchers {
            let response = Response::with_events(*id, current, Arc::clone(&events));
            let span = Span { revisions: self.from..end, last_event: self.last_event };
            stream.read.push_back((response, span));
        }
        (self.from, self.revisions, self.held_bytes, self.is_served) = (end, 0, 0, true);
    }

    /// Ends the last response before revision `end`, which may have been read in part.
    fn finish(&mut self, stream: &mut WatchStream, end: Revision, current: Revision) {
        self.newest.take_if(|(revision, _)| *revision == end);
        self.close_revision(stream, current);
        self.end_response(stream, self.from.max(end), current);
    }

    fn charge(&mut self, memory: &Arc<EventMemory>) -> usize {
        self.events.charge(memory) + self.newest.as_mut().map_or(0, |(_, it)| it.charge(memory))
    }
}

fn matcher(collectors: &[Collector]) -> Matcher<usize> {
    Matcher::new(collectors.iter().map(|it| &it.watched).zip(0..))
}

fn ranges(collectors: &[Collector]) -> BTreeSet<(Bytes, Bytes)> {
    collectors.iter().map(|it| (it.watched.key.clone(), it.watched.range_end.clone())).collect()
}

impl WatchStream {
    /// Whether some watcher needs [`WatchStream::read_history`].
    pub fn is_behind(&self) -> bool {
        !self.behind.is_empty()
    }

    /// Whether the next slice should not be read on a thread that serves other clients.
    pub fn is_far_behind(&self) -> bool {
        let near = self.shared.revision().0 - NEAR_REVISIONS_MAX;
        self.pass.is_some()
            || self.behind.len() > STEPS_MAX
            || self.behind.iter().any(|(_, id)| self.watchers[id].cursor.0 < near)
    }

    /// Reads up to `slices_max` slices of history, but none while responses from history wait.
    pub fn read_history(&mut self, slices_max: usize) -> Result<(), ReadError> {
        self.read_history_from(slices_max, Shared::view_with_pin)
    }

    /// Like [`Self::read_history`], with a source of views that lets tests interleave writes.
    pub fn read_history_from(
        &mut self,
        slices_max: usize,
        mut newest: impl FnMut(&Shared) -> (Arc<View>, Arc<Pin>),
    ) -> Result<(), ReadError> {
        for _ in 0..slices_max {
            if !self.read.is_empty() || !self.is_behind() {
                break;
            }
            // The hold comes first, so that it covers every compaction that the view lacks.
            let (hold, (view, pin)) = (self.shared.hub().hold(), newest(&self.shared));
            let pass = self.pass.take().or_else(|| self.begin_pass(&view, &hold));
            let Some(mut pass) = pass else { break };
            if !self.read_slice(&mut pass, &view, &pin)? || pass.next.main > pass.until {
                // Subscribing before the last slice ends the race with writes, however many join.
                for place in pass.collectors.iter().flat_map(|it| &it.watchers) {
                    if pass.next.main > view.revision() && self.behind.contains(place) {
                        let next = self.shared.view().revision().next();
                        self.subscribe(place.1, next.max(self.watchers[&place.1].cursor));
                    }
                }
                let (view, pin) = newest(&self.shared);
                self.read_slice(&mut pass, &view, &pin)?;
                self.end_pass(pass, view.revision());
            } else {
                self.pass = self.narrow_pass(pass, view.revision());
            }
        }
        Ok(())
    }

    /// Chooses the watchers of the next pass, and cancels those whose history is gone.
    fn begin_pass(&mut self, view: &View, hold: &Arc<Hold>) -> Option<Pass> {
        let (compact_revision, mut collectors) = (view.compact_revision(), Vec::new());
        let mut numbers = BTreeMap::new();
        for (turn, id) in Vec::from_iter(self.behind.iter().copied().take(PASS_WATCHERS_MAX)) {
            let watcher = self.watchers.get_mut(&id)?;
            mutant!(WatchSkipsCompacted, watcher.cursor = watcher.cursor.max(compact_revision));
            let (watched, from, was_live) =
                (watcher.watched.clone(), watcher.cursor, watcher.was_live);
            watcher.hold = match from < compact_revision {
                true => watcher.hold.take().and_then(|it| it.find(from)).map(|(.., hold)| hold),
                false => Some(Arc::clone(hold)),
            };
            if watcher.hold.is_none() {
                self.cancel(Response { compact_revision, ..Response::new(id, Revision(0)) });
                continue;
            }
            let number = *numbers.entry((watched.clone(), from, was_live)).or_insert_with(|| {
                collectors.push(Collector { watched, was_live, from, ..Collector::default() });
                collectors.len() - 1
            });
            collectors[number].watchers.push((turn, id));
        }
        let lowest = collectors.iter().min_by_key(|it| it.from)?;
        let next = RevKey::first_of(lowest.from);
        let hold = self.watchers[&lowest.watchers.first()?.1].hold.clone()?;
        let (matcher, reader) = (matcher(&collectors), Reader::new(ranges(&collectors)));
        Some(Pass { collectors, matcher, reader, next, until: view.revision(), hold })
    }

    /// Reads from `view`, or else from a retained view. Returns false if no view has the slice.
    fn read_slice(
        &mut self,
        pass: &mut Pass,
        view: &Arc<View>,
        pin: &Arc<Pin>,
    ) -> Result<bool, ReadError> {
        let (current, mut view, mut pin) = (view.revision(), Arc::clone(view), Arc::clone(pin));
        if pass.next.main > current {
            return Ok(true);
        } else if pass.next.main < view.compact_revision() {
            let Some(retained) = pass.hold.find(pass.next.main) else { return Ok(false) };
            (view, pin, pass.hold) = retained;
        }
        let (view, pin) = (&*view, &pin);
        let (shared, collectors, mut found) =
            (Arc::clone(&self.shared), &mut pass.collectors, Vec::new());
        let (hub, memory) = (shared.hub(), shared.hub().memory());
        let mut held_bytes: usize = collectors.iter().map(|it| it.held_bytes).sum();
        pass.next = pass.reader.read(view, pass.next, |change: &Change| {
            pass.matcher.find(&change.key, &mut |number| found.push(number));
            let (revision, matches, held_before) = (change.at.main, found.len(), held_bytes);
            let mut built = [None, None];
            for number in found.drain(..) {
                let collector = &mut collectors[number];
                if revision < collector.from {
                    continue;
                }
                if collector.newest.as_ref().is_some_and(|(newest, _)| *newest < revision) {
                    collector.close_revision(self, current);
                }
                let (_, events) = collector.newest.get_or_insert((revision, Events::default()));
                let Watched { filter, prev_kv, .. } = collector.watched;
                let event = &mut built[usize::from(prev_kv)];
                if !filter.lets_through(change.tombstone) {
                    continue;
                } else if event.is_none() {
                    let pin = (held_bytes > HELD_BYTES_MAX || memory.is_scarce()).then_some(pin);
                    if let Event::Here(bytes) = event.insert(hub.event(view, change, prev_kv, pin)?)
                    {
                        collector.held_bytes += bytes.len() + EVENT_OVERHEAD_BYTES;
                        held_bytes += bytes.len() + EVENT_OVERHEAD_BYTES;
                    }
                }
                event.iter().for_each(|event| events.push(event.borrowed()));
            }
            Ok(matches * size_of::<Event>() + held_bytes - held_before)
        })?;
        Ok(true)
    }

    /// Leaves watchers to a later pass: those just served if others wait, and those beyond memory.
    fn narrow_pass(&mut self, mut pass: Pass, current: Revision) -> Option<Pass> {
        let (before, collectors) = (pass.collectors.len(), &mut pass.collectors);
        let served = collectors.iter().filter(|it| it.is_served).map(|it| it.watchers.len());
        let others_wait = served.sum::<usize>() < self.behind.len();
        for mut served in collectors.extract_if(.., |it| take(&mut it.is_served) && others_wait) {
            // Other watchers read their incomplete response again, to get etcd's batches.
            if served.was_live {
                served.finish(self, pass.next.main, current);
            }
            served.watchers.iter().for_each(|(_, id)| self.fall_behind(*id));
        }
        let memory = self.shared.hub().memory();
        if collectors.iter_mut().map(|it| it.charge(memory)).sum::<usize>() > LISTS_BYTES_MAX {
            collectors.truncate(collectors.len().div_ceil(2));
        }
        if collectors.len() < before {
            (pass.matcher, pass.reader.ranges) = (matcher(collectors), ranges(collectors));
            pass.next = pass.next.max(RevKey::first_of(collectors.iter().map(|it| it.from).min()?));
        }
        let mut watchers = collectors.iter().flat_map(|it| &it.watchers);
        watchers.any(|place| self.behind.contains(place)).then_some(pass)
    }

    /// Ends the last responses. A watcher stays subscribed only if no history is left.
    fn end_pass(&mut self, pass: Pass, current: Revision) {
        for mut collector in pass.collectors {
            collector.finish(self, pass.next.main, current);
            for (turn, id) in collector.watchers {
                if pass.next.main > current
                    && let Some(watcher) = self.watchers.get_mut(&id)
                    && watcher.subscription.is_some()
                {
                    watcher.hold = None;
                    self.behind.remove(&(turn, id));
                } else {
                    self.fall_behind(id);
                }
            }
        }
    }
}
