//! Catches up lagging watchers. A *pass* reads the history once, in slices, for the watchers that
//! have waited longest.
//!
//! *Invariants.* A pass moves no cursor, so it can be dropped at any time. Events are grouped into
//! responses as in etcd. Only a watcher that was once up to date gets smaller responses.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use base::mutant::{Mutant, is_on};
use base::{Revision, WatchId};
use store::watch::{EVENT_OVERHEAD_BYTES, Event, EventMemory, Events, Matcher, Pin, Watched};
use store::{Change, ReadError, RevKey, View};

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

/// Responses from history, each with the revisions that it covers.
pub(super) type Read = VecDeque<(Response, Range<Revision>)>;

pub(super) struct Pass {
    collectors: Vec<Collector>,
    matcher: Matcher<usize>,
    reader: Reader,
    next: RevKey,
    /// The pass ends after this revision, so that other watchers get their turn.
    until: Revision,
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
    /// The number of revisions in `events`, including those whose events were filtered out.
    revisions: usize,
    /// The last revision that changed watched keys. It may be incomplete.
    newest: Option<(Revision, Events)>,
    /// The memory of the events that were encoded for this response.
    held_bytes: usize,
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
        self.events.append(events);
    }

    fn end_response(&mut self, stream: &mut WatchStream, end: Revision, current: Revision) {
        let events = std::mem::take(&mut self.events).share(stream.shared.hub().memory());
        self.watchers.retain(|place| stream.behind.contains(place));
        for (_, id) in &self.watchers {
            let response = Response::with_events(*id, current, Arc::clone(&events));
            stream.read.push_back((response, self.from..end));
        }
        (self.from, self.revisions, self.held_bytes) = (end, 0, 0);
    }

    fn charge(&mut self, memory: &Arc<EventMemory>) -> usize {
        self.events.charge(memory) + self.newest.as_mut().map_or(0, |(_, it)| it.charge(memory))
    }
}

fn matcher(collectors: &[Collector]) -> Matcher<usize> {
    Matcher::new(collectors.iter().map(|it| &it.watched).zip(0..))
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
        for _ in 0..slices_max {
            if !self.read.is_empty() || !self.is_behind() {
                break;
            }
            let (view, pin) = self.shared.view_with_pin();
            let Some(mut pass) = self.pass.take().or_else(|| self.begin_pass(&view)) else { break };
            let is_compacted = pass.next.main < view.compact_revision();
            if !is_compacted && pass.next.main <= view.revision() {
                self.read_slice(&mut pass, &view, &pin)?;
            }
            let mut watchers = pass.collectors.iter().flat_map(|it| &it.watchers);
            if is_compacted || pass.next.main > pass.until && pass.next.sub == 0 {
                self.end_pass(pass, view.revision());
            } else if watchers.any(|place| self.behind.contains(place)) {
                self.pass = Some(pass);
            }
        }
        Ok(())
    }

    /// Chooses the watchers of the next pass, and cancels those whose cursor is compacted.
    fn begin_pass(&mut self, view: &View) -> Option<Pass> {
        let (compact_revision, mut collectors) = (view.compact_revision(), Vec::new());
        let mut numbers = BTreeMap::new();
        for (turn, id) in Vec::from_iter(self.behind.iter().copied().take(PASS_WATCHERS_MAX)) {
            let watcher = self.watchers.get_mut(&id)?;
            if is_on(Mutant::WatchSkipsCompacted) {
                watcher.cursor = watcher.cursor.max(compact_revision);
            }
            let (watched, from, was_live) =
                (watcher.watched.clone(), watcher.cursor, watcher.was_live);
            if from < compact_revision {
                self.cancel(Response { compact_revision, ..Response::new(id, Revision(0)) });
                continue;
            }
            let number = *numbers.entry((watched.clone(), from, was_live)).or_insert_with(|| {
                collectors.push(Collector { watched, was_live, from, ..Collector::default() });
                collectors.len() - 1
            });
            collectors[number].watchers.push((turn, id));
        }
        let next = RevKey::first_of(collectors.iter().map(|it| it.from).min()?);
        let (matcher, reader) =
            (matcher(&collectors), Reader::new(numbers.into_keys().map(|it| it.0)));
        Some(Pass { collectors, matcher, reader, next, until: view.revision() })
    }

    fn read_slice(
        &mut self,
        pass: &mut Pass,
        view: &View,
        pin: &Arc<Pin>,
    ) -> Result<(), ReadError> {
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
                    collector.close_revision(self, view.revision());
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
        if collectors.iter_mut().map(|it| it.charge(memory)).sum::<usize>() > LISTS_BYTES_MAX {
            collectors.truncate(collectors.len().div_ceil(2));
            pass.matcher = matcher(collectors);
        }
        Ok(())
    }

    /// Ends the last responses. Each watcher then subscribes, or waits for another pass.
    fn end_pass(&mut self, pass: Pass, current: Revision) {
        for mut collector in pass.collectors {
            // A compaction may have ended the pass within a revision.
            collector.newest.take_if(|(revision, _)| *revision == pass.next.main);
            collector.close_revision(self, current);
            collector.end_response(self, collector.from.max(pass.next.main), current);
            for (_, id) in collector.watchers {
                self.subscribe(id, collector.from, current);
            }
        }
    }
}
