//! The purge worker, which removes the files that the log worker has finished with. Removing a
//! segment can take as long as a hundred syncs, so no write waits for it.
//!
//! *Invariants.*
//! 1. Files go in the order in which they were chosen, and each removal is durable before the next
//!    begins. The segments that remain after a crash therefore have no gap.
//! 2. The log worker waits only while [`PurgeWorker::is_behind`]. That depends on the files that
//!    are created meanwhile, and not on the length of the queue: when a member has caught up,
//!    hundreds of segments become obsolete at once.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use storage::disk::Disk;

use crate::Fatal;

/// By how many the new segments and snapshot files may outnumber the removed ones.
const PURGE_LAG_FILES_MAX: usize = 64;

/// Removes files. The log worker shares it with the thread that runs it.
pub struct PurgeWorker {
    disk: Arc<dyn Disk>,
    pub(crate) backlog: Mutex<Backlog>,
}

#[derive(Default)]
pub(crate) struct Backlog {
    /// A file stays here until its removal is durable.
    pub(crate) chosen: VecDeque<PathBuf>,
    /// The files that were created since `chosen` was last empty, less those that were removed.
    lag: usize,
    /// Whether the disk needs the space of the chosen files.
    is_urgent: bool,
    /// See [`PurgeWorker::obsolete`].
    obsolete: usize,
}

impl PurgeWorker {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, backlog: Mutex::default() }
    }

    /// Queues those of the files that are not queued yet.
    pub(crate) fn choose(&self, mut files: Vec<PathBuf>, obsolete: usize) {
        let mut backlog = self.backlog.lock();
        files.retain(|file| !backlog.chosen.contains(file));
        backlog.chosen.extend(files);
        backlog.obsolete = obsolete;
    }

    /// Counts new segments and snapshot files.
    pub(crate) fn note_created(&self, files: usize, is_disk_almost_full: bool) {
        let mut backlog = self.backlog.lock();
        if !backlog.chosen.is_empty() {
            backlog.lag += files;
            backlog.is_urgent = is_disk_almost_full;
        }
    }

    /// Whether a file waits for [`Self::remove_next`].
    pub fn has_work(&self) -> bool {
        !self.backlog.lock().chosen.is_empty()
    }

    /// Whether the log worker must wait for the next removal.
    pub fn is_behind(&self) -> bool {
        let backlog = self.backlog.lock();
        backlog.is_urgent || backlog.lag >= PURGE_LAG_FILES_MAX
    }

    /// The number of files beyond `--max-wals` and `--max-snapshots` that this member does not need
    /// itself. It includes the segments that are kept for other members.
    pub fn obsolete(&self) -> usize {
        self.backlog.lock().obsolete
    }

    /// Removes the file that was chosen first, if there is one.
    pub fn remove_next(&self) -> Result<(), Fatal> {
        let Some(path) = self.backlog.lock().chosen.front().cloned() else { return Ok(()) };
        let removed = match self.disk.remove(&path) {
            // The log worker may list a file just before its removal, and so choose it again.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.disk.sync_dir(&path.with_file_name(""))),
        };
        removed.map_err(|source| Fatal::Purge { path, source })?;
        let mut backlog = self.backlog.lock();
        backlog.chosen.pop_front();
        backlog.obsolete = backlog.obsolete.saturating_sub(1);
        backlog.lag = backlog.lag.saturating_sub(1);
        if backlog.chosen.is_empty() {
            (backlog.lag, backlog.is_urgent) = (0, false);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use storage::disk::{Open, SimDisk};

    use super::*;

    /// A worker that has chosen all of `count` durable files.
    fn with_files(count: usize) -> (SimDisk, PurgeWorker, Vec<PathBuf>) {
        let (disk, dir) = (SimDisk::new(1), Path::new("/w"));
        disk.create_dir_all(dir).unwrap();
        let files = Vec::from_iter((0..count).map(|number| dir.join(format!("{number:03}"))));
        files.iter().for_each(|file| drop(disk.open(file, Open::Create).unwrap()));
        let worker = PurgeWorker::new(Arc::new(disk.clone()));
        worker.choose(files.clone(), count);
        (disk, worker, files)
    }

    #[test]
    fn the_log_waits_only_if_it_creates_files_faster_than_they_are_removed() {
        let (_, worker, _) = with_files(3 * PURGE_LAG_FILES_MAX);
        worker.note_created(PURGE_LAG_FILES_MAX - 1, false);
        assert!(!worker.is_behind());
        worker.note_created(1, false);
        assert!(worker.is_behind());
        worker.remove_next().unwrap();
        assert!(!worker.is_behind());
    }

    #[test]
    fn on_an_almost_full_disk_the_log_waits_for_all_removals() {
        let (_, worker, _) = with_files(2);
        worker.note_created(1, true);
        worker.remove_next().unwrap();
        assert!(worker.is_behind());
        worker.remove_next().unwrap();
        worker.note_created(PURGE_LAG_FILES_MAX, true);
        assert!(!worker.is_behind() && !worker.has_work());
    }

    #[test]
    fn a_file_may_be_chosen_twice() {
        let (disk, worker, files) = with_files(2);
        worker.remove_next().unwrap();
        worker.choose(files, 1);
        worker.remove_next().unwrap();
        worker.remove_next().unwrap();
        assert!(!worker.has_work() && disk.list(Path::new("/w")).unwrap().is_empty());
        assert_eq!(worker.obsolete(), 0);
    }
}
