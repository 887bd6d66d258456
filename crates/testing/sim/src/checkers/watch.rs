//! Checks that each watcher receives exactly the changes that it asked for, once and in order.
//!
//! ```text
//!  truth:      2  3  4  5  6  7 ...        what matches, from the start on
//!  responses:  created  [3 4]  [6]  progress 6 ...   must be its next part, each time
//! ```
//!
//! *Invariants that are checked.*
//! 1. The first response creates the watcher, and nothing follows a cancellation.
//! 2. The events equal those of the log from the start revision on, without a gap, including their
//!    type, row and previous row.
//! 3. The events of one revision arrive in one response, or in consecutive fragments.
//! 4. A progress notification for a revision follows all events up to that revision. Unless it
//!    answers a request, it goes only to a watcher that asked for notifications.
//! 5. Only its client or an earlier compaction cancels a watcher. That compaction is above the next
//!    event's revision. A client's cancellation is confirmed.
//! 6. A resumed stream begins where the previous one ended: no event is skipped, and no completely
//!    sent revision is sent again.
//!
//! A compaction that was applied before a response has removed two things, as `docs/guarantees.md`
//! states: the previous rows of events at or below its revision, and the puts at its revision that
//! their own transaction overwrote.

use std::collections::BTreeMap;

use base::{Moment, Revision};
use proto::etcdserverpb::WatchResponse;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;

use super::Violation;
use super::model::{Change, Truth, is_inside, short};
use crate::history::{ClientId, History, Stream};

const CHECKER: &str = "watch";

/// The watch ID of responses that concern the whole stream.
const NO_WATCH: i64 = -1;

/// Replays the history's log, and checks the watch streams against it.
///
/// # Errors
/// A watcher received wrong responses, or the log's outcomes are wrong.
pub fn check(history: &History) -> Result<(), Violation> {
    check_with(history, &Truth::of(&history.log)?)
}

/// Checks the watch streams against an already replayed log.
///
/// # Errors
/// A watcher received wrong responses.
pub fn check_with(history: &History, truth: &Truth) -> Result<(), Violation> {
    let mut ends: BTreeMap<ClientId, Option<End<'_>>> = BTreeMap::new();
    for (at, stream) in history.streams.iter().enumerate() {
        let complain = |what: String| {
            let (client, member, create) = (stream.client.0, stream.member, short(&stream.create));
            let what =
                format!("stream {at} of client {client} at member {member}, {create}: {what}");
            Violation::new(CHECKER, what)
        };
        if stream.resumes {
            let before = ends.get(&stream.client);
            let before = before.ok_or_else(|| complain("resumes nothing".into()))?;
            if let Some(before) = before {
                before.fits(stream).map_err(complain)?;
            }
        }
        let mut watcher = Watcher::new(stream, truth);
        for (number, (when, response)) in stream.responses.iter().enumerate() {
            watcher.now = *when;
            watcher.take(response).map_err(|what| {
                complain(format!("response {number} at {when:?}: {what}: {}", short(response)))
            })?;
        }
        ends.insert(stream.client, watcher.finish().map_err(complain)?);
    }
    Ok(())
}

/// The position at which a stream ended.
struct End<'a> {
    /// The events that would have come next.
    expected: Expected<'a>,
    /// The revision up to which all events were sent.
    sent_to: Revision,
}

impl End<'_> {
    fn fits(&self, next: &Stream) -> Result<(), String> {
        let start = Revision(next.create.start_revision);
        if start <= self.sent_to {
            return Err(format!(
                "resumes at {start}, but had received everything up to {}",
                self.sent_to
            ));
        }
        match self.expected.clone().peek() {
            Some(missing) if missing.revision < start => {
                let missing = missing.revision;
                Err(format!("resumes at {start}, but never received revision {missing}"))
            }
            _ => Ok(()),
        }
    }
}

/// An event that the watcher must receive.
#[derive(Clone, Copy)]
struct Due<'a> {
    revision: Revision,
    /// All changes of the event's revision; `at` is the event's index among them.
    changes: &'a [Change],
    at: usize,
}

impl<'a> Due<'a> {
    fn change(&self) -> &'a Change {
        &self.changes[self.at]
    }

    /// The key's row before this revision; `None` if the key was just created.
    fn previous(&self) -> Option<&'a proto::mvccpb::KeyValue> {
        let change = self.change();
        if !change.is_delete && change.kv.create_revision == change.kv.mod_revision {
            return None;
        }
        let first = self.changes.iter().find(|other| other.kv.key == change.kv.key);
        first.and_then(|first| first.before.as_ref())
    }

    /// Whether the same transaction has written the key again.
    fn is_overwritten(&self) -> bool {
        let mut later = self.changes[self.at + 1..].iter();
        later.any(|other| other.kv.key == self.change().kv.key)
    }
}

/// The events that a watcher must receive, one after another.
#[derive(Clone)]
struct Expected<'a> {
    stream: &'a Stream,
    truth: &'a Truth,
    revision: Revision,
    at: usize,
}

