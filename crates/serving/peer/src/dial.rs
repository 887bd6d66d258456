//! The interface for connecting to other members, where TLS plugs in, and the timeouts of a
//! connection.
//!
//! *Contract.* `ConnReadTimeout` and `ConnWriteTimeout` of `rafthttp` of etcd v3.7.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use net::{Dialer, Dialled, Lender, Url};

use crate::limits;

/// A boxed future, as returned by the traits of this crate.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Opens connections to members. With TLS, ALPN must offer only `http/1.1`: etcd's peer port
/// negotiates `h2` if it is offered, but then speaks only HTTP/1.1.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `url`, with `reach` as the timeout for establishing the connection.
    fn dial<'a>(&'a self, url: &'a Url, reach: Duration) -> BoxFuture<'a, io::Result<Dialled>>;

    /// The source of file descriptors for pooled connections beyond the reserved ones.
    fn lender(&self) -> Option<Lender> {
        None
    }

    /// Learns why a request to `url` got no response, so that a failure of TLS can be logged.
    fn failed(&self, _url: &Url, _error: &(dyn std::error::Error + 'static)) {}
}

/// The dialer's TLS client must be configured not to negotiate HTTP/2.
impl Dial for Dialer {
    fn dial<'a>(&'a self, url: &'a Url, reach: Duration) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(Dialer::dial(self, url, reach))
    }

    fn lender(&self) -> Option<Lender> {
        Dialer::lender(self)
    }
}

/// How long another member may stop sending, or stop reading, before it counts as unreachable.
///
/// Neither timeout is below [`limits::CONNECTION_TIMEOUT`], because members time their link
/// heartbeats for that value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionTimeouts {
    read: Duration,
    write: Duration,
}

impl ConnectionTimeouts {
    /// Creates the timeouts from `--raft-read-timeout` and `--raft-write-timeout`, raising each to
    /// the minimum if needed.
    pub fn new(read: Duration, write: Duration) -> Self {
        let min = limits::CONNECTION_TIMEOUT;
        Self { read: read.max(min), write: write.max(min) }
    }

    /// How long a member may send nothing. This also limits how long a connection may be idle.
    pub fn read(&self) -> Duration {
        self.read
    }

    /// How long a write may be blocked because the member does not read.
    pub fn write(&self) -> Duration {
        self.write
    }
}

impl Default for ConnectionTimeouts {
    fn default() -> Self {
        Self::new(limits::CONNECTION_TIMEOUT, limits::CONNECTION_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_timeouts_are_raised() {
        let timeouts = ConnectionTimeouts::new(Duration::from_secs(1), Duration::from_secs(9));
        assert_eq!(timeouts.read(), limits::CONNECTION_TIMEOUT);
        assert_eq!(timeouts.write(), Duration::from_secs(9));
    }
}
