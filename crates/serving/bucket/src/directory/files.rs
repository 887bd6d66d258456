//! The calls to the file system behind a directory store. Any of them may block for ever.
//!
//! *Invariants.* A file is written under a temporary name, synced, and renamed. Its directory is
//! synced before the write returns. Only the owner can read what is created, and what root creates
//! belongs to the members' user.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use backup::{Cause, Object, WRITERS};
use base::go::error_text;
use platform::owner;

use super::watchdog::Progress;
use crate::failure::Failure;
use crate::{Access, check_name};

/// The beginning of the name of a file that is being written.
pub(crate) const TEMPORARY_PREFIX: &str = ".quorate-partial-";

/// A temporary file that has not been written to for this long belongs to a process that is gone.
pub(crate) const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

/// How often creating a temporary file is tried. Another process may take the name, or remove the
/// directory because it is empty.
const CREATE_ATTEMPTS_MAX: usize = 100;

/// The files below a directory.
#[derive(Clone)]
pub(super) struct Files {
    pub(super) root: PathBuf,
    pub(super) access: Access,
}

/// A listing that is under way.
struct Listing<'a> {
    /// Only names that sort after this one are wanted.
    after: &'a str,
    progress: &'a Progress,
    objects: Vec<Object>,
}

impl Files {
    pub(super) fn require_root(&self) -> Result<(), Failure> {
        match fs::metadata(&self.root) {
            Ok(metadata) if metadata.is_dir() => Ok(()),
            Ok(_) => Err(explain(ErrorKind::NotADirectory.into())),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(explain(error)),
            Err(_) if self.access == Access::Member => {
                create_all(&self.root, &self.root).map_err(explain)
            }
            Err(_) => Err(Failure::refused("the directory does not exist")
                .advise("check the path, and that its volume is mounted")),
        }
    }

    fn path(&self, name: &str) -> Result<PathBuf, Failure> {
        check_name(name)?;
        self.require_root()?;
        Ok(self.root.join(name))
    }

    pub(super) fn create(&self, name: &str) -> Result<Partial, Failure> {
        let path = self.path(name)?;
        let parent = path.parent().unwrap_or(&self.root);
        let (temporary, file) = create_temporary(&self.root, parent).map_err(explain)?;
        owner::inherit(&temporary);
        static CHECKED: Once = Once::new();
        CHECKED.call_once(|| {
            if let Some(exposure) = platform::file::exposure(&temporary, &self.root) {
                logging::warn("backup: other users can read the files")
                    .text("error", &exposure)
                    .emit();
            }
        });
        Ok(Partial { file, temporary, path })
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), Failure> {
        let path = self.path(name)?;
        if_present(fs::remove_file(&path)).map_err(explain)?;
        // As in an object store, a directory disappears with its last object.
        for parent in path.ancestors().skip(1).take_while(|parent| *parent != self.root) {
            if fs::remove_dir(parent).is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Adds the files below `directory` to `listing`. `above` holds the device and inode of each
    /// directory on the way there, so that a loop of links ends.
    fn walk(
        &self,
        directory: &Path,
        above: &[(u64, u64)],
        listing: &mut Listing<'_>,
    ) -> io::Result<()> {
        let Some(entries) = if_present(fs::read_dir(self.root.join(directory)))? else {
            return Ok(());
        };
        for entry in entries {
            let entry = entry?;
            listing.progress.report();
            let relative = directory.join(entry.file_name());
            // `lost+found` is at the top of a volume, and only root may read it.
            let is_usable = |name: &&str| check_name(name).is_ok() && *name != "lost+found";
            let Some(name) = relative.to_str().filter(is_usable) else { continue };
            if name <= listing.after && entry.file_type().is_ok_and(|kind| kind.is_file()) {
                continue;
            }
            let metadata = match if_present(fs::metadata(entry.path())) {
                Ok(Some(metadata)) => metadata,
                Err(error) if !entry.path().is_symlink() => return Err(error),
                _ => continue,
            };
            let id = (metadata.dev(), metadata.ino());
            if metadata.is_dir() && !above.contains(&id) {
                self.walk(&relative, &[above, &[id]].concat(), listing)?;
            } else if entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX) {
                self.remove_if_abandoned(&entry.path(), &metadata);
            } else if metadata.is_file() && name > listing.after {
                let since_epoch = metadata.modified()?.duration_since(UNIX_EPOCH);
                let modified_ms = since_epoch.unwrap_or_default().as_millis() as u64;
                listing.objects.push(Object {
                    name: name.to_owned(),
                    size: metadata.len(),
                    modified_ms,
                });
            }
        }
        Ok(())
    }

    fn remove_if_abandoned(&self, path: &Path, metadata: &Metadata) {
        let age = metadata.modified().ok().and_then(|time| time.elapsed().ok());
        if self.access == Access::Member && age.is_some_and(|age| age > ABANDONED_AFTER) {
            let _left_for_the_next_listing = fs::remove_file(path);
        }
    }

    pub(super) fn objects(
        &self,
        directory: &str,
        after: &str,
        progress: &Progress,
    ) -> Result<Vec<Object>, Failure> {
        if !directory.is_empty() {
            check_name(directory)?;
        }
        self.require_root()?;
        let start = if_present(fs::metadata(self.root.join(directory))).map_err(explain)?;
        let above = start.map(|metadata| (metadata.dev(), metadata.ino()));
        let mut listing = Listing { after, progress, objects: Vec::new() };
        self.walk(Path::new(directory), above.as_slice(), &mut listing).map_err(explain)?;
        Ok(listing.objects)
    }

    pub(super) fn open_file(&self, name: &str) -> Result<File, Failure> {
        let path = self.path(name)?;
        // Opening a named pipe would block.
        let metadata = if_present(fs::metadata(&path)).map_err(explain)?;
        let file = metadata.filter(Metadata::is_file).map(|_| if_present(File::open(&path)));
        let missing = || Failure::new(Cause::NotFound, "no such file");
        file.transpose().map_err(explain)?.flatten().ok_or_else(missing)
    }
}

/// A file that is being written. Dropping it removes the file unless it was published.
pub(super) struct Partial {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl Partial {
    /// Syncs each piece, so that the time of a sync does not grow with the file.
    pub(super) fn append(&mut self, piece: &[u8]) -> Result<(), Failure> {
        self.file.write_all(piece).and_then(|()| self.file.sync_all()).map_err(explain)
    }

