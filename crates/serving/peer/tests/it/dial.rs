//! A dialer without TLS, for the tests.

use std::io;
use std::time::Duration;

use net::{Dialled, Stream, Url};
use peer::{BoxFuture, Dial};
use tokio::net::TcpStream;

/// Opens plain TCP connections.
#[derive(Debug)]
pub(crate) struct PlainDial;

impl Dial for PlainDial {
    fn dial<'a>(&'a self, url: &'a Url, _reach: Duration) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(async move {
            if url.scheme().is_tls() {
                return Err(io::Error::other(format!("{url}: TLS is not configured")));
            }
            let stream = TcpStream::connect(url.authority()).await?;
            stream.set_nodelay(true)?;
            Ok(Dialled { stream: Stream::Tcp(stream), forwarder: None })
        })
    }
}
