//! Uploads an object with one request, or in parts of equal size.
//!
//! *Invariants.* An upload in parts is completed only after its source has ended without an error.
//! Its parts take at most [`HELD_BYTES_MAX`] of memory, unless the object is larger than 300 GiB.

use std::collections::VecDeque;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use base::limits::{MEMORY_OWN_BYTES, MEMORY_OWN_BYTES_MIN};
use bytes::Bytes;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt};
use tokio::time::timeout;

use super::{explain, of_bucket};
use crate::failure::Failure;
use crate::runtime::{Pending, Runtime};

/// The size of a part, unless the object is large. Stores require at least 5 MiB.
const PART_BYTES_MIN: u64 = 8 << 20;

/// The maximum size of a part. It limits an object to about 5 TB, as the stores do.
const PART_BYTES_MAX: u64 = 512 << 20;

/// The maximum number of parts. Most stores allow 10,000.
const PARTS_MAX: u64 = 9_999;

/// The number of parts to aim at. Some stores allow only 1,000, and encryption adds a few bytes.
const PARTS_WANTED: u64 = 990;

/// The maximum number of parts in memory, in flight or being read.
const HELD_PARTS_MAX: u64 = 3;

/// The memory for those parts. It comes from what a member reserves for itself beyond its idle use.
const HELD_BYTES_MAX: u64 = 64 << 20;
const _: () = assert!(HELD_BYTES_MAX as usize <= MEMORY_OWN_BYTES - MEMORY_OWN_BYTES_MIN);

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

/// The part size for an object of about `size` bytes. It leaves room for twice that size in
/// [`PARTS_MAX`] parts.
fn part_len(size: u64) -> u64 {
    let wanted = size.div_ceil(PARTS_WANTED).min(HELD_BYTES_MAX);
    wanted
        .max(size.div_ceil(PARTS_MAX / 2))
        .clamp(PART_BYTES_MIN, PART_BYTES_MAX)
        .next_multiple_of(1 << 20)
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
    let held_max = (HELD_BYTES_MAX / part_len).clamp(1, HELD_PARTS_MAX);
    let mut in_flight: VecDeque<Pending<()>> = VecDeque::new();
    for _ in 0..PARTS_MAX {
        let is_full = part.len() as u64 == part_len;
        let request = upload.put_part(part.into());
        in_flight.push_back(runtime.begin(async move { request.await.map_err(failure) }));
        if in_flight.len() as u64 == held_max {
            in_flight.pop_front().map_or(Ok(()), Pending::wait)?;
        }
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
        assert_eq!(part_len(7 << 30), PART_BYTES_MIN);
        assert_eq!(part_len(300 << 30), HELD_BYTES_MAX);
        assert_eq!(part_len(u64::MAX), PART_BYTES_MAX);
    }

    #[test]
    fn an_encrypted_base_of_60_gib_fits_into_1000_parts() {
        for size in (1..=60 << 10).map(|mebibytes: u64| mebibytes << 20) {
            let encrypted = size + size / 4096 + (1 << 20);
            assert!(encrypted.div_ceil(part_len(size)) <= 1000, "{size}");
        }
    }
}
