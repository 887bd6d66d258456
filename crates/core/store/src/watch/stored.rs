//! Events that do not fit into memory, and are read when they are sent.
//!
//! *Invariants.* A reference needs only the rows that its view pins, and not the index. So a
//! compaction cannot change the event.

use std::sync::Arc;

use base::Revision;
use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::event::{encode_event, event_len};
use crate::backend::Reader;
use crate::error::Damage;
use crate::{Change, ReadError, RevKey, View};

/// The size up to which an encoded event takes little more memory than a run with one reference.
const SMALL_EVENT_BYTES: usize = 256;

/// A run ends at this size, so that it fits an allocation of 4 KiB.
const RUN_BYTES_MAX: usize = 4096 - 64;

/// A reference to a change, from which its event can be read.
#[derive(Debug, Clone)]
pub struct Stored {
    pub(super) view: Arc<View>,
    at: RevKey,
    tombstone: bool,
    before: Option<RevKey>,
    /// The size of the encoded event.
    pub len: usize,
}

impl Stored {
    /// Refers to `change` in `view`, with the previous value if that is wanted and not compacted.
    pub fn new(view: &Arc<View>, change: &Change, prev_kv: bool) -> Result<Self, ReadError> {
        let Change { at, tombstone, ref key, .. } = *change;
        let found =
            (prev_kv && !change.creates()).then(|| view.found_before(key, at.main)).flatten();
        let row_len = found.map(|found| match found.row_bytes(key) {
            Some(len) => Ok(len),
            None => view.existing_row(found.modified).map(|row| row.len()),
        });
        let (before, len) = (found.map(|it| it.modified), event_len(change, row_len.transpose()?));
        Ok(Self { view: Arc::clone(view), at, tombstone, before, len })
    }

    /// Whether the event is small and the first of its revision, and so not worth pinning a view.
    pub fn is_negligible(&self) -> bool {
        self.at.sub == 0 && self.len <= SMALL_EVENT_BYTES
    }

    /// Encodes the event of `change`, to which this refers.
    pub fn encode(&self, change: &Change) -> Result<Bytes, ReadError> {
        let before = self.before.map(|before| self.view.existing_row(before)).transpose()?;
        Ok(encode_event(change, before.as_ref()))
    }

    /// Reads and encodes the event through a reader of its view.
    pub(super) fn load(&self, reader: &mut Reader<'_>) -> Result<Bytes, ReadError> {
        let mut read = |at, tombstone| -> Result<Bytes, ReadError> {
            Ok(reader.change(at, tombstone)?.ok_or(Damage::RowMissing(at))?)
        };
        let Self { at, tombstone, .. } = *self;
        let row = read(at, tombstone)?;
        let before = self.before.map(|before| read(before, false)).transpose()?;
        let change = Change { at, tombstone, key: Bytes::new(), row, previous: None };
        let event = encode_event(&change, before.as_ref());
        // The length has already been announced to the client.
        if event.len() == self.len { Ok(event) } else { Err(Damage::RowMalformed(at).into()) }
    }
}

/// References to changes of one revision, in a few bytes each.
#[derive(Debug)]
pub(super) struct Run {
    view: Arc<View>,
    last: RevKey,
    /// Varints for each event: its distance from the event before with two flags, its length, and
    /// the age and the sub revision of its previous value, if it has one.
    entries: Vec<u8>,
}

impl Run {
    pub(super) fn new(first: &Stored) -> Self {
        let last = RevKey::first_of(first.at.main);
        let mut run = Self { view: Arc::clone(&first.view), last, entries: Vec::new() };
        run.push(first);
        run
    }

    pub(super) fn accepts(&self, event: &Stored) -> bool {
        self.last.main == event.at.main && self.entries.len() < RUN_BYTES_MAX
    }

    pub(super) fn push(&mut self, event: &Stored) {
        let distance = (event.at.sub - self.last.sub).cast_unsigned();
        let flags = u64::from(event.before.is_some()) << 1 | u64::from(event.tombstone);
        encode_varint(distance << 2 | flags, &mut self.entries);
        encode_varint(event.len as u64, &mut self.entries);
        if let Some(before) = event.before {
            encode_varint((event.at.main.0 - before.main.0).cast_unsigned(), &mut self.entries);
            encode_varint(before.sub.cast_unsigned(), &mut self.entries);
        }
        self.last = event.at;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Stored> {
        let (mut rest, mut at) = (&self.entries[..], RevKey::first_of(self.last.main));
        std::iter::from_fn(move || {
            let mut next = || (!rest.is_empty()).then(|| decode_varint(&mut rest).ok()).flatten();
            let (head, len) = (next()?, next()? as usize);
            at.sub += (head >> 2).cast_signed();
            let mut before = None;
            if head & 2 != 0 {
                let main = Revision(at.main.0 - next()?.cast_signed());
                before = Some(RevKey::new(main, next()?.cast_signed()));
            }
            Some(Stored { view: Arc::clone(&self.view), at, tombstone: head & 1 != 0, before, len })
        })
    }
}
