//! One connection to an endpoint, which is opened when a request needs it.
//!
//! Unlike a [`Pool`](crate::Pool), a link fails instead of waiting for its member, so the caller
//! chooses the next endpoint.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Body;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::codegen::StdError;

use crate::{ConnectError, Connection, Http2, Target};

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
