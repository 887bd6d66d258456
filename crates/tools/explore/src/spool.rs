//! Holds keys in memory and their values in a nameless temporary file, and sorts them by key.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use proto::mvccpb::KeyValue;
use tonic::Status;

/// The size of the pieces in which the values are written.
const PIECE_BYTES: usize = 64 << 10;

/// A key whose value is in the file.
pub struct Entry {
    /// The key with its revisions and its lease, but without its value.
    pub row: KeyValue,
    /// The length of the value.
    pub length: usize,
    offset: u64,
}

/// Collects keys in any order.
pub struct Spool {
    entries: Vec<Entry>,
    values: BufWriter<File>,
    length: u64,
    directory: PathBuf,
}

/// The keys of a [`Spool`], in the order of their bytes.
pub struct Sorted {
    /// All keys. A key that was pushed twice is here twice.
    pub entries: Vec<Entry>,
    /// The directory of the temporary file.
    pub directory: PathBuf,
    /// The file with its position. Values are mostly read in order, which the buffer serves.
    values: Mutex<(BufReader<File>, u64)>,
}

impl Spool {
    /// Creates the temporary file in `directory`.
    pub fn new(directory: &Path) -> Result<Spool, Status> {
        let file = tempfile::tempfile_in(directory).map_err(no_scratch)?;
        let values = BufWriter::with_capacity(PIECE_BYTES, file);
        Ok(Spool { entries: Vec::new(), values, length: 0, directory: directory.to_owned() })
    }

    /// Adds a copy of `row`.
    pub fn push(&mut self, row: &KeyValue) -> Result<(), Status> {
        self.values.write_all(&row.value).map_err(no_scratch)?;
        let (key, length) = (Bytes::copy_from_slice(&row.key), row.value.len());
        let row = KeyValue { key, value: Bytes::new(), ..*row };
        self.entries.push(Entry { row, length, offset: self.length });
        self.length += length as u64;
        Ok(())
    }

    /// Ends the collection.
    pub fn sort(mut self) -> Result<Sorted, Status> {
        self.entries.sort_by(|a, b| a.row.key.cmp(&b.row.key));
        let mut file = self.values.into_inner().map_err(|error| no_scratch(error.into_error()))?;
        file.rewind().map_err(no_scratch)?;
        let values = Mutex::new((BufReader::new(file), 0));
        Ok(Sorted { entries: self.entries, directory: self.directory, values })
    }
}

impl Sorted {
    /// The index of `key` in [`Sorted::entries`].
    pub fn position(&self, key: &[u8]) -> Option<usize> {
        self.entries.binary_search_by(|entry| entry.row.key[..].cmp(key)).ok()
    }

    /// A key that was pushed more than once.
    pub fn duplicate(&self) -> Option<&Bytes> {
        self.entries.array_windows().find(|[a, b]| a.row.key == b.row.key).map(|[a, _]| &a.row.key)
    }

    /// Reads the value of one of the entries.
    pub fn value(&self, entry: &Entry) -> Result<Bytes, Status> {
        let (file, position) = &mut *self.values.lock().unwrap_or_else(PoisonError::into_inner);
        let mut value = vec![0; entry.length];
        let distance = entry.offset.cast_signed() - position.cast_signed();
        file.seek_relative(distance)
            .and_then(|()| file.read_exact(&mut value))
            .map_err(no_scratch)?;
        *position = entry.offset + entry.length as u64;
        Ok(value.into())
    }
}

fn no_scratch(error: io::Error) -> Status {
    let cause = base::go::error_text(&error);
    Status::failed_precondition(format!(
        "cannot use a temporary file: {cause}; set TMPDIR to another directory"
    ))
}
