//! The events of one watch response. Each is either encoded, or a reference of a few bytes.

use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::encoded_len_varint;

use super::stored::{Run, Stored};
use crate::ReadError;

/// An event of a list.
#[derive(Debug, Clone)]
pub enum Event<B = Bytes> {
    /// An encoded `mvccpb.Event`.
    Here(B),
    /// An event that is read and encoded only when it is sent.
    Stored(Stored),
}

impl Event {
    /// Borrows the encoded bytes.
    pub fn borrowed(&self) -> Event<&Bytes> {
        match self {
            Self::Here(bytes) => Event::Here(bytes),
            Self::Stored(stored) => Event::Stored(stored.clone()),
        }
    }
}

impl Event<&Bytes> {
    /// The length of the encoded `mvccpb.Event`.
    #[expect(clippy::len_without_is_empty, reason = "an event always has a key")]
    pub fn len(&self) -> usize {
        match self {
            Self::Here(bytes) => bytes.len(),
            Self::Stored(stored) => stored.len,
        }
    }

    /// The size of the event in a response, including its field number and length.
    pub fn encoded_len(&self) -> usize {
        1 + encoded_len_varint(self.len() as u64) + self.len()
    }

    /// The encoded `mvccpb.Event`.
    pub fn load(&self) -> Result<Bytes, ReadError> {
        match self {
            Self::Here(bytes) => Ok(Bytes::clone(bytes)),
            Self::Stored(stored) => stored.load(&mut stored.view.reader()),
        }
    }

    /// Passes each encoded event to `sink`. Neighbours share their searches in the database.
    pub fn load_all(
        mut events: impl Iterator<Item = Self>,
        mut sink: impl FnMut(&[u8]),
    ) -> Result<(), ReadError> {
        let mut next = events.next();
        while let Some(event) = next {
            next = events.next();
            match event {
                Self::Here(bytes) => sink(bytes),
                Self::Stored(first) => {
                    let mut reader = first.view.reader();
                    sink(&first.load(&mut reader)?);
                    while let Some(Self::Stored(stored)) = &next
                        && Arc::ptr_eq(&stored.view, &first.view)
                    {
                        sink(&stored.load(&mut reader)?);
                        next = events.next();
                    }
                }
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
enum Piece {
    Here(Bytes),
    Stored(Run),
}

/// A list of events in revision order.
#[derive(Debug, Default)]
pub struct Events {
    pieces: Vec<Piece>,
    len: usize,
    encoded_len: usize,
    pins_view: bool,
}

impl Events {
    /// The number of events.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the list has no event.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The bytes that the events take in a response.
    pub fn encoded_len(&self) -> usize {
        self.encoded_len
    }

    /// Whether any event is a reference, which keeps a view of the store alive.
    pub(super) fn pins_view(&self) -> bool {
        self.pins_view
    }

    /// Appends an event.
    pub fn push(&mut self, event: Event<&Bytes>) {
        if self.is_empty() {
            // Most lists have a single event.
            self.pieces.reserve_exact(1);
        }
        self.len += 1;
        self.pins_view |= matches!(event, Event::Stored(_));
        self.encoded_len += event.encoded_len();
        match (event, self.pieces.last_mut()) {
            (Event::Here(bytes), _) => self.pieces.push(Piece::Here(bytes.clone())),
            (Event::Stored(event), Some(Piece::Stored(run))) if run.accepts(&event) => {
                run.push(&event)
            }
            (Event::Stored(event), _) => self.pieces.push(Piece::Stored(Run::new(&event))),
        }
    }

    /// Appends the events of later revisions.
    pub fn append(&mut self, later: Self) {
        self.len += later.len;
        self.pins_view |= later.pins_view;
        self.encoded_len += later.encoded_len;
        self.pieces.extend(later.pieces);
    }

    /// The events in order.
    pub fn iter(&self) -> impl Iterator<Item = Event<&Bytes>> {
        let (mut pieces, mut run) = (self.pieces.iter(), None);
        std::iter::from_fn(move || {
            if let Some(stored) = run.as_mut().and_then(Iterator::next) {
                return Some(Event::Stored(stored));
            }
            match pieces.next()? {
                Piece::Here(bytes) => Some(Event::Here(bytes)),
                Piece::Stored(next) => run.insert(next.iter()).next().map(Event::Stored),
            }
        })
    }
}
