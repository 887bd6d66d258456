//! Chooses how a slice of history is read: by a search in the index, or by a scan of all rows.
//!
//! A search is tried first, and gives up when a scan would be cheaper. Each consecutive failure
//! doubles the number of slices that are scanned before the next search. The sizes of the rows read
//! so far refine the cost estimates of both methods.

use std::collections::BTreeSet;

use base::Revision;
use store::{Change, ReadError, View};

/// The maximum number of revisions in a scanned slice, and of changes in a searched slice.
const SLICE_REVISIONS_MAX: usize = 1000;
/// The total row size after which a slice takes no further revision.
const SLICE_BYTES_MAX: usize = 1 << 20;
/// The most slices that are scanned between two searches.
const SCANS_BETWEEN_SEARCHES_MAX: u32 = 256;

/// One stream's cost estimates for reading the history.
pub(super) struct Reader {
    /// Slices to scan before the next search.
    scans_left: u32,
    /// Slices to scan if the next search fails.
    backoff: u32,
    /// The cost of scanning one revision, measured in small rows.
    rows_per_revision: usize,
    /// How many changes of the watched keys fit into a slice. A search for more would be wasted.
    changes_per_slice: usize,
}

impl Default for Reader {
    fn default() -> Self {
        let changes_per_slice = SLICE_REVISIONS_MAX;
        Self { scans_left: 0, backoff: 1, rows_per_revision: 1, changes_per_slice }
    }
}

impl Reader {
    /// Reads the slice that begins at `first`, and calls `show` with at least every change in the
    /// watched `intervals` (key and `range_end`). `show` returns whether a change is watched.
    /// Returns the first revision of the next slice.
    pub(super) fn read<'a>(
        &mut self,
        view: &View,
        intervals: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        first: Revision,
        mut show: impl FnMut(&Change) -> bool,
    ) -> Result<Revision, ReadError> {
        let (mut changes, mut bytes) = (0, 0);
        let mut count = |change: &Change| {
            if show(change) {
                changes += 1;
                bytes += change.row.len();
            }
        };
        let end = match self.search(view, intervals, first, &mut count)? {
            Some(end) => end,
            None => self.scan(view, first, &mut count)?,
        };
        if let Some(fitting) = SLICE_BYTES_MAX.saturating_mul(changes).checked_div(bytes) {
            self.changes_per_slice = fitting.clamp(1, SLICE_REVISIONS_MAX);
        }
        Ok(end)
    }

    fn search<'a>(
        &mut self,
        view: &View,
        intervals: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        first: Revision,
        show: &mut dyn FnMut(&Change),
    ) -> Result<Option<Revision>, ReadError> {
        if self.scans_left > 0 {
            return Ok(None);
        }
        let mut distinct = intervals.collect::<BTreeSet<_>>().into_iter();
        let (changes, cost) = (self.changes_per_slice, self.rows_per_revision);
        let end = view.changes_of(&mut distinct, first, changes, SLICE_BYTES_MAX, cost, show)?;
        (self.scans_left, self.backoff) = match end {
            Some(_) => (0, 1),
            None => (self.backoff, SCANS_BETWEEN_SEARCHES_MAX.min(2 * self.backoff)),
        };
        Ok(end)
    }

    fn scan(
        &mut self,
        view: &View,
        first: Revision,
        show: &mut dyn FnMut(&Change),
    ) -> Result<Revision, ReadError> {
        self.scans_left = self.scans_left.saturating_sub(1);
        let end = view.changes(first, SLICE_REVISIONS_MAX, SLICE_BYTES_MAX, show)?;
        // Full slices cost about the same, whether they end by revisions or by bytes.
        if end <= view.revision() {
            let revisions = usize::try_from(end.0 - first.0).unwrap_or(usize::MAX);
            self.rows_per_revision = SLICE_REVISIONS_MAX.div_ceil(revisions.max(1));
        }
        Ok(end)
    }
}
