//! Makes the destination equal to the source at one revision.
//!
//! ```text
//!  source       a  b     d     in pages, at one revision
//!  destination  a     c  d'    in pages, as it is
//!               =  +  -  ~     only what differs is written
//! ```
//!
//! *Invariants.* Keys are removed only with `--prune`. A first copy then removes no more keys than
//! the two sides have in common: otherwise the destination is probably the wrong one. One page of
//! each side is in memory. A page's key limit is estimated from the previous page, so one page can
//! exceed [`PAGE_BYTES`] when values suddenly become large.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;
use cli::failure::{self, Failure};
use explore::code_of;
use proto::etcdserverpb as pb;
use proto::mvccpb::KeyValue;
use tonic::Code;

use super::apply::{commit, delete, put};
use super::{DESTINATION, Interrupt, Mirror, REQUEST_TIME_MAX, SOURCE, log};
use crate::client::{Client, RequestError, bounded};
use crate::explore::text::count;

/// The target size of a page.
const PAGE_BYTES: usize = 4 << 20;
/// The most keys in a page. The first page is small, because the sizes are unknown, and each
/// further page at most doubles.
const PAGE_KEYS_MAX: usize = 1000;
const PAGE_KEYS_FIRST: usize = 16;
/// The bounds of a transaction, in operations (unless `--max-txn-ops` is lower) and in bytes.
const BATCH_OPERATIONS_MAX: usize = 128;
const BATCH_BYTES: usize = 512 << 10;

/// Copies, and returns the revision of the source that the destination now equals.
pub(super) async fn copy(
    mirror: &Mirror,
    source: &Client,
    destination: &Client,
) -> Result<i64, Interrupt> {
    let mut theirs = Pages::new(source, mirror.map.source());
    theirs.fill().await.map_err(|error| Interrupt::of(SOURCE, error))?;
    // All further pages are read at this revision. Later changes are replayed.
    let revision = theirs.revision_first;
    theirs.revision = revision;
    let mut ours = Pages::new(destination, mirror.map.destination());
    let mut is_compared = mirror.map.owns_destination();
    ours.is_done = !is_compared;
    match ours.fill().await {
        Ok(()) => {}
        Err(RequestError::Status(status)) if code_of(&status) == Code::PermissionDenied => {
            if mirror.prunes {
                let reason = "--prune needs the permission to read the destination's keys";
                return Err(Interrupt::End(failure::fail(reason)));
            }
            (ours.is_done, is_compared) = (true, false);
            log("the destination cannot be read: everything is written, nothing removed", &[]);
        }
        Err(error) => return Err(Interrupt::of(DESTINATION, error)),
    }
    // Only kine has no cluster ID. Its database may sort keys by a collation.
    let is_sorted = !theirs.is_collated
        || ours.page.is_empty()
        || sorts_by_bytes(mirror, source, revision)
            .await
            .map_err(|it| Interrupt::of(SOURCE, it))?;
    if !is_sorted && mirror.prunes {
        let reason = "the source does not sort keys by bytes, so --prune cannot tell which keys it \
                      lacks; omit --prune";
        return Err(Interrupt::End(Failure::new(failure::ERROR, reason)));
    } else if !is_sorted {
        // The two sides cannot be compared in step, so every key is written.
        ours.page.clear();
        (ours.is_done, is_compared) = (true, false);
    }
    if mirror.prunes && !mirror.is_known.get() && !ours.page.is_empty() {
        refuse_foreign(mirror, source, destination, revision).await?;
    }
    mirror.is_known.set(true);
    let is_repeated = mirror.has_copied.replace(true);
    let extra = equalize(mirror, theirs, ours).await?;
    if is_repeated && !mirror.prunes && (extra > 0 || !is_compared) {
        let found = match is_compared {
            true => format!("has {} that the source lacks", count(extra.cast_signed(), "key")),
            false => "cannot be compared with the source".to_owned(),
        };
        return Err(Interrupt::End(failure::fail(format!(
            "the mirror had to copy again and may have missed deletions: the destination {found}; \
             remove outdated keys there, or start the mirror with --prune"
        ))));
    }
    if extra > 0 {
        let may_prune = mirror.map.owns_destination() && !mirror.is_within_source.get();
        let message = match (mirror.prunes, may_prune) {
            (true, _) => "removed keys that the source no longer has",
            (false, true) => "kept keys that the source does not have; --prune would remove them",
            (false, false) => "kept other keys in the destination range",
        };
        log(message, &[("keys", &extra.to_string())]);
    }
    Ok(revision)
}

