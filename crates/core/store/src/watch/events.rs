//! The events of one watch response. Each is either encoded, or a reference of a few bytes.

use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use super::memory::{Charged, EventMemory};
use super::stored::{Run, Stored};
use crate::{ReadError, RevKey};

/// Field number of `WatchResponse.events`.
const EVENTS: u32 = 11;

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
            Self::Stored(stored) => {
                stored.pin.view().and_then(|it| stored.load(&it, &mut it.reader()))
            }
        }
    }
}

#[derive(Debug)]
enum Piece {
    Here(Bytes),
    Stored(Box<Run>),
}

/// A place in a list of events. The default is its beginning.
#[derive(Debug, Default, Clone, Copy)]
pub struct Position {
    piece: usize,
    offset: usize,
    after: RevKey,
}

/// A list of events in revision order.
#[derive(Debug, Default)]
pub struct Events {
    pieces: Vec<Piece>,
    len: usize,
    encoded_len: usize,
    reference_bytes: usize,
    charge: Option<Charged<()>>,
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

    /// The memory that the references take.
    pub fn reference_bytes(&self) -> usize {
        self.reference_bytes
    }

    /// Charges the list at its present size, which it returns. Encoded events are not included.
    pub fn charge(&mut self, memory: &Arc<EventMemory>) -> usize {
        let bytes = self.pieces.capacity() * size_of::<Piece>() + self.reference_bytes;
        self.charge = (bytes > 0).then(|| memory.charge(size_of::<Self>() + bytes, ()));
        bytes
    }

    /// Charges a complete list, and makes it shareable.
    pub fn share(mut self, memory: &Arc<EventMemory>) -> Arc<Self> {
        self.charge(memory);
        Arc::new(self)
    }

    /// Appends an event.
    pub fn push(&mut self, event: Event<&Bytes>) {
        if self.is_empty() {
            // Most lists have a single event.
            self.pieces.reserve_exact(1);
        }
        self.len += 1;
        self.encoded_len += event.encoded_len();
        match (event, self.pieces.last_mut()) {
            (Event::Here(bytes), _) => self.pieces.push(Piece::Here(bytes.clone())),
            (Event::Stored(event), Some(Piece::Stored(run))) if run.accepts(&event) => {
                self.reference_bytes += run.push(&event);
            }
            (Event::Stored(event), _) => {
                let mut run = Box::new(Run::new(&event.pin));
                self.reference_bytes += size_of::<Run>() + run.push(&event);
                self.pieces.push(Piece::Stored(run));
            }
        }
    }

    /// Moves the events of a later revision to the end of this list.
    pub fn append(&mut self, later: Self) {
        if let [Piece::Stored(_)] = later.pieces[..] {
            // A run for each revision would take many times the memory.
            return later.iter().for_each(|event| self.push(event));
        }
        self.len += later.len;
        self.encoded_len += later.encoded_len;
        self.reference_bytes += later.reference_bytes;
        self.pieces.extend(later.pieces);
    }

    /// Returns the event at `position`, and advances the position.
    pub fn next(&self, position: &mut Position) -> Option<Event<&Bytes>> {
        loop {
            let piece = self.pieces.get(position.piece)?;
            if let Piece::Stored(run) = piece
                && let Some(stored) = run.next(&mut position.offset, &mut position.after)
            {
                return Some(Event::Stored(stored));
            }
            *position = Position { piece: position.piece + 1, ..Position::default() };
            if let Piece::Here(bytes) = piece {
                return Some(Event::Here(bytes));
            }
        }
    }

    /// Appends the events from `position` on to `block`, as fields of a response, until it has
    /// `bytes`. Stops at a longer event and returns it, after appending its field number and
    /// length.
    pub fn encode(
        &self,
        position: &mut Position,
        block: &mut Vec<u8>,
        bytes: usize,
    ) -> Result<Option<Event<&Bytes>>, ReadError> {
        while let Some(piece) = self.pieces.get(position.piece).filter(|_| block.len() < bytes) {
            // The references of a run share their searches in the database.
            let view = if let Piece::Stored(run) = piece { Some(run.pin.view()?) } else { None };
            let (mut source, number) = (view.as_ref().map(|it| (it, it.reader())), position.piece);
            while position.piece == number
                && block.len() < bytes
                && let Some(event) = self.next(position)
            {
                encode_key(EVENTS, WireType::LengthDelimited, block);
                encode_varint(event.len() as u64, block);
                match (&event, &mut source) {
                    _ if event.len() > bytes => return Ok(Some(event)),
                    (Event::Here(encoded), _) => block.extend_from_slice(encoded),
                    (Event::Stored(it), Some((view, reader))) if position.piece == number => {
                        block.extend_from_slice(&it.load(view, reader)?);
                    }
                    _ => block.extend_from_slice(&event.load()?),
                }
            }
        }
        Ok(None)
    }

    /// The events in order.
    pub fn iter(&self) -> impl Iterator<Item = Event<&Bytes>> {
        let mut position = Position::default();
        std::iter::from_fn(move || self.next(&mut position))
    }
}
