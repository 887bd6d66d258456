//! Downloads a base into a file, checks it, and opens it as a store.

use std::io::Read;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use base::Moment;
use storage::bolt::{self, Database};
use storage::disk::Open;
use store::{Store, StoreOptions};

use super::error::RestoreError;
use super::{Scratch, read_error};
use crate::name::Base;
use crate::timeline::Listed;

/// The number of bytes that are written to the file at a time.
const PIECE_BYTES: usize = 1 << 20;

/// The page cache of a restore, which mostly appends.
const CACHE_BYTES: usize = 16 << 20;

/// Writes the database of the snapshot `name` to the scratch file, in one pass and in bounded
/// memory. Verifies the snapshot's digest, and returns its first eight bytes.
pub fn copy_snapshot(
    name: &str,
    mut reader: impl Read,
    scratch: Scratch<'_>,
    advance: &mut dyn FnMut(u64) -> Result<(), RestoreError>,
) -> Result<u64, RestoreError> {
    let unwritable = |error| {
        let path = scratch.path.display();
        RestoreError::Local(format!("cannot write {path}: {error}"))
    };
    let file = scratch.disk.open(scratch.path, Open::Truncate).map_err(unwritable)?;
    let (mut hash, mut offset) = (Context::new(&SHA256), 0);
    // The buffer always keeps back as many bytes as the digest at the end has.
    let mut buffer = Vec::with_capacity(PIECE_BYTES + SHA256_OUTPUT_LEN);
    loop {
        let wanted = PIECE_BYTES + SHA256_OUTPUT_LEN - buffer.len();
        let read = reader.by_ref().take(wanted as u64).read_to_end(&mut buffer);
        if read.map_err(|error| read_error(name, error))? == 0 {
            break;
        }
        let piece = &buffer[..buffer.len().saturating_sub(SHA256_OUTPUT_LEN)];
        hash.update(piece);
        file.write_all_at(piece, offset).map_err(unwritable)?;
        let written = piece.len();
        offset += written as u64;
        buffer.drain(..written);
        advance(written as u64)?;
    }
    if offset == 0 || hash.finish().as_ref() != buffer {
        let what = "its checksum does not match, so it was truncated or altered";
        return Err(RestoreError::damaged(name, what));
    }
    Ok(buffer.first_chunk().copied().map_or(0, u64::from_be_bytes))
}

/// Opens the downloaded database, and checks that it is the one that the base's name describes.
pub(super) fn open(
    base: &Listed<Base>,
    scratch: Scratch<'_>,
) -> Result<(Database, Store), RestoreError> {
    let name = &base.object.name;
    let options = bolt::Options { cache_bytes: CACHE_BYTES, sync: false, ..Default::default() };
    let database =
        Database::open(scratch.disk, scratch.path, options).map_err(|error| {
            match error.is_corrupt() {
                true => RestoreError::damaged(name, error.finding()),
                false => RestoreError::local(error),
            }
        })?;
    // The quota does not change the state. Each segment has the limit on learners.
    let options = StoreOptions {
        quota_bytes: None,
        max_learners: usize::MAX,
        omits_foreign_ranges: true,
        defers_long_rows: true,
        ..StoreOptions::default()
    };
    let store = Store::open(database.view(), options, Moment::default())
        .map_err(|error| RestoreError::damaged(name, error))?;
    let (index, revision) = (store.applied().0, store.handle().revision());
    if (index, revision) != (base.parts.at.index, base.parts.revision) {
        let what = format!("it holds log index {index} and revision {revision}, unlike its name");
        return Err(RestoreError::damaged(name, what));
    }
    Ok((database, store))
}
