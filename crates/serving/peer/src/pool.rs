//! A pool of connections for short, idempotent requests, by address.
//!
//! *Invariants.*
//! 1. The number of connections to one address is bounded. Further requests wait in order.
//! 2. A dial continues when its request is cancelled, and the connection goes to the pool.
//!    Otherwise no request would be sent while dialing takes longer than clients wait.
//! 3. A request is repeated on a new connection if a pooled connection fails or is slow. The first
//!    response counts, because a slow connection may still be alive.
//! 4. Idle connections are closed even without further requests, which returns the file descriptors
//!    that they have borrowed from clients. They are closed early while clients wait.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use net::http1::{Connection, Error, FullResponse};
use net::{Gate, GatePermit, Lender, Url};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::call::{Call, CallError, Caller};
use crate::dial::Dial;
use crate::limits;

/// The pooled connections to all other members.
#[derive(Default)]
pub(crate) struct ConnectionPool(Mutex<BTreeMap<String, Arc<AddressPool>>>);

/// The pooled connections to one address.
pub(crate) struct AddressPool {
    url: Url,
    requests: Gate,
    /// One slot for each connection that is being dialed, in use or idle.
    slots: Gate,
    dials: Gate,
    idle: Mutex<Vec<(PooledConnection, Instant)>>,
    /// One permit for each connection added to `idle`. It serves waiting requests in order.
    returned: Semaphore,
}

struct PooledConnection {
    connection: Connection,
    slot: GatePermit,
}

impl ConnectionPool {
    pub(crate) fn address(&self, url: &Url, dial: &dyn Dial) -> Arc<AddressPool> {
        let mut addresses = self.0.lock();
        if addresses.len() >= limits::ADDRESSES_MAX {
            // Most entries are for former members. Running requests keep their own reference.
            addresses.clear();
        }
        let address = || AddressPool::start(url, dial.lender());
        Arc::clone(addresses.entry(url.to_string()).or_insert_with(address))
    }
}

impl AddressPool {
    fn start(url: &Url, lender: Option<Lender>) -> Arc<Self> {
        let pool = Arc::new(Self {
            url: url.clone(),
            requests: Gate::of(limits::REQUESTS_PER_ADDRESS_MAX),
            slots: Gate::borrowing(net::descriptors::connections_per_peer(), lender),
            dials: Gate::of(limits::DIALS_PER_ADDRESS_MAX),
            idle: Mutex::default(),
            returned: Semaphore::new(0),
        });
        tokio::spawn(close_expired_periodically(Arc::downgrade(&pool)));
        pool
    }

    /// Sends a request over the first available connection, and reads a response of at most `max`
    /// bytes. The caller must apply a timeout.
    pub(crate) async fn request(
        self: &Arc<Self>,
        caller: &Caller,
        call: Call,
        max: u64,
    ) -> Result<FullResponse, CallError> {
        let _turn = self.requests.enter().await;
        let dial = async { self.dial(caller, self.slots.enter().await).await };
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
        let copy = call.clone();
        let retry =
            |slot| async move { self.send(self.dial(caller, slot).await?, copy, max).await };
        let mut first = Box::pin(pooled.connection.request(call.into(), max));
        let outcome = timeout(caller.dial_timeout, &mut first).await;
        // Without a free slot, the new connection replaces the slow one.
        if outcome.is_err()
            && let Some(slot) = self.slots.try_enter()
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
            Ok(Err(Error::Broken(_))) | Err(_) => {
                drop(pooled.connection);
                retry(pooled.slot).await
            }
            Ok(result) => Ok(result.inspect(|_| self.put(pooled))?),
        }
    }

    async fn send(
        &self,
        mut pooled: PooledConnection,
        call: Call,
        max: u64,
    ) -> Result<FullResponse, CallError> {
        Ok(pooled.connection.request(call.into(), max).await.inspect(|_| self.put(pooled))?)
    }

    /// Opens a connection in a separate task, which pools it if this future has been dropped.
    async fn dial(
        self: &Arc<Self>,
        caller: &Caller,
        slot: GatePermit,
    ) -> Result<PooledConnection, CallError> {
        let permit = self.dials.enter().await;
        let (sender, receiver) = oneshot::channel();
        let (pool, caller) = (Arc::clone(self), caller.clone());
        tokio::spawn(async move {
            let mut connect = std::pin::pin!(caller.connect(&pool.url));
            let finished = timeout(limits::DIAL_PACING, &mut connect).await;
            drop(permit);
            let dialed = match finished {
                Ok(dialed) => dialed,
                Err(_) => connect.await,
            };
            let dialed = dialed.map(|connection| PooledConnection { connection, slot });
            if let Err(Ok(unused)) = sender.send(dialed) {
                pool.put(unused);
            }
        });
        receiver.await.map_err(|_| CallError::Dial {
            url: self.url.to_string(),
            source: std::io::ErrorKind::Interrupted.into(),
        })?
    }

    /// Waits for an idle connection, and takes the most recently used one.
    async fn wait_for_idle(&self) -> PooledConnection {
        loop {
            self.returned.acquire().await.expect("the semaphore is never closed").forget();
            let idle = self.idle.lock().pop();
            if let Some((pooled, _)) = idle.filter(is_usable) {
                return pooled;
            }
        }
    }

    /// Adds a connection that has no request in progress.
    fn put(&self, pooled: PooledConnection) {
        self.idle.lock().push((pooled, Instant::now()));
        self.returned.add_permits(1);
    }

    fn close_expired(&self) {
        let mut idle = self.idle.lock();
        let before = idle.len();
        idle.retain(is_usable);
        if self.slots.is_lender_waiting() {
            idle.retain(|(pooled, since)| {
                !pooled.slot.is_borrowed() || since.elapsed() < limits::BORROWED_IDLE_MAX
            });
        }
        self.returned.forget_permits(before - idle.len());
    }
}

fn is_usable((pooled, idle_since): &(PooledConnection, Instant)) -> bool {
    pooled.connection.is_open() && idle_since.elapsed() < limits::IDLE_MAX
}

/// Runs until the pool is dropped.
async fn close_expired_periodically(pool: Weak<AddressPool>) {
    loop {
        sleep(limits::BORROWED_IDLE_MAX).await;
        let Some(pool) = pool.upgrade() else { return };
        pool.close_expired();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoDial;

    impl Dial for NoDial {
        fn dial<'a>(
            &'a self,
            _: &'a Url,
            _: std::time::Duration,
        ) -> crate::BoxFuture<'a, std::io::Result<net::Dialled>> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn a_full_table_of_addresses_starts_again() {
        let pool = ConnectionPool::default();
        let address =
            |port: usize| pool.address(&Url::parse(&format!("http://m:{port}")).unwrap(), &NoDial);
        let all: Vec<_> = (1..=limits::ADDRESSES_MAX + 1).map(address).collect();
        assert_eq!(pool.0.lock().len(), 1);
        assert!(Arc::ptr_eq(&address(all.len()), all.last().unwrap()));
    }
}
