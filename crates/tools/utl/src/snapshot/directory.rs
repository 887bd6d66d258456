//! Creates a member's data directory atomically: it appears complete or not at all.
//!
//! ```text
//!  DIR/member.tmp/snap/{db, *.snap}                      ─► DIR/member/
//!                 wal/*.wal  or  WAL-DIR.restored/*.wal  ─► WAL-DIR/      renamed first
//! ```
//!
//! *Invariants.* A directory gets its final name only when it is complete and durable. A separate
//! log directory is renamed first. If the process is killed between the two renames, both Quorate
//! and etcd refuse to start on a log without its data; in the opposite order etcd would start a new
//! member. Quorate, and the next run of this tool, also reject the temporary directories of a run
//! that was killed earlier. Only [`Directory::begin_anew`] removes those, and only if no process
//! holds the lock that every run takes on `DIR`.
//!
//! An empty `WAL-DIR` may be a mount point, so the log is created directly in it.
//!
//! *Absent.* Resuming. `--restore-from` must resume with the database that its founders have agreed
//! on, so [`worker::staging`] builds in `member/` itself, and publishes by creating the log.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use backup::Parent;
use backup::record::{self, Record};
use base::go;
use cli::failure::Outcome;
use cli::output::warn_unless_private;
use storage::datadir::{self, DataDir};
use storage::disk::{Disk, LOST_AND_FOUND, Real, with_suffix};
use storage::side_file::REMOVED;
use storage::snap::Snapshots;
use storage::wal;
use worker::bootstrap::Identity;
use worker::restored::{write_log, write_snapshot};

use super::Cluster;
use crate::fail;
use crate::files::{io_failure, parent};

/// A data directory under construction. Dropping it without [`Directory::publish`] removes
/// everything that was created.
pub struct Directory {
    root: PathBuf,
    log: Log,
    /// The parent directories that had to be created, outermost first.
    parents: Vec<PathBuf>,
    /// Whether this run created the temporary directories, and so must remove them on failure.
    is_building: bool,
    /// The locked `root`, unless another process has the lock or the file system has no locks.
    lock: Option<fs::File>,
}

/// The final location of the log.
enum Log {
    /// Inside `member/`, at this relative path.
    Inside(PathBuf),
    Elsewhere(PathBuf),
    /// Outside `member/`, in an empty directory that exists already.
    InPlace(PathBuf),
}

impl Log {
    fn new(root: &Path, wal: &Path) -> io::Result<Self> {
        let member = path::absolute(root.join("member"))?;
        Ok(match path::absolute(wal)?.strip_prefix(member) {
            Ok(rest) => Self::Inside(rest.to_owned()),
            Err(_) if is_ready_for_log(wal) => Self::InPlace(wal.to_owned()),
            Err(_) => Self::Elsewhere(wal.to_owned()),
        })
    }

    /// The log directory, if it lies outside `member/` and so needs a rename of its own.
    fn elsewhere(&self) -> Option<&Path> {
        match self {
            Self::Inside(_) | Self::InPlace(_) => None,
            Self::Elsewhere(wal) => Some(wal),
        }
    }
}

/// Fails unless the data directory and its log directory are missing or empty. `flag` is
/// the flag that names the data directory. The remains of an interrupted run pass this check, so
/// that [`Directory::begin`] can explain them.
///
/// *Contract.* The error texts of etcdutl's `snapshot restore`.
pub(crate) fn check_free(flag: &str, dir: &DataDir) -> Outcome {
    let (root, wal) = (dir.root(), dir.wal());
    let quoted = |path: &Path| go::quote(path.as_os_str().as_encoded_bytes());
    if exists(root) {
        let matters = |name: &PathBuf| name != LOST_AND_FOUND && name != REMOVED.name;
        let names = Real.list(root).map(|names| Vec::from_iter(names.into_iter().filter(matters)));
        match names.as_deref() {
            Ok([]) => {}
            Ok([one]) if one == datadir::UNFINISHED => return Ok(()),
            _ => {
                let root = quoted(root);
                return Err(fail(format!("{flag} {root} not empty or could not be read")));
            }
        }
    }
    if exists(wal) && !is_ready_for_log(wal) {
        return Err(fail(format!("wal-dir {} exists", quoted(wal))));
    }
    Ok(())
}

