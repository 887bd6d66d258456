//! A session: a lease that is renewed in the background, and the keys attached to it.
//!
//! ```text
//!  renewed ─────► renewed ─────► no response ─ ─► until: the session expires
//!  |<---- time to live ---->|    (the cluster's timer starts later, so it expires later)
//! ```
//!
//! *Invariants.* A session expires for its owner before its lease expires in the cluster, provided
//! that the owner's clock keeps running. A paused process notices the expiry only after it resumes.
//! The cluster still rejects its writes if they go through [`Session::write`] or are conditional on
//! a [`Token`](crate::Token). An expired session never becomes valid again.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use proto::etcdserverpb as pb;
use rpc::{Renewer, Repeat};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::limits;
use crate::once::Receipts;

/// Represents a live process in the cluster. Its locks and keys are released when it is closed or
/// its TTL expires. Clones share one session, and dropping the last clone closes it.
#[derive(Clone)]
pub struct Session(Arc<Inner>);

struct Inner {
    client: Client,
    lease: i64,
    state: watch::Receiver<LeaseState>,
    closing: Arc<Notify>,
    names: Mutex<BTreeSet<Vec<u8>>>,
    freed: Notify,
    receipts: Receipts,
    /// The runtime that renews the lease.
    runtime: Handle,
}

/// The state of the session's lease, as the renewal task knows it.
#[derive(Debug, Clone, Copy)]
struct LeaseState {
    /// The lease is valid at least until this time.
    until: Instant,
    is_over: bool,
}

/// A session-local reservation of a key, so that tasks sharing a session use the key in turn.
pub(crate) struct Name {
    session: Session,
    name: Vec<u8>,
}

impl Session {
    /// Opens a session that expires `ttl` after its last renewal. `ttl` is rounded up to seconds.
    pub async fn open(client: &Client, ttl: Duration) -> Result<Session> {
        if ttl < limits::TTL_MIN {
            let text =
                format!("session TTL {ttl:?} is too short; the minimum is {:?}", limits::TTL_MIN);
            return Err(Error::Invalid(text));
        }
        let ttl = i64::try_from(ttl.as_millis().div_ceil(1000)).unwrap_or(i64::MAX);
        Ok(Session::start(client, Renewer::grant(&client.cluster, ttl).await?))
    }

    /// Takes over an existing lease, for example after a restart of the process within the TTL.
    /// The former owner must have stopped, or it could still release the locks of this session.
    pub async fn adopt(client: &Client, lease: i64) -> Result<Session> {
        let mut renewer = Renewer::new(&client.cluster, lease);
        if renewer.once().await?.ttl <= 0 {
            return Err(Error::Lost);
        }
        Ok(Session::start(client, renewer))
    }

    fn start(client: &Client, renewer: Renewer) -> Session {
        let (lease, until) = (renewer.id, renewer.validity.end());
        let (sender, state) = watch::channel(LeaseState { until, is_over: false });
        let closing = Arc::new(Notify::new());
        tokio::spawn(keep_alive(client.clone(), renewer, sender, Arc::clone(&closing)));
        Session(Arc::new(Inner {
            client: client.clone(),
            lease,
            state,
            closing,
            names: Mutex::default(),
            freed: Notify::new(),
            receipts: Receipts::default(),
            runtime: Handle::current(),
        }))
    }

    /// The runtime that renews the lease. If it has shut down, the lease expires.
    pub(crate) fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    /// The ID of the lease. Keys attached to it are deleted when the session ends.
    pub fn lease(&self) -> i64 {
        self.0.lease
    }

    /// The client that the session was opened with.
    pub fn client(&self) -> &Client {
        &self.0.client
    }

    /// Whether the session is still valid according to the local clock.
    pub fn is_alive(&self) -> bool {
        let state = *self.0.state.borrow();
        !state.is_over && Instant::now() < state.until
    }

    /// Waits until the session has expired or has been closed.
    pub async fn lost(&self) {
        let mut state = self.0.state.clone();
        // This fails only when the runtime shuts down and drops the renewal task.
        let _ = state.wait_for(|state| state.is_over).await;
    }

    /// Revokes the lease, which immediately releases all locks and keys of the session.
    pub async fn close(self) {
        self.0.closing.notify_one();
        self.lost().await;
    }

    /// Runs `work`, but cancels it and returns [`Error::Lost`] if the session ends first.
    pub async fn unless_lost<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            done = work => done,
            () = self.lost() => Err(Error::Lost),
        }
    }

    pub(crate) fn receipts(&self) -> &Receipts {
        &self.0.receipts
    }

    /// Reserves a key, waiting while another task of this session has reserved it.
    pub(crate) async fn name(&self, name: &[u8]) -> Result<Name> {
        loop {
            let freed = self.0.freed.notified();
            if let Some(name) = self.try_name(name) {
                return Ok(name);
            }
            tokio::select! {
                () = freed => {}
                () = self.lost() => return Err(Error::Lost),
            }
        }
    }

    pub(crate) fn try_name(&self, name: &[u8]) -> Option<Name> {
        let mut names = self.0.names.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = names.insert(name.to_vec());
        is_new.then(|| Name { session: self.clone(), name: name.to_vec() })
    }
}

impl Name {
    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.name
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        let inner = &self.session.0;
        inner.names.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.name);
        inner.freed.notify_waiters();
    }
}

/// Runs `work` in its own task, so that it completes even if the caller is cancelled.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    match tokio::spawn(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down and will drop the caller too.
        Err(_) => std::future::pending().await,
    }
}

/// Renews the lease until it is lost, or the session is dropped.
async fn keep_alive(
    client: Client,
    mut renewer: Renewer,
    state: watch::Sender<LeaseState>,
    close: Arc<Notify>,
) {
    loop {
        let until = renewer.validity.end();
        let renewed = tokio::select! {
            renewed = renewer.next(until) => Some(renewed),
            () = state.closed() => None,
            () = close.notified() => None,
        };
        match renewed {
            Some(Ok(_)) if Instant::now() < until => {
                state.send_modify(|state| state.until = renewer.validity.end());
            }
            Some(_) => break,
            None => {
                let (method, id) = (&rpc::lease::LEASE_REVOKE, renewer.id);
                let request = pb::LeaseRevokeRequest { id };
                // If no response arrives by the deadline, the lease expires by itself.
                let revoked = client.cluster.call(method, &request, Repeat::Idempotent);
                let _ = timeout_at(until, revoked).await;
                break;
            }
        }
    }
    state.send_modify(|state| state.is_over = true);
}
