//! The codec of the general message stream: each message is prefixed with its length.

use bytes::{BufMut, BytesMut};
use prost::Message as _;
use proto::raftpb::Message;

use super::piece::{Number, Piece};
use super::{DecodeError, decode};
use crate::limits;

/// The encoder for length-prefixed messages.
#[derive(Debug, Clone, Copy, Default)]
pub struct MessageEncoder;

impl MessageEncoder {
    /// Encodes one message at the end of `to`.
    pub fn encode(self, message: &Message, to: &mut BytesMut) {
        let length = message.encoded_len();
        to.reserve(8 + length);
        to.put_u64(length as u64);
        message.encode_raw(to);
    }
}

/// The decoder for length-prefixed messages.
#[derive(Debug)]
pub struct MessageDecoder {
    max: u64,
    state: State,
}

#[derive(Debug)]
enum State {
    Length(Number),
    Message(Piece),
}

impl MessageDecoder {
    /// Creates a decoder for the body of a stream.
    pub fn new() -> Self {
        Self::with_max(limits::MESSAGE_BYTES_MAX)
    }

    /// Creates a decoder for the message that precedes the database in a snapshot request.
    pub fn of_snapshot() -> Self {
        Self::with_max(limits::SNAPSHOT_MESSAGE_BYTES_MAX)
    }

    fn with_max(max: u64) -> Self {
        Self { max, state: State::Length(Number::default()) }
    }

    /// Consumes `input` up to the end of the next message. Returns `None` if more input is needed.
    pub fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Message>, DecodeError> {
        loop {
            match &mut self.state {
                State::Length(number) => {
                    let Some(length) = number.fill(input) else { return Ok(None) };
                    self.state = State::Message(Piece::announced(length, self.max)?);
                }
                State::Message(piece) => {
                    let Some(bytes) = piece.fill(input) else { return Ok(None) };
                    self.state = State::Length(Number::default());
                    return decode(bytes).map(Some);
                }
            }
        }
    }
}

impl Default for MessageDecoder {
    fn default() -> Self {
        Self::new()
    }
}