fn is_ready_for_log(dir: &Path) -> bool {
    dir.is_dir()
        && wal::check_own(&Real, dir).is_ok()
        && wal::exists(&Real, dir).is_ok_and(|it| !it)
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

impl Directory {
    /// Starts to build the data directory `root`, whose log will be in `wal`.
    pub fn begin(root: &Path, wal: &Path) -> Outcome<Self> {
        Self::start(root, wal, false)
    }

    /// Like [`Directory::begin`], but first removes what a killed run has left.
    pub(crate) fn begin_anew(root: &Path, wal: &Path) -> Outcome<Self> {
        Self::start(root, wal, true)
    }

    fn start(root: &Path, wal: &Path, removes_remains: bool) -> Outcome<Self> {
        let log = Log::new(root, wal).map_err(io_failure("cannot find", wal))?;
        if let Log::Inside(rest) = &log
            && (rest.as_os_str().is_empty() || rest.starts_with("snap"))
        {
            return Err(fail(format!(
                "wal-dir {} overlaps the directory of the database",
                wal.display()
            )));
        }
        let parents = Vec::new();
        let mut this = Self { root: root.to_owned(), log, parents, is_building: false, lock: None };
        this.create_parents(root)?;
        this.lock = fs::File::open(root).ok().filter(|root| root.try_lock().is_ok());
        // A log with its final name may be a member's, so only the user can decide about it.
        let has_log = this.log.elsewhere().is_some_and(exists);
        if removes_remains && this.lock.is_some() && exists(&this.member()) && !has_log {
            this.remove_unfinished();
        }
        let (wal, snap) = (this.wal(), this.snap());
        let all = this.unfinished();
        let left: Vec<&PathBuf> = all.iter().filter(|path| exists(path)).collect();
        if !left.is_empty() {
            return Err(fail(this.describe_remains(&left)));
        }
        this.is_building = true;
        Real.create_dir_all(&snap).map_err(io_failure("cannot create", &snap))?;
        if let Some(parent) = wal.parent() {
            this.create_parents(parent)?;
        }
        Ok(this)
    }

    /// The error text for the remains of an interrupted run. Such a run is never resumed, because
    /// nothing shows which of its files are complete.
    fn describe_remains(&self, left: &[&PathBuf]) -> String {
        let left: Vec<String> = left.iter().map(|path| path.display().to_string()).collect();
        let mut text = format!(
            "{}: left by a run that was interrupted or is still in progress; if no such process is \
             running, remove it and try again",
            left.join(" and ")
        );
        // The log is renamed first, so the interrupted run may already have published it.
        if let Some(log) = self.log.elsewhere().filter(|log| exists(log)) {
            let _ = write!(text, "; {} also exists and may belong to that run", log.display());
        }
        text
    }

    /// Creates a directory and its missing parents, and syncs each new directory entry.
    fn create_parents(&mut self, path: &Path) -> Outcome {
        let missing: Vec<&Path> = path
            .ancestors()
            .take_while(|path| !path.as_os_str().is_empty() && !path.exists())
            .collect();
        for path in missing.into_iter().rev() {
            Real.create_dir_all(path).map_err(io_failure("cannot create", path))?;
            self.parents.push(path.to_owned());
            sync_parent(path)?;
        }
        Ok(())
    }

    /// The temporary directory that becomes `member`.
    pub fn member(&self) -> PathBuf {
        self.root.join(datadir::UNFINISHED)
    }

    /// The temporary directories.
    fn unfinished(&self) -> Vec<PathBuf> {
        match self.log {
            Log::InPlace(_) => vec![self.member()],
            _ => vec![self.member(), self.wal()],
        }
    }

    /// Removes the temporary directories. `member.tmp` goes last, because it marks the others as
    /// remains.
    fn remove_unfinished(&self) {
        for path in self.unfinished().iter().rev() {
            let _ = fs::remove_dir_all(path);
        }
    }

    /// The temporary directory for the database and the snapshot file.
    pub fn snap(&self) -> PathBuf {
        self.member().join("snap")
    }

    /// The file in which the database must be built.
    pub fn database(&self) -> PathBuf {
        self.snap().join("db")
    }

    /// The directory in which the log is created.
    pub fn wal(&self) -> PathBuf {
        match &self.log {
            Log::Inside(rest) => self.member().join(rest),
            Log::Elsewhere(wal) => with_suffix(wal, ".restored"),
            Log::InPlace(wal) => wal.clone(),
        }
    }

    /// Completes a restored directory, whose database is durable, and publishes it. Adds the first
    /// log and snapshot file of `cluster`, and the `parent` of its backup timeline.
    pub(crate) fn finish(self, cluster: &Cluster, parent: Option<Parent>) -> Outcome {
        let disk: Arc<dyn Disk> = Arc::new(Real);
        let (identity, members) =
            (Identity { member: cluster.own, cluster: cluster.id }, &cluster.members);
        write_log(&disk, &self.wal(), identity, members, wal::Options::default()).map_err(fail)?;
        write_snapshot(&Snapshots::new(disk, self.snap()), members).map_err(fail)?;
        if parent.is_some() {
            let (member, record) = (self.member(), Record { parent, ..Record::default() });
            record::write(&Real, &member, &record)
                .map_err(io_failure("cannot write to", &member))?;
        }
        self.publish()
    }

    /// Renames the temporary directories to their final names. The caller must have synced the
    /// files and the directories that contain them.
    pub fn publish(mut self) -> Outcome {
        let member = self.member();
        Real.sync_dir(&member).map_err(io_failure("cannot sync", &member))?;
        let name = self.root.join("member");
        let log = self.publish_log()?;
        let renamed = log.map_or(Ok(()), sync_parent).and_then(|()| {
            Real.rename(&member, &name).map_err(io_failure("cannot rename", &member))
        });
        if let Err(failure) = renamed {
            if let Some(log) = log {
                let _ = fs::remove_dir_all(log);
            }
            return Err(failure);
        }
        self.is_building = false;
        self.parents.clear();
        warn_unless_private(&DataDir::new(&self.root).database());
        sync_parent(&name)
    }

    /// Renames a log outside `member/` to its final name, and returns that path. If the rename
    /// fails, anything at that path belongs to another process and must not be removed.
    fn publish_log(&self) -> Outcome<Option<&Path>> {
        let Some(wal) = self.log.elsewhere() else { return Ok(None) };
        let made = self.wal();
        Real.rename(&made, wal).map_err(io_failure("cannot rename", &made))?;
        Ok(Some(wal))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Cleanup errors are ignored, so that the original failure is reported.
        if self.is_building {
            self.remove_unfinished();
        }
        for parent in self.parents.iter().rev() {
            // This fails, as intended, if another process has put something into the directory.
            let _ = fs::remove_dir(parent);
        }
    }
}

/// Syncs the parent directory, which makes the name of `path` durable.
fn sync_parent(path: &Path) -> Outcome {
    let parent = parent(path);
    Real.sync_dir(parent).map_err(io_failure("cannot sync", parent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_publish_leaves_the_log_of_another_process() {
        let dir = tempfile::tempdir().unwrap();
        let (root, wal) = (dir.path().join("data"), dir.path().join("log"));
        let directory = Directory::begin(&root, &wal).unwrap();
        let made = directory.wal();
        fs::create_dir(&made).unwrap();
        // Another process creates the log directory after the check.
        fs::create_dir(&wal).unwrap();
        fs::write(wal.join("0.wal"), "theirs").unwrap();
        let text = directory.publish().unwrap_err().text;
        assert!(text.contains("cannot rename"), "{text}");
        assert_eq!(fs::read(wal.join("0.wal")).unwrap(), b"theirs");
        assert!(!root.exists() && !made.exists());
    }

    #[test]
    fn remains_are_removed_only_if_their_run_has_ended() {
        let dir = tempfile::tempdir().unwrap();
        let (root, wal) = (dir.path().join("data"), dir.path().join("log"));
        let mut first = Directory::begin(&root, &wal).unwrap();
        let (file, log) = (first.snap().join("db"), first.wal());
        fs::write(&file, "half").unwrap();
        fs::create_dir(&log).unwrap();
        assert!(Directory::begin_anew(&root, &wal).is_err());
        assert!(file.exists());
        // A killed process releases its lock and removes nothing.
        first.lock.take().unwrap().unlock().unwrap();
        first.is_building = false;
        drop(first);
        assert!(file.exists());
        let second = Directory::begin_anew(&root, &wal).unwrap();
        assert!(second.snap().exists() && !file.exists() && !log.exists());
    }

    #[test]
    fn a_failed_publish_removes_its_own_log() {
        let dir = tempfile::tempdir().unwrap();
        let (root, wal) = (dir.path().join("data"), dir.path().join("log"));
        let directory = Directory::begin(&root, &wal).unwrap();
        fs::create_dir(directory.wal()).unwrap();
        fs::create_dir(root.join("member")).unwrap();
        fs::write(root.join("member/db"), "theirs").unwrap();
        directory.publish().unwrap_err();
        assert!(!wal.exists());
        assert_eq!(fs::read(root.join("member/db")).unwrap(), b"theirs");
    }
}
