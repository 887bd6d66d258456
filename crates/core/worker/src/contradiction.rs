//! Marks a directory whose committed entries its leader has contradicted, in the file
//! `member/contradicted`. Started again later, the member might get a snapshot that shows no
//! contradiction, and would overwrite the only copy of acknowledged writes.

use base::LogIndex;
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::side_file::CONTRADICTED;

use crate::bootstrap::{Role, StartError};
use crate::record;

/// Reads the commit index with which the directory was marked.
pub fn read(disk: &dyn Disk, dir: &DataDir) -> Result<Option<LogIndex>, StartError> {
    let remedy = "keep the directory, which may have writes that its cluster lacks, and move \
                  only this file aside to read them with `quorate utl rescue`";
    Ok(record::read::<Option<u64>>(disk, dir, CONTRADICTED, remedy)?.map(LogIndex))
}

/// Fails if the directory is marked, and its member would take part in its cluster.
pub(crate) fn check(disk: &dyn Disk, dir: &DataDir, role: Role) -> Result<(), StartError> {
    let marked = if role == Role::Member { read(disk, dir)? } else { None };
    marked.map_or(Ok(()), |committed| Err(StartError::Contradicted { dir: dir.clone(), committed }))
}

/// Marks the directory durably, and returns the line with which the member exits.
pub fn mark(disk: &dyn Disk, dir: &DataDir, committed: LogIndex) -> String {
    let error = StartError::Contradicted { dir: dir.clone(), committed };
    match record::write(disk, dir, CONTRADICTED, &committed.get()) {
        Ok(()) => error.to_string(),
        Err(cause) => format!("{error}. Do not start it again, because it is unmarked: {cause}"),
    }
}

/// Removes the mark, when the directory begins a new history.
pub fn forget(disk: &dyn Disk, dir: &DataDir) -> Result<(), StartError> {
    record::remove(disk, dir, CONTRADICTED)
}
