//! An immutable state of the key space, shared by readers.
//!
//! *Invariants.* See [`crate::mvcc`]. A view pins database pages, so drop it after one response or
//! one chunk of a response.

use std::fmt;
use std::sync::Arc;

use base::{Revision, mutant};
use bytes::Bytes;

use super::hash::HashCache;
use super::index::Index;
use super::key_index::Found;
use super::pages::Pages;
use super::revision::RevKey;
use super::row::{self, Parts};
use super::running::Ledger;
use crate::backend::{Reader, Row, Tables};
use crate::error::{Damage, ReadError};
use crate::sync::{Mutex, RwLock};

/// The key index and the caches, which all views of a store share.
#[derive(Debug, Default)]
pub(crate) struct Core {
    pub(crate) index: RwLock<Index>,
    pub(crate) hashes: HashCache,
    pub(crate) ledger: Mutex<Option<Ledger>>,
    pub(crate) pages: Pages,
}

/// The key space at one revision, with its history.
#[derive(Clone)]
pub struct View {
    pub(super) core: Arc<Core>,
    pub(super) tables: Arc<Tables>,
    revision: Revision,
    compacted: Revision,
    /// The newest compaction whose rows have been removed, or will be by the next commit.
    swept: Revision,
    on_progress: Option<Arc<dyn Fn() + Send + Sync>>,
}

/// A put or a delete, as reported to watchers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The revision of the change.
    pub at: RevKey,
    /// Whether the change deletes the key.
    pub tombstone: bool,
    /// The key; shares the memory of `row`.
    pub key: Bytes,
    /// The stored `mvccpb.KeyValue`. For a delete, it contains only the key.
    pub row: Bytes,
    /// The revision of the put that this change replaced or deleted. Set only for a change that was
    /// just applied; for older changes use [`View::put_before`].
    pub previous: Option<RevKey>,
}

impl Change {
    /// Converts a row to a change. Returns `None` for the marker row of `--bump-revision`.
    pub(super) fn of(Row { at, tombstone, bytes }: Row) -> Result<Option<Self>, Damage> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let key = row::key_of(&bytes).ok_or(Damage::RowMalformed(at))?;
        Ok(Some(Self { at, tombstone, key, row: bytes, previous: None }))
    }

    /// Whether this put created its key, so that it has no previous version.
    pub fn creates(&self) -> bool {
        let parts = if self.tombstone { None } else { Parts::read(&self.row) };
        parts.is_some_and(|parts| parts.create == self.at.main)
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View")
            .field("revision", &self.revision)
            .field("compacted", &self.compacted)
            .finish_non_exhaustive()
    }
}

impl View {
    pub(crate) fn new(
        core: Arc<Core>,
        tables: Arc<Tables>,
        revision: Revision,
        compacted: Revision,
        swept: Revision,
    ) -> Self {
        assert!(
            swept <= compacted && compacted <= revision,
            "{swept} <= {compacted} <= {revision}"
        );
        Self { core, tables, revision, compacted, swept, on_progress: None }
    }

    /// Returns a copy whose long reads call `on_progress` regularly, to show they are not stuck.
    pub fn with_progress(&self, on_progress: Arc<dyn Fn() + Send + Sync>) -> Self {
        Self { on_progress: Some(on_progress), ..self.clone() }
    }

    pub(super) fn report_progress(&self) {
        if let Some(report) = &self.on_progress {
            report();
        }
    }

    /// Returns a copy at `revision`, so that a write transaction can read its own changes.
    pub(crate) fn within(&self, revision: Revision) -> Self {
        Self { revision, ..self.clone() }
    }

    pub(crate) fn core(&self) -> &Core {
        &self.core
    }

    /// The newest revision that is visible.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The revision of the newest compaction, or [`Revision::NEVER`] if there was none.
    pub fn compact_revision(&self) -> Revision {
        self.compacted
    }

    /// The number of compacted revisions whose rows are not all removed yet.
    pub fn compaction_backlog(&self) -> i64 {
        self.compacted.0.max(0) - self.swept.0.max(0)
    }

