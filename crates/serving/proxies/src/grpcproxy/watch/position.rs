//! Tracks how far a watch has got, so that it can resume elsewhere without gaps or duplicates.
//!
//! A position always lies between two revisions. A response contains all events of its revisions,
//! and a fragmented response is delivered only after all fragments have arrived.

use proto::etcdserverpb::WatchResponse;
use proto::mvccpb::Event;

/// The point in the history up to which events have been delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Position {
    /// The first revision whose events have not been delivered.
    pub next: i64,
}

impl Position {
    /// The position just before the events of revision `next`.
    pub(super) const fn at(next: i64) -> Self {
        Self { next }
    }

    /// Returns the later of this position and the position just before revision `next`.
    pub(super) fn not_before(self, next: i64) -> Self {
        Self::at(self.next.max(next))
    }

    /// Whether a watcher at this position can continue from `other` without missing events.
    pub(super) const fn reaches(self, other: Self) -> bool {
        self.next >= other.next
    }

    /// Removes already delivered events and empty fragments from a response, and advances past the
    /// remaining events.
    pub(super) fn pass(&mut self, fragments: &mut Vec<WatchResponse>) {
        fragments.retain_mut(|fragment| {
            fragment.events.retain(|event| revision_of(event) >= self.next);
            !fragment.events.is_empty()
        });
        if let Some(last) = fragments.last().and_then(|fragment| fragment.events.last()) {
            self.progress(revision_of(last));
        }
    }

    /// Records that all events up to and including `revision` have been delivered.
    pub(super) fn progress(&mut self, revision: i64) {
        *self = self.not_before(revision + 1);
    }
}

/// The revision at which an event happened.
pub(super) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |row| row.mod_revision)
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::KeyValue;

    use super::*;

    fn passed(position: &mut Position, fragments: &[&[i64]]) -> Vec<Vec<i64>> {
        let row = |mod_revision| KeyValue { mod_revision, ..KeyValue::default() };
        let fragment = |revisions: &&[i64]| {
            let events = revisions.iter().map(|r| Event { kv: Some(row(*r)), ..Event::default() });
            WatchResponse { events: events.collect(), ..WatchResponse::default() }
        };
        let mut fragments = fragments.iter().map(fragment).collect();
        position.pass(&mut fragments);
        fragments.iter().map(|it| it.events.iter().map(revision_of).collect()).collect()
    }

    #[test]
    fn a_revision_may_span_fragments() {
        let mut position = Position::at(5);
        assert_eq!(passed(&mut position, &[&[4], &[4, 5, 6], &[6, 6]]), [[5, 6], [6, 6]]);
        assert_eq!(position, Position::at(7));
    }

    #[test]
    fn no_event_is_delivered_twice() {
        let mut position = Position::at(5);
        assert_eq!(passed(&mut position, &[&[3, 4, 5]]), [[5]]);
        position.progress(9);
        position.progress(2);
        assert_eq!(position.next, 10);
        assert_eq!(passed(&mut position, &[&[9, 10, 10]]), [[10, 10]]);
    }
}
