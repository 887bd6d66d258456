//! Binds addresses and accepts connections.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use base::go::error_text;
use rustix::io::Errno;
use rustix::net::sockopt::{set_ipv6_v6only, set_tcp_keepidle, set_tcp_keepintvl};
use thiserror::Error;
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixSocket};

use crate::stream::{Protocol, RemoteAddress, Stream, timed_out};
use crate::tls::{self, Refused, RemoteIdentity};
use crate::url::Url;

/// The size of the kernel's accept queue. The kernel lowers this to `net.core.somaxconn`, which is
/// the value that Go requests.
const BACKLOG: u32 = 65_535;

/// The pause after `accept` fails with a temporary error.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How long a connection is idle before the first TCP keepalive probe, and the time between probes,
/// as in etcd.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// The socket options of a listener.
#[derive(Debug, Clone, Copy, Default)]
pub struct BindOptions {
    /// Several processes may listen on one port (`SO_REUSEPORT`).
    pub reuse_port: bool,
}

/// An address could not be bound.
#[derive(Debug, Error)]
#[error("listen {network} {address}: {reason}")]
pub struct BindError {
    network: &'static str,
    address: String,
    reason: String,
}

/// A listening TCP or Unix socket.
#[derive(Debug)]
pub struct Listener {
    socket: Socket,
    address: String,
    tls: Option<Arc<tls::Server>>,
    /// Whether a TLS listener also accepts plaintext connections.
    accepts_plain: bool,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// Binds `url`. Must be called inside a runtime.
    pub fn bind(url: &Url) -> Result<Self, BindError> {
        Self::bind_with(url, BindOptions::default())
    }

    /// Binds `url` with these options. Must be called inside a runtime.
    pub fn bind_with(url: &Url, options: BindOptions) -> Result<Self, BindError> {
        if url.scheme().is_unix() { Self::bind_unix(url) } else { Self::bind_tcp(url, options) }
    }

    fn bind_tcp(url: &Url, options: BindOptions) -> Result<Self, BindError> {
        let fail = |address: String, reason: String| BindError { network: "tcp", address, reason };
        let given = url.authority().to_owned();
        // An empty host means all addresses of the machine.
        let asked = if url.host().is_empty() { format!("[::]{given}") } else { given.clone() };
        let address = asked
            .to_socket_addrs()
            .map_err(|error| fail(given.clone(), format!("lookup: {error}")))?
            .min_by_key(SocketAddr::is_ipv6)
            .ok_or_else(|| fail(given, "no such host".to_owned()))?;
        let bind = |address: SocketAddr| -> io::Result<TcpListener> {
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()?
            } else {
                let socket = TcpSocket::new_v6()?;
                set_ipv6_v6only(&socket, false)?;
                socket
            };
            // Accepted connections inherit keepalive, so they close if the client vanishes.
            keep_alive(&socket);
            // Go always sets this option, so `--socket-reuse-address` changes nothing.
            socket.set_reuseaddr(true)?;
            if options.reuse_port {
                socket.set_reuseport(true)?;
            }
            socket.bind(address)?;
            socket.listen(BACKLOG)
        };
        // As in Go, a wildcard address of either family binds one dual-stack socket, unless the
        // kernel has no IPv6.
        let is_all = address.ip().is_unspecified();
        let both = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
        let listener = match if is_all { bind(both) } else { bind(address) } {
            Err(error) if is_all && is_without_ipv6(&error) => {
                bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port()))
            }
            bound => bound,
        };
        let listener = listener
            .map_err(|error| fail(address.to_string(), format!("bind: {}", error_text(&error))))?;
        let address = listener.local_addr().unwrap_or(address).to_string();
        Ok(Self { socket: Socket::Tcp(listener), address, tls: None, accepts_plain: false })
    }

    fn bind_unix(url: &Url) -> Result<Self, BindError> {
        let path = url.socket_path();
        // Remove a stale socket file. Like etcd, do not check whether it is still in use.
        let fail = |reason| BindError { network: "unix", address: path.clone(), reason };
        remove_if_present(path.as_ref()).map_err(|error| fail(error_text(&error)))?;
        let listener = UnixListener::bind(&path)
            .map_err(|error| fail(format!("bind: {}", error_text(&error))))?;
        Ok(Self { socket: Socket::Unix(listener), address: path, tls: None, accepts_plain: false })
    }

    /// Binds a Unix socket to which only its owner can connect. Must be called inside a runtime.
    pub fn bind_private(path: &str) -> io::Result<Self> {
        remove_if_present(path.as_ref())?;
        let socket = UnixSocket::new_stream()?;
        socket.bind(path)?;
        // Nobody can connect before `listen`, so the umask does not matter.
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
        let socket = Socket::Unix(socket.listen(BACKLOG)?);
        Ok(Self { socket, address: path.to_owned(), tls: None, accepts_plain: false })
    }

    /// Makes the listener require TLS.
    pub fn with_tls(mut self, tls: Arc<tls::Server>) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Also accepts plaintext connections. The first byte distinguishes them from TLS.
    pub fn with_plain(mut self) -> Self {
        self.accepts_plain = true;
        self
    }

    /// Whether the listener uses TLS.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The bound address. If port 0 was requested, it has the port that the system chose.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the next connection and its remote address. Retries after errors that concern a
    /// single connection, a lack of descriptors, or the network.
    pub async fn accept(&self) -> io::Result<(Accepted, RemoteAddress)> {
        loop {
            let accepted = match &self.socket {
                Socket::Tcp(listener) => listener.accept().await.and_then(|(stream, peer)| {
                    let _unsupported = stream.set_nodelay(true);
                    Ok((Raw::Tcp(stream.into_std()?), RemoteAddress::Tcp(unmapped(peer))))
                }),
                Socket::Unix(listener) => listener.accept().await.and_then(|(stream, _)| {
                    Ok((Raw::Unix(stream.into_std()?), RemoteAddress::Unix))
                }),
            };
            match accepted {
                Ok((raw, peer)) => {
                    let (tls, accepts_plain) = (self.tls.clone(), self.accepts_plain);
                    return Ok((Accepted { raw, peer, tls, accepts_plain }, peer));
                }
                Err(error) if affects_one_connection(&error) => {}
                Err(error) if is_temporary(&error) => tokio::time::sleep(ACCEPT_PAUSE).await,
                Err(error) => return Err(error),
            }
        }
    }
}

