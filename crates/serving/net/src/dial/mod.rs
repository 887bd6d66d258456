//! Opens connections to a URL, with or without TLS. Uses a proxy if the environment names one, and
//! can bind to a chosen local address.
//!
//! ```text
//!  Dialer::dial ─► proxy? ─► race: the addresses of a name ─► tunnel, if needed ─► TLS
//! ```
//!
//! *Invariants.* The name lookup, connecting and the TLS handshake have separate timeouts, so a
//! slow name server or handshake does not make a member unreachable.
//!
//! *Contract.* `http.Transport` and `net.Dialer` of Go as `client/pkg/transport` of etcd v3.7 uses
//! them.

mod proxy;
mod race;
mod tunnel;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UnixStream;

pub use proxy::{Forwarder, Proxies, ProxyError};
use proxy::{Kind, Proxy};

use crate::gate::Lender;
use crate::stream::Stream;
use crate::tls::Client;
use crate::url::Url;

/// The default name that a server's certificate must have when the server is on a Unix socket.
const SOCKET_HOST: &str = "localhost";

/// The connect timeout for callers that limit the total time themselves.
const REACH_TIMEOUT: Duration = Duration::from_secs(30);

/// Opens connections with TLS for `https` and `unixs`, and without it for the others. The TLS
/// client decides which protocols are negotiated.
#[derive(Debug, Clone)]
pub struct Dialer {
    client: Arc<Client>,
    local: Option<IpAddr>,
    proxies: Arc<Proxies>,
    lender: Option<Lender>,
}

/// An open outgoing connection.
#[derive(Debug)]
pub struct Dialled {
    /// The stream to the server, or to the forwarding proxy.
    pub stream: Stream,
    /// The proxy that forwards requests, if there is one: they must then name the full URL.
    pub forwarder: Option<Forwarder>,
}

impl Dialer {
    /// Creates a dialer that uses the certificates of `client` and binds to `local`, if given.
    pub fn new(client: Arc<Client>, local: Option<IpAddr>) -> Self {
        Self { client, local, proxies: Arc::default(), lender: None }
    }

    /// Lets connection pools that use this dialer borrow file descriptors from `lender`.
    pub fn with_lender(self, lender: Lender) -> Self {
        Self { lender: Some(lender), ..self }
    }

    /// The lender that [`Self::with_lender`] has set.
    pub fn lender(&self) -> Option<Lender> {
        self.lender.clone()
    }

    /// Makes the dialer connect through `proxies`.
    pub fn with_proxies(self, proxies: Proxies) -> Self {
        Self { proxies: Arc::new(proxies), ..self }
    }

    /// The address of the proxy through which [`Self::dial`] reaches the host of `url`.
    pub fn proxy_for(&self, url: &Url) -> Option<&str> {
        Some(&self.proxies.of(url.scheme().is_tls(), url.dialled().authority())?.address)
    }

    /// Opens a connection to `url` for HTTP requests. `reach` is the connect timeout; the name
    /// lookup and the TLS handshake have separate timeouts.
    pub async fn dial(&self, url: &Url, reach: Duration) -> io::Result<Dialled> {
        let url = url.dialled();
        let is_tls = url.scheme().is_tls();
        let stream = if url.scheme().is_unix() {
            connect_unix(&url).await?
        } else if let Some(proxy) = self.proxies.of(is_tls, url.authority()) {
            let stream = self.reach_proxy(proxy, reach).await.map_err(|it| proxy.failed(&it))?;
            if !is_tls && proxy.kind != Kind::Socks {
                return Ok(Dialled { stream, forwarder: Some(proxy.forwarder()) });
            }
            tunnel::open(stream, proxy, url.authority()).await?
        } else {
            race::connect(url.authority(), self.local, reach).await?
        };
        let stream = self.secured(stream, &url, None).await?;
        Ok(Dialled { stream, forwarder: None })
    }

