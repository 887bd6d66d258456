//! Rows that a write returns, but that are read only when its response is sent.
//!
//! A range in a transaction, or a deletion that asks for the previous values, may return gigabytes.
//! The apply thread then only selects the rows, and leaves them out of the response message.
//!
//! *Invariants.* The first single key that a write returns is never deferred, so locks and the
//! usual compare-and-swap get a complete message.

use std::fmt;
use std::sync::Arc;

use base::Revision;
use proto::etcdserverpb::RangeRequest;

use super::selection::{Allowance, RowSource, Selection};
use super::view::View;
use crate::error::ReadError;

/// Rows are put into the response at once until they have this size together.
const IMMEDIATE_BYTES_MAX: usize = 32 * 1024;

/// The rows of an operation are always put into the response if they are smaller than this: the
/// selection that would stand for them takes about as much memory.
const DEFERRED_BYTES_MIN: usize = 512;

/// The rows that a write has left out so far.
#[derive(Debug, Default)]
pub(crate) struct Deferring {
    /// The number of ranges and deletions executed so far.
    operations: usize,
    /// The total size of the rows that were put into the response directly.
    immediate_bytes: usize,
    /// Whether a single-key operation has been executed. The first one skips the selection, because
    /// that is the common case and one row cannot exceed the request limit by much.
    has_single_key: bool,
    selections: Vec<(usize, Arc<Selection>)>,
}

impl Deferring {
    /// Counts a range or a deletion. Returns the selection of `rows` if they are left out.
    pub(super) fn operation(
        &mut self,
        view: &View,
        rows: Option<&RangeRequest>,
    ) -> Result<Option<&Selection>, ReadError> {
        self.operations += 1;
        let Some(rows) = rows.filter(|rows| !rows.count_only) else { return Ok(None) };
        if rows.range_end.is_empty() && !std::mem::replace(&mut self.has_single_key, true) {
            return Ok(None);
        }
        let selection = view.select(rows, &mut Allowance { bytes: usize::MAX, inline_bytes: 0 })?;
        let bytes = selection.delimited_bytes;
        if bytes < DEFERRED_BYTES_MIN || self.immediate_bytes + bytes <= IMMEDIATE_BYTES_MAX {
            self.immediate_bytes += bytes;
            return Ok(None);
        }
        self.selections.push((self.operations - 1, Arc::new(selection)));
        Ok(self.selections.last().map(|(_, selection)| &**selection))
    }

    /// Pins the deferred rows. `before` is the revision before the write, `view` the new state.
    pub(crate) fn finish(self, before: Revision, view: &View) -> Option<DeferredRows> {
        if self.selections.is_empty() {
            return None;
        }
        let selected = self.selections.iter().map(|(_, selection)| &**selection);
        // Pin the revision before the write: compacting at the write removes the rows it replaced.
        let source = view.row_source(selected).needing(before);
        Some(DeferredRows { selections: self.selections, source })
    }
}

/// The rows that are missing from the response to a write.
#[derive(Clone)]
pub struct DeferredRows {
    /// Each selection with the number of its operation. Ranges and deletions are counted from 0 in
    /// the order of the response, including those in nested transactions.
    pub selections: Vec<(usize, Arc<Selection>)>,
    /// The pinned tables from which the selected rows are read.
    pub source: RowSource,
}

impl fmt::Debug for DeferredRows {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.selections.fmt(formatter)
    }
}

impl PartialEq for DeferredRows {
    fn eq(&self, other: &Self) -> bool {
        self.selections == other.selections
    }
}
