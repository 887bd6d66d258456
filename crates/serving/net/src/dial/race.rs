//! Connects to one of the addresses of a host name ("Happy Eyeballs"). The addresses of the first
//! IP family are tried in order; after a short delay, the other family is tried concurrently.
//!
//! A name often has an IPv6 address although IPv6 is not routed. Packets are then dropped, and
//! waiting for the full timeout would leave no time for the other addresses.
//!
//! *Contract.* `Dialer.DialContext` of Go's `net`.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout_at};

use crate::dns;
use crate::listener::keep_alive;
use crate::stream::{Stream, timed_out};

/// How long the first IP family is tried before the second is started (RFC 6555).
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

/// The minimum timeout for one address, unless less time remains in total.
const ATTEMPT_MIN: Duration = Duration::from_secs(2);

/// Connects to `authority`, binding to `local` if given.
pub(super) async fn connect(
    authority: &str,
    local: Option<IpAddr>,
    within: Duration,
) -> io::Result<Stream> {
    // The lookup has its own timeouts. If it counted against `within`, a name server that is slower
    // than `within` would fail every attempt.
    let found = dns::addresses(authority).await?;
    let until = Instant::now() + within;
    let is_usable = |address: &SocketAddr| local.is_none_or(|ip| ip.is_ipv4() == address.is_ipv4());
    let found: Vec<SocketAddr> = found.into_iter().filter(is_usable).collect();
    let Some(first) = found.first().copied() else {
        let text = format!("{authority}: no suitable address found");
        return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, text));
    };
    let (primary, other): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|address| address.is_ipv4() == first.is_ipv4());
    let attempt = |address, until| timed(connect_to(address, local), until);
    let stream = race(&primary, &other, until, &attempt).await?;
    let _unsupported = stream.set_nodelay(true);
    Ok(Stream::Tcp(stream))
}

async fn connect_to(address: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(local) = local {
        socket.bind(SocketAddr::new(local, 0))?;
    }
    // Keepalive lets a long wait for a response detect that the remote machine is down.
    keep_alive(&socket);
    socket.connect(address).await
}

async fn timed<T>(attempt: impl Future<Output = io::Result<T>>, until: Instant) -> io::Result<T> {
    timeout_at(until, attempt).await.unwrap_or_else(|_| Err(timed_out()))
}

/// Returns the first successful connection, or else the error of the primary IP family.
async fn race<T, F: Future<Output = io::Result<T>>>(
    primary: &[SocketAddr],
    other: &[SocketAddr],
    until: Instant,
    attempt: &impl Fn(SocketAddr, Instant) -> F,
) -> io::Result<T> {
    let mut first = pin!(in_turn(primary, until, attempt));
    if other.is_empty() {
        return first.await;
    }
    let failed = tokio::select! {
        biased;
        reached = &mut first => match reached {
            Ok(reached) => return Ok(reached),
            Err(error) => Some(error),
        },
        () = sleep(FALLBACK_DELAY) => None,
    };
    let mut second = pin!(in_turn(other, until, attempt));
    if let Some(error) = failed {
        return second.await.map_err(|_| error);
    }
    tokio::select! {
        reached = &mut first => match reached {
            Ok(reached) => Ok(reached),
            Err(error) => second.await.map_err(|_| error),
        },
        reached = &mut second => match reached {
            Ok(reached) => Ok(reached),
            Err(_) => first.await,
        },
    }
}

/// Tries the addresses in order, giving each an equal share of the remaining time.
async fn in_turn<T, F: Future<Output = io::Result<T>>>(
    addresses: &[SocketAddr],
    until: Instant,
    attempt: &impl Fn(SocketAddr, Instant) -> F,
) -> io::Result<T> {
    let mut failed = None;
    for (at, address) in addresses.iter().enumerate() {
        let now = Instant::now();
        let left = until.saturating_duration_since(now);
        let others = u32::try_from(addresses.len() - at).unwrap_or(u32::MAX);
        let share = (left / others).max(ATTEMPT_MIN).min(left);
        match attempt(*address, now + share).await {
            Ok(reached) => return Ok(reached),
            // Report the first error, because it belongs to the preferred address.
            Err(error) => failed = failed.or(Some(error)),
        }
    }
    Err(failed.unwrap_or_else(timed_out))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const V6: &str = "[2001:db8::1]:1";
    const V4: &str = "192.0.2.1:1";

    /// Returns the address that wins when some addresses are silent, refuse the connection, or take
    /// longer than the fallback delay.
    async fn reached(silent: &[&str], refusing: &[&str], slow: &[&str]) -> String {
        let addresses = |texts: &[&str]| -> Vec<SocketAddr> {
            texts.iter().map(|text| text.parse().unwrap()).collect()
        };
        let (silent, refusing, slow) = (addresses(silent), addresses(refusing), addresses(slow));
        let attempt = |address: SocketAddr, until| {
            let is_in = |list: &[SocketAddr]| list.contains(&address);
            let (is_silent, refuses, is_slow) = (is_in(&silent), is_in(&refusing), is_in(&slow));
            timed(
                async move {
                    if is_silent {
                        std::future::pending::<()>().await;
                    }
                    if is_slow {
                        sleep(2 * FALLBACK_DELAY).await;
                    }
                    if refuses { Err(io::ErrorKind::ConnectionRefused.into()) } else { Ok(address) }
                },
                until,
            )
        };
        let until = Instant::now() + Duration::from_secs(1);
        let found = race(&addresses(&[V6]), &addresses(&[V4]), until, &attempt).await;
        match found {
            Ok(address) => address.to_string(),
            Err(error) => error.kind().to_string(),
        }
    }

    #[tokio::test]
    async fn the_other_family_is_tried_when_the_first_is_silent_or_refuses() {
        assert_eq!(reached(&[], &[], &[]).await, V6);
        assert_eq!(reached(&[V6], &[], &[]).await, V4);
        assert_eq!(reached(&[], &[V6], &[]).await, V4);
        assert_eq!(reached(&[], &[V4], &[V6]).await, V6);
        assert_eq!(reached(&[], &[V4, V6], &[]).await, "connection refused");
        assert_eq!(reached(&[V4, V6], &[], &[]).await, "timed out");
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
