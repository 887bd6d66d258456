//! The errors of an import.

use bytes::Bytes;

use crate::BadEntry;
use crate::v2::TooLong;

/// Why etcd's v2 store, or an entry that changes it, cannot be read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ImportError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error("{0:?} in {1:?} is not a valid key name")]
    Name(String, Bytes),
    #[error("{path} has invalid expiration time {text:?}")]
    Expiration { path: String, text: String },
    #[error("invalid event history: {size} events in {slots} slots")]
    HistorySize { size: usize, slots: usize },
    #[error("the event history has a gap")]
    HistoryGap,
    #[error("event {0} is out of order")]
    HistoryOrder(u64),
    #[error("unknown event action {0:?}")]
    Action(String),
    #[error("invalid member ID \"{}\"", .0.escape_ascii())]
    MemberId(Vec<u8>),
    #[error(transparent)]
    Request(#[from] BadEntry),
    #[error("not a conf change: {0}")]
    ConfChange(String),
    #[error("{0}")]
    Refused(String),
    #[error("entry {0}: {1}")]
    Entry(u64, Box<Self>),
}
