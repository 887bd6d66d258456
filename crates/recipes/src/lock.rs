//! A distributed mutex that sessions acquire in the order of their requests.
//!
//! *Contract.* `client/v3/concurrency/mutex.go` of etcd v3.7: the keys are the same. Go's mutex
//! admits two goroutines of one session at once; here the tasks of one session take turns.

use rpc::queue::oldest;

use crate::entry::{Entry, Token};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::txn::{Committed, Txn, one};

/// An exclusive and fair lock.
#[derive(Clone)]
pub struct Lock {
    session: Session,
    prefix: String,
}

/// A guard that holds the lock until it is dropped or the session ends.
///
/// A paused process does not notice that its session has expired. Protect critical writes by
/// sending them through [`write`](Locked::write), or by passing on the [`token`](Locked::token).
#[must_use = "the lock is released when this is dropped"]
pub struct Locked(Entry);

impl Lock {
    /// Creates a handle for the lock with this name.
    pub fn new(session: &Session, name: &str) -> Lock {
        Lock { session: session.clone(), prefix: format!("{name}/") }
    }

    /// Waits until the lock is acquired.
    pub async fn lock(&self) -> Result<Locked> {
        let entry = Entry::of_session(&self.session, self.prefix.as_bytes(), b"").await?;
        entry.wait_for_turn(self.prefix.as_bytes()).await?;
        Ok(Locked(entry))
    }

    /// Takes the lock if it is free.
    pub async fn try_lock(&self) -> Result<Option<Locked>> {
        let prefix = self.prefix.as_bytes();
        let Some(entry) = Entry::try_of_session(&self.session, prefix).await? else {
            return Ok(None);
        };
        let (holder, _) = self.session.client().first(oldest(prefix)).await?;
        if holder.is_some_and(|kv| kv.create_revision == entry.token().number) {
            return Ok(Some(Locked(entry)));
        }
        entry.leave().await?;
        Ok(None)
    }
}

impl Locked {
    /// A fencing token that proves to other systems that the lock is held.
    pub fn token(&self) -> Token {
        self.0.token()
    }

    /// Executes a transaction, provided that the lock is still held when the cluster applies it.
    ///
    /// [`Error::Lost`] means that the lock was lost and nothing was written. If a condition of the
    /// transaction itself fails, [`Committed::succeeded`] is false.
    pub async fn write(&self, txn: Txn) -> Result<Committed> {
        write_held(&self.0, txn).await
    }

    /// Releases the lock, and waits until the cluster has confirmed the release.
    pub async fn unlock(self) -> Result<()> {
        self.0.leave().await
    }
}

/// Executes `txn` only if the entry's key still exists, and fails with [`Error::Lost`] otherwise.
pub(crate) async fn write_held(entry: &Entry, txn: Txn) -> Result<Committed> {
    let token = entry.token();
    let done = entry.session().write(txn.when(token.holds())).await?;
    if !done.succeeded {
        let (there, _) = entry.session().client().first(one(&token.key)).await?;
        if there.is_none_or(|kv| kv.create_revision != token.number) {
            return Err(Error::Lost);
        }
    }
    Ok(done)
}
