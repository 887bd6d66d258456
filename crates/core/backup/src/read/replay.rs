//! Applies the entries of segments to a database with the store's own code, up to a target.
//!
//! *Invariants.*
//! 1. Nothing expires during a replay: a lease ends only by an entry, as it did in the cluster.
//! 2. At every mark, the revision equals the one that the cluster had.
//! 3. Memory is bounded by the key index, one segment and one batch of changes.

use base::{LogIndex, Moment, Revision};
use proto::raftpb::Entry;
use storage::bolt::Database;
use store::Store;

use super::Stop;
use super::error::RestoreError;
use crate::name::{Base, Hash, Tracker};
use crate::segment::Record;
use crate::timeline::Listed;

/// A database to which entries are being applied.
pub(super) struct Replay {
    pub(super) database: Database,
    pub(super) store: Store,
    pub(super) tracker: Tracker,
    pub(super) revision: Revision,
    /// The time of the last entry, or of the base.
    pub(super) time_ms: u64,
    target: Stop,
    /// The recorded hashes that are yet to be compared.
    hashes: Vec<Listed<Hash>>,
    /// The hashes that were compared and found equal.
    pub(super) compared: Vec<Hash>,
}

/// When and with what result the cluster applied a batch of entries.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Batch {
    pub(super) index: LogIndex,
    pub(super) revision: Revision,
    pub(super) time_ms: u64,
    /// How old the entries may be, if they were applied late.
    pub(super) earliest_ms: Option<u64>,
    /// The same for the next batch.
    next_earliest_ms: Option<u64>,
    max_learners: Option<u64>,
}

impl Batch {
    /// Returns the entry in a record, or else notes what the record says about the next entries.
    pub(super) fn take(&mut self, record: Record) -> Option<Entry> {
        match record {
            Record::Entry(entry) => return Some(entry),
            Record::Mark { index, revision, time_ms } => {
                let earliest_ms = self.next_earliest_ms.take();
                *self = Self { index, revision, time_ms, earliest_ms, ..*self };
            }
            Record::Earliest(time_ms) => self.next_earliest_ms = Some(time_ms),
            Record::LearnersMax(count) => self.max_learners = Some(count),
        }
        None
    }
}

impl Replay {
    pub(super) fn new(
        base: &Base,
        (database, store): (Database, Store),
        target: Stop,
        hashes: Vec<Listed<Hash>>,
    ) -> Result<Self, RestoreError> {
        let mut replay = Self {
            database,
            store,
            tracker: Tracker::at(base.at),
            revision: base.revision,
            time_ms: base.time_ms,
            target,
            hashes,
            compared: Vec::new(),
        };
        replay.settle()?;
        Ok(replay)
    }

    pub(super) fn has_reached_target(&self) -> bool {
        self.target.is_reached(self.tracker.index(), self.revision)
    }

    /// Applies the next entry, which belongs to `batch` in the object `name`.
    pub(super) fn apply(
        &mut self,
        entry: Entry,
        batch: Batch,
        name: &str,
    ) -> Result<(), RestoreError> {
        let mismatch = |what| RestoreError::Mismatch { name: name.to_owned(), what };
        if let Some(max) = batch.max_learners {
            self.store.assume_max_learners(usize::try_from(max).unwrap_or(usize::MAX));
        }
        let applied = self.store.apply(&entry, Moment::default());
        applied.map_err(|error| mismatch(error.to_string()))?;
        self.tracker.advance(entry);
        self.revision = self.store.handle().revision();
        self.time_ms = batch.time_ms;
        if self.tracker.index() == batch.index && self.revision != batch.revision {
            return Err(mismatch(format!(
                "log index {} gives revision {}, but the cluster had revision {}",
                batch.index, self.revision, batch.revision
            )));
        }
        self.settle()
    }

    /// Finishes a compaction, commits a full batch, and compares the hash of this state if any.
    fn settle(&mut self) -> Result<(), RestoreError> {
        loop {
            let is_compacting = self.store.compact_slice().map_err(RestoreError::local)?;
            self.store.commit_if_full(&mut self.database).map_err(RestoreError::local)?;
            if !is_compacting {
                break;
            }
        }
        if !self.hashes.iter().any(|hash| hash.parts.revision == self.revision) {
            return Ok(());
        }
        let keys = self.store.handle().view();
        let state = (self.revision, keys.compact_revision().max(Revision(0)));
        let is_due = |hash: &mut Listed<Hash>| (hash.parts.revision, hash.parts.compacted) == state;
        for Listed { parts: recorded, object } in self.hashes.extract_if(.., is_due) {
            let hash = keys.hash_rows(Revision(0)).map_err(RestoreError::local)?.hash;
            if hash != recorded.hash {
                let what =
                    format!("HashKV at revision {} is {hash}, not {}", state.0, recorded.hash);
                return Err(RestoreError::Mismatch { name: object.name, what });
            }
            self.compared.push(recorded);
        }
        Ok(())
    }

    /// Writes the applied changes to the database.
    pub(super) fn commit(&mut self) -> Result<(), RestoreError> {
        self.store.commit_to(&mut self.database).map_err(RestoreError::local)
    }
}
