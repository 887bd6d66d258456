//! Stores objects as files below a directory.
//!
//! *Invariants.* A file is written under a temporary name, synced, and renamed. Its directory is
//! synced before the write returns. Only the owner can read what is created.
//!
//! *Absent.* Timeouts: a call blocks for as long as the file system does.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use backup::{Bucket, BucketError, Cause, Object};
use base::go::error_text;
use bytes::Bytes;

use crate::failure::Failure;
use crate::{Access, Location, check_name};

/// The beginning of the name of a file that is being written.
pub(crate) const TEMPORARY_PREFIX: &str = ".quorate-partial-";

/// A temporary file that has not been written to for this long belongs to a process that is gone.
pub(crate) const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

/// How often creating a temporary file is tried. Another process may take the name, or remove the
/// directory because it is empty.
const CREATE_ATTEMPTS_MAX: usize = 100;

const COPY_BYTES: usize = 256 << 10;

/// A `file://` location.
pub(crate) struct Directory {
    root: PathBuf,
    identity: String,
    access: Access,
}

impl Directory {
    pub(crate) fn open(location: &Location, access: Access) -> Result<Self, BucketError> {
        let root = Path::new("/").join(&location.prefix);
        let directory = Self { root, identity: location.identity(), access };
        // A member tries again with each request, and reports the failure then.
        match directory.require_root() {
            Err(failure) if access == Access::Tool => Err(directory.error(failure, "open", "")),
            _ => Ok(directory),
        }
    }

    fn error(&self, failure: Failure, verb: &str, name: &str) -> BucketError {
        failure.during(verb, &self.identity, name)
    }

    fn require_root(&self) -> Result<(), Failure> {
        match fs::metadata(&self.root) {
            Ok(metadata) if metadata.is_dir() => Ok(()),
            Ok(_) => Err(explain(ErrorKind::NotADirectory.into())),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(explain(error)),
            Err(_) if self.access == Access::Member => create_all(&self.root).map_err(explain),
            Err(_) => Err(Failure::refused(
                "the directory does not exist; check the path, and that its volume is mounted",
            )),
        }
    }

    fn path(&self, name: &str) -> Result<PathBuf, Failure> {
        check_name(name)?;
        self.require_root()?;
        Ok(self.root.join(name))
    }

    fn write(&self, name: &str, content: &mut dyn Read, size: u64) -> Result<(), Failure> {
        let path = self.path(name)?;
        let parent = path.parent().unwrap_or(&self.root);
        let (temporary, mut file) = create_temporary(parent).map_err(explain)?;
        let result = copy(content, &mut file, size).and_then(|()| {
            file.sync_all().and_then(|()| fs::rename(&temporary, &path)).map_err(explain)
        });
        if result.is_err() {
            let _left_for_the_next_listing = fs::remove_file(&temporary);
        }
        result.and_then(|()| sync_directory(parent).map_err(explain))
    }

    fn remove(&self, name: &str) -> Result<(), Failure> {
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

    /// Adds the files below `directory` to `objects`. `above` holds the device and inode of each
    /// directory on the way there, so that a loop of links ends.
    fn walk(
        &self,
        directory: &Path,
        above: &[(u64, u64)],
        objects: &mut Vec<Object>,
    ) -> io::Result<()> {
        let Some(entries) = if_present(fs::read_dir(self.root.join(directory)))? else {
            return Ok(());
        };
        for entry in entries {
            let entry = entry?;
            let relative = directory.join(entry.file_name());
            // `lost+found` is at the top of a volume, and only root may read it.
            let is_usable = |name: &&str| check_name(name).is_ok() && *name != "lost+found";
            let Some(name) = relative.to_str().filter(is_usable) else { continue };
            let metadata = match if_present(fs::metadata(entry.path())) {
                Ok(Some(metadata)) => metadata,
                Err(error) if !entry.path().is_symlink() => return Err(error),
                _ => continue,
            };
            let id = (metadata.dev(), metadata.ino());
            if metadata.is_dir() && !above.contains(&id) {
                self.walk(&relative, &[above, &[id]].concat(), objects)?;
            } else if entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX) {
                self.remove_if_abandoned(&entry.path(), &metadata);
            } else if metadata.is_file() {
                let since_epoch = metadata.modified()?.duration_since(UNIX_EPOCH);
                let modified_ms = since_epoch.unwrap_or_default().as_millis() as u64;
                objects.push(Object { name: name.to_owned(), size: metadata.len(), modified_ms });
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

    fn objects(&self, directory: &str) -> Result<Vec<Object>, Failure> {
        if !directory.is_empty() {
            check_name(directory)?;
        }
        self.require_root()?;
        let start = if_present(fs::metadata(self.root.join(directory))).map_err(explain)?;
        let above = start.map(|metadata| (metadata.dev(), metadata.ino()));
        let mut objects = Vec::new();
        self.walk(Path::new(directory), above.as_slice(), &mut objects).map_err(explain)?;
        Ok(objects)
    }

    fn open_file(&self, name: &str) -> Result<File, Failure> {
        let path = self.path(name)?;
        // Opening a named pipe would block.
        let metadata = if_present(fs::metadata(&path)).map_err(explain)?;
        let file = metadata.filter(Metadata::is_file).map(|_| if_present(File::open(&path)));
        let missing = || Failure { cause: Cause::NotFound, reason: "no such file".to_owned() };
        file.transpose().map_err(explain)?.flatten().ok_or_else(missing)
    }
}

impl Bucket for Directory {
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        let directory = directory.trim_end_matches('/');
        self.objects(directory).map_err(|failure| self.error(failure, "list", directory))
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        self.put_stream(name, content.len() as u64, &mut &content[..])
    }

    fn put_stream(&self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), BucketError> {
        self.write(name, content, size).map_err(|failure| self.error(failure, "write", name))
    }

    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError> {
        let file = self.open_file(name).map_err(|failure| self.error(failure, "read", name))?;
        Ok(Box::new(Reader { directory: self, name: name.to_owned(), file }))
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        names.iter().try_for_each(|name| {
            self.remove(name).map_err(|failure| self.error(failure, "delete", name))
        })
    }
}

/// A file whose errors wrap a [`BucketError`].
struct Reader<'a> {
    directory: &'a Directory,
    name: String,
    file: File,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer).map_err(|error| match error.kind() {
            ErrorKind::Interrupted => error,
            _ => self.directory.error(explain(error), "read", &self.name).into(),
        })
    }
}

fn copy(content: &mut dyn Read, file: &mut File, size: u64) -> Result<(), Failure> {
    let mut buffer = Vec::with_capacity(size.min(COPY_BYTES as u64) as usize);
    loop {
        buffer.clear();
        let read = (&mut *content).take(COPY_BYTES as u64).read_to_end(&mut buffer);
        let len = read.map_err(|error| Failure::of_content(&error))?;
        file.write_all(&buffer).map_err(explain)?;
        if len < COPY_BYTES {
            return Ok(());
        }
    }
}

fn create_temporary(directory: &Path) -> io::Result<(PathBuf, File)> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let mut attempts = 0;
    loop {
        // Containers that share a volume have the same process IDs, so the name also has the time.
        let nanos = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let (process, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = directory.join(format!("{TEMPORARY_PREFIX}{nanos:x}-{process}-{number}"));
        let created = create_all(directory)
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
fn create_all(directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !directory.is_dir()) else { return Ok(()) };
    create_all(parent)?;
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => sync_directory(parent),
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
        _ => return Failure::unavailable(format!("{text}; check the volume")),
    };
    Failure::refused(format!("{text}; {remedy}"))
}
