//! Measures how much history belongs to keys that clients have deleted.

use base::{LeaseId, Revision};

use super::row::Parts;
use super::view::{Change, View};
use crate::backend::delete_bytes;
use crate::error::{Damage, ReadError};
use crate::lease::Lessor;

/// The database space that a row needs besides its value: an element header and a revision.
const ROW_OVERHEAD_BYTES: u64 = 16 + 17;

/// The most revisions that are scanned for deletions at a time.
const SLICE_REVISIONS_MAX: usize = 1_000;
const SLICE_BYTES_MAX: usize = 1 << 20;

impl View {
    /// Returns the size of all versions and deletes of the keys deleted since the last put,
    /// scanning the history from revision `from`. Keys deleted with their lease are not counted.
    /// `bytes` is the result for the revisions before `from`.
    pub fn deleted_bytes(
        &self,
        mut from: Revision,
        mut bytes: u64,
        lessor: &Lessor,
    ) -> Result<u64, ReadError> {
        while from <= self.revision() {
            let mut failure = Ok(());
            from = self.changes(from, SLICE_REVISIONS_MAX, SLICE_BYTES_MAX, &mut |change| {
                if !change.tombstone {
                    bytes = 0;
                } else if failure.is_ok() {
                    let size = self.history_bytes(change, lessor);
                    failure = size.map(|size| bytes += size);
                }
            })?;
            failure?;
        }
        Ok(bytes)
    }

    /// The size of a key's rows from its creation up to and including `delete`.
    fn history_bytes(&self, delete: &Change, lessor: &Lessor) -> Result<u64, ReadError> {
        let (key, end) = (&delete.key, delete.at);
        let (mut bytes, mut after) = (delete_bytes(delete.row.len()), end.main);
        while let Some(at) = self.put_before(key, after)? {
            let row = self.existing_row(at)?;
            let lease = Parts::read(&row).ok_or(Damage::RowMalformed(at))?.lease;
            if after == end.main && lease != LeaseId(0) && !lessor.exists(lease) {
                return Ok(0);
            }
            bytes += row.len() as u64 + ROW_OVERHEAD_BYTES;
            after = at.main;
        }
        Ok(bytes)
    }
}