    /// The newest compaction that has removed its rows.
    pub fn swept(&self) -> Revision {
        self.swept
    }

    /// Validates the revision that a read requests. Zero or less means the newest revision.
    pub fn read_at(&self, asked: i64) -> Result<Revision, ReadError> {
        let at = if asked <= 0 { self.revision } else { Revision(asked) };
        if at > self.revision {
            return Err(ReadError::FutureRevision);
        }
        if at < self.compacted {
            return Err(ReadError::Compacted);
        }
        mutant!(OldReadSeesNewer, return Ok(self.revision));
        Ok(at)
    }

    /// Fails unless the index still has revision `at`.
    fn check_retained(&self, at: Revision) -> Result<(), ReadError> {
        let index = self.core.index.read();
        if at < index.compacted() { Err(index.missing().into()) } else { Ok(()) }
    }

    /// The stored `mvccpb.KeyValue` of a put.
    pub fn row(&self, at: RevKey) -> Result<Option<Bytes>, ReadError> {
        Ok(self.tables.reader().row(at)?)
    }

    /// The put that `key` had just before revision `main`. Returns `None` if the key did not exist
    /// then or that revision has been compacted.
    pub fn put_before(&self, key: &[u8], main: Revision) -> Result<Option<RevKey>, ReadError> {
        Ok(self.found_before(key, main)?.map(|found| found.modified))
    }

    pub(crate) fn found_before(
        &self,
        key: &[u8],
        main: Revision,
    ) -> Result<Option<Found>, ReadError> {
        let at = Revision(main.0 - 1);
        let index = self.core.index.read();
        if index.is_released() {
            return Err(ReadError::Installing);
        }
        Ok(if at < index.compacted() { None } else { index.get(key, at) })
    }

    pub(crate) fn reader(&self) -> Reader<'_> {
        self.tables.reader()
    }

    /// The memory of the uncommitted rows that this view keeps alive.
    pub(crate) fn memtable_bytes(&self) -> usize {
        self.tables.active.bytes() + self.tables.frozen.as_ref().map_or(0, |table| table.bytes())
    }

    /// The changes from `at` onwards. They are complete unless `at` is compacted in this view.
    pub fn changes_from(&self, at: RevKey) -> impl Iterator<Item = Result<Change, Damage>> {
        let rows = self.tables.scan(at, self.revision);
        rows.filter_map(|row| row.and_then(Change::of).transpose())
    }

    /// Reads a put that this view must contain, even if a later compaction is removing it.
    pub fn existing_row(&self, at: RevKey) -> Result<Bytes, ReadError> {
        self.row(at)?.ok_or_else(|| Damage::RowMissing(at).into())
    }

    /// Calls `show` for the changes from revision `from` onwards, in complete revisions: at least
    /// one, then until `max_revisions` or `max_bytes` is reached. Returns the revision at which to
    /// continue, which is `self.revision().next()` at the end of the history.
    pub fn changes(
        &self,
        from: Revision,
        max_revisions: usize,
        max_bytes: usize,
        show: &mut dyn FnMut(&Change),
    ) -> Result<Revision, ReadError> {
        self.check_retained(from)?;
        let (mut current, mut revisions, mut bytes) = (None, 0, 0);
        for row in self.tables.scan(RevKey::first_of(from), self.revision) {
            let row = row?;
            if current != Some(row.at.main) {
                if revisions > 0 && (revisions >= max_revisions || bytes >= max_bytes) {
                    return Ok(row.at.main);
                }
                current = Some(row.at.main);
                revisions += 1;
            }
            bytes += row.bytes.len();
            if let Some(change) = Change::of(row)? {
                show(&change);
            }
        }
        // A compaction that started during the scan may have removed some of the rows.
        self.check_retained(from)?;
        Ok(self.revision.next())
    }

    /// The underlying database view, which provides file sizes and the pages for a snapshot.
    pub fn database(&self) -> &storage::bolt::View {
        &self.tables.database
    }

    /// See [`Tables::used_bytes`].
    pub(crate) fn used_bytes(&self) -> u64 {
        self.tables.used_bytes()
    }
}
