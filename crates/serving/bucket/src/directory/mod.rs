//! Stores objects as files below a directory, which may be on a network volume that hangs.

pub(crate) mod files;
mod watchdog;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use backup::{Bucket, BucketError, Object};
use bytes::{Buf as _, Bytes};

use self::files::{Files, explain};
use self::watchdog::{Operation, Watchdog};
use crate::failure::Failure;
use crate::{Access, Location};

/// How long the file system may take for one call, or for one piece of a file.
const SILENCE_MAX: Duration = Duration::from_secs(30);

const PIECE_BYTES: usize = 4 << 20;

/// A `file://` location.
pub(crate) struct Directory {
    files: Files,
    identity: String,
    watchdog: Watchdog,
}

impl Directory {
    pub(crate) fn open(location: &Location, access: Access) -> Result<Self, BucketError> {
        let files = Files { root: Path::new("/").join(&location.prefix), access };
        let (identity, watchdog) = (location.identity(), Watchdog::new(SILENCE_MAX));
        let directory = Self { files: files.clone(), identity, watchdog };
        // A member tries again with each request, and reports the failure then.
        match directory.watchdog.run(move |_| files.require_root()) {
            Err(failure) if access == Access::Tool => Err(directory.error(failure, "open", "")),
            _ => Ok(directory),
        }
    }

    fn error(&self, failure: Failure, verb: &str, name: &str) -> BucketError {
        failure.during(verb, &self.identity, name)
    }

    fn write(&self, name: &str, content: &mut dyn Read) -> Result<(), Failure> {
        let (files, name) = (self.files.clone(), name.to_owned());
        let mut partial = self.watchdog.begin(move |_| files.create(&name))?;
        loop {
            let piece = read_piece(content).map_err(|error| Failure::of_content(&error))?;
            let is_last = piece.len() < PIECE_BYTES;
            partial.step(move |partial| partial.append(&piece))?;
            if is_last {
                return partial.step(|partial| partial.publish());
            }
        }
    }
}

impl Bucket for Directory {
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        self.list_after(directory, "")
    }

    fn list_after(&self, directory: &str, name: &str) -> Result<Vec<Object>, BucketError> {
        let directory = directory.trim_end_matches('/');
        let (files, below, after) = (self.files.clone(), directory.to_owned(), name.to_owned());
        let objects = self.watchdog.run(move |progress| files.objects(&below, &after, progress));
        objects.map_err(|failure| self.error(failure, "list", directory))
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        self.put_stream(name, content.len() as u64, &mut &content[..])
    }

    fn put_stream(&self, name: &str, _: u64, content: &mut dyn Read) -> Result<(), BucketError> {
        self.write(name, content).map_err(|failure| self.error(failure, "write", name))
    }

    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError> {
        let (files, wanted) = (self.files.clone(), name.to_owned());
        let file = self.watchdog.begin(move |_| files.open_file(&wanted));
        let file = file.map_err(|failure| self.error(failure, "read", name))?;
        Ok(Box::new(Reader { directory: self, name: name.to_owned(), file, piece: Bytes::new() }))
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        let files = self.files.clone();
        let files = self.watchdog.begin(move |_| Ok(files));
        let mut files = files.map_err(|failure| self.error(failure, "delete objects in", ""))?;
        names.iter().try_for_each(|name| {
            let obsolete = name.clone();
            let result = files.step(move |files| files.remove(&obsolete));
            result.map_err(|failure| self.error(failure, "delete", name))
        })
    }
}

/// A file whose errors wrap a [`BucketError`].
struct Reader<'a> {
    directory: &'a Directory,
    name: String,
    file: Operation<'a, File>,
    piece: Bytes,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            let piece = self.file.step(|file| read_piece(file).map_err(explain));
            self.piece = piece.map_err(|it| self.directory.error(it, "read", &self.name))?;
        }
        let len = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..len]);
        Ok(len)
    }
}

fn read_piece(content: &mut dyn Read) -> io::Result<Bytes> {
    let mut piece = Vec::new();
    content.take(PIECE_BYTES as u64).read_to_end(&mut piece)?;
    Ok(piece.into())
}
