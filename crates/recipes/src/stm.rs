//! Software transactional memory: reads and writes several keys, isolated from other clients.
//!
//! ```text
//! stm::run(&session, Isolation::SerializableSnapshot, |tx| async move {
//!     let from = tx.get("from").await?;
//!     tx.put("to", from.unwrap_or_default());
//!     Ok(())
//! })
//! ```
//!
//! Writes are buffered, and committed only if the keys that were read have not changed. Otherwise
//! the closure runs again, so it must have no side effects other than through `tx`.
//!
//! *Contract.* `client/v3/concurrency/stm.go` of etcd v3.7. Go's version reads old revisions from
//! any member and fails after a compaction; this version restarts the transaction instead.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use proto::Rejected;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::mvccpb::KeyValue;
use tokio::time::sleep;

use crate::client::Client;
use crate::entry::now_nanos;
use crate::error::{Error, Result};
use crate::limits;
use crate::session::Session;
use crate::txn::{Condition, Txn, bytes, one};

/// The isolation level of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// All reads see one revision. The commit fails if a key that was read or written has changed
    /// since that revision.
    SerializableSnapshot,
    /// All reads see one revision. The commit fails only if a key that was read has changed.
    Serializable,
    /// Reading a key twice gives the same value. The commit fails if a read key has changed.
    RepeatableReads,
    /// Reads see committed values and the writes are atomic, but conflicts are not detected.
    ReadCommitted,
}

/// The reads and buffered writes of one attempt of a transaction. Clones share them.
#[derive(Clone)]
pub struct Transaction {
    client: Client,
    isolation: Isolation,
    reads: Arc<tokio::sync::Mutex<Reads>>,
    /// The buffered writes. A value of `None` is a deletion.
    writes: Arc<Mutex<BTreeMap<Bytes, Option<Bytes>>>>,
}

type Found = BTreeMap<Bytes, Option<KeyValue>>;

#[derive(Default)]
struct Reads {
    found: Found,
    /// The store revision of the first read.
    revision: Option<i64>,
    /// The keys that the previous attempt read, with their values when its commit failed.
    known: Found,
    known_at: i64,
    /// The revision of the first read has been compacted, so the attempt must restart.
    is_compacted: bool,
}

/// Runs `work` and commits its writes, retrying after conflicts. If `work` returns an error,
/// nothing is written and the error is returned.
pub async fn run<T, E, R>(
    session: &Session,
    isolation: Isolation,
    mut work: impl FnMut(Transaction) -> R,
) -> std::result::Result<T, E>
where
    E: From<Error>,
    R: Future<Output = std::result::Result<T, E>>,
{
    let (mut known, mut known_at) = (Found::new(), 0);
    for attempt in 0..limits::CONFLICTS_MAX {
        let reads = Reads { known, known_at, ..Default::default() };
        let tx = Transaction {
            client: session.client().clone(),
            isolation,
            reads: Arc::new(tokio::sync::Mutex::new(reads)),
            writes: Arc::default(),
        };
        (known, known_at) = match work(tx.clone()).await {
            Ok(value) => match tx.commit(session).await? {
                None => return Ok(value),
                Some(now) => now,
            },
            Err(_) if tx.reads.lock().await.is_compacted => (Found::new(), 0),
            Err(error) => return Err(error),
        };
        pause(attempt).await;
    }
    Err(Error::Conflicts(limits::CONFLICTS_MAX).into())
}

/// Sleeps for a random time whose upper bound grows with the number of conflicts.
async fn pause(attempt: usize) {
    let often = u32::try_from(attempt).unwrap_or(u32::MAX);
    let longest = limits::CONFLICT_PAUSE_MAX.min(limits::CONFLICT_PAUSE.saturating_mul(often));
    sleep(longest.mul_f64((now_nanos() % 1000) as f64 / 1000.0)).await;
}

