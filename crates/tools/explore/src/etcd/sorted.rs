//! A sorted copy of a subtree, for a server that may list keys in another order than by bytes.
//!
//! kine lists keys by the collation of its SQL database, which in MySQL ignores case. The bounds of
//! a range follow that collation too, so no part of a prefix can be read by itself.
//!
//! *Invariants.* The copy has every key that the server has counted, once. Its keys are in memory,
//! and its values are in a nameless temporary file.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use proto::mvccpb::KeyValue;
use tonic::Status;

use super::span::Span;
use super::subtree::Subtree;

/// A key without its value.
struct Entry {
    row: KeyValue,
    /// The position of the value in [`Sorted::values`].
    offset: u64,
    length: usize,
}

pub(super) struct Sorted {
    entries: Vec<Entry>,
    values: File,
}

impl Sorted {
    /// Reads all of `subtree`.
    pub(super) async fn of(subtree: &Subtree<'_>) -> Result<Sorted, Status> {
        let mut values = BufWriter::new(tempfile::tempfile().map_err(no_scratch)?);
        let (mut rows, mut entries, mut offset, mut sent) = (subtree.rows(), Vec::new(), 0, 0);
        while sent <= subtree.keys
            && let Some(row) = rows.next().await?
        {
            sent += 1;
            // A collation that ignores case also selects the keys of other prefixes.
            if subtree.includes(&row.key) {
                values.write_all(&row.value).map_err(no_scratch)?;
                let (key, length) = (Bytes::copy_from_slice(&row.key), row.value.len());
                let row = KeyValue { key, value: Bytes::new(), ..row };
                entries.push(Entry { row, offset, length });
                offset += length as u64;
            }
        }
        entries.sort_by(|a, b| a.row.key.cmp(&b.row.key));
        if sent != subtree.keys || !entries.is_sorted_by(|a, b| a.row.key < b.row.key) {
            return Err(Status::failed_precondition(format!(
                "the server counted {} keys, but did not send each of them once; for kine, use a \
                 prefix that ends in /, such as /",
                subtree.keys
            )));
        }
        let values = values.into_inner().map_err(|error| no_scratch(error.into_error()))?;
        Ok(Sorted { entries, values })
    }

    pub(super) fn keys(&self) -> i64 {
        self.entries.len() as i64
    }

    /// Answers a request for `span` as etcd would.
    pub(super) fn read(
        &self,
        span: &Span,
        request: &RangeRequest,
    ) -> Result<RangeResponse, Status> {
        let rest = &self.entries[self.entries.partition_point(|it| it.row.key < span.start)..];
        let found = &rest[..rest.partition_point(|it| span.ends_after(&it.row.key))];
        let limit = if request.count_only { 0 } else { request.limit as usize };
        let mut kvs = Vec::new();
        for entry in found.iter().take(limit) {
            let mut value = vec![0; if request.keys_only { 0 } else { entry.length }];
            self.values.read_exact_at(&mut value, entry.offset).map_err(no_scratch)?;
            kvs.push(KeyValue { value: value.into(), ..entry.row.clone() });
        }
        let (more, count) = (kvs.len() < found.len(), found.len() as i64);
        Ok(RangeResponse { kvs, more, count, ..RangeResponse::default() })
    }
}

fn no_scratch(error: io::Error) -> Status {
    let cause = base::go::error_text(&error);
    Status::failed_precondition(format!(
        "cannot sort the keys in a temporary file: {cause}; set TMPDIR to another directory"
    ))
}
