//! Events that do not fit into memory, and are read again when they are sent.

use std::sync::Arc;

use bytes::Bytes;

use super::event::encode_event;
use crate::{Change, ReadError, RevKey, View};

/// An event up to this size is always kept in memory, since a reference to it would be as large.
pub const SMALL_EVENT_BYTES: usize = 256;

/// An event in the queue of a stream.
#[derive(Debug, Clone)]
pub enum Queued {
    /// An encoded `mvccpb.Event`.
    Here(Bytes),
    /// An event that is encoded when it is sent.
    Stored(Arc<Stored>),
}

impl Queued {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Here(bytes) => bytes.len(),
            Self::Stored(stored) => stored.len,
        }
    }
}

/// A reference to a change, from which its event can be read again.
#[derive(Debug)]
pub struct Stored {
    view: Arc<View>,
    at: RevKey,
    /// The row of a delete, which has only the key.
    deleted: Option<Bytes>,
    before: Option<RevKey>,
    /// The size of the encoded event.
    pub len: usize,
}

impl Stored {
    /// Refers to `change` in `view`. `before` locates the previous value, and `len` is the size of
    /// the encoded event.
    pub fn new(view: &Arc<View>, change: &Change, before: Option<RevKey>, len: usize) -> Self {
        let deleted = change.tombstone.then(|| change.row.clone());
        Self { view: Arc::clone(view), at: change.at, deleted, before, len }
    }

    /// Reads and encodes the event.
    pub fn load(&self) -> Result<Bytes, ReadError> {
        let (tombstone, previous) = (self.deleted.is_some(), None);
        let row = match &self.deleted {
            Some(row) => row.clone(),
            None => self.view.existing_row(self.at)?,
        };
        let before = self.before.map(|before| self.view.existing_row(before)).transpose()?;
        let change = Change { at: self.at, tombstone, key: Bytes::new(), row, previous };
        Ok(encode_event(&change, before.as_ref()))
    }
}
