//! Uploads an object with one request, or in parts of equal size.
//!
//! *Invariants.* An upload in parts is completed only after its source has ended without an error.
//! It holds at most one more part in memory than it has in flight.

use std::collections::VecDeque;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt};
use tokio::time::timeout;

use super::{explain, of_bucket};
use crate::failure::Failure;
use crate::runtime::{Pending, Runtime};

/// The size of a part, unless the object is huge. Stores require at least 5 MiB.
const PART_BYTES_MIN: u64 = 8 << 20;

/// The maximum size of a part. It limits an object to about 5 TB, as the stores do.
const PART_BYTES_MAX: u64 = 512 << 20;

/// The maximum number of parts. Stores allow 10,000.
const PARTS_MAX: u64 = 9_999;

const PARTS_IN_FLIGHT: usize = 2;

/// How long the caller waits for the store to discard the parts of a failed upload.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

fn failure(error: object_store::Error) -> Failure {
    of_bucket(explain(error))
}

pub(super) fn put(
    runtime: &Runtime,
    store: &Arc<dyn ObjectStore>,
    path: Path,
    content: Bytes,
) -> Result<(), Failure> {
    let store = Arc::clone(store);
    runtime.run(async move { store.put(&path, content.into()).await.map(drop).map_err(failure) })
}

pub(super) fn put_stream(
    runtime: &Runtime,
    store: &Arc<dyn ObjectStore>,
    path: Path,
    size: u64,
    content: &mut dyn Read,
) -> Result<(), Failure> {
    let part_len = part_len(size);
    let first = read_part(content, part_len, size)?;
    if (first.len() as u64) < part_len {
        return put(runtime, store, path, first);
    }
    let store = Arc::clone(store);
    let mut upload =
        runtime.run(async move { store.put_multipart(&path).await.map_err(failure) })?;
    let sent = send_parts(runtime, &mut *upload, first, content);
    runtime.run(async move {
        let result = match sent {
            Ok(()) => upload.complete().await.map(drop).map_err(failure),
            failed => failed,
        };
        if result.is_err() {
            let _left_to_the_store = timeout(ABORT_TIMEOUT, upload.abort()).await;
        }
        result
    })
}

/// The part size for an object of about `size` bytes. It leaves room for twice that size.
fn part_len(size: u64) -> u64 {
    size.div_ceil(PARTS_MAX / 2).clamp(PART_BYTES_MIN, PART_BYTES_MAX).next_multiple_of(1 << 20)
}

fn read_part(content: &mut dyn Read, part_len: u64, expected: u64) -> Result<Bytes, Failure> {
    let mut part = Vec::with_capacity(expected.min(part_len) as usize);
    content.take(part_len).read_to_end(&mut part).map_err(|error| Failure::of_content(&error))?;
    Ok(part.into())
}

fn send_parts(
    runtime: &Runtime,
    upload: &mut dyn MultipartUpload,
    mut part: Bytes,
    content: &mut dyn Read,
) -> Result<(), Failure> {
    let part_len = part.len() as u64;
    let mut in_flight: VecDeque<Pending<()>> = VecDeque::new();
    for _ in 0..PARTS_MAX {
        if in_flight.len() == PARTS_IN_FLIGHT {
            in_flight.pop_front().map_or(Ok(()), Pending::wait)?;
        }
        let is_full = part.len() as u64 == part_len;
        let request = upload.put_part(part.into());
        in_flight.push_back(runtime.begin(async move { request.await.map_err(failure) }));
        part = if is_full { read_part(content, part_len, part_len)? } else { Bytes::new() };
        if part.is_empty() {
            return in_flight.into_iter().try_for_each(Pending::wait);
        }
    }
    Err(Failure::refused(format!("the object needs more than {PARTS_MAX} parts")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_suffice_for_twice_the_announced_size() {
        for size in [0, 1, 8 << 30, 41 << 30, 100 << 30, 2 << 40] {
            let len = part_len(size);
            assert!(len >= 5 << 20 && (2 * size).div_ceil(len) <= PARTS_MAX, "{size}");
        }
        assert_eq!(part_len(10 << 30), PART_BYTES_MIN);
        assert_eq!(part_len(u64::MAX), PART_BYTES_MAX);
    }
}
