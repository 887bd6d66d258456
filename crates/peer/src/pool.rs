//! A pool of connections for short requests, by address.
//!
//! *Invariants.* At most [`limits::REQUESTS_PER_ADDRESS_MAX`] requests to one address run at a
//! time, and others wait. A request is retried on a new connection only if it is idempotent and the
//! pooled connection has failed.

use std::collections::BTreeMap;
use std::sync::Arc;

use net::Url;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::call::Connection;
use crate::limits;

/// The pooled connections to all other members.
#[derive(Default)]
pub(crate) struct ConnectionPool(Mutex<BTreeMap<String, Arc<AddressPool>>>);

/// The pooled connections to one address.
pub(crate) struct AddressPool {
    pub(crate) permits: Semaphore,
    idle: Mutex<Vec<(Connection, Instant)>>,
}

impl ConnectionPool {
    pub(crate) fn address(&self, url: &Url) -> Arc<AddressPool> {
        let mut addresses = self.0.lock();
        if addresses.len() >= limits::ADDRESSES_MAX {
            // Most entries are for former members. Running requests keep their own reference.
            addresses.clear();
        }
        let address = || {
            let permits = Semaphore::new(limits::REQUESTS_PER_ADDRESS_MAX);
            Arc::new(AddressPool { permits, idle: Mutex::default() })
        };
        Arc::clone(addresses.entry(url.to_string()).or_insert_with(address))
    }
}

impl AddressPool {
    /// Takes the most recently used connection, after discarding closed and expired connections.
    pub(crate) fn take(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(connection, since)| {
            connection.is_open() && since.elapsed() < limits::IDLE_MAX
        });
        idle.pop().map(|(connection, _)| connection)
    }

    /// Returns a connection to the pool after its response is complete. The permits bound the
    /// number of pooled connections.
    pub(crate) fn put(&self, connection: Connection) {
        self.idle.lock().push((connection, Instant::now()));
    }
}
