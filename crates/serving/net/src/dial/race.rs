//! Connects to one of the addresses of a host name.
//!
//! A name often has an IPv6 address although IPv6 is not routed. Packets are then dropped, and
//! waiting for the full timeout would leave no time for the other addresses.
//!
//! *Contract.* RFC 8305 ("Happy Eyeballs"), which `hyper-util` implements.

use std::error::Error as _;
use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use tower::{ServiceExt as _, service_fn};

use crate::dns;
use crate::listener::KEEPALIVE_INTERVAL;
use crate::stream::{Stream, timed_out};

/// How long an address is tried before the next one is tried too.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// Connects to `authority`, binding to `local` if given.
pub(super) async fn connect(
    authority: &str,
    local: Option<IpAddr>,
    within: Duration,
) -> io::Result<Stream> {
    // The lookup has its own timeouts. If it counted against `within`, a name server that is slower
    // than `within` would fail every attempt.
    let mut found = dns::addresses(authority).await?;
    found.retain(|address| local.is_none_or(|ip| ip.is_ipv4() == address.is_ipv4()));
    let Some(port) = found.first().map(SocketAddr::port) else {
        let text = format!("{authority}: no suitable address found");
        return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, text));
    };
    race(found, port, local, within).await
}

/// Returns the first connection that succeeds, or else the first error.
async fn race(
    found: Vec<SocketAddr>,
    port: u16,
    local: Option<IpAddr>,
    within: Duration,
) -> io::Result<Stream> {
    let resolver = service_fn(move |_| ready(io::Result::Ok(found.clone().into_iter())));
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.set_connection_attempt_delay(Some(ATTEMPT_DELAY));
    connector.set_connect_timeout(Some(within));
    connector.set_local_address(local);
    connector.set_nodelay(true);
    // Keepalive lets a long wait for a response detect that the remote machine is down.
    connector.set_keepalive(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    let uri = format!("http://resolved:{port}").parse().map_err(io::Error::other)?;
    let stream = connector.oneshot(uri).await.map_err(|error| {
        // Callers need the system's error. Only the connector's timeout has none.
        let code = error.source().and_then(|it| it.downcast_ref::<io::Error>()?.raw_os_error());
        code.map_or_else(timed_out, io::Error::from_raw_os_error)
    })?;
    Ok(Stream::Tcp(stream.into_inner()))
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;

    #[tokio::test]
    async fn the_next_address_is_tried_when_one_is_silent_or_refuses() {
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = open.local_addr().unwrap().port();
        let [open_at, full_at, closed_at] = [1, 2, 3].map(|it| ([127, 0, 0, it], port).into());
        let [full, _closed] = [full_at, closed_at].map(|address| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(address).unwrap();
            socket
        });
        // A listener with a full backlog drops further connection requests.
        let _full = full.listen(0).unwrap();
        let _queued = TcpStream::connect(full_at).await.unwrap();
        for first in [full_at, closed_at] {
            let stream = race(vec![first, open_at], port, None, Duration::from_secs(60)).await;
            let Ok(Stream::Tcp(stream)) = stream else { panic!("{first}: {stream:?}") };
            assert_eq!(stream.peer_addr().unwrap(), open_at);
            assert!(stream.nodelay().unwrap());
        }
        let refused = race(vec![closed_at], port, None, Duration::from_secs(60)).await;
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let silent = race(vec![full_at], port, None, ATTEMPT_DELAY).await;
        assert_eq!(silent.unwrap_err().to_string(), "i/o timeout");
    }

    #[tokio::test]
    async fn the_other_end_sees_the_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let authority = listener.local_addr().unwrap().to_string();
        let (local, within) = ("127.0.0.7".parse().unwrap(), Duration::from_secs(5));
        let (dialed, accepted) =
            tokio::join!(connect(&authority, Some(local), within), listener.accept());
        assert!(dialed.is_ok());
        assert_eq!(accepted.unwrap().1.ip(), local);
        let other = Some("::1".parse().unwrap());
        assert!(connect(&authority, other, within).await.is_err(), "no IPv4 address from IPv6");
    }
}
