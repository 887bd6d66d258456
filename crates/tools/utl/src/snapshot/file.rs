//! Creates a snapshot file in etcd's format: a database, followed by its SHA-256 digest.
//!
//! ```text
//!  FILE.unfinished-restore/db ─► bump, clear the free pages, append the digest, sync ─► FILE
//! ```
//!
//! *Invariants.* An existing file is never replaced. The temporary directory is locked while a run
//! uses it, so the next run can take over the one that a killed run has left.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use backup::{Parent, record};
use base::{Revision, go};
use cli::bar::Bar;
use cli::failure::{Failure, Outcome, bad_args, fail};
use storage::bolt::{Batch, Database, Image};

use crate::backup_source::ScratchDir;

/// The number of bytes that are hashed at a time.
const PIECE_BYTES: usize = 1 << 20;

/// A snapshot file under construction. Dropping it removes the temporary directory.
pub struct SnapshotFile {
    path: PathBuf,
    scratch: ScratchDir,
    _lock: File,
}

impl SnapshotFile {
    /// Checks that `path` is free, and creates the temporary directory.
    pub fn begin(path: &str) -> Outcome<Self> {
        if matches!(path, "" | "-") || path.ends_with('/') {
            return Err(bad_args("--snapshot-file needs the name of a new file"));
        }
        let (directory, path) =
            (PathBuf::from(format!("{path}.unfinished-restore")), Path::new(path));
        let failed = |error| failure(path, &error);
        if path.symlink_metadata().is_ok() {
            return Err(failed(ErrorKind::AlreadyExists.into()));
        }
        match DirBuilder::new().mode(0o700).create(&directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(failed(error)),
            _ => {}
        }
        let lock = File::open(&directory).map_err(failed)?;
        // On a file system without locks, the restore goes on unguarded.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            let path = path.display();
            return Err(fail(format!(
                "another restore is writing {path}; wait for it, or stop it"
            )));
        }
        let this =
            Self { path: path.to_owned(), scratch: ScratchDir::adopt(directory)?, _lock: lock };
        // A file that a killed run has left may be a second name of a finished snapshot.
        match fs::remove_file(this.database()) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(error)),
            _ => Ok(this),
        }
    }

    /// The file in which the database must be built.
    pub fn database(&self) -> PathBuf {
        self.scratch.file()
    }

    /// Raises the revision of `database` to `bumped`, names the timeline that its data comes from,
    /// and publishes the file.
    pub fn finish(
        self,
        mut database: Database,
        bumped: Option<Revision>,
        parent: Option<&Parent>,
    ) -> Outcome {
        let _shown = Bar::spinner("Writing the snapshot");
        let mut batch = Batch::default();
        if let Some(revision) = bumped {
            super::bump::write(&mut batch, revision);
        }
        if let Some(parent) = parent {
            record::embed_parent(&mut batch, parent);
        }
        if bumped.is_some() || parent.is_some() {
            database.commit(batch).map_err(|error| fail(error.finding()))?;
        }
        let sealed = self.seal(&database.view().image());
        drop(database);
        sealed.and_then(|()| self.publish()).map_err(|error| failure(&self.path, &error))
    }

    /// Turns the database's file into its image, appends the digest, and syncs the file.
    fn seal(&self, image: &Image) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(self.database())?;
        file.set_len(image.len())?;
        let (mut hash, mut stored) = (Context::new(&SHA256), Vec::new());
        for offset in (0..image.len()).step_by(PIECE_BYTES) {
            let piece = image.read_at(offset, PIECE_BYTES).map_err(super::build::cause)?;
            hash.update(&piece);
            stored.resize(piece.len(), 0);
            file.read_exact_at(&mut stored, offset)?;
            if stored != piece {
                file.write_all_at(&piece, offset)?;
            }
        }
        file.write_all_at(hash.finish().as_ref(), image.len())?;
        file.sync_all()
    }

    fn publish(&self) -> io::Result<()> {
        // A link never replaces a file, but some file systems have only renames.
        if let Err(error) = fs::hard_link(self.database(), &self.path) {
            if self.path.symlink_metadata().is_ok() {
                return Err(error);
            }
            fs::rename(self.database(), &self.path)?;
        }
        cli::output::warn_unless_private(&self.path);
        File::open(self.path.with_file_name("."))?.sync_all()
    }
}

fn failure(path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    match error.kind() {
        ErrorKind::AlreadyExists => {
            fail(format!("{path} exists; move it away, or name a new file"))
        }
        _ => fail(format!("cannot write {path}: {}", go::error_text(error))),
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};
    use storage::bolt::{Options, View};
    use storage::disk::Real;

    use super::*;

    #[test]
    fn a_snapshot_file_has_no_purged_row() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("snapshot");
        let file = SnapshotFile::begin(path.to_str().unwrap()).unwrap();
        let mut database = Database::open(&Real, &file.database(), Options::default()).unwrap();
        for value in ["secret".repeat(2_000), "public".to_owned()] {
            let mut batch = Batch::default();
            batch.create_bucket(b"rows");
            batch.put(b"rows", "key".into(), value.into());
            database.commit(batch).unwrap();
        }
        file.finish(database, None, None).unwrap();
        let bytes = fs::read(&path).unwrap();
        assert!(!bytes.windows(6).any(|it| it == b"secret"));
        let (image, digest) = bytes.split_at(bytes.len() - 32);
        assert_eq!(&Sha256::digest(image)[..], digest);
        let view = View::open(&Real, &path, 0).unwrap();
        assert_eq!(view.get(b"rows", b"key").unwrap().unwrap(), "public");
    }
}
