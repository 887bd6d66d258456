//! Chooses how a slice of history is read: by a search in the index, or by a scan of all rows.
//!
//! A search is tried first, and gives up when a scan would be cheaper. Each consecutive failure
//! doubles the number of slices that are scanned before the next search. The sizes of the rows read
//! so far refine the cost estimates of both methods.

use std::collections::BTreeSet;

use bytes::Bytes;
use store::{Change, ReadError, RevKey, View};

/// The maximum number of revisions in a scanned slice, and of changes in a searched slice.
const SLICE_REVISIONS_MAX: usize = 1000;
/// The bytes read or built after which a slice takes no further revision. At twice as many, it ends
/// within a revision.
const SLICE_BYTES_MAX: usize = 1 << 20;
/// Reading a row costs at least as much as this many bytes.
const ROW_BYTES_MIN: usize = 1024;
/// The most slices that are scanned between two searches.
const SCANS_BETWEEN_SEARCHES_MAX: u32 = 256;

/// Reads the history of some keys, and estimates the cost.
pub(super) struct Reader {
    /// Each watched key with its `range_end`.
    pub(super) ranges: BTreeSet<(Bytes, Bytes)>,
    /// Slices to scan before the next search.
    scans_left: u32,
    /// Slices to scan if the next search fails.
    backoff: u32,
    /// The cost of scanning one revision, measured in small rows.
    rows_per_revision: usize,
    /// How many changes of the watched keys fit into a slice. A search for more would be wasted.
    changes_per_slice: usize,
}

impl Reader {
    pub(super) fn new(ranges: BTreeSet<(Bytes, Bytes)>) -> Self {
        let changes_per_slice = SLICE_REVISIONS_MAX;
        Self { ranges, scans_left: 0, backoff: 1, rows_per_revision: 1, changes_per_slice }
    }

    /// Reads the slice that begins at `first`, and returns where the next one begins. Calls `show`
    /// with at least every watched change. It returns the bytes that it built, 0 if unwatched.
    pub(super) fn read(
        &mut self,
        view: &View,
        first: RevKey,
        mut show: impl FnMut(&Change) -> Result<usize, ReadError>,
    ) -> Result<RevKey, ReadError> {
        let (mut last, mut revisions, mut bytes) = (None, 0, 0);
        let (mut watched, mut watched_bytes) = (0, 0);
        // Returns the end of the slice, if the change lies beyond it.
        let mut visit = |change: &Change| {
            if last.replace(change.at.main) != Some(change.at.main) {
                if revisions >= SLICE_REVISIONS_MAX || bytes >= SLICE_BYTES_MAX {
                    return Ok(Some(RevKey::first_of(change.at.main)));
                }
                revisions += 1;
            } else if bytes >= 2 * SLICE_BYTES_MAX {
                return Ok(Some(change.at));
            }
            let built = show(change)?;
            let cost = built.max(change.row.len()).max(ROW_BYTES_MIN);
            bytes += cost;
            if built > 0 {
                (watched, watched_bytes) = (watched + 1, watched_bytes + cost);
            }
            Ok::<_, ReadError>(None)
        };
        let mut found = Vec::new();
        let end = if let Some(end) = self.search(view, first, &mut found)? {
            let mut found = found.iter().filter(|change| change.at >= first);
            found.find_map(|change| visit(change).transpose()).unwrap_or(Ok(end))?
        } else {
            let mut ends = view.changes_from(first).map(|change| visit(&change?));
            let end = ends.find_map(Result::transpose).transpose()?;
            drop(ends);
            self.scans_left = self.scans_left.saturating_sub(1);
            // Full slices cost about the same, whether they end by revisions or by bytes.
            self.rows_per_revision = SLICE_REVISIONS_MAX.div_ceil(revisions.max(1));
            end.unwrap_or(RevKey::first_of(view.revision().next()))
        };
        if let Some(fitting) = SLICE_BYTES_MAX.saturating_mul(watched).checked_div(watched_bytes) {
            self.changes_per_slice = fitting.clamp(1, SLICE_REVISIONS_MAX);
        }
        Ok(end)
    }

    fn search(
        &mut self,
        view: &View,
        first: RevKey,
        found: &mut Vec<Change>,
    ) -> Result<Option<RevKey>, ReadError> {
        if self.scans_left > 0 {
            return Ok(None);
        }
        let ranges = &mut self.ranges.iter().map(|(key, end)| (&key[..], &end[..]));
        let (changes, cost) = (self.changes_per_slice, self.rows_per_revision);
        let show = &mut |change: &Change| found.push(change.clone());
        let end = view.changes_of(ranges, first.main, changes, SLICE_BYTES_MAX, cost, show)?;
        (self.scans_left, self.backoff) = match end {
            Some(_) => (0, 1),
            None => (self.backoff, SCANS_BETWEEN_SEARCHES_MAX.min(2 * self.backoff)),
        };
        Ok(end.map(RevKey::first_of))
    }
}