/// Removes a file. A missing file is not an error.
pub(crate) fn remove_if_present(path: &std::path::Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Turns on TCP keepalive. As in Go, options that the system does not support are ignored.
fn keep_alive(socket: &TcpSocket) {
    let _unsupported = socket.set_keepalive(true);
    let _unsupported = set_tcp_keepidle(socket, KEEPALIVE_INTERVAL);
    let _unsupported = set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL);
}

impl Drop for Listener {
    fn drop(&mut self) {
        if matches!(self.socket, Socket::Unix(_)) {
            // If the socket file cannot be removed now, the next start does it.
            let _gone = std::fs::remove_file(&self.address);
        }
    }
}

/// An accepted connection that is not yet registered with a runtime and has not been read.
#[derive(Debug)]
pub struct Accepted {
    raw: Raw,
    peer: RemoteAddress,
    tls: Option<Arc<tls::Server>>,
    accepts_plain: bool,
}

#[derive(Debug)]
enum Raw {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl Accepted {
    /// Registers the connection with the current runtime, and performs the handshake if the
    /// listener uses TLS. This is the only way to get the stream. Only TLS yields an identity.
    pub async fn open(self) -> Result<(Stream, Option<RemoteIdentity>), Refused> {
        let stream = match self.raw {
            Raw::Tcp(stream) => Stream::Tcp(tokio::net::TcpStream::from_std(stream)?),
            Raw::Unix(stream) => Stream::Unix(tokio::net::UnixStream::from_std(stream)?),
        };
        match self.tls {
            None => Ok((stream, None)),
            Some(_) if self.accepts_plain && !begins_tls(&stream).await? => Ok((stream, None)),
            Some(tls) => {
                // Box the handshake future, so that plaintext connections do not pay for its size.
                let (stream, identity) = Box::pin(tls.accept(stream, self.peer)).await?;
                Ok((stream, Some(identity)))
            }
        }
    }
}

/// Peeks at the first byte to see whether the client begins a TLS handshake.
async fn begins_tls(stream: &Stream) -> Result<bool, Refused> {
    let first = tokio::time::timeout(tls::HANDSHAKE_TIMEOUT, stream.peek_protocol()).await;
    Ok(first.map_err(|_| timed_out()).flatten()? == Protocol::Tls)
}

/// Whether `error` means that IPv6 is unsupported or disabled in the kernel.
fn is_without_ipv6(error: &io::Error) -> bool {
    let errors = [Errno::AFNOSUPPORT, Errno::PROTONOSUPPORT, Errno::ADDRNOTAVAIL];
    Errno::from_io_error(error).is_some_and(|errno| errors.contains(&errno))
}

fn affects_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted, InvalidInput};
    matches!(error.kind(), ConnectionAborted | ConnectionReset | Interrupted | InvalidInput)
}

