//! Keeps idle connections for reuse.
//!
//! *Invariants.* A connection enters the pool only if its request and its response are complete,
//! and the pool has room. Otherwise it is closed.

use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http_body_util::BodyExt as _;
use http_body_util::combinators::BoxBody;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Connection, Request};
use crate::Url;

/// The body of a response. It holds its connection until it is dropped.
pub type PooledBody = BoxBody<Bytes, hyper::Error>;

/// The idle connections to any number of servers.
#[derive(Debug)]
pub struct Pool {
    idle: Mutex<Vec<(Instant, Connection)>>,
    idle_max: usize,
    idle_timeout: Duration,
    expiry_task: Once,
}

impl Pool {
    /// Creates a pool of at most `idle_max` connections, which expire after `idle_timeout`.
    pub fn new(idle_max: usize, idle_timeout: Duration) -> Arc<Self> {
        Arc::new(Self { idle: Mutex::default(), idle_max, idle_timeout, expiry_task: Once::new() })
    }

    /// Takes the most recently used connection to `url`.
    pub fn take(&self, url: &Url) -> Option<Connection> {
        self.close_older_than(self.idle_timeout);
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|(_, connection)| connection.url == *url)?;
        Some(idle.remove(at).1)
    }

    /// Closes the connections that have been idle for at least `age`.
    pub fn close_older_than(&self, age: Duration) {
        self.idle.lock().retain(|(since, it)| it.is_open() && since.elapsed() < age);
    }

    /// Sends a request, and keeps the connection when the response has been read and dropped.
    pub async fn send(
        self: &Arc<Self>,
        mut connection: Connection,
        request: Request,
    ) -> hyper::Result<Response<PooledBody>> {
        self.expiry_task.call_once(|| self.start_expiry());
        let response = connection.send(request).await?;
        let in_use = InUse(Some(connection), Arc::clone(self));
        let hold = move |error| {
            let _dropped_with_the_body = &in_use;
            error
        };
        Ok(response.map(|body| body.map_err(hold).boxed()))
    }

    /// Closes expired connections even if no more requests come, until the pool is dropped.
    fn start_expiry(self: &Arc<Self>) {
        let (pool, age) = (Arc::downgrade(self), self.idle_timeout);
        tokio::spawn(async move {
            while pool.upgrade().inspect(|pool| pool.close_older_than(age)).is_some() {
                sleep(age).await;
            }
        });
    }
}

struct InUse(Option<Connection>, Arc<Pool>);

impl Drop for InUse {
    fn drop(&mut self) {
        let mut idle = self.1.idle.lock();
        let reusable = self.0.take_if(|it| it.sender.is_ready() && idle.len() < self.1.idle_max);
        idle.extend(reusable.map(|connection| (Instant::now(), connection)));
    }
}