impl Transaction {
    /// Reads a key. If this transaction has written the key, returns that value.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        let key = bytes(key);
        if let Some(written) = self.writes().get(&key) {
            return Ok(written.clone());
        }
        Ok(self.read(key).await?.map(|kv| kv.value))
    }

    /// Returns the mod revision of a key, or 0 if the key does not exist.
    pub async fn revision(&self, key: impl AsRef<[u8]>) -> Result<i64> {
        Ok(self.read(bytes(key)).await?.map_or(0, |kv| kv.mod_revision))
    }

    /// Prefetches several keys in one request, so that later calls of `get` need no round trip.
    pub async fn fetch(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<()> {
        let keys: Vec<Bytes> = keys.into_iter().map(bytes).collect();
        let mut reads = self.reads.lock().await;
        let missing = keys.into_iter().filter(|key| !reads.found.contains_key(key));
        let missing: Vec<Bytes> = missing.collect();
        if missing.is_empty() {
            return Ok(());
        }
        let ranges = missing.iter().map(|key| Request::RequestRange(self.range(&reads, key)));
        let response = self.client.read(ranges.fold(Txn::new(), Txn::then)).await;
        let response = response.inspect_err(|error| reads.note_compaction(error))?;
        reads.revision.get_or_insert(response.revision);
        reads.found.extend(missing.into_iter().zip(firsts(response.found)));
        Ok(())
    }

    /// Buffers a write, which is applied when the transaction commits.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.writes().insert(bytes(key), Some(bytes(value)));
    }

    /// Buffers a deletion, which is applied when the transaction commits.
    pub fn delete(&self, key: impl AsRef<[u8]>) {
        self.writes().insert(bytes(key), None);
    }

    fn writes(&self) -> std::sync::MutexGuard<'_, BTreeMap<Bytes, Option<Bytes>>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn read(&self, key: Bytes) -> Result<Option<KeyValue>> {
        let mut reads = self.reads.lock().await;
        if let Some(read) = reads.found.get(&key) {
            return Ok(read.clone());
        }
        // Reuse a value from the failed attempt, unless that would mix revisions in a snapshot.
        let fits = !self.is_one_revision() || reads.revision.is_none_or(|at| at == reads.known_at);
        if let Some(known) = reads.known.remove(&key).filter(|_| fits) {
            let at = reads.known_at;
            reads.revision.get_or_insert(at);
            reads.found.insert(key, known.clone());
            return Ok(known);
        }
        let response = self.client.first(self.range(&reads, &key)).await;
        let (found, now) = response.inspect_err(|error| reads.note_compaction(error))?;
        reads.revision.get_or_insert(now);
        reads.found.insert(key, found.clone());
        Ok(found)
    }

    fn is_one_revision(&self) -> bool {
        matches!(self.isolation, Isolation::SerializableSnapshot | Isolation::Serializable)
    }

    fn range(&self, reads: &Reads, key: &Bytes) -> pb::RangeRequest {
        let is_one_revision = self.is_one_revision();
        let revision = reads.revision.filter(|_| is_one_revision).unwrap_or(0);
        pb::RangeRequest { revision, serializable: !is_one_revision, ..one(key) }
    }

    /// Commits the writes. On a conflict, returns the current values of the keys that were read,
    /// and the revision of those values.
    async fn commit(&self, session: &Session) -> Result<Option<(Found, i64)>> {
        let mut reads = self.reads.lock().await;
        let writes = self.writes().clone();
        let mut txn = Txn::new();
        if self.isolation != Isolation::ReadCommitted {
            for (key, read) in &reads.found {
                let revision = read.as_ref().map_or(0, |kv| kv.mod_revision);
                txn = txn.when(Condition::changed_at(key, revision)).otherwise(one(key));
            }
        }
        if let (Isolation::SerializableSnapshot, Some(first)) = (self.isolation, reads.revision) {
            for key in writes.keys() {
                txn = txn.when(Condition::unchanged_since(key, first + 1));
            }
        }
        for (key, value) in &writes {
            txn = match value {
                Some(value) => txn.put(key, value),
                None => txn.delete(key),
            };
        }
        let done = if writes.is_empty() {
            self.client.read(txn).await?
        } else {
            session.write(txn).await?
        };
        if done.succeeded {
            return Ok(None);
        }
        let keys = std::mem::take(&mut reads.found).into_keys();
        Ok(Some((keys.zip(firsts(done.found)).collect(), done.revision)))
    }
}

/// Extracts the result of each single-key read.
fn firsts(found: Vec<Vec<KeyValue>>) -> impl Iterator<Item = Option<KeyValue>> {
    found.into_iter().map(|kvs| kvs.into_iter().next())
}

impl Reads {
    fn note_compaction(&mut self, error: &Error) {
        self.is_compacted |= matches!(error, Error::Refused(text) if Rejected::Compacted.is(text));
    }
}
