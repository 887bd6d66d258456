//! Early progress notifications: while a client polls for progress, each request stays in force for
//! 100 ms. Meanwhile, the stream's watchers with `progress_notify` are told of new revisions
//! (decision 082).
//!
//! ```text
//!  request ─► reserve a turn ─► the turn begins ─► a new revision ─► notify ─┐
//!                   ▲────────────────────────────────────────────────────────┘
//! ```
//!
//! *Invariants.* A stream notifies, or asks the hub to wake it, only during a turn that it has
//! reserved with the pacer. The member's cost is therefore independent of the number of watchers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::Moment;

use super::{Notify, WatchStream};

/// How long a progress request stays in force. kube-apiserver waits this long between two requests.
const REQUEST_LIFETIME: Duration = Duration::from_millis(100);

/// A client polls once it has sent this many requests, each within the gap after the previous one.
const POLLING_REQUESTS: u64 = 3;
const POLLING_GAP: Duration = Duration::from_secs(1);

/// The rate of early notifications over all streams of a member.
const NOTIFICATIONS_PER_SECOND_MAX: u32 = 1_000;

/// Shares a member's early progress notifications among its streams, first come, first served.
#[derive(Debug, Default)]
pub struct ProgressPacer {
    /// When the turn that was reserved last begins, in nanoseconds.
    last_turn: AtomicU64,
}

impl ProgressPacer {
    /// Reserves the next turn, unless there is nobody to notify or the turn would come too late.
    fn reserve(&self, watchers: usize, now: Moment, ends: Moment) -> Option<Turn> {
        let cost = Duration::from_secs(watchers as u64) / NOTIFICATIONS_PER_SECOND_MAX;
        let begins = |last| Moment::from_nanos(last).max(now) + cost;
        let advance = |last| (watchers > 0 && begins(last) < ends).then(|| begins(last).as_nanos());
        let last = self.last_turn.try_update(Ordering::Relaxed, Ordering::Relaxed, advance).ok()?;
        Some(Turn { watchers, begins: begins(last), ends })
    }
}

/// The right to notify a number of watchers once within a period.
#[derive(Clone, Copy)]
struct Turn {
    watchers: usize,
    begins: Moment,
    ends: Moment,
}

/// A stream's state for early notifications.
#[derive(Default)]
pub(super) struct EarlyProgress {
    /// The number of progress requests since the last [`WatchStream::report_early`].
    pub(super) new_requests: u64,
    requests_in_succession: u64,
    last_request: Moment,
    request_expires: Moment,
    turn: Option<Turn>,
}

impl EarlyProgress {
    fn count_requests(&mut self, now: Moment) {
        if now > self.last_request + POLLING_GAP {
            self.requests_in_succession = 0;
        }
        self.last_request = now;
        self.requests_in_succession += std::mem::take(&mut self.new_requests);
        if self.requests_in_succession >= POLLING_REQUESTS {
            self.request_expires = now + REQUEST_LIFETIME;
        }
    }
}

impl WatchStream {
    /// Whether [`WatchStream::report_early`] has anything to do.
    pub fn may_report_early(&self) -> bool {
        self.early.new_requests > 0 || self.early.turn.is_some()
    }

    /// Asks for the early notifications that are due, and returns when to call this again.
    /// If a new revision makes an earlier call useful, it wakes the waker of the last poll.
    pub fn report_early(&mut self, pacer: &ProgressPacer, now: Moment) -> Option<Moment> {
        if self.early.new_requests > 0 {
            self.early.count_requests(now);
        }
        if let Some(turn) = self.early.turn {
            if now < turn.begins {
                return Some(turn.begins);
            }
            if now < turn.ends {
                let (revision, ids) =
                    (self.shared.revision(), self.notified.iter().take(turn.watchers));
                let mut live =
                    ids.clone().map(|id| &self.watchers[id]).filter(|it| it.subscription.is_some());
                if !live.any(|watcher| self.progress.is_news(watcher, revision)) {
                    self.shared.hub().wake_after(revision, &self.queue);
                    return Some(turn.ends);
                }
                self.progress.want(ids.copied(), Notify::IfNews, revision);
            }
        }
        self.early.turn = pacer.reserve(self.notified.len(), now, self.early.request_expires);
        self.early.turn.map(|turn| turn.begins)
    }
}
