//! The codec of the append stream (etcd's msgappv2). While appends follow each other, both ends
//! know the term and index, so only the entries are sent.
//!
//! ```text
//!  0                                                        link heartbeat
//!  1 | count u64 | { length u64 | Entry } x count | commit u64    continues the position
//!  2 | length u64 | Message                                 sets a new position
//! ```
//!
//! *Invariants.* On each connection both ends start at position (0, 0) and advance it identically.

use base::MemberId;
use base::mutant::{Mutant, is_on};
use bytes::{BufMut, BytesMut};
use prost::Message as _;
use proto::raftpb::{Entry, Message, MessageType};

use super::piece::{Number, Piece};
use super::{DecodeError, decode, decode_entry, is_link_heartbeat, link_heartbeat};
use crate::limits;

const LINK_HEARTBEAT: u8 = 0;
const ENTRIES: u8 = 1;
const MESSAGE: u8 = 2;

/// Where the log of the receiver ends, as both ends of a connection know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Position {
    term: u64,
    index: u64,
}

impl Position {
    /// The position after `message` was sent in full.
    fn after(message: &Message) -> Self {
        let index = message.entries.last().map_or(message.index(), Entry::index);
        Self { term: message.term(), index }
    }

    /// Whether `message` continues at this position, so that its term and index can be omitted.
    fn continues_with(self, message: &Message) -> bool {
        message.index() == self.index
            && message.log_term() == self.term
            && message.term() == self.term
    }

    fn advance(&mut self, entries: u64) -> Option<()> {
        self.index = self.index.checked_add(entries)?;
        Some(())
    }
}

/// The encoder for the append stream.
#[derive(Debug, Default)]
pub struct AppEncoder(Position);

impl AppEncoder {
    /// Creates an encoder for a new connection.
    pub fn new() -> Self {
        Self::default()
    }

    /// Encodes one message, which must be a `MsgApp` or a link heartbeat.
    pub fn encode(&mut self, message: &Message, to: &mut BytesMut) {
        if is_link_heartbeat(message) {
            to.put_u8(LINK_HEARTBEAT);
            return;
        }
        let mut next = self.0;
        if self.0.continues_with(message) && next.advance(message.entries.len() as u64).is_some() {
            self.0 = next;
            to.put_u8(ENTRIES);
            to.put_u64(message.entries.len() as u64);
            for entry in &message.entries {
                let length = entry.encoded_len();
                to.reserve(8 + length);
                to.put_u64(length as u64);
                entry.encode_raw(to);
            }
            let sends_last = is_on(Mutant::StreamSendsLastAsCommit);
            to.put_u64(if sends_last { next.index } else { message.commit() });
            return;
        }
        let length = message.encoded_len();
        to.reserve(9 + length);
        to.put_u8(MESSAGE);
        to.put_u64(length as u64);
        message.encode_raw(to);
        self.0 = Position::after(message);
    }
}

/// The decoder for the append stream.
#[derive(Debug)]
pub struct AppDecoder {
    local: MemberId,
    remote: MemberId,
    position: Position,
    state: State,
    batch: Entries,
}

/// The part of a frame that the decoder reads next.
#[derive(Debug)]
enum State {
    Kind,
    Count(Number),
    EntryLength(Number),
    Entry(Piece),
    Commit(Number),
    MessageLength(Number),
    Message(Piece),
}

/// The entries decoded so far, and the number and the byte budget of the remaining entries.
#[derive(Debug, Default)]
struct Entries {
    missing: u64,
    bytes_left: u64,
    entries: Vec<Entry>,
}

impl AppDecoder {
    /// Creates a decoder for a new connection on which `remote` sends to `local`.
    pub fn new(local: MemberId, remote: MemberId) -> Self {
        Self {
            local,
            remote,
            position: Position::default(),
            state: State::Kind,
            batch: Entries::default(),
        }
    }

    /// Consumes `input` up to the end of the next message. Returns `None` if more input is needed.
    pub fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Message>, DecodeError> {
        loop {
            self.state = match &mut self.state {
                State::Kind => match input.split_off_first() {
                    None => return Ok(None),
                    Some(&LINK_HEARTBEAT) => return Ok(Some(link_heartbeat())),
                    Some(&ENTRIES) => State::Count(Number::default()),
                    Some(&MESSAGE) => State::MessageLength(Number::default()),
                    Some(&kind) => return Err(DecodeError::Kind(kind)),
                },
                State::Count(number) => {
                    let Some(missing) = number.fill(input) else { return Ok(None) };
                    if missing > limits::MESSAGE_PARTS_MAX {
                        return Err(DecodeError::TooManyParts);
                    }
                    let bytes_left = limits::MESSAGE_BYTES_MAX;
                    self.batch = Entries { missing, bytes_left, entries: Vec::new() };
                    self.batch.next_state()
                }
                State::EntryLength(number) => {
                    let Some(length) = number.fill(input) else { return Ok(None) };
                    let piece = Piece::announced(length, self.batch.bytes_left)?;
                    self.batch.bytes_left -= length;
                    State::Entry(piece)
                }
                State::Entry(piece) => {
                    let Some(bytes) = piece.fill(input) else { return Ok(None) };
                    self.batch.entries.push(decode_entry(bytes)?);
                    self.batch.missing -= 1;
                    self.batch.next_state()
                }
                State::Commit(number) => {
                    let Some(commit) = number.fill(input) else { return Ok(None) };
                    self.state = State::Kind;
                    return self.append(commit).map(Some);
                }
                State::MessageLength(number) => {
                    let Some(length) = number.fill(input) else { return Ok(None) };
                    State::Message(Piece::announced(length, limits::MESSAGE_BYTES_MAX)?)
                }
                State::Message(piece) => {
                    let Some(bytes) = piece.fill(input) else { return Ok(None) };
                    let message = decode(bytes)?;
                    (self.state, self.position) = (State::Kind, Position::after(&message));
                    return Ok(Some(message));
                }
            };
        }
    }

    /// Builds the `MsgApp` for entries that continue at the current position.
    fn append(&mut self, commit: u64) -> Result<Message, DecodeError> {
        let entries = std::mem::take(&mut self.batch.entries);
        let Position { term, index } = self.position;
        self.position.advance(entries.len() as u64).ok_or(DecodeError::Index)?;
        Ok(Message {
            r#type: Some(MessageType::MsgApp.into()),
            from: Some(self.remote.get()),
            to: Some(self.local.get()),
            term: Some(term),
            log_term: Some(term),
            index: Some(index),
            entries,
            commit: Some(commit),
            ..Message::default()
        })
    }
}

impl Entries {
    fn next_state(&self) -> State {
        match self.missing {
            0 => State::Commit(Number::default()),
            _ => State::EntryLength(Number::default()),
        }
    }
}