    /// Performs the TLS handshake if the URL's scheme requires it. The server's certificate must be
    /// valid for `host`, which defaults to the URL's host.
    async fn secured(&self, stream: Stream, url: &Url, host: Option<&str>) -> io::Result<Stream> {
        if !url.scheme().is_tls() {
            return Ok(stream);
        }
        let own = if url.scheme().is_unix() { SOCKET_HOST } else { url.host() };
        self.client.connect(stream, host.unwrap_or(own)).await
    }

    async fn reach_proxy(&self, proxy: &Proxy, reach: Duration) -> io::Result<Stream> {
        let stream = race::connect(&proxy.address, None, reach).await?;
        match proxy.kind {
            Kind::Https => self.client.connect(stream, proxy.host()).await,
            Kind::Http | Kind::Socks => Ok(stream),
        }
    }
}

/// Opens a connection to `url` for gRPC. Without a `dialer`, TLS is not used. `host` overrides the
/// name that the server's certificate must have. The caller must apply a timeout.
pub async fn connect(dialer: Option<&Dialer>, url: &Url, host: Option<&str>) -> io::Result<Stream> {
    match dialer {
        None => connect_through(url, &Proxies::of_environment()).await,
        Some(dialer) => {
            let stream = connect_through(url, &dialer.proxies).await?;
            dialer.secured(stream, url, host).await
        }
    }
}

/// The address of the proxy through which [`connect`] reaches `url`.
pub fn proxy_for_grpc(dialer: Option<&Dialer>, url: &Url) -> Option<String> {
    let proxies = dialer.map_or_else(|| Proxies::of_environment().into(), |it| it.proxies.clone());
    let proxy = proxies.of(true, url.dialled().authority()).filter(|_| !url.scheme().is_unix());
    Some(proxy?.address.clone())
}

/// Connects for gRPC, which uses the `https` proxy even without TLS. As in grpc-go, the connection
/// to the proxy itself never uses TLS.
async fn connect_through(url: &Url, proxies: &Proxies) -> io::Result<Stream> {
    if url.scheme().is_unix() {
        return connect_unix(url).await;
    }
    let url = url.dialled();
    match proxies.of(true, url.authority()) {
        None => race::connect(url.authority(), None, REACH_TIMEOUT).await,
        Some(proxy) => {
            let stream = race::connect(&proxy.address, None, REACH_TIMEOUT).await;
            let stream = stream.map_err(|error| proxy.failed(&error))?;
            tunnel::open(stream, proxy, url.authority()).await
        }
    }
}

async fn connect_unix(url: &Url) -> io::Result<Stream> {
    Ok(Stream::Unix(UnixStream::connect(url.socket_path()).await?))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::tls::{Algorithms, Report, Settings};

    #[tokio::test]
    async fn a_dead_proxy_is_not_mistaken_for_a_dead_server() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let proxy = closed.local_addr().unwrap().to_string();
        let (algorithms, report): (_, Report) =
            (Algorithms::new(&[], None, None).unwrap(), Arc::new(drop));
        let client = Client::new(&Settings::default(), &algorithms, &[], &report).unwrap();
        let dialer =
            Dialer::new(Arc::new(client), None).with_proxies(Proxies::of_url(&proxy).unwrap());
        for url in ["http://127.0.0.1:1", "https://127.0.0.1:1"].map(|it| Url::parse(it).unwrap()) {
            assert_eq!(dialer.proxy_for(&url), Some(&*proxy));
            assert_eq!(proxy_for_grpc(Some(&dialer), &url).as_ref(), Some(&proxy));
            let http = dialer.dial(&url, REACH_TIMEOUT).await.unwrap_err();
            for error in [http, connect(Some(&dialer), &url, None).await.unwrap_err()] {
                assert_eq!(error.to_string(), format!("proxy {proxy}: connection refused"));
                assert!(ProxyError::of(&error).is_some() && error.kind() == io::ErrorKind::Other);
            }
        }
    }
}
