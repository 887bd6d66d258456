//! Keys that a session owns, such as its place in the [queue](rpc::queue) of a lock.
//!
//! *Invariants.* Dropping an entry, for example by cancelling a wait, deletes its key at once
//! instead of when the lease expires. Each entry writes its key, and each request to delete the
//! key names one version of it. So a request that is applied late never ends a later hold.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use rpc::queue;
use tokio::time::sleep;

use crate::error::{Error, Result};
use crate::limits;
use crate::session::{Name, Session, run_to_completion};
use crate::txn::{Condition, Txn, bytes, one};

/// A key that is attached to a session's lease, and deleted when this value is dropped.
pub(crate) struct Entry {
    session: Session,
    key: Bytes,
    /// The create revision of the key.
    revision: i64,
    /// The session-local reservation of the key, which is released after the key is deleted.
    /// `None` once the key no longer needs to be deleted on drop.
    name: Option<Name>,
}

/// A fencing token: proof of holding a lock, a leadership or a queue element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// The key that exists for as long as the resource is held.
    pub key: Bytes,
    /// The create revision of the key. Later holders have greater numbers, so a store that
    /// remembers the greatest number it has seen can reject former holders.
    pub number: i64,
}

impl Token {
    /// A transaction condition that is true while the resource is still held.
    pub fn holds(&self) -> Condition {
        Condition::created_at(&self.key, self.number)
    }
}

/// The current time in nanoseconds, used to build unique names that sort by time.
pub(crate) fn now_nanos() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_nanos()
}

impl Entry {
    /// Creates this session's key under `prefix`. If an earlier process with the same lease left
    /// that key behind, it keeps its place in the queue and receives the new `value`.
    pub(crate) async fn of_session(
        session: &Session,
        prefix: &[u8],
        value: &[u8],
    ) -> Result<Entry> {
        let key = queue::key(prefix, session.lease());
        let name = session.name(&key).await?;
        let entry = Entry::create(name, value, Txn::new()).await?;
        entry.ok_or_else(|| foreign_key_error(&key))
    }

    /// Like `of_session` with an empty value, but returns `None` if another task uses the key.
    pub(crate) async fn try_of_session(session: &Session, prefix: &[u8]) -> Result<Option<Entry>> {
        let key = queue::key(prefix, session.lease());
        let Some(name) = session.try_name(&key) else { return Ok(None) };
        let entry = Entry::create(name, b"", Txn::new()).await?;
        entry.ok_or_else(|| foreign_key_error(&key)).map(Some)
    }

    /// Creates a key with a new, unique name under `prefix/`.
    pub(crate) async fn unique(session: &Session, prefix: &str) -> Result<Entry> {
        loop {
            let key = format!("{prefix}/{}", now_nanos());
            let Some(name) = session.try_name(key.as_bytes()) else { continue };
            // Retry if another process used the same timestamp.
            if let Some(entry) = Entry::create(name, b"", Txn::new()).await? {
                return Ok(entry);
            }
        }
    }

    /// Creates a key atomically with the writes in `with`. Returns `None` if a condition of `with`
    /// fails or another session owns the key.
    pub(crate) async fn create(name: Name, value: &[u8], with: Txn) -> Result<Option<Entry>> {
        let (session, key) = (name.session().clone(), bytes(name.key()));
        let txn = with
            .when(Condition::absent(&key))
            .put_leased(&key, value, session.lease())
            .otherwise(one(&key));
        let rewrite = Txn::new().put_leased(&key, value, session.lease());
        // Finish even if the caller is cancelled, so that a created key always has an `Entry`.
        run_to_completion(async move {
            let revision = loop {
                let done = retry_while_alive(&session, || session.write(txn.clone())).await?;
                if done.succeeded {
                    break done.revision;
                }
                // The key is reserved for this task, so a key with our lease is left over from a
                // failed request, or from an earlier process. Its deletion may still be under way.
                let mut found = done.found.into_iter().flatten();
                let Some(own) = found.find(|kv| kv.lease == session.lease()) else {
                    return Ok(None);
                };
                let rewrite =
                    rewrite.clone().when(Condition::created_at(&key, own.create_revision));
                if retry_while_alive(&session, || session.write(rewrite.clone())).await?.succeeded {
                    break own.create_revision;
                }
            };
            Ok(Some(Entry { session, key, revision, name: Some(name) }))
        })
        .await
    }

