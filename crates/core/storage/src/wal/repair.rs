//! Repairs a torn end of the WAL: saves a copy of the segment, then truncates it.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use base::mutant;

use super::error::{Context, Error};
use super::segment::Segment;
use crate::disk::{Disk, File, Open, is_full, with_suffix};

/// The chunk size for copying and rewriting a segment.
const CHUNK_BYTES: u64 = 256 * 1024;

/// A report that the torn end of a segment was truncated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The repaired segment.
    pub path: PathBuf,
    /// The segment's new length, which is the end of its last valid record.
    pub offset: u64,
    /// The path of a copy of the segment from before the repair.
    pub copy: PathBuf,
    /// Why the first discarded record was invalid.
    pub reason: &'static str,
}

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: torn at byte {}: {}; the unfinished write was cut off, the file as it was is {}",
            self.path.display(),
            self.offset,
            self.reason,
            self.copy.display()
        )
    }
}

/// Copies the segment to `<name>.broken`, truncates it at `offset`, and syncs both files.
pub(super) fn truncate_torn(
    disk: &dyn Disk,
    dir: &Path,
    segment: &Segment,
    offset: u64,
    reason: &'static str,
) -> Result<Repair, Error> {
    let copy = with_suffix(&segment.path, ".broken");
    let target = disk.open(&copy, Open::Truncate).context("create", &copy)?;
    if let Err(error) = copy_sparse(&*segment.file, &*target) {
        // Remove the partial copy, so that it does not keep the disk full.
        if is_full(&error) {
            disk.remove(&copy).context("remove", &copy)?;
        }
        return Err(error).context("copy the torn log to", &copy);
    }
    // Make the copy durable before truncating. Some damage looks like a torn end, and a crash could
    // otherwise destroy the records behind it.
    target.sync_data().context("sync", &copy)?;
    disk.sync_dir(dir).context("sync", dir)?;
    segment.file.set_len(offset).context("truncate", &segment.path)?;
    segment.file.sync_data().context("sync", &segment.path)?;
    Ok(Repair { path: segment.path.clone(), offset, copy, reason })
}

/// Preallocates the segment to its full size with zeros. A full disk does not prevent startup;
/// later writes report it.
pub(super) fn reserve_rest(segment: &Segment, segment_bytes: u64) -> Result<(), Error> {
    match segment.file.allocate(segment_bytes) {
        Err(error) if is_full(&error) => Ok(()),
        other => other.context("reserve space for", &segment.path),
    }
}

/// Rewrites the segment up to `end` so that the next sync makes it durable. After a failed sync,
/// the kernel may mark unwritten pages as clean and still serve them to the next process. No sync
/// would persist those pages unless they are written again.
pub(super) fn write_again(segment: &Segment, end: u64) -> Result<(), Error> {
    mutant!(TrustCacheOfLog, return Ok(()));
    let mut buffer = vec![0; end.min(CHUNK_BYTES) as usize];
    let mut at = 0;
    while at < end {
        let chunk = &mut buffer[..(end - at).min(CHUNK_BYTES) as usize];
        segment.file.read_exact_at(chunk, at).context("read", &segment.path)?;
        match segment.file.write_all_at(chunk, at) {
            // Only a copy-on-write file system is full here, and its reads reflect the disk.
            Err(error) if is_full(&error) => return Ok(()),
            other => other.context("rewrite", &segment.path)?,
        }
        at += chunk.len() as u64;
    }
    Ok(())
}

/// Copies a file, leaving out chunks of zeros.
fn copy_sparse(source: &dyn File, target: &dyn File) -> io::Result<()> {
    let len = source.len()?;
    target.set_len(len)?;
    let mut buffer = vec![0; len.min(CHUNK_BYTES) as usize];
    let mut at = 0;
    while at < len {
        let count = (len - at).min(CHUNK_BYTES);
        let chunk = &mut buffer[..count as usize];
        source.read_exact_at(chunk, at)?;
        if chunk.iter().any(|byte| *byte != 0) {
            target.write_all_at(chunk, at)?;
        }
        at += count;
    }
    Ok(())
}
