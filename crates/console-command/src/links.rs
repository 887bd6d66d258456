//! Keeps one connection to each endpoint, and opens it when it is needed.
//!
//! `rpc::Pool` does not fit here. It waits for a member instead of failing, and it spreads requests
//! over all members, so a page could read an older state than the one it has just shown.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rpc::{ConnectError, Target};
use tokio::time::Instant;

use crate::settings::Settings;

/// The most endpoints that are remembered. Members come and go while the console runs.
const LINKS_MAX: usize = 256;

/// How long an endpoint is not dialled after a timeout, so that not every request waits for it.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type Connection = Arc<rpc::Connection<tonic::body::Body>>;

#[derive(Default)]
enum Link {
    #[default]
    Closed,
    Open(Connection),
    TimedOut(Instant),
}

/// The connections, by endpoint.
#[derive(Default)]
pub(crate) struct Links(Mutex<HashMap<String, Arc<tokio::sync::Mutex<Link>>>>);

impl Links {
    /// Returns an open connection. Concurrent callers share one attempt to open it.
    pub(crate) async fn open(
        &self,
        settings: &Settings,
        endpoint: &str,
    ) -> Result<Connection, ConnectError> {
        let link = self.link(endpoint);
        let mut link = link.lock().await;
        match &*link {
            Link::Open(connection) if connection.takes_calls() => {
                return Ok(Arc::clone(connection));
            }
            Link::TimedOut(at) if at.elapsed() < PAUSE_AFTER_TIMEOUT => {
                return Err(ConnectError::Timeout);
            }
            _ => {}
        }
        // The files are read again, so a renewed certificate needs no restart.
        let dialer = settings.tls.dialer(&[endpoint.to_owned()]);
        let dialer = dialer.map_err(|error| ConnectError::Handshake(error.to_string()))?;
        let target = Target::new(endpoint, dialer);
        let opened = rpc::Connection::open(&target, &settings.http2, settings.dial_timeout).await;
        let opened = opened.map(|(connection, _task)| connection);
        *link = match &opened {
            Ok(connection) => Link::Open(Arc::clone(connection)),
            Err(ConnectError::Timeout) => Link::TimedOut(Instant::now()),
            Err(_) => Link::Closed,
        };
        opened
    }

    fn link(&self, endpoint: &str) -> Arc<tokio::sync::Mutex<Link>> {
        let mut links = self.0.lock();
        if links.len() >= LINKS_MAX && !links.contains_key(endpoint) {
            links.clear();
        }
        Arc::clone(links.entry(endpoint.to_owned()).or_default())
    }
}
