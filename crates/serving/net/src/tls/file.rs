//! Caches a value that is parsed from files, and reloads it when the files change.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::sync::Semaphore;

use super::{Note, TlsError};

/// The maximum size of a certificate, key or revocation list file.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The most threads that read files for one server or client.
const READERS_MAX: usize = 8;

/// A file that changed within this time may change again without its timestamp changing.
const RECENT: Duration = Duration::from_secs(2);

/// The metadata that reveals a change of a file. It uses ctime, because tools that copy files
/// preserve the mtime of the source.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FileVersion {
    changed_seconds: i64,
    changed_nanoseconds: i64,
    bytes: u64,
    inode: u64,
}

impl FileVersion {
    fn is_recent(&self, now: SystemTime) -> bool {
        let seconds = u64::try_from(self.changed_seconds).unwrap_or_default();
        let nanoseconds = u32::try_from(self.changed_nanoseconds).unwrap_or_default();
        let changed = SystemTime::UNIX_EPOCH + Duration::new(seconds, nanoseconds);
        // A future time means that the clock was set back. It must not count as recent for long.
        now.duration_since(changed).is_ok_and(|age| age < RECENT)
    }
}

/// A function that parses the contents of the files, and may add warnings.
type Parse<T> = dyn Fn(&[Vec<u8>], &mut Vec<Note>) -> Result<T, TlsError> + Send + Sync;

/// A value that is parsed from files and reloaded when they change.
pub(super) struct Reloaded<T> {
    paths: Vec<String>,
    parse: Box<Parse<T>>,
    last: Mutex<Option<Last<T>>>,
}

struct Last<T> {
    versions: Vec<FileVersion>,
    /// The contents, while they may change without their versions.
    recent: Option<Vec<Vec<u8>>>,
    value: Result<Arc<T>, TlsError>,
}

/// The result of [`Reloaded::read`].
pub(super) struct Read<T> {
    pub(super) value: Result<Arc<T>, TlsError>,
    /// Whether the value or the error differs from that of the previous read.
    pub(super) has_changed: bool,
    /// The parser's warnings about a changed value.
    pub(super) warnings: Vec<Note>,
}

impl<T> Reloaded<T> {
    pub(super) fn new(
        paths: Vec<String>,
        parse: impl Fn(&[Vec<u8>], &mut Vec<Note>) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Self {
        Self { paths, parse: Box::new(parse), last: Mutex::new(None) }
    }

    /// Returns the current value, parsing the files again if they may have changed.
    pub(super) fn read(&self) -> Read<T> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let versions = self.paths.iter().map(|path| version(path)).collect::<Result<Vec<_>, _>>();
        let versions = versions.unwrap_or_default();
        let now = SystemTime::now();
        let is_recent = versions.iter().any(|version| version.is_recent(now));
        let read = || self.paths.iter().map(|path| contents(path)).collect::<Result<Vec<_>, _>>();
        if let Some(last) = last.as_mut()
            && !versions.is_empty()
            && last.versions == versions
            && last.recent.as_ref().is_none_or(|before| read().is_ok_and(|it| it == *before))
        {
            last.recent.take_if(|_| !is_recent);
            return Read { value: last.value.clone(), has_changed: false, warnings: Vec::new() };
        }
        let contents = read();
        let recent = is_recent.then(|| contents.clone().unwrap_or_default());
        let mut warnings = Vec::new();
        let value = contents.and_then(|it| (self.parse)(&it, &mut warnings)).map(Arc::new);
        let has_changed = match (last.as_ref(), &value) {
            (Some(Last { value: Err(before), .. }), Err(now)) => before != now,
            (Some(last), Ok(_)) => last.value.is_err() || last.versions != versions,
            _ => true,
        };
        *last = Some(Last { versions, recent, value: value.clone() });
        warnings.retain(|_| has_changed && value.is_ok());
        Read { value, has_changed, warnings }
    }
}

/// Runs the file accesses of handshakes on blocking threads. A slow mount then delays only new
/// connections, and not the other tasks of their thread, such as a member's pump.
pub(super) struct Readers(Arc<Semaphore>);

impl Readers {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(READERS_MAX)))
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        // The thread holds the permit, because it may outlive its handshake.
        let permit = Arc::clone(&self.0).acquire_owned().await;
        Ok(tokio::task::spawn_blocking(move || (read(), permit).0).await?)
    }
}

fn version(path: &str) -> io::Result<FileVersion> {
    let metadata = fs::metadata(path)?;
    Ok(FileVersion {
        changed_seconds: metadata.ctime(),
        changed_nanoseconds: metadata.ctime_nsec(),
        bytes: metadata.len(),
        inode: metadata.ino(),
    })
}

/// Reads a whole file, with Go's error texts.
pub(super) fn contents(path: &str) -> Result<Vec<u8>, TlsError> {
    let read = platform::file::read(path, FILE_BYTES_MAX);
    read.map_err(|error| TlsError(platform::file::describe(path, &error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reader_counts_until_its_file_responds() {
        use futures_util::FutureExt as _;

        let (readers, mount) = (Readers::new(), Arc::new(std::sync::Barrier::new(READERS_MAX + 1)));
        for _ in 0..READERS_MAX {
            let mount = Arc::clone(&mount);
            // The handshake is cancelled after it has started its thread.
            assert!(readers.run(move || mount.wait()).now_or_never().is_none());
        }
        assert_eq!(readers.0.available_permits(), 0);
        mount.wait();
        assert_eq!(readers.run(|| 1).await.expect("runs"), 1);
    }

    #[test]
    fn a_file_that_keeps_its_time_of_writing_is_seen_to_change() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file").display().to_string();
        let long_ago = SystemTime::now() - Duration::from_secs(1_000);
        let write = |contents: &str| {
            fs::write(&path, contents).expect("written");
            let file = fs::File::options().append(true).open(&path).expect("a file");
            file.set_modified(long_ago).expect("a time");
            version(&path).expect("a version")
        };
        let first = write("one");
        assert!(first.is_recent(SystemTime::now()));
        assert!(!first.is_recent(long_ago), "a future time is not recent");
        // File system timestamps are coarse, so write until the version changes.
        while write("two") == first {
            std::thread::yield_now();
        }
    }
}
