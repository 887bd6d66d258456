//! The queue of future events, ordered by time and then by the order of scheduling.

use std::collections::BTreeMap;

use base::Moment;

/// The scheduled events.
#[derive(Debug)]
pub(crate) struct Agenda<E> {
    events: BTreeMap<(Moment, u64), E>,
    planned: u64,
}

impl<E> Default for Agenda<E> {
    fn default() -> Self {
        Self { events: BTreeMap::new(), planned: 0 }
    }
}

impl<E> Agenda<E> {
    /// Schedules `event` for the time `at`.
    pub(crate) fn plan(&mut self, at: Moment, event: E) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    /// Removes the events that match, and returns whether there were any.
    pub(crate) fn remove(&mut self, matches: impl Fn(&E) -> bool) -> bool {
        self.events.extract_if(.., |_, event| matches(event)).count() > 0
    }

    /// Removes and returns the next event and its time.
    pub(crate) fn next(&mut self) -> Option<(Moment, E)> {
        self.events.pop_first().map(|((at, _), event)| (at, event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_planned_for_one_moment_happens_in_the_order_of_planning() {
        let mut agenda = Agenda::default();
        for (at, name) in [(2, "c"), (1, "a"), (1, "b"), (2, "d")] {
            agenda.plan(Moment::from_nanos(at), name);
        }
        let mut names = String::new();
        while let Some((_, name)) = agenda.next() {
            names += name;
        }
        assert_eq!(names, "abcd");
    }
}
