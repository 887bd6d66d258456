//! Applies a write exactly once, even if responses are lost, by recording it in a receipt key.
//!
//! ```text
//!  if      __recipes/LEASE/BEGUN/3 still has the mod revision that the session remembers
//!  then    { the transaction; if its conditions hold, put the receipt under the session's lease }
//!  else    read the receipt: an earlier attempt was applied at its mod revision
//! ```
//!
//! *Invariants.* A receipt is used by one write at a time, so only attempts of that write can have
//! changed it. It also belongs to one process, even if another process adopts the lease. The
//! receipt is attached to the lease, so the cluster rejects writes of an expired session even
//! before the process notices the expiry.

use std::sync::{Mutex, PoisonError};

use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use rpc::{Answer, Repeat};
use tokio::sync::Semaphore;

use crate::entry::now_nanos;
use crate::error::{Error, Result};
use crate::limits;
use crate::session::{Session, run_to_completion};
use crate::txn::{Committed, Condition, Txn, one};

/// The key prefix of all receipts.
const PREFIX: &str = "__recipes/";
/// The receipt value that records that a transaction was not applied.
const VOID: &str = "void";

/// The pool of a session's receipt keys that no write is currently using.
pub(crate) struct Receipts {
    /// When this process opened the session. This makes its receipt keys unique.
    begun: u128,
    writes: Semaphore,
    free: Mutex<Free>,
}

#[derive(Default)]
struct Free {
    receipts: Vec<Receipt>,
    /// The number of receipts created so far, including those in use.
    made: usize,
}

struct Receipt {
    key: String,
    /// The mod revision of the receipt key, or 0 if the key does not exist yet.
    revision: i64,
}

impl Default for Receipts {
    fn default() -> Receipts {
        let writes = Semaphore::new(limits::WRITES_MAX);
        Receipts { begun: now_nanos(), writes, free: Mutex::default() }
    }
}

impl Receipts {
    fn take(&self, lease: i64) -> Receipt {
        let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        free.receipts.pop().unwrap_or_else(|| {
            free.made += 1;
            Receipt { key: format!("{PREFIX}{lease:x}/{}/{}", self.begun, free.made), revision: 0 }
        })
    }

    fn give_back(&self, receipt: Receipt) {
        self.free.lock().unwrap_or_else(PoisonError::into_inner).receipts.push(receipt);
    }
}

impl Session {
    /// Executes a transaction exactly once, even if a response is lost, and only while the session
    /// is valid. The cluster enforces both. The write completes even if the caller is cancelled.
    pub async fn write(&self, txn: Txn) -> Result<Committed> {
        let session = self.clone();
        run_to_completion(async move {
            let permit = session.receipts().writes.acquire().await;
            if permit.is_err() || !session.is_alive() {
                return Err(Error::Lost);
            }
            let mut receipt = session.receipts().take(session.lease());
            let done = tokio::select! {
                done = attempt(&session, &mut receipt, txn) => done,
                () = session.lost() => Err(unclear()),
            };
            if !matches!(done, Err(Error::Unavailable(_) | Error::Unclear(_) | Error::Lost)) {
                session.receipts().give_back(receipt);
            }
            done
        })
        .await
    }
}

fn unclear() -> Error {
    Error::Unclear("the session ended before the response arrived".to_owned())
}

async fn attempt(session: &Session, receipt: &mut Receipt, txn: Txn) -> Result<Committed> {
    let key = receipt.key.as_str();
    let inner = txn.put_leased(key, "", session.lease());
    let outer = Txn::new()
        .when(Condition::changed_at(key, receipt.revision))
        .then(Request::RequestTxn(inner.0))
        .otherwise(one(key));
    let Answer { body: response, is_repeated } =
        session.client().cluster.call(&rpc::kv::TXN, &outer.0, Repeat::Idempotent).await?;
    let revision = response.header.map_or(0, |header| header.revision);
    let response = response.responses.into_iter().next().and_then(|one| one.response);
    let done = match response {
        Some(Response::ResponseTxn(inner)) => {
            // The header of a nested transaction is empty.
            let header = Some(pb::ResponseHeader { revision, ..Default::default() });
            Committed::new(pb::TxnResponse { header, ..inner })
        }
        Some(Response::ResponseRange(range)) => {
            // The receipt was deleted with the lease, so an earlier attempt cannot be verified.
            let gone = || if is_repeated { unclear() } else { Error::Lost };
            let kv = range.kvs.into_iter().next().ok_or_else(gone)?;
            Committed { succeeded: true, revision: kv.mod_revision, found: Vec::new() }
        }
        _ => return Err(Error::Refused("the response does not match the transaction".to_owned())),
    };
    if done.succeeded {
        receipt.revision = done.revision;
    } else if is_repeated {
        return settle(session, receipt, done).await;
    }
    Ok(done)
}

/// Makes a failed transaction final. An earlier attempt may still be in flight and could find its
/// conditions true later, so this changes the receipt to make that attempt fail.
async fn settle(session: &Session, receipt: &mut Receipt, refused: Committed) -> Result<Committed> {
    let key = receipt.key.as_str();
    let void = Txn::new()
        .when(Condition::changed_at(key, receipt.revision))
        .put_leased(key, VOID, session.lease())
        .otherwise(one(key));
    let done = session.client().txn_idempotent(void).await?;
    receipt.revision = done.revision;
    if done.succeeded {
        return Ok(refused);
    }
    let there = done.found.into_iter().flatten().next().ok_or_else(unclear)?;
    receipt.revision = there.mod_revision;
    if there.value == VOID {
        return Ok(refused);
    }
    // The delayed attempt was applied in the meantime.
    Ok(Committed { succeeded: true, revision: there.mod_revision, found: Vec::new() })
}
