//! The wire formats of raft messages, without sockets, clocks or tasks.
//!
//! ```text
//!  message stream:  | length u64 | Message | ...           MessageEncoder, MessageDecoder
//!  append stream:   | kind u8 | ... | kind u8 | ...         AppEncoder, AppDecoder
//!  snapshot:        | length u64 | Message | database       MessageEncoder, MessageDecoder
//!  post:            Message                                 decode
//! ```
//!
//! A decoder accepts input in chunks of any size, and consumes only what the next message needs.
//! All numbers are big-endian.
//!
//! *Invariants.*
//! 1. A decoder's buffer grows with the bytes received, to at most twice their size, so a false
//!    length cannot exhaust memory.
//! 2. A decoder must not be used after an error.
//!
//! *Contract.* `msg_codec.go` and `msgappv2_codec.go` in `server/etcdserver/api/rafthttp` of etcd
//! v3.7.

mod app;
mod guard;
mod message;
mod piece;

use bytes::Bytes;
use prost::Message as _;
use proto::raftpb::{Entry, Message, MessageType};
use thiserror::Error;

pub use app::{AppDecoder, AppEncoder};
pub(crate) use guard::{check_lease, check_renewal};
pub use message::{MessageDecoder, MessageEncoder};

use crate::limits;

/// The reasons why bytes cannot be decoded as a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// A length prefix exceeds the size limit.
    #[error("rafthttp: error limit exceeded ({length} bytes, at most {max})")]
    TooLong {
        /// The length that the sender announced.
        length: u64,
        /// The size limit.
        max: u64,
    },
    /// The message has too many entries, or its snapshot has too many members.
    #[error("message has more than {} entries or members", limits::MESSAGE_PARTS_MAX)]
    TooManyParts,
    /// The bytes are not a valid protobuf message.
    #[error("malformed raft message")]
    Malformed,
    /// An append stream has a frame of an unknown kind.
    #[error("failed to parse type {0} in msgappv2 stream")]
    Kind(u8),
    /// The index of an entry overflows `u64`.
    #[error("index of an entry is too large")]
    Index,
}

/// The heartbeat that keeps a stream alive. Unlike raft's heartbeats it has no sender or receiver.
pub fn link_heartbeat() -> Message {
    Message { r#type: Some(MessageType::MsgHeartbeat.into()), ..Message::default() }
}

/// Whether `message` is a link heartbeat. Fields are compared by value, because etcd 3.6 encodes
/// zero fields and 3.7 omits them.
pub fn is_link_heartbeat(message: &Message) -> bool {
    message.r#type == Some(MessageType::MsgHeartbeat.into())
        && message.from() == 0
        && message.to() == 0
}

/// Decodes one message that fills `bytes`.
pub fn decode(bytes: Bytes) -> Result<Message, DecodeError> {
    guard::check_message(&bytes)?;
    Message::decode(bytes).map_err(|_| DecodeError::Malformed)
}

fn decode_entry(bytes: Bytes) -> Result<Entry, DecodeError> {
    guard::check_entry(&bytes)?;
    Entry::decode(bytes).map_err(|_| DecodeError::Malformed)
}
