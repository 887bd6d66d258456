//! A distributed lock that admits either many readers or one writer.
//!
//! *Contract.* `client/v3/experimental/recipes/rwmutex.go` of etcd v3.7: the keys are the same.

use crate::entry::{Entry, Token};
use crate::error::Result;
use crate::lock::write_held;
use crate::session::Session;
use crate::txn::{Committed, Txn};

/// A read-write lock. Requests are served in order: a writer waits for the readers before it, and
/// readers that come later wait for the writer.
#[derive(Clone)]
pub struct RwLock {
    session: Session,
    name: String,
}

/// A guard that holds a read lock until it is dropped or the session ends.
#[must_use = "the lock is released when this is dropped"]
pub struct Reading(Entry);

/// A guard that holds the write lock until it is dropped or the session ends.
#[must_use = "the lock is released when this is dropped"]
pub struct Writing(Entry);

impl RwLock {
    /// Creates a handle for the lock with this name.
    pub fn new(session: &Session, name: &str) -> RwLock {
        RwLock { session: session.clone(), name: name.to_owned() }
    }

    /// Acquires a read lock, waiting for all earlier writers.
    pub async fn read(&self) -> Result<Reading> {
        let entry = Entry::unique(&self.session, &format!("{}/read", self.name)).await?;
        entry.wait_for_turn(format!("{}/write", self.name).as_bytes()).await?;
        Ok(Reading(entry))
    }

    /// Acquires the write lock, waiting for all earlier readers and writers.
    pub async fn write(&self) -> Result<Writing> {
        let entry = Entry::unique(&self.session, &format!("{}/write", self.name)).await?;
        entry.wait_for_turn(format!("{}/", self.name).as_bytes()).await?;
        Ok(Writing(entry))
    }
}

impl Reading {
    /// Releases the lock, and waits until the cluster has confirmed the release.
    pub async fn unlock(self) -> Result<()> {
        self.0.leave().await
    }
}

impl Writing {
    /// A fencing token that proves to other systems that the lock is held.
    pub fn token(&self) -> Token {
        self.0.token()
    }

    /// Executes a transaction only if the lock is still held. See
    /// [`Locked::write`](crate::Locked::write).
    pub async fn write(&self, txn: Txn) -> Result<Committed> {
        write_held(&self.0, txn).await
    }

    /// Releases the lock, and waits until the cluster has confirmed the release.
    pub async fn unlock(self) -> Result<()> {
        self.0.leave().await
    }
}
