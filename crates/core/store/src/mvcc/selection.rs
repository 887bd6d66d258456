//! Reads in two steps, for responses that are too long to hold in memory.
//!
//! ```text
//!  index ─► View::select ─► Selection (a few bytes a row) ─► RowSource::read ─► rows
//! ```
//!
//! The first step decides which rows a response has, in which order, and how long they are. The
//! second step needs no index, only the stored rows, so a compaction cannot interrupt it.
//!
//! *Invariants.* A [`RowSource`] can read every row of the selections that it was made for, for as
//! long as it exists. It pins database pages for that.

use std::sync::Arc;

use base::Revision;
use bytes::{Buf, Bytes};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use proto::etcdserverpb::RangeRequest;

use super::range::{Answer, Plan, RangeSummary, stored, strip};
use super::revision::RevKey;
use super::row;
use super::view::View;
use crate::backend::Tables;
use crate::error::{Damage, ReadError};

/// How many rows are announced to the database at once, so that it can read neighbours together.
const READ_AHEAD_ROWS: usize = 256;

/// The kind of a selection entry, stored in the lowest bits of the entry's first varint.
const STORED: u64 = 0;
const WITHOUT_VALUE: u64 = 1;
const INLINE: u64 = 2;
const KIND_BITS: u32 = 2;

/// How much memory selections may still use. One allowance may serve several selections.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    /// The total budget. A selection that exceeds it is only measured and cannot be read.
    pub bytes: usize,
    /// The part of the budget for keys-only rows, which are built from the index and stored inline.
    /// Beyond it, such rows have to be read from the database, which is slower.
    pub inline_bytes: usize,
}

/// The ordered list of the rows that a range response will contain.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// For each row, either its revision as a delta from the previous row's, or the row itself.
    entries: Vec<u8>,
    /// The length that `entries` has when the selection is complete.
    memory_bytes: usize,
    /// The revision of the last entry that refers to a stored row.
    last: Revision,
    /// The revision of the last selected row.
    last_row: Option<RevKey>,
    /// The revision at which the range was read.
    at: Revision,
    /// The number of rows.
    pub rows: usize,
    /// The total size of the rows, each including its varint length prefix.
    pub delimited_bytes: usize,
    /// The length of the longest row.
    pub row_bytes_max: usize,
    /// The response's count, and whether its limit has cut rows off.
    pub summary: RangeSummary,
}

/// A position between two rows of a selection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cursor {
    offset: usize,
    last: Revision,
}

enum Entry<'a> {
    Stored(RevKey),
    WithoutValue(RevKey),
    Inline(&'a [u8]),
}

impl Selection {
    /// The memory that the complete selection takes.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Whether the selection fit within its allowance. Only then can it be read.
    pub fn is_complete(&self) -> bool {
        self.entries.len() == self.memory_bytes
    }

    fn add(&mut self, at: RevKey, answer: &Answer<'_>, allowance: &mut Allowance) {
        let row_bytes = match answer {
            Answer::Unread(bytes) => *bytes,
            read => read.as_ref().len(),
        };
        self.rows += 1;
        self.last_row = Some(at);
        self.delimited_bytes += encoded_len_varint(row_bytes as u64) + row_bytes;
        self.row_bytes_max = self.row_bytes_max.max(row_bytes);

        let (was_complete, start) = (self.is_complete(), self.entries.len());
        match answer {
            Answer::Made(row) if row.len() <= allowance.inline_bytes => {
                allowance.inline_bytes -= row.len();
                encode_varint((row.len() as u64) << KIND_BITS | INLINE, &mut self.entries);
                self.entries.extend_from_slice(row);
            }
            Answer::Made(_) => self.add_reference(at, WITHOUT_VALUE),
            Answer::Stored(_) | Answer::Unread(_) => self.add_reference(at, STORED),
        }
        let added = self.entries.len() - start;
        self.memory_bytes += added;
        match allowance.bytes.checked_sub(added) {
            Some(left) if was_complete => allowance.bytes = left,
            _ => self.entries.truncate(start),
        }
    }

    fn add_reference(&mut self, at: RevKey, kind: u64) {
        encode_varint(at.sub.cast_unsigned() << KIND_BITS | kind, &mut self.entries);
        // Zigzag encoding keeps small negative differences short.
        let difference = at.main.0.wrapping_sub(self.last.0);
        encode_varint(((difference << 1) ^ (difference >> 63)).cast_unsigned(), &mut self.entries);
        self.last = at.main;
    }