    /// Writes a key under this session's lease, even if another session owns the key.
    pub(crate) async fn replace(session: &Session, key: &str, value: &[u8]) -> Result<Entry> {
        let name = session.name(key.as_bytes()).await?;
        let (session, key) = (session.clone(), bytes(key));
        let txn = Txn::new().put_leased(&key, value, session.lease());
        run_to_completion(async move {
            retry_while_alive(&session, || session.write(txn.clone())).await?;
            let (there, _) =
                retry_while_alive(&session, || session.client().first(one(&key))).await?;
            let there = there.filter(|kv| kv.lease == session.lease()).ok_or(Error::Lost)?;
            let (revision, name) = (there.create_revision, Some(name));
            Ok(Entry { session, key, revision, name })
        })
        .await
    }

    /// Drops the entry without deleting its key, which a transaction has already deleted.
    pub(crate) fn forget(mut self) {
        self.name = None;
    }

    pub(crate) fn token(&self) -> Token {
        Token { key: self.key.clone(), number: self.revision }
    }

    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    /// Updates the value of the key. Fails with [`Error::Lost`] if the key has been deleted.
    pub(crate) async fn set(&self, value: &[u8]) -> Result<()> {
        let txn = Txn::new().when(self.token().holds());
        let txn = txn.put_leased(&self.key, value, self.session.lease());
        let done = self.session.write(txn).await?;
        if done.succeeded { Ok(()) } else { Err(Error::Lost) }
    }

    /// Waits until no older key exists under `prefix`, then checks that this key still exists.
    pub(crate) async fn wait_for_turn(&self, prefix: &[u8]) -> Result<()> {
        let cluster = &self.session.client().cluster;
        // Retry through outages: the place in the queue is valid for as long as the session is.
        let turn = || async {
            queue::wait_for_predecessors(cluster, prefix, self.revision).await?;
            Ok(queue::read_own(cluster, &self.key, self.revision).await?)
        };
        retry_while_alive(&self.session, turn).await?.map(drop).ok_or(Error::Lost)
    }

    /// Deletes the key. The deletion completes even if the caller is cancelled.
    pub(crate) async fn leave(mut self) -> Result<()> {
        let (session, token, name) = (self.session.clone(), self.token(), self.name.take());
        run_to_completion(delete(session, token, name)).await
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if self.name.is_none() {
            return;
        }
        // The dropping thread may have no runtime of its own.
        let deletion = delete(self.session.clone(), self.token(), self.name.take());
        self.session.runtime().spawn(deletion);
    }
}

fn foreign_key_error(key: &[u8]) -> Error {
    let key = String::from_utf8_lossy(key);
    Error::Invalid(format!("key {key:?} is named after this session, but has another lease"))
}

/// Deletes a key, retrying until the session ends, and then releases the reservation `name`.
async fn delete(session: Session, token: Token, name: Option<Name>) -> Result<()> {
    let (key, mut version) = (&token.key, Some(token.number));
    while let Some(written) = version {
        let txn = Txn::new().when(Condition::changed_at(key, written)).delete(key);
        let delete = || session.client().txn_idempotent(txn.clone());
        if retry_while_alive(&session, delete).await?.succeeded {
            break;
        }
        let (there, _) = retry_while_alive(&session, || session.client().first(one(key))).await?;
        version = there.filter(|kv| kv.create_revision == token.number).map(|kv| kv.mod_revision);
    }
    drop(name);
    Ok(())
}

/// Retries `work` while the cluster is unavailable, until the session ends.
pub(crate) async fn retry_while_alive<T, R>(session: &Session, work: impl Fn() -> R) -> Result<T>
where
    R: Future<Output = Result<T>>,
{
    let done = async {
        loop {
            match work().await {
                Err(Error::Unavailable(_) | Error::Unclear(_)) => sleep(limits::RETRY_PAUSE).await,
                done => return done,
            }
        }
    };
    session.unless_lost(done).await
}
