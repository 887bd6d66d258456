//! Connections that are opened when a request needs them.
//!
//! Unlike a [`Pool`](crate::Pool), a [`Link`] fails instead of waiting for its member, so the
//! caller chooses the next endpoint. [`Sticky`] makes that choice for a
//! [`Cluster`](crate::Cluster).

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Body;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::Status;
use tonic::codegen::StdError;

use crate::{Client, ConnectError, Connection, Http2, Members, Pending, Target};

/// The most endpoints that a [`Sticky`] remembers. Members come and go while it is in use.
const LINKS_MAX: usize = 256;
/// How long an endpoint is not dialled after a timeout, so that not every request waits for it.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(5);

/// The connection to one endpoint, or else the earliest time of the next attempt to open it.
pub struct Link<B>(Mutex<Result<Arc<Connection<B>>, Instant>>);

impl<B> Default for Link<B> {
    fn default() -> Self {
        Self(Mutex::new(Err(Instant::now())))
    }
}

impl<B: Body<Data = Bytes, Error: Into<StdError>> + Send + Unpin + 'static> Link<B> {
    /// Returns an open connection. Concurrent callers share one attempt to open it.
    pub async fn open(
        &self,
        target: impl FnOnce() -> Result<Target, ConnectError>,
        options: &Http2,
        time_max: Duration,
    ) -> Result<Arc<Connection<B>>, ConnectError> {
        let mut link = self.0.lock().await;
        match &*link {
            Ok(connection) if connection.takes_calls() => return Ok(Arc::clone(connection)),
            Err(next) if Instant::now() < *next => return Err(ConnectError::Timeout),
            _ => {}
        }
        let opened = Connection::open(&target()?, options, time_max).await.map(|(it, _task)| it);
        *link = opened.as_ref().cloned().map_err(|error| match error {
            ConnectError::Timeout | ConnectError::ProxiedTimeout(_) => {
                Instant::now() + PAUSE_AFTER_TIMEOUT
            }
            _ => Instant::now(),
        });
        opened
    }
}

/// Stays with one endpoint until it fails, so that revisions do not go back and forth between
/// members. A request tries each endpoint at most once.
pub struct Sticky {
    shared: Arc<Shared>,
    endpoints: Vec<String>,
    /// The index of the endpoint to try first.
    preferred: AtomicUsize,
}

type Links = HashMap<String, Arc<Link<tonic::body::Body>>>;
type Resolve = dyn Fn(&str) -> Result<Target, ConnectError> + Send + Sync;

struct Shared {
    links: std::sync::Mutex<Links>,
    target: Box<Resolve>,
    options: Http2,
    dial_timeout: Duration,
}

/// Each endpoint that was tried, with the reason why it accepted no connection.
#[derive(Debug)]
pub struct Unreached(pub Vec<(String, ConnectError)>);

impl fmt::Display for Unreached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes = Vec::from_iter(self.0.iter().map(|(to, cause)| format!("{to} ({cause})")));
        write!(f, "cannot connect to {}", causes.join(", "))
    }
}

impl Sticky {
    /// Begins with the first of `endpoints`. `target` is called for each new connection.
    pub fn new<E: fmt::Display>(
        endpoints: Vec<String>,
        target: impl Fn(&str) -> Result<Target, E> + Send + Sync + 'static,
        options: Http2,
        dial_timeout: Duration,
    ) -> Sticky {
        let target = Box::new(move |endpoint: &str| {
            target(endpoint).map_err(|error| ConnectError::Handshake(error.to_string()))
        });
        let shared = Shared { links: std::sync::Mutex::default(), target, options, dial_timeout };
        Sticky { shared: Arc::new(shared), endpoints, preferred: 0.into() }
    }

    /// Chooses among other endpoints, and shares the connections.
    pub fn with_endpoints(&self, endpoints: Vec<String>) -> Sticky {
        Sticky { shared: Arc::clone(&self.shared), endpoints, preferred: 0.into() }
    }

    /// Returns the first endpoint that accepts a connection, and whose index is not in `left`.
    pub async fn reach(&self, left: &BTreeSet<usize>) -> Result<(usize, Client), Unreached> {
        let Shared { target, options, dial_timeout, .. } = &*self.shared;
        let (first, mut causes) = (self.preferred.load(Relaxed), Vec::new());
        for index in (first..self.endpoints.len()).chain(0..first) {
            if left.contains(&index) {
                continue;
            }
            let (endpoint, link) = (&self.endpoints[index], self.link(index));
            match link.open(|| target(endpoint), options, *dial_timeout).await {
                Ok(connection) => {
                    self.preferred.store(index, Relaxed);
                    return Ok((index, connection.into_client()));
                }
                Err(error) => causes.push((endpoint.clone(), error)),
            }
        }
        Err(Unreached(causes))
    }

    fn link(&self, index: usize) -> Arc<Link<tonic::body::Body>> {
        let (mut links, endpoint) = (self.links(), &self.endpoints[index]);
        if links.len() >= LINKS_MAX && !links.contains_key(endpoint) {
            links.clear();
        }
        Arc::clone(links.entry(endpoint.clone()).or_default())
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        self.shared.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Members for Sticky {
    fn count(&self) -> usize {
        self.endpoints.len()
    }

    fn choose<'a>(&'a self, left: &'a BTreeSet<usize>) -> Pending<'a, (usize, Client)> {
        let unavailable = |causes: Unreached| Status::unavailable(causes.to_string());
        Box::pin(async move { self.reach(left).await.map_err(unavailable) })
    }

    fn leave(&self, index: usize) {
        self.preferred.store((index + 1) % self.endpoints.len(), Relaxed);
    }

    /// The connection may be dead, so later requests open another.
    fn timed_out(&self, index: usize, time: Duration) -> Status {
        let endpoint = &self.endpoints[index];
        self.links().remove(endpoint);
        Status::unavailable(format!("{endpoint} did not answer within {time:?}"))
    }
}
