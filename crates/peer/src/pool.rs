//! A pool of connections for short, idempotent requests, by address.
//!
//! *Invariants.*
//! 1. The number of connections to one address is bounded. Further requests wait in order.
//! 2. A dial continues when its request is cancelled, and the connection goes to the pool.
//!    Otherwise no request would be sent while dialing takes longer than clients wait.
//! 3. A request is repeated on a new connection if a pooled connection fails or is slow. The first
//!    response counts, because a slow connection may still be alive.

use std::collections::BTreeMap;
use std::sync::Arc;

use net::Url;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout};

use crate::call::{Call, CallError, Caller, Connection, FullResponse};
use crate::limits;

/// The pooled connections to all other members.
#[derive(Default)]
pub(crate) struct ConnectionPool(Mutex<BTreeMap<String, Arc<AddressPool>>>);

/// The pooled connections to one address.
pub(crate) struct AddressPool {
    url: Url,
    /// Queues the requests, so that new ones do not take the connections that older ones wait for.
    requests: Semaphore,
    /// One slot for each connection that is being dialed, in use or idle.
    slots: Arc<Semaphore>,
    dials: Arc<Semaphore>,
    idle: Mutex<Vec<(PooledConnection, Instant)>>,
    returned: Notify,
}

struct PooledConnection {
    connection: Connection,
    slot: OwnedSemaphorePermit,
}

impl ConnectionPool {
    pub(crate) fn address(&self, url: &Url) -> Arc<AddressPool> {
        let mut addresses = self.0.lock();
        if addresses.len() >= limits::ADDRESSES_MAX {
            // Most entries are for former members. Running requests keep their own reference.
            addresses.clear();
        }
        let address = || Arc::new(AddressPool::new(url));
        Arc::clone(addresses.entry(url.to_string()).or_insert_with(address))
    }
}

impl AddressPool {
    fn new(url: &Url) -> Self {
        let connections_max = net::descriptors::connections_per_peer();
        Self {
            url: url.clone(),
            requests: Semaphore::new(connections_max),
            slots: Arc::new(Semaphore::new(connections_max)),
            dials: Arc::new(Semaphore::new(limits::DIALS_PER_ADDRESS_MAX)),
            idle: Mutex::default(),
            returned: Notify::new(),
        }
    }

    /// Sends a request over the first available connection, and reads a response of at most `max`
    /// bytes. The caller must apply a timeout.
    pub(crate) async fn request(
        self: &Arc<Self>,
        caller: &Caller,
        call: Call,
        max: u64,
    ) -> Result<FullResponse, CallError> {
        // The semaphore is never closed.
        let _turn = self.requests.acquire().await;
        let dial = async { self.dial(caller, acquire(&self.slots).await).await };
        let pooled = tokio::select! {
            biased;
            pooled = self.wait_for_idle() => pooled,
            dialed = dial => return self.send(dialed?, call, max).await,
        };
        self.send_with_retry(caller, pooled, call, max).await
    }

    /// Sends a request over a connection that may have been closed or lost while it was idle.
    async fn send_with_retry(
        self: &Arc<Self>,
        caller: &Caller,
        mut pooled: PooledConnection,
        call: Call,
        max: u64,
    ) -> Result<FullResponse, CallError> {
        let Some(copy) = call.retry() else { return self.send(pooled, call, max).await };
        let retry =
            |slot| async move { self.send(self.dial(caller, slot).await?, copy, max).await };
        let mut first = Box::pin(pooled.connection.request(call, max));
        let outcome = timeout(caller.dial_timeout, &mut first).await;
        // Without a free slot, the new connection replaces the slow one.
        if outcome.is_err()
            && let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned()
        {
            let response = tokio::select! {
                biased;
                Ok(response) = first => response,
                second = retry(slot) => return second,
            };
            self.put(pooled);
            return Ok(response);
        }
        drop(first);
        match outcome {
            Ok(Err(CallError::Http(_))) | Err(_) => {
                drop(pooled.connection);
                retry(pooled.slot).await
            }
            Ok(result) => result.inspect(|_| self.put(pooled)),
        }
    }

    async fn send(
        &self,
        mut pooled: PooledConnection,
        call: Call,
        max: u64,
    ) -> Result<FullResponse, CallError> {
        pooled.connection.request(call, max).await.inspect(|_| self.put(pooled))
    }

    /// Opens a connection in a separate task, which pools it if this future has been dropped.
    async fn dial(
        self: &Arc<Self>,
        caller: &Caller,
        slot: OwnedSemaphorePermit,
    ) -> Result<PooledConnection, CallError> {
        let permit = acquire(&self.dials).await;
        let (sender, receiver) = oneshot::channel();
        let (pool, caller) = (Arc::clone(self), caller.clone());
        tokio::spawn(async move {
            let dialed = caller.connect(&pool.url).await;
            let dialed = dialed.map(|connection| PooledConnection { connection, slot });
            if let Err(Ok(unused)) = sender.send(dialed) {
                pool.put(unused);
            }
            drop(permit);
        });
        receiver.await.map_err(|_| CallError::Dial {
            url: self.url.to_string(),
            source: std::io::ErrorKind::Interrupted.into(),
        })?
    }

    async fn wait_for_idle(&self) -> PooledConnection {
        loop {
            // Register first, so that no connection is returned unnoticed.
            let mut returned = std::pin::pin!(self.returned.notified());
            returned.as_mut().enable();
            match self.take() {
                Some(pooled) => return pooled,
                None => returned.await,
            }
        }
    }

    /// Takes the most recently used connection, after discarding closed and expired connections.
    fn take(&self) -> Option<PooledConnection> {
        let (mut idle, now) = (self.idle.lock(), Instant::now());
        idle.retain(|(pooled, since)| {
            pooled.connection.is_open() && now - *since < limits::IDLE_MAX
        });
        idle.pop().map(|(pooled, _)| pooled)
    }

    /// Adds a connection that has no request in progress.
    fn put(&self, pooled: PooledConnection) {
        self.idle.lock().push((pooled, Instant::now()));
        self.returned.notify_one();
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("the pool never closes its semaphores")
}