impl<'a> Expected<'a> {
    fn matches(&self, change: &Change) -> bool {
        let create = &self.stream.create;
        let left_out = if change.is_delete { FilterType::Nodelete } else { FilterType::Noput };
        let from: &[u8] = if create.key.is_empty() { &[0] } else { &create.key };
        !create.filters.contains(&(left_out as i32))
            && is_inside(&change.kv.key, from, &create.range_end)
    }

    /// Returns the next expected event without consuming it.
    fn peek(&mut self) -> Option<Due<'a>> {
        while self.revision <= self.truth.revision() {
            let changes = self.truth.changes(self.revision);
            while let Some(change) = changes.get(self.at) {
                if self.matches(change) {
                    return Some(Due { revision: self.revision, changes, at: self.at });
                }
                self.at += 1;
            }
            (self.revision, self.at) = (self.revision.next(), 0);
        }
        None
    }
}

struct Watcher<'a> {
    stream: &'a Stream,
    truth: &'a Truth,
    id: i64,
    /// When the current response arrived.
    now: Moment,
    /// The expected events; `None` until the watcher is created.
    expected: Option<Expected<'a>>,
    /// The revision of the last event.
    last: Revision,
    /// The revision up to which events or progress notifications have covered everything.
    sent_to: Revision,
    /// Whether the previous response was a fragment, so that more must follow.
    in_fragment: bool,
    is_canceled: bool,
}

impl<'a> Watcher<'a> {
    fn new(stream: &'a Stream, truth: &'a Truth) -> Self {
        Self {
            stream,
            truth,
            id: NO_WATCH,
            now: Moment::default(),
            expected: None,
            last: Revision::default(),
            sent_to: Revision::default(),
            in_fragment: false,
            is_canceled: false,
        }
    }

    fn take(&mut self, response: &'a WatchResponse) -> Result<(), String> {
        if self.is_canceled {
            return Err("after the watcher was canceled".into());
        }
        let header = response.header.map(|header| Revision(header.revision));
        let header = header.ok_or("no header")?;
        let newest = self.truth.revision();
        if header > newest {
            return Err(format!("from the future, for the newest revision is {newest}"));
        }
        if self.expected.is_none() {
            return self.create(response, header);
        }
        if response.created {
            return Err("created twice".into());
        }
        let is_progress = response.events.is_empty() && !response.canceled;
        if response.watch_id != self.id && !(is_progress && response.watch_id == NO_WATCH) {
            return Err(format!("for another watcher than {}", self.id));
        }
        if self.in_fragment && response.events.is_empty() {
            return Err("a fragment is missing".into());
        }
        if response.canceled {
            self.cancel(response, header)
        } else if is_progress {
            self.progress(response, header)
        } else {
            self.events(response, header)
        }
    }

    fn create(&mut self, response: &WatchResponse, header: Revision) -> Result<(), String> {
        let create = &self.stream.create;
        if !response.created || !response.events.is_empty() || response.fragment {
            return Err("the first response does not create the watcher".into());
        }
        let from: &[u8] = if create.key.is_empty() { &[0] } else { &create.key };
        let has_end = !create.range_end.is_empty() && create.range_end[..] != [0];
        let must_fail = create.start_revision < 0 || (has_end && from >= &create.range_end[..]);
        if response.canceled != must_fail {
            return Err(format!("wrong outcome of the creation; must be refused: {must_fail}"));
        }
        if response.canceled {
            if response.watch_id != NO_WATCH || response.cancel_reason.is_empty() {
                return Err("a refusal needs the watch ID -1 and a reason".into());
            }
            self.is_canceled = true;
            return Ok(());
        }
        if create.watch_id != 0 && create.watch_id != response.watch_id {
            return Err("another watch id than was asked for".into());
        }
        if response.compact_revision != 0 || !response.cancel_reason.is_empty() {
            return Err("created, with a reason to cancel".into());
        }
        self.id = response.watch_id;
        let start = Revision(create.start_revision);
        let start = if start == Revision(0) { header.next() } else { start };
        self.begin(start);
        Ok(())
    }

    fn begin(&mut self, start: Revision) {
        // Events before the start are not sent.
        self.sent_to = Revision(start.get() - 1);
        let (stream, truth) = (self.stream, self.truth);
        self.expected = Some(Expected { stream, truth, revision: start, at: 0 });
    }

