//! A double barrier: a fixed number of processes enter together and leave together.
//!
//! ```text
//!  NAME/waiters/1766500000000000001   one key per process, under its session's lease
//!  NAME/waiters/1766500000000000002   the last process to arrive writes `ready`
//!  NAME/ready                         releases all waiting processes
//! ```
//!
//! *Invariants.* All processes of one round created their keys before `ready` was written. A
//! leaving process waits only for those keys. Waiting for a process that has already entered the
//! next round would deadlock, because that process is waiting too.
//!
//! *Contract.* `client/v3/experimental/recipes/double_barrier.go` of etcd v3.7: the keys are the
//! same.

use proto::etcdserverpb as pb;
use rpc::events::is_deletion;
use rpc::queue::{oldest, wait_for_predecessors};

use crate::client::Client;
use crate::entry::{Entry, retry_while_alive};
use crate::error::{Error, Result};
use crate::lock::write_held;
use crate::session::Session;
use crate::txn::{Condition, Txn, one};

/// A barrier for a fixed number of processes, each of which has its own session.
#[derive(Clone)]
pub struct DoubleBarrier {
    session: Session,
    name: String,
    count: usize,
}

/// Proof that all processes have entered. If it is dropped, the others leave without this process.
#[must_use = "this process leaves when this is dropped"]
pub struct Inside {
    entry: Entry,
    waiters: String,
    ready: String,
    /// The revision at which the last process of this round entered.
    since: i64,
}

impl DoubleBarrier {
    /// Creates a handle for the barrier with this name, for `count` processes.
    pub fn new(session: &Session, name: &str, count: usize) -> Result<DoubleBarrier> {
        if count == 0 {
            return Err(Error::Invalid(format!("barrier {name:?} needs a count of at least 1")));
        }
        Ok(DoubleBarrier { session: session.clone(), name: name.to_owned(), count })
    }

    /// Waits until all processes have entered. Fails with [`Error::Full`] if they already have.
    pub async fn enter(&self) -> Result<Inside> {
        let (waiters, ready) = (format!("{}/waiters", self.name), format!("{}/ready", self.name));
        if self.arrivals(&waiters).await?.len() >= self.count {
            return Err(Error::Full(self.count));
        }
        let entry = Entry::unique(&self.session, &waiters).await?;
        let number = entry.token().number;
        let arrivals = self.arrivals(&waiters).await?;
        let position =
            arrivals.iter().position(|revision| *revision == number).ok_or(Error::Lost)?;
        if position >= self.count {
            entry.leave().await?;
            return Err(Error::Full(self.count));
        }
        let since = if position + 1 == self.count {
            let open = || write_held(&entry, Txn::new().put(&ready, ""));
            retry_while_alive(&self.session, open).await?.revision
        } else {
            let client = self.session.client();
            retry_while_alive(&self.session, || wait_for_put(client, &ready, number)).await?
        };
        Ok(Inside { entry, waiters, ready, since })
    }

    /// Returns the create revisions of the processes at the barrier, oldest first.
    async fn arrivals(&self, waiters: &str) -> Result<Vec<i64>> {
        let all = pb::RangeRequest { keys_only: true, limit: 0, ..oldest(waiters.as_bytes()) };
        let response = self.session.client().range(&all).await?;
        Ok(response.kvs.iter().map(|kv| kv.create_revision).collect())
    }
}

/// Waits until `key` is written after revision `after`, and returns the revision of that write.
async fn wait_for_put(client: &Client, key: &str, after: i64) -> Result<i64> {
    loop {
        let (there, now) = client.first(one(key)).await?;
        if let Some(there) = there.filter(|kv| kv.mod_revision > after) {
            return Ok(there.mod_revision);
        }
        let mut changes = client.watch(one(key), now + 1);
        while let Some(response) = changes.next().await? {
            let put = response.events.iter().find(|event| !is_deletion(event));
            if let Some(kv) = put.and_then(|event| event.kv.as_ref()) {
                return Ok(kv.mod_revision);
            }
        }
    }
}

impl Inside {
    /// Waits until all processes of this round are leaving.
    pub async fn leave(self) -> Result<()> {
        let session = self.entry.session().clone();
        self.entry.leave().await?;
        let (client, waiters) = (session.client(), self.waiters.as_bytes());
        let round =
            || async { Ok(wait_for_predecessors(&client.cluster, waiters, self.since + 1).await?) };
        retry_while_alive(&session, round).await?;
        let last = Txn::new().when(Condition::none_under(waiters)).delete(&self.ready);
        client.txn_idempotent(last).await.map(drop)
    }
}
