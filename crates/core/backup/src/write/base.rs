//! Uploads a base, and the hash with which a restore is verified.
//!
//! *Invariants.*
//! 1. A base is byte for byte what `etcdctl snapshot save` would write. Everything in its name is
//!    read from the same view as its content.
//! 2. A hash is uploaded only after the history that it covers. Otherwise a cluster whose disk is
//!    rolled back could continue the log, and reach the hash's revision with other keys.

use std::io::{self, Read};

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use base::{LogIndex, Revision};
use bytes::{Buf as _, Bytes};
use storage::bolt;
use store::{ReadError, RevKey, Store, schema};

use super::destination::Destination;
use super::state::{Backup, Restorable};
use super::{Failure, keys};
use crate::name::{Base, Hash, TimelineId};

/// The number of bytes that are read from the database at a time.
const READ_BYTES: usize = 256 << 10;

/// Uploads the last commit of the database, and returns the base, its size and the hash to record.
/// Returns `None` if that commit does not include entry `from` yet.
pub(super) fn upload_base(
    backup: &Backup,
    destination: &Destination,
    timeline: TimelineId,
    keys: std::sync::Arc<store::View>,
    from: LogIndex,
    previous: Option<Base>,
) -> Result<Option<(Base, u64, Option<Hash>)>, Failure> {
    let (database, time_ms) = (keys.database().clone(), backup.time().latest_ms);
    let index = Store::consistent_index(&database)?;
    if index < from {
        return Ok(None);
    }
    let Some(mut log) = backup.log_after(index)? else { return Ok(None) };
    let revision = revision_of(&database, keys.revision())?;
    // A base that replaces a damaged one at the same index must sort after it.
    let replaced = previous.filter(|it| it.at.index == index);
    let time_ms = replaced.map_or(time_ms, |it| time_ms.max(it.time_ms.saturating_add(1)));
    let is_encrypted = destination.is_encrypted();
    let base = Base { at: log.position(), revision, time_ms, is_encrypted };
    let keys_hash = hash_of(backup, &keys)?;
    let image = database.image();
    let size = image.len() + SHA256_OUTPUT_LEN as u64;
    drop((log, keys, database));
    {
        let mut state = backup.state.lock();
        state.image = (!state.is_stopped).then_some(image);
    }
    if is_encrypted {
        destination.put(&keys::note_name(timeline, &base, destination), Bytes::new())?;
    }
    let hash = Some(Context::new(&SHA256));
    let mut content =
        destination.encrypt(Snapshot { backup, offset: 0, hash, piece: Bytes::new() })?;
    let name = base.name(timeline);
    let uploaded = destination.bucket.put_stream(&name, size, &mut content);
    uploaded.or_else(|error| destination.unless_stored(&name, error))?;
    Ok(Some((base, size, keys_hash)))
}

/// Computes the hash of `keys`. Returns `None` if a compaction or a snapshot interrupts that.
pub(super) fn hash_of(backup: &Backup, keys: &store::View) -> Result<Option<Hash>, Failure> {
    let hash = match keys.hash_rows(Revision(0)) {
        Err(ReadError::Compacted | ReadError::Installing) => return Ok(None),
        result => result?.hash,
    };
    let (revision, compacted) = (keys.revision(), keys.compact_revision().max(Revision(0)));
    Ok(Some(Hash { revision, compacted, hash, time_ms: backup.time().latest_ms }))
}

/// Records that the stream with this `number` can be restored up to `newest`. First uploads its
/// waiting hash if that is covered now, so that what is reported as restorable can be verified.
pub(super) fn advance(
    backup: &Backup,
    destination: &Destination,
    number: u64,
    newest: Restorable,
) -> Result<(), Failure> {
    let mut state = backup.state.lock();
    let Some(stream) = state.streaming.as_mut().filter(|it| it.number == number) else {
        return Ok(());
    };
    let hash = stream.hash.take_if(|hash| hash.revision.get() <= newest.revision);
    let name = hash.map(|hash| hash.name(stream.timeline));
    drop(state);
    if let Some(name) = name {
        destination.put(&name, Bytes::new())?;
    }
    // The stream may have ended during the request, and its timeline with it.
    if backup.state.lock().streaming.is_some_and(|it| it.number == number) {
        backup.set_restorable(Some(newest));
    }
    Ok(())
}

/// The revision of a database, which is at most `bound`. Scans only its newest rows.
fn revision_of(database: &bolt::View, bound: Revision) -> Result<Revision, bolt::Error> {
    let compacted = database.get(schema::META, schema::SCHEDULED_COMPACT)?;
    let compacted = compacted.and_then(|row| schema::read_compaction(&row));
    let (mut newest, mut distance) = (None, 1_i64);
    while newest.is_none() && distance / 2 <= bound.get() {
        let from = RevKey::first_of(Revision((bound.get() - distance).max(0)));
        let mut rows = database.scan(schema::KEY, from.encode(false).as_ref());
        while let Some((name, _)) = rows.next_row()? {
            newest = RevKey::decode(name).map(|(at, _)| at.main).or(newest);
        }
        distance = distance.saturating_mul(2);
    }
    Ok(newest.max(compacted).unwrap_or_default().max(Revision(1)))
}

/// Reads the image in the shared state, followed by its SHA-256 digest.
struct Snapshot<'a> {
    backup: &'a Backup,
    offset: u64,
    /// `None` once the digest is in `piece`.
    hash: Option<Context>,
    piece: Bytes,
}

impl Read for Snapshot<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty()
            && let Some(hash) = &mut self.hash
        {
            let image = self.backup.state.lock().image.clone();
            let image = image.ok_or_else(|| io::Error::other("the member has stopped"))?;
            self.piece = image.read_at(self.offset, READ_BYTES).map_err(io::Error::other)?;
            self.offset += self.piece.len() as u64;
            hash.update(&self.piece);
            if let Some(hash) = self.hash.take_if(|_| self.piece.is_empty()) {
                self.piece = Bytes::copy_from_slice(hash.finish().as_ref());
            }
        }
        let count = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