    fn expected(&mut self) -> &mut Expected<'a> {
        self.expected.as_mut().expect("set when the watcher was created")
    }

    fn due(&mut self) -> Option<Due<'a>> {
        self.expected().peek()
    }

    /// Returns the revision of the first undelivered event at or below `revision`, if any.
    fn missing(&mut self, revision: Revision) -> Option<Revision> {
        loop {
            let due = self.due().filter(|due| due.revision <= revision)?;
            if !self.is_excused(due) {
                return Some(due.revision);
            }
            self.expected().at += 1;
        }
    }

    /// Whether compaction may have removed the event, because its transaction overwrote the key.
    fn is_excused(&self, due: Due<'_>) -> bool {
        due.is_overwritten() && self.truth.compactions(self.now).any(|at| at == due.revision)
    }

    fn events(&mut self, response: &'a WatchResponse, header: Revision) -> Result<(), String> {
        if response.compact_revision != 0 || !response.cancel_reason.is_empty() {
            return Err("events, with a reason to cancel".into());
        }
        if response.fragment && !self.stream.create.fragment {
            return Err("a fragment, although fragments were not requested".into());
        }
        for (number, event) in response.events.iter().enumerate() {
            let due = loop {
                let due = self.due().ok_or_else(|| format!("event {number} is one too many"))?;
                let is_due = event.kv.as_ref() == Some(&due.change().kv);
                if is_due || !self.is_excused(due) {
                    break due;
                }
                self.expected().at += 1;
            };
            self.compare(event, due).map_err(|what| format!("event {number}: {what}"))?;
            self.expected().at += 1;
            self.last = due.revision;
        }
        if header < self.last {
            return Err("its header is older than its events".into());
        }
        self.in_fragment = response.fragment;
        if response.fragment {
            return Ok(());
        }
        if let Some(missing) = self.missing(self.last) {
            return Err(format!("only a part of revision {missing}"));
        }
        self.sent_to = self.sent_to.max(self.last);
        Ok(())
    }

    fn compare(&self, event: &Event, due: Due<'_>) -> Result<(), String> {
        let change = due.change();
        if is_delete(event) != change.is_delete || event.kv.as_ref() != Some(&change.kv) {
            let kind = if change.is_delete { "delete" } else { "put" };
            return Err(format!("must be a {kind} of {}", short(&change.kv)));
        }
        let wanted = due.previous().filter(|_| self.stream.create.prev_kv);
        if event.prev_kv.as_ref() == wanted {
            return Ok(());
        }
        // A compaction at or after the event's revision may have removed the previous row.
        let may_be_gone = self.truth.compactions(self.now).any(|at| at >= due.revision);
        if event.prev_kv.is_none() && may_be_gone {
            return Ok(());
        }
        Err(format!("the previous row must be {}", short(&wanted)))
    }

    fn progress(&mut self, response: &WatchResponse, header: Revision) -> Result<(), String> {
        if response.fragment || response.compact_revision != 0 || !response.cancel_reason.is_empty()
        {
            return Err("neither events, nor progress, nor canceled".into());
        }
        if response.watch_id != NO_WATCH && !self.stream.create.progress_notify {
            return Err("a progress notification, although none was requested".into());
        }
        if let Some(missing) = self.missing(header) {
            return Err(format!("progress was reported before revision {missing}"));
        }
        // The answer to an older request may arrive before the watcher begins. The client resumes
        // at the next revision, which must not be before the start.
        let is_older = self.stream.follows_request && response.watch_id == NO_WATCH;
        let lowest = Revision(self.stream.create.start_revision - i64::from(is_older));
        if header < lowest {
            return Err("progress of a watcher that has not begun".into());
        }
        self.sent_to = self.sent_to.max(header);
        Ok(())
    }

    fn cancel(&mut self, response: &WatchResponse, header: Revision) -> Result<(), String> {
        self.is_canceled = true;
        if !response.events.is_empty() || response.fragment {
            return Err("canceled with events".into());
        }
        let at = Revision(response.compact_revision);
        let is_asked = self.stream.cancel_sent.is_some_and(|sent| sent <= self.now);
        if at == Revision(0) && is_asked && response.cancel_reason.is_empty() {
            return Ok(());
        }
        if at == Revision(0) {
            return Err(format!("canceled without a compaction: {:?}", response.cancel_reason));
        }
        if !response.cancel_reason.is_empty() || header != Revision(0) {
            return Err("canceled by a compaction, with a reason or a revision".into());
        }
        if !self.truth.compactions(self.now).any(|done| done == at) {
            return Err(format!("there was no compaction at {at}"));
        }
        let next = self.sent_to.next();
        if next >= at {
            return Err(format!("revision {next} comes next, which is not compacted"));
        }
        Ok(())
    }

    /// Checks that no required response is missing. Returns where the stream ended, if known.
    fn finish(mut self) -> Result<Option<End<'a>>, String> {
        let is_created = self.expected.is_some();
        if let Some(to) = self.stream.complete_to {
            if !is_created {
                return Err("never created, although there were no faults".into());
            }
            if self.is_canceled {
                return Err("canceled, although there were no faults".into());
            }
            if self.stream.cancel_sent.is_some() {
                return Err("the cancellation was never confirmed".into());
            }
            if self.in_fragment {
                return Err("a fragment is missing at the end".into());
            }
            if let Some(missing) = self.missing(to) {
                return Err(format!("revision {missing} never came"));
            }
        }
        let start = Revision(self.stream.create.start_revision);
        if !is_created && start > Revision(0) {
            // Nothing was sent; the next stream begins at the same revision.
            self.begin(start);
        }
        let sent_to = self.sent_to;
        Ok(self.expected.map(|expected| End { expected, sent_to }))
    }
}

fn is_delete(event: &Event) -> bool {
    event.r#type == EventType::Delete as i32
}

#[cfg(test)]
mod against_session;
#[cfg(test)]
mod tests;
