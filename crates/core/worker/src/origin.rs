//! Recognizes a restored data directory, and keeps its [`Origin`] in the file `member/origin`.
//!
//! *Invariants.* The file is durable before the member first takes part in raft.

use base::{LogIndex, Revision};
pub use node::origin::{Origin, Record};
use proto::walpb;
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::side_file::ORIGIN;
use storage::wal::Contents;
use store::identity::FIRST_TERM;
use store::{ReadError, Store};

use crate::bootstrap::{StartError, directory};
use crate::record;

/// The origin of a store that has applied no entry since its restore. Reads every row.
pub fn of(store: &Store) -> Result<Origin, ReadError> {
    let view = store.handle().view();
    Ok(Origin { revision: view.revision().get(), digest: view.digest()?.0 })
}

/// Whether a restore has written this state and this log, and no leader has added to them.
pub(crate) fn is_fresh_restore(store: &Store, log: &Contents) -> bool {
    let shared = store.handle();
    // With a tiny `--snapshot-count`, an empty founder has such a snapshot too.
    let has_past = shared.cluster_version().is_some() || shared.revision() > Revision(1);
    log.start.term() == FIRST_TERM.0 && log.entries.is_empty() && has_past
}

/// Whether a restore has written this state, but not the log whose last snapshot is `at`. Only a
/// restore gives a state keys when it has applied nothing but its founders.
pub(crate) fn lacks_restored_log(store: &Store, at: &walpb::Snapshot) -> bool {
    let shared = store.handle();
    let founded = (LogIndex(shared.members().len() as u64), FIRST_TERM);
    at.index() == 0 && store.applied() == founded && shared.revision() > Revision(1)
}

/// Returns the directory's record. For a fresh restore, computes and stores the record first: an
/// existing file may be left over from data that the restored files have replaced.
pub(crate) fn establish(
    disk: &dyn Disk,
    dir: &DataDir,
    fresh_restore: Option<&Store>,
) -> Result<Option<Record>, StartError> {
    let stored = read(disk, dir)?;
    let Some(store) = fresh_restore else { return Ok(stored) };
    let origin = of(store).map_err(StartError::Origin)?;
    let founders = store.handle().members().iter().map(|member| member.id.get()).collect();
    let lists = stored.filter(|it| it.origin == origin).map(|it| (it.admitted, it.shown));
    let (admitted, shown) = lists.unwrap_or_default();
    let record = Record { origin, founders, admitted, shown };
    write(disk, dir, &record)?;
    Ok(Some(record))
}

/// Reads the record, if the directory has one.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<Option<Record>, StartError> {
    let remedy = "copy it from another member, or remove only this file if no other member has one";
    record::read(disk, dir, ORIGIN, remedy)
}

/// Stores the record durably. Creates the data directory if necessary.
pub fn write(disk: &dyn Disk, dir: &DataDir, record: &Record) -> Result<(), StartError> {
    dir.create(disk).map_err(directory(dir.root(), "create the data directory"))?;
    record::write(disk, dir, ORIGIN, record)
}

/// Removes a record that has outlived its log and its database.
pub fn forget(disk: &dyn Disk, dir: &DataDir) -> Result<(), StartError> {
    record::remove(disk, dir, ORIGIN)
}