/// Whether the source lists the mirrored keys in the order of their bytes.
async fn sorts_by_bytes(
    mirror: &Mirror,
    source: &Client,
    revision: i64,
) -> Result<bool, RequestError> {
    let mut pages = Pages::new(source, mirror.map.source());
    pages.revision = revision;
    let mut last = Bytes::new();
    while let Some(pair) = pages.peek().await? {
        if pair.key <= last {
            return Ok(false);
        }
        last = pair.key.clone();
        pages.pop();
    }
    Ok(true)
}

/// Writes the keys that differ, and returns how many keys only the destination had.
async fn equalize(
    mirror: &Mirror,
    mut theirs: Pages<'_>,
    mut ours: Pages<'_>,
) -> Result<u64, Interrupt> {
    let from = |error| Interrupt::of(SOURCE, error);
    let to = |error| Interrupt::of(DESTINATION, error);
    let mut batch = Batch { mirror, destination: ours.client, operations: Vec::new(), bytes: 0 };
    let mut extra = 0;
    loop {
        let pair = theirs.peek().await.map_err(from)?;
        let found = ours.peek().await.map_err(to)?;
        let pair = pair.map(|pair| (mirror.map.apply(&pair.key), pair.value.clone()));
        if let Some(found) = found
            && pair.as_ref().is_none_or(|(key, _)| *key > found.key)
        {
            let stale = found.key.clone();
            ours.pop();
            extra += 1;
            if mirror.prunes {
                batch.add(delete(stale), 0).await.map_err(to)?;
            }
            continue;
        }
        let Some((key, value)) = pair else { break };
        theirs.pop();
        let held = if found.is_some_and(|found| found.key == key) { ours.pop() } else { None };
        // A mirrored key must not have a lease, because its expiry would remove the key.
        if held.is_some_and(|held| held.lease == 0 && held.value == value) {
            mirror.count(1);
        } else {
            let size = key.len() + value.len();
            batch.add(put(key, value), size).await.map_err(to)?;
        }
    }
    batch.flush().await.map_err(to)?;
    Ok(extra)
}

/// Fails if a copy would remove more keys than it would retain. Only the first copy is checked,
/// because afterwards the range belongs to this mirror.
async fn refuse_foreign(
    mirror: &Mirror,
    source: &Client,
    destination: &Client,
    revision: i64,
) -> Result<(), Interrupt> {
    let mut theirs = Pages::new(source, mirror.map.source());
    let mut ours = Pages::new(destination, mirror.map.destination());
    // kine 0.13 rejects `keys_only`.
    let is_kine = mirror.source_seen.get().is_some_and(|seen| seen.cluster_id == 0);
    (theirs.keys_only, ours.keys_only) = (!is_kine, true);
    theirs.revision = revision;
    let (mut common, mut stale) = (0_u64, 0_u64);
    while let Some(found) = ours.peek().await.map_err(|error| Interrupt::of(DESTINATION, error))? {
        let pair = theirs.peek().await.map_err(|error| Interrupt::of(SOURCE, error))?;
        let order = pair.map(|pair| mirror.map.apply(&pair.key).cmp(&found.key));
        match order {
            Some(Ordering::Less) => drop(theirs.pop()),
            Some(Ordering::Equal) => {
                common += 1;
                drop((theirs.pop(), ours.pop()));
            }
            Some(Ordering::Greater) | None => {
                stale += 1;
                drop(ours.pop());
            }
        }
    }
    if stale <= common {
        return Ok(());
    }
    let reason = format!(
        "the destination has keys where the mirror would be: mirroring would remove {stale} of \
         them, and only {common} are the source's, too; remove them yourself, or give --dest-prefix"
    );
    Err(Interrupt::End(Failure::new(failure::ERROR, reason)))
}

