//! Reports progress. Requests, timers and stops only record that a notification is wanted.
//!
//! *Invariants.* A notification for revision `r` follows all events up to `r`, and no response with
//! a later revision. `r` is at least the revision at which the notification was wanted, or the one
//! before the first event that the client may not read.

use std::collections::BTreeMap;

use base::mutant;
use base::{Revision, WatchId};

use super::{NO_WATCH, Response, WatchStream, Watcher};

/// The condition for notifying a watcher that has all its events. A later variant takes precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Notify {
    /// No notification: the caller only waits until the events so far have been sent.
    Never,
    /// The client does not know the revision yet.
    IfNews,
    /// The watcher has had no event since the last check of this condition.
    IfIdle,
    /// The client would otherwise resume at a compacted revision.
    IfCompacted,
    /// There is no condition.
    Always,
}

/// The notifications that a stream owes.
#[derive(Default)]
pub(super) struct Progress {
    /// The number of unanswered progress requests.
    pub(super) requests: usize,
    pub(super) wanted: BTreeMap<WatchId, Notify>,
    /// The lowest revision that may be reported.
    pub(super) not_before: Revision,
    /// The result of the last answer to a request, which addresses all watchers.
    last_answer: ResumePoint,
}

/// The revision from which the Go client would resume a watcher. Each response replaces it: with
/// the revision after its last event, or after its header's revision if it has no event.
#[derive(Clone, Copy, Default)]
pub(super) struct ResumePoint {
    revision: Revision,
    /// The number of progress requests that had been answered by then.
    answers: u64,
}

impl Progress {
    pub(super) fn want(&mut self, ids: impl Iterator<Item = WatchId>, when: Notify, at: Revision) {
        self.not_before = at;
        for id in ids {
            self.wanted.entry(id).and_modify(|it| *it = when.max(*it)).or_insert(when);
        }
    }

    /// The resume point that a response for one watcher sets now.
    pub(super) fn resume_at(&self, revision: Revision) -> ResumePoint {
        ResumePoint { revision, answers: self.last_answer.answers }
    }

    /// The revision from which the client would resume a watcher, by the last response that it got.
    fn resumes_at(&self, watcher: &Watcher) -> Revision {
        let is_answered_since = watcher.resume.answers < self.last_answer.answers;
        if is_answered_since { self.last_answer.revision } else { watcher.resume.revision }
    }

    /// Whether the client would resume a watcher at `revision` or earlier.
    pub(super) fn is_news(&self, watcher: &Watcher, revision: Revision) -> bool {
        self.resumes_at(watcher) <= revision
    }
}

impl WatchStream {
    /// As in etcd, a request is ignored while a watcher reads history or has not started.
    pub(super) fn request_progress(&mut self) {
        let revision = self.shared.revision();
        self.early.new_requests += 1;
        self.progress.requests += usize::from(self.are_all_fed() && self.all_start_by(revision));
        self.progress.not_before = revision;
    }

    fn are_all_fed(&self) -> bool {
        mutant!(WatchProgressEarly, return true);
        !self.is_behind()
    }

    fn all_start_by(&self, revision: Revision) -> bool {
        !self.watchers.is_empty() && self.starts.last().is_none_or(|(start, _)| *start <= revision)
    }

    /// Asks for a notification of the watchers with `progress_notify`.
    pub fn notify(&mut self, when: Notify) {
        self.progress.want(self.notified.iter().copied(), when, self.shared.revision());
    }

    /// Asks for a notification of all watchers, for a client that is about to resume them.
    pub fn notify_all(&mut self, when: Notify) {
        self.progress.want(self.watchers.keys().copied(), when, self.shared.revision());
    }

    /// Whether a notification is owed, other than an answer that waits for history to be read.
    pub fn wants_progress(&self) -> bool {
        self.progress.requests > 0 && self.are_all_fed() || !self.progress.wanted.is_empty()
    }

    /// Whether progress is wanted, and the subscribed watchers stand exactly at `settled`.
    pub(super) fn is_progress_due(&self) -> bool {
        let is_sent = self.live.lagging.is_empty()
            && self.live.batches.front().is_none_or(|batch| batch.revision > self.settled);
        mutant!(WatchProgressSkipsQueue, let is_sent = true);
        self.wants_progress() && self.settled >= self.progress.not_before && is_sent
    }

    /// Notifies a watcher of the revision before its denied events, if it must get a notification.
    pub(super) fn report_denied(&mut self, id: WatchId) -> Option<Response> {
        let watcher = self.watchers.get_mut(&id).filter(|it| it.subscription.is_none())?;
        let last = Revision(watcher.cursor.0 - 1);
        let is_wanted = self.progress.wanted.get(&id) == Some(&Notify::Always);
        (is_wanted && self.progress.is_news(watcher, last)).then(|| {
            watcher.resume = self.progress.resume_at(watcher.cursor);
            Response::new(id, last)
        })
    }

    /// Decides on one wanted notification. None covers a watcher that reads history.
    pub(super) fn report_progress(&mut self) -> Option<Response> {
        let settled = self.settled;
        if self.progress.requests > 0 && self.are_all_fed() {
            self.progress.requests -= 1;
            // A watcher that was created after the request must not resume before its start.
            if !self.all_start_by(settled.next()) {
                return None;
            }
            let answers = self.progress.last_answer.answers + 1;
            self.progress.last_answer = ResumePoint { revision: settled.next(), answers };
            return Some(Response::new(NO_WATCH, settled));
        }
        let (id, when) = self.progress.wanted.pop_first()?;
        let watcher = self.watchers.get_mut(&id)?;
        let is_wanted = match when {
            Notify::IfNews => self.progress.is_news(watcher, settled),
            Notify::IfIdle => !std::mem::take(&mut watcher.was_busy),
            Notify::IfCompacted => {
                let compacted = self.shared.view().compact_revision();
                self.progress.resumes_at(watcher) < compacted
            }
            Notify::Never => false,
            Notify::Always => true,
        };
        let is_fed = watcher.subscription.is_some();
        mutant!(WatchProgressEarly, let is_fed = true);
        (is_wanted && is_fed && watcher.start <= settled).then(|| {
            watcher.resume = self.progress.resume_at(settled.next());
            Response::new(id, settled)
        })
    }
}
