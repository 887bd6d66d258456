//! Queues the responses that wait for room in the connection's output.
//!
//! *Invariants.* An exchange has a [`Place`] exactly while it is in a queue, so a cancelled call
//! leaves nothing behind.

use std::collections::BTreeMap;

use http2::{Connection, SHORT_BYTES_MAX};

/// The position of an exchange in a queue.
#[derive(Debug)]
pub(super) struct Place {
    is_long: bool,
    ticket: u64,
}

/// The tokens of blocked exchanges, in order of arrival. Short responses go first, so that the
/// response to a write does not wait behind large range responses.
#[derive(Debug, Default)]
pub(super) struct Blocked {
    short: BTreeMap<u64, usize>,
    long: BTreeMap<u64, usize>,
    tickets: u64,
}

impl Blocked {
    /// Queues an exchange that has `bytes` to send. An exchange that is already in the right queue
    /// keeps its place.
    pub(super) fn enter(&mut self, place: &mut Option<Place>, token: usize, bytes: usize) {
        let is_long = bytes > SHORT_BYTES_MAX;
        if place.as_ref().is_some_and(|place| place.is_long == is_long) {
            return;
        }
        self.leave(place);
        self.tickets += 1;
        let ticket = self.tickets;
        self.queue(is_long).insert(ticket, token);
        *place = Some(Place { is_long, ticket });
    }

    /// Removes an exchange from its queue, if it is queued.
    pub(super) fn leave(&mut self, place: &mut Option<Place>) {
        if let Some(Place { is_long, ticket }) = place.take() {
            self.queue(is_long).remove(&ticket);
        }
    }

    /// The first exchange for which the connection has room.
    pub(super) fn first(&self, connection: &mut Connection) -> Option<usize> {
        [(&self.short, 0), (&self.long, SHORT_BYTES_MAX + 1)].into_iter().find_map(
            |(queue, bytes)| queue.values().next().copied().filter(|_| connection.has_room(bytes)),
        )
    }

    fn queue(&mut self, is_long: bool) -> &mut BTreeMap<u64, usize> {
        if is_long { &mut self.long } else { &mut self.short }
    }
}