    pub(super) fn publish(&self) -> Result<(), Failure> {
        fs::rename(&self.temporary, &self.path).map_err(explain)?;
        sync_directory(&self.path.with_file_name("")).map_err(explain)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        let _left_for_the_next_listing = fs::remove_file(&self.temporary);
    }
}

fn create_temporary(root: &Path, directory: &Path) -> io::Result<(PathBuf, File)> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let mut attempts = 0;
    loop {
        // Containers that share a volume have the same process IDs, so the name also has the time.
        let nanos = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let (process, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = directory.join(format!("{TEMPORARY_PREFIX}{nanos:x}-{process}-{number}"));
        let created = create_all(root, directory)
            .and_then(|()| File::options().write(true).create_new(true).mode(0o600).open(&path));
        attempts += 1;
        match created {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists)
                    && attempts < CREATE_ATTEMPTS_MAX => {}
            created => return created.map(|file| (path, file)),
        }
    }
}

/// Creates a directory and its missing parents durably.
fn create_all(root: &Path, directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !directory.is_dir()) else { return Ok(()) };
    create_all(root, parent)?;
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => {
            // The members may use the top directory through its group, without owning it. Any
            // other parent may be a link to a directory in which they have no rights.
            if parent == root {
                owner::inherit_from(&root.join(WRITERS), directory);
            }
            owner::inherit(directory);
            sync_directory(parent)
        }
    }
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    match File::open(directory)?.sync_all() {
        // Some network file systems cannot sync a directory.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Ok(())
        }
        result => result,
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

pub(crate) fn explain(error: io::Error) -> Failure {
    let text = error_text(&error);
    let remedy = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free space or enlarge the volume",
        ErrorKind::PermissionDenied => "give this process's user access to the directory",
        ErrorKind::ReadOnlyFilesystem => "mount the volume for writing",
        ErrorKind::NotADirectory | ErrorKind::IsADirectory | ErrorKind::InvalidFilename => {
            "check the path"
        }
        _ => return Failure::unavailable(text).advise("check the volume"),
    };
    Failure::refused(text).advise(remedy)
}
