//! A barrier that blocks processes until it is released.
//!
//! *Contract.* `client/v3/experimental/recipes/barrier.go` of etcd v3.7: the key is the same.

use rpc::queue::wait_for_deletion;

use crate::client::Client;
use crate::error::Result;
use crate::session::Session;
use crate::txn::{Condition, Txn, one};

/// A distributed barrier, represented by a key that exists while the barrier is held.
#[derive(Clone)]
pub struct Barrier {
    client: Client,
    key: String,
}

impl Barrier {
    /// Creates a handle for the barrier with this name.
    pub fn new(client: &Client, name: &str) -> Barrier {
        Barrier { client: client.clone(), key: name.to_owned() }
    }

    /// Holds the barrier until [`release`](Barrier::release) is called. Holding a held barrier has
    /// no effect, so this can be retried after [`Error::Unclear`](crate::Error::Unclear).
    pub async fn hold(&self) -> Result<()> {
        let txn = Txn::new().when(Condition::absent(&self.key)).put(&self.key, "");
        self.client.txn(txn).await.map(drop)
    }

    /// Like [`hold`](Barrier::hold), but the barrier is also released when `session` ends. If the
    /// barrier is held already, it stays tied to its first holder.
    pub async fn hold_while(&self, session: &Session) -> Result<()> {
        let txn = Txn::new().when(Condition::absent(&self.key));
        session.write(txn.put_leased(&self.key, "", session.lease())).await.map(drop)
    }

    /// Releases the barrier.
    pub async fn release(&self) -> Result<()> {
        let (there, _) = self.client.first(one(&self.key)).await?;
        let Some(there) = there else { return Ok(()) };
        // The condition keeps a retry from releasing a barrier that was held again in between.
        let txn = Txn::new().when(Condition::created_at(&self.key, there.create_revision));
        self.client.txn_idempotent(txn.delete(&self.key)).await.map(drop)
    }

    /// Waits until the barrier is not held.
    pub async fn wait(&self) -> Result<()> {
        loop {
            let (there, now) = self.client.first(one(&self.key)).await?;
            if there.is_none() {
                return Ok(());
            }
            // Any release ends the wait, even if the barrier is held again immediately.
            if wait_for_deletion(&self.client.cluster, self.key.as_bytes(), now + 1).await? {
                return Ok(());
            }
        }
    }
}
