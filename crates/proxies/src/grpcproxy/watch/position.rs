//! The position of a watch, so that it can be resumed elsewhere without a gap or a duplicate.
//!
//! A position is always between two revisions: a response has all events of its revisions, and its
//! fragments are passed on only when all of them have arrived.

use proto::etcdserverpb::WatchResponse;
use proto::mvccpb::Event;

/// The part of the history that was delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Position {
    /// All below this revision.
    pub next: i64,
}

impl Position {
    /// Everything from a revision on is still to come.
    pub(super) const fn at(next: i64) -> Self {
        Self { next }
    }

    /// The later of two positions.
    pub(super) fn not_before(self, next: i64) -> Self {
        Self::at(self.next.max(next))
    }

    /// Whether a watcher at this position misses nothing after `other`.
    pub(super) const fn reaches(self, other: Self) -> bool {
        self.next >= other.next
    }

    /// Retains the events in the fragments of a response that were not delivered, and moves behind
    /// them. Fragments without such events are removed.
    pub(super) fn pass(&mut self, fragments: &mut Vec<WatchResponse>) {
        fragments.retain_mut(|fragment| {
            fragment.events.retain(|event| revision_of(event) >= self.next);
            !fragment.events.is_empty()
        });
        if let Some(last) = fragments.last().and_then(|fragment| fragment.events.last()) {
            self.progress(revision_of(last));
        }
    }

    /// Notes that there are no other events up to a revision.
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