/// Writes that are collected until they fill a transaction.
struct Batch<'a> {
    mirror: &'a Mirror,
    destination: &'a Client,
    operations: Vec<pb::RequestOp>,
    bytes: usize,
}

impl Batch<'_> {
    async fn add(&mut self, operation: pb::RequestOp, bytes: usize) -> Result<(), RequestError> {
        let most = BATCH_OPERATIONS_MAX.min(self.mirror.operations_max);
        if self.operations.len() >= most || self.bytes + bytes > BATCH_BYTES {
            self.flush().await?;
        }
        self.operations.push(operation);
        self.bytes += bytes;
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), RequestError> {
        self.bytes = 0;
        commit(self.mirror, self.destination, std::mem::take(&mut self.operations)).await
    }
}

/// A range of keys, read page by page.
struct Pages<'a> {
    client: &'a Client,
    key: Bytes,
    range_end: Bytes,
    /// The revision to read at, or 0 for the current one.
    revision: i64,
    keys_only: bool,
    keys_max: usize,
    page: VecDeque<KeyValue>,
    is_done: bool,
    /// The revision at which the first page was read.
    revision_first: i64,
    /// Whether the order may be a collation, in which a key has no known successor. Each further
    /// page then starts at the last key of the previous one.
    is_collated: bool,
}

impl<'a> Pages<'a> {
    fn new(client: &'a Client, (key, range_end): (Bytes, Bytes)) -> Pages<'a> {
        Pages {
            client,
            key,
            range_end,
            revision: 0,
            keys_only: false,
            keys_max: PAGE_KEYS_FIRST,
            page: VecDeque::new(),
            is_done: false,
            revision_first: 0,
            is_collated: false,
        }
    }

    /// Reads the next page, if there is one.
    async fn fill(&mut self) -> Result<(), RequestError> {
        if self.is_done {
            return Ok(());
        }
        let request = pb::RangeRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            limit: self.keys_max as i64 + i64::from(self.is_collated),
            revision: self.revision,
            keys_only: self.keys_only,
            ..Default::default()
        };
        let client = self.client;
        let response = client.send_repeatable(&rpc::kv::RANGE, &request);
        let mut response = bounded(REQUEST_TIME_MAX, response).await?;
        if self.is_collated {
            response.kvs.retain(|pair| pair.key != self.key);
        }
        self.is_collated = response.header.unwrap_or_default().cluster_id == 0;
        if self.revision_first == 0 {
            self.revision_first = response.header.unwrap_or_default().revision;
        }
        self.is_done = !response.more;
        if let Some(last) = response.kvs.last() {
            let suffix: &[u8] = if self.is_collated { &[] } else { &[0] };
            self.key = [&last.key[..], suffix].concat().into();
            let bytes: usize =
                response.kvs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
            self.keys_max = keys_max_after(response.kvs.len(), bytes);
        }
        self.page = response.kvs.into();
        Ok(())
    }

    async fn peek(&mut self) -> Result<Option<&KeyValue>, RequestError> {
        while self.page.is_empty() && !self.is_done {
            self.fill().await?;
        }
        Ok(self.page.front())
    }

    fn pop(&mut self) -> Option<KeyValue> {
        self.page.pop_front()
    }
}

/// How many keys to request next, after a page of `keys` keys and `bytes` bytes.
fn keys_max_after(keys: usize, bytes: usize) -> usize {
    let each = (bytes / keys).max(1);
    (PAGE_BYTES / each).clamp(1, PAGE_KEYS_MAX.min(keys * 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_grow_slowly_and_shrink_at_once() {
        for (keys, bytes, expected) in [
            (16, 16, 32),
            (16, 16 * 100_000, 32),
            (16, 16 * (1 << 20), 4),
            (1000, 1000 * (1 << 20), 4),
            (1000, 1000, 1000),
            (900, 900, 1000),
            (4, 4 * (8 << 20), 1),
            (1, 8 << 20, 1),
            (1, 1, 2),
        ] {
            assert_eq!(keys_max_after(keys, bytes), expected, "{keys} keys, {bytes} bytes");
        }
    }
}
