//! Hands the responses of a stream to its connection, one at a time.
//!
//! The order is: the rest of a fragmented response, replies to requests, events from history,
//! progress that is due, and live events.

use std::task::{Poll, Waker};

use base::mutant;
use base::mutant::{Mutant, is_on};
use base::{Revision, WatchId};
use store::watch::{Batch, Lagging, Watched};

use super::history::Span;
use super::response::Fragments;
use super::{Response, STEPS_MAX, WatchStream};

/// Whether a client may read the keys of a watcher, by permissions that are current.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The events are sent.
    Granted,
    /// The events are dropped. The cursor stays before them, so no progress passes over them.
    Denied,
    /// The events wait until the caller has found out.
    Unknown,
}

impl WatchStream {
    /// Returns the next response. `permitted` is asked about its events after they have happened.
    ///
    /// `Ready(None)` asks for another call, after other work or a check of permissions. After
    /// `Pending`, either `waker` is woken or [`WatchStream::read_history`] must be called.
    pub fn next_response(
        &mut self,
        waker: &Waker,
        mut permitted: impl FnMut(&Watched) -> Access,
    ) -> Poll<Option<Response>> {
        for _ in 0..STEPS_MAX {
            let response = if let Some(fragments) = self.fragments.take() {
                let (fragment, rest) = fragments.split(&self.limits, self.shared.hub().memory());
                self.fragments = rest;
                Some(fragment)
            } else if !self.replies.is_empty() {
                self.replies.pop_front()
            } else if self.read.is_empty() && self.is_progress_due() {
                self.report_progress()
            } else if let Some(id) = self.next_with_events() {
                match self.watchers.get(&id).map_or(Access::Denied, |it| permitted(&it.watched)) {
                    Access::Unknown => break,
                    Access::Granted => self.take_events(Access::Granted),
                    Access::Denied => {
                        self.take_events(Access::Denied).or_else(|| self.report_denied(id))
                    }
                }
            } else if let Some(Lagging { watch, subscription, from }) = self.live.lagging.pop() {
                let hold = self.live.hold.clone();
                if let Some(watcher) = self.subscriber(watch, subscription) {
                    watcher.hold = hold;
                    watcher.cursor = watcher.cursor.max(from);
                    (watcher.was_live, watcher.subscription) = (true, None);
                    self.fall_behind(watch);
                }
                None
            } else if self.refill(waker) {
                None
            } else {
                return Poll::Pending;
            };
            if let Some(response) = response {
                self.progress.not_before = self.progress.not_before.max(response.revision);
                return Poll::Ready(Some(response));
            }
        }
        Poll::Ready(None)
    }

    /// Takes all responses that need no further history, for a client that may read every key.
    pub fn take_responses(&mut self, waker: &Waker) -> Vec<Response> {
        let mut responses = Vec::new();
        while let Poll::Ready(next) = self.next_response(waker, |_| Access::Granted) {
            responses.extend(next);
        }
        responses
    }

    /// Drops the events beyond the cursors. Their watchers will read them from history.
    pub fn drop_cache(&mut self) {
        let queued = self.queue.take();
        self.live.batches.extend(queued.batches);
        while self.next_with_events().is_some() {
            self.take_events(Access::Denied);
        }
        self.live.lagging = [std::mem::take(&mut self.live).lagging, queued.lagging].concat();
        self.pass = None;
    }

    /// Stops keeping the history that is already compacted, because the client does not read.
    pub fn release_history(&mut self) {
        let newest = self.shared.hub().hold();
        self.queue.replace_hold(&newest);
        let held = self.watchers.values_mut().filter_map(|watcher| watcher.hold.as_mut());
        for hold in held.chain(&mut self.live.hold).chain(self.pass.as_mut().map(|it| &mut it.hold))
        {
            hold.clone_from(&newest);
        }
    }

    /// Whether the hub has queued all events up to `revision`. If not, it will wake the waker of
    /// the last [`WatchStream::next_response`] that was pending.
    pub fn is_published(&self, revision: Revision) -> bool {
        let published = self.shared.hub().published();
        if published < revision {
            self.shared.hub().wake_after(published, &self.queue);
        }
        published >= revision
    }

    /// Takes what the hub has queued. Returns whether there is anything to do.
    fn refill(&mut self, waker: &Waker) -> bool {
        (self.settled, self.live) = self.shared.hub().settle(&self.queue, waker);
        self.live.lagging.reverse();
        let is_idle = self.live.batches.is_empty() && self.live.lagging.is_empty();
        !is_idle || self.wants_progress() && self.is_published(self.progress.not_before)
    }

    fn next_with_events(&self) -> Option<WatchId> {
        let read = self.read.front().map(|(response, _)| response.watch);
        read.or(self.live.batches.front().map(|batch| batch.watch))
    }

    /// Removes the oldest events from the cache, and moves their cursor if access is granted.
    fn take_events(&mut self, access: Access) -> Option<Response> {
        mutant!(
            CancelledWatcherUnchecked if let Some(batch) =
                self.live.batches.pop_front_if(|it| !self.watchers.contains_key(&it.watch)),
            return Some(Response::with_events(batch.watch, batch.revision, batch.events))
        );
        let (response, Span { revisions, last_event }) = self.read.pop_front().or_else(|| {
            let Batch { watch, subscription, revision, events } = self.live.batches.pop_front()?;
            let is_lost = is_on(Mutant::WatchDropsAtCompaction)
                && revision <= self.shared.view().compact_revision();
            // The last slice of a pass overlaps with the subscription.
            let is_new = |cursor| cursor <= revision && !is_lost || is_on(Mutant::WatchBeforeStart);
            let watcher = self.subscriber(watch, subscription).filter(|it| is_new(it.cursor))?;
            // The revisions since the watcher's last batch had no events for it.
            (watcher.cursor, watcher.was_live) = (revision, true);
            let span = Span { revisions: revision..revision.next(), last_event: revision };
            Some((Response::with_events(watch, revision, events), span))
        })?;
        // Cached events are valid only if they continue at the cursor.
        let watcher =
            self.watchers.get_mut(&response.watch).filter(|it| it.cursor == revisions.start)?;
        if response.events.is_empty() {
            watcher.cursor = revisions.end;
            return None;
        }
        if access != Access::Granted {
            self.fall_behind(response.watch);
            return None;
        }
        watcher.cursor = revisions.end;
        watcher.resume = self.progress.resume_at(last_event.next());
        watcher.was_busy = true;
        if watcher.fragment
            && response.encoded_len(self.limits.header) >= self.limits.fragment_bytes
        {
            self.fragments = Some(Fragments::of(response));
            return None;
        }
        Some(response)
    }
}
