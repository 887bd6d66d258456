//! Decides when a starting member proposes its name and client URLs. It serves no clients until one
//! of these proposals is applied.
//!
//! *Invariants.*
//! 1. A proposal is repeated after the request timeout, as in etcd. It is repeated sooner if a
//!    message to the leader has failed. A duplicate is harmless.
//! 2. An early repetition does not cancel the earlier proposals, which may only be slow.

use std::time::Duration;

use base::{Moment, RequestId};

/// The minimum time between two proposals. With the request timeout, it bounds those in flight.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The member's attempts to publish its attributes.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Publication {
    is_done: bool,
    /// The proposals in flight, each with its deadline.
    attempts: Vec<(RequestId, Moment)>,
    last_attempt: Moment,
    next_attempt: Moment,
}

impl Publication {
    pub(crate) fn is_due(&self, now: Moment) -> bool {
        !self.is_done && now >= self.next_attempt
    }

    pub(crate) fn note_proposal(&mut self, id: RequestId, now: Moment, deadline: Moment) {
        self.attempts.retain(|(_, deadline)| *deadline > now);
        self.attempts.push((id, deadline));
        (self.last_attempt, self.next_attempt) = (now, deadline);
    }

    /// Schedules the next proposal early, because the last one may be lost.
    pub(crate) fn retry_soon(&mut self) {
        self.next_attempt = self.next_attempt.min(self.last_attempt + RETRY_INTERVAL);
    }

    /// Notes an applied request. Returns its deadline if it has completed the publication.
    pub(crate) fn finish(&mut self, id: RequestId) -> Option<Moment> {
        let (_, deadline) = *self.attempts.iter().find(|(attempt, _)| *attempt == id)?;
        self.attempts.clear();
        self.is_done = true;
        Some(deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_proposal_counts_after_an_early_repetition() {
        let at = |seconds| Moment::default() + Duration::from_secs(seconds);
        let mut publication = Publication::default();
        publication.note_proposal(RequestId(1), at(0), at(7));
        publication.note_proposal(RequestId(2), at(1), at(8));
        assert_eq!(publication.finish(RequestId(3)), None);
        assert_eq!(publication.finish(RequestId(1)), Some(at(7)));
        assert_eq!(publication.finish(RequestId(2)), None);
        assert!(!publication.is_due(at(9)));
    }
}