/// Whether `accept` may succeed later: the error is a lack of resources, or a network or firewall
/// error that accept(2) passes on.
fn is_temporary(error: &io::Error) -> bool {
    use rustix::io::Errno as E;
    let Some(errno) = E::from_io_error(error) else { return false };
    let resources = [E::MFILE, E::NFILE, E::NOBUFS, E::NOMEM];
    let routing = [E::NETDOWN, E::HOSTDOWN, E::HOSTUNREACH, E::NETUNREACH];
    let protocol = [E::PROTO, E::NOPROTOOPT, E::OPNOTSUPP, E::PERM, E::TIMEDOUT];
    resources.contains(&errno)
        || routing.contains(&errno)
        || protocol.contains(&errno)
        || platform::is_network_absent(error)
}

/// A dual-stack port sees an IPv4 client at a mapped address, such as `::ffff:10.0.0.1`.
fn unmapped(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_notice_that_the_other_end_is_gone() {
        use rustix::net::sockopt::{socket_keepalive, tcp_keepidle, tcp_keepintvl};
        let url = Url::parse("http://127.0.0.1:0").unwrap();
        let listener = Listener::bind(&url).unwrap();
        let _client = std::net::TcpStream::connect(listener.address()).unwrap();
        let (Accepted { raw, .. }, _) = listener.accept().await.unwrap();
        let Raw::Tcp(stream) = raw else { panic!("no TCP") };
        assert!(socket_keepalive(&stream).unwrap());
        assert_eq!(tcp_keepidle(&stream).unwrap(), KEEPALIVE_INTERVAL);
        assert_eq!(tcp_keepintvl(&stream).unwrap(), KEEPALIVE_INTERVAL);
    }

    #[tokio::test]
    async fn every_address_means_both_families() {
        for url in ["http://0.0.0.0:0", "http://[::]:0", "http://:0"] {
            let listener = Listener::bind(&Url::parse(url).unwrap()).unwrap();
            let port = listener.address().rsplit_once(':').unwrap().1;
            let reached = std::net::TcpStream::connect(format!("127.0.0.1:{port}"));
            let (_, client) = listener.accept().await.unwrap();
            assert_eq!(client, RemoteAddress::Tcp(reached.unwrap().local_addr().unwrap()), "{url}");
            let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
            let reached = std::net::TcpStream::connect(format!("[::1]:{port}"));
            assert_eq!(reached.is_ok(), has_ipv6, "{url}");
        }
    }

    #[test]
    fn errors_of_the_network_are_waited_out() {
        use rustix::io::Errno;
        let is_waited = |errno: Errno| is_temporary(&io::Error::from(errno));
        for errno in [Errno::MFILE, Errno::NETDOWN, Errno::PERM, Errno::HOSTUNREACH] {
            assert!(is_waited(errno), "{errno}");
        }
        assert!(!is_waited(Errno::BADF) && !is_waited(Errno::INVAL));
    }

    #[tokio::test]
    async fn a_port_is_shared_only_by_those_who_want_it() {
        let share = BindOptions { reuse_port: true };
        let url = Url::parse("http://127.0.0.1:0").unwrap();
        let first = Listener::bind_with(&url, share).unwrap();
        let url = Url::parse(&format!("http://{}", first.address())).unwrap();
        assert!(Listener::bind(&url).is_err());
        assert!(Listener::bind_with(&url, share).is_ok());
    }
}
