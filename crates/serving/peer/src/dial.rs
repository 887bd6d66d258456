//! The interface for connecting to other members, where TLS plugs in.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use net::{Dialer, Dialled, Lender, Url};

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