    /// Decodes the entry at `cursor` and advances the cursor.
    fn next(&self, cursor: &mut Cursor) -> Option<Entry<'_>> {
        let mut rest = self.entries.get(cursor.offset..).filter(|rest| !rest.is_empty())?;
        let first = decode_varint(&mut rest).ok()?;
        let (number, kind) = (first >> KIND_BITS, first & ((1 << KIND_BITS) - 1));
        let entry = if kind == INLINE {
            let row = rest.get(..number as usize)?;
            rest.advance(row.len());
            Entry::Inline(row)
        } else {
            let zigzag = decode_varint(&mut rest).ok()?;
            let difference = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
            cursor.last = Revision(cursor.last.0.wrapping_add(difference));
            let at = RevKey { main: cursor.last, sub: number.cast_signed() };
            if kind == STORED { Entry::Stored(at) } else { Entry::WithoutValue(at) }
        };
        cursor.offset = self.entries.len() - rest.len();
        Some(entry)
    }
}

impl View {
    /// Selects the rows of a range. Reads a row only if the index does not know its length or the
    /// request sorts by value.
    pub fn select(
        &self,
        request: &RangeRequest,
        allowance: &mut Allowance,
    ) -> Result<Selection, ReadError> {
        let plan = Plan { skips_rows: true, ..Plan::new(request, self.read_at(request.revision)?) };
        let mut selection = Selection { at: plan.at, ..Selection::default() };
        selection.summary = self.execute(&plan, &mut |at, answer| {
            if let Answer::Stored(_) = answer {
                self.report_progress();
            }
            selection.add(at, &answer, allowance);
            Ok(())
        })?;
        selection.entries.shrink_to_fit();
        Ok(selection)
    }

    /// The key of the last row of a selection that this view has made.
    pub fn last_key(&self, selection: &Selection) -> Result<Option<Bytes>, ReadError> {
        let Some(at) = selection.last_row else { return Ok(None) };
        let key = row::key_of(&self.existing_row(at)?).ok_or(Damage::RowMalformed(at))?;
        Ok(Some(Bytes::copy_from_slice(&key)))
    }

    /// Creates the source from which the rows of this view's selections can be read later.
    pub fn row_source<'a>(&self, selections: impl Iterator<Item = &'a Selection>) -> RowSource {
        let oldest = selections.map(|selection| selection.at).min().unwrap_or(self.revision());
        RowSource { tables: Arc::clone(&self.tables), oldest, newest: self.revision() }
    }
}

/// Keeps the rows of selections readable.
#[derive(Clone)]
pub struct RowSource {
    tables: Arc<Tables>,
    /// The range of revisions at which the selections were made.
    oldest: Revision,
    newest: Revision,
}

impl RowSource {
    /// Also keeps the rows that exist at `revision` readable.
    pub(super) fn needing(self, revision: Revision) -> Self {
        Self { oldest: self.oldest.min(revision), ..self }
    }

    /// Switches to a newer view, which releases the pages and the memory of the older one. Returns
    /// false if a compaction has removed rows from the newer view; the source then stays as it is.
    pub fn follow(&mut self, view: &View) -> bool {
        if view.compact_revision() > self.oldest {
            return false;
        }
        self.tables = view.tables.up_to(self.newest);
        true
    }

    /// How many bytes the database file in `view` has grown since the state that this source pins.
    pub fn file_growth(&self, view: &View) -> u64 {
        view.database().size_bytes().saturating_sub(self.tables.database.size_bytes())
    }

    /// Passes the rows from `cursor` onwards to `sink`, each with the cursor that follows it, until
    /// `sink` returns false or the selection ends.
    pub fn read(
        &self,
        selection: &Selection,
        mut cursor: Cursor,
        sink: &mut dyn FnMut(&[u8], Cursor) -> bool,
    ) -> Result<(), ReadError> {
        assert!(selection.is_complete(), "a selection that was only measured has no rows");
        let mut reader = self.tables.reader();
        let (mut batch, mut stripped) = (Vec::new(), Vec::new());
        loop {
            let entries = std::iter::from_fn(|| Some((selection.next(&mut cursor)?, cursor)));
            batch.extend(entries.take(READ_AHEAD_ROWS));
            if batch.is_empty() {
                return Ok(());
            }
            reader.expect(batch.iter().filter_map(|(entry, _)| match entry {
                Entry::Stored(at) | Entry::WithoutValue(at) => Some(*at),
                Entry::Inline(_) => None,
            }));
            for (entry, behind) in batch.drain(..) {
                let goes_on = match entry {
                    Entry::Stored(at) => sink(&stored(&mut reader, at)?, behind),
                    Entry::WithoutValue(at) => {
                        stripped.clear();
                        strip(&mut reader, at, &mut stripped)?;
                        sink(&stripped, behind)
                    }
                    Entry::Inline(row) => sink(row, behind),
                };
                if !goes_on {
                    return Ok(());
                }
            }
        }
    }
}
