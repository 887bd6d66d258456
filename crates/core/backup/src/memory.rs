//! An object store in memory, for tests and the simulator.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::sync::Arc;

use base::Clock;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::bucket::{Bucket, BucketError, Cause, Object};

/// A [`Bucket`] whose requests never fail.
pub struct MemoryBucket {
    clock: Arc<dyn Clock>,
    /// The content of each object, and when it was written.
    objects: Mutex<BTreeMap<String, (Bytes, u64)>>,
}

impl MemoryBucket {
    /// Creates an empty bucket that takes the times of its objects from `clock`.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, objects: Mutex::default() }
    }
}

impl Bucket for MemoryBucket {
    fn list(&self, directory: &str) -> Result<Vec<Object>, BucketError> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let objects = self.objects.lock();
        let below = objects.iter().filter(|(name, _)| name.starts_with(&prefix));
        let object = |(name, (content, modified_ms)): (&String, &(Bytes, u64))| Object {
            name: name.clone(),
            size: content.len() as u64,
            modified_ms: *modified_ms,
        };
        Ok(below.map(object).collect())
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        self.objects.lock().insert(name.to_owned(), (content, self.clock.unix_ms()));
        Ok(())
    }

    fn put_stream(&self, name: &str, _: u64, content: &mut dyn Read) -> Result<(), BucketError> {
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes).map_err(|error| BucketError {
            cause: Cause::Unavailable,
            message: format!("cannot write {name}: {error}"),
        })?;
        self.put(name, bytes.into())
    }

    fn get(&self, name: &str) -> Result<Box<dyn Read + '_>, BucketError> {
        match self.objects.lock().get(name) {
            Some((content, _)) => Ok(Box::new(Cursor::new(content.clone()))),
            None => {
                Err(BucketError { cause: Cause::NotFound, message: format!("{name} is missing") })
            }
        }
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        let mut objects = self.objects.lock();
        names.iter().for_each(|name| drop(objects.remove(name)));
        Ok(())
    }
}
