//! Parses endpoints, and decides whether and how their connections use TLS.
//!
//! The tools use [`TlsOptions::dialer`] and [`Target::new`]: as in etcdctl, the first endpoint
//! decides on TLS for all, and an invalid endpoint acts like a member that is down. Long-running
//! processes use [`Target::parse`], which decides per endpoint and rejects invalid ones.
//!
//! *Contract.* `client/v3/internal/endpoint` and `newTLSConfig` in `client/v3/config.go` of etcd
//! v3.7.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use base::url::Parts;
use hyper_util::rt::TokioIo;
use net::http1;
use net::tls::{Algorithms, Client, Report, Settings, TlsError};
use net::{Dialer, Dialled, Proxies, Scheme, Stream, Timeouts, Url, UrlError};
use tonic::codegen::http::Uri;
use tonic::codegen::http::uri::{Authority, InvalidUri};
use tonic::codegen::{BoxFuture, Service};

/// The TLS flags of a client. An empty string means that the flag was not given.
#[derive(Clone, Debug, Default)]
pub struct TlsOptions {
    /// The path of the client certificate.
    pub cert: String,
    /// The path of the client's private key.
    pub key: String,
    /// The path of the CA bundle that verifies servers.
    pub cacert: String,
    /// Enables TLS if set. As in grpc-go, certificates must still match the dialed host.
    pub server_name: String,
    /// Whether connections are unencrypted unless the endpoint or another option requires TLS.
    pub insecure_transport: bool,
    /// Whether server certificates are accepted without verification.
    pub insecure_skip_tls_verify: bool,
}

impl TlsOptions {
    /// Returns the TLS dialer for all `endpoints`, or `None` if they use no TLS.
    pub fn dialer(&self, endpoints: &[String]) -> Result<Option<Dialer>, TlsError> {
        // A command does not run long enough to report reloaded certificates.
        let report: Report = Arc::new(|_| ());
        // Load the files first, to report a broken one even if the endpoints do not need it.
        let mut dialer = self.enables_tls().then(|| self.load(false, &report)).transpose()?;
        if self.insecure_skip_tls_verify {
            dialer = Some(self.load(true, &report)?);
        }
        match endpoints.first().map_or(Some(false), |endpoint| scheme_uses_tls(endpoint)) {
            Some(false) => Ok(None),
            Some(true) if dialer.is_none() => self.load(false, &report).map(Some),
            _ => Ok(dialer),
        }
    }

    /// Whether the options select TLS for an endpoint without a scheme.
    fn enables_tls(&self) -> bool {
        let given = [&self.cert, &self.key, &self.cacert, &self.server_name];
        !self.insecure_transport || given.iter().any(|text| !text.is_empty())
    }

    /// Returns a dialer for HTTP/1.1 requests to client ports. It uses no proxy.
    pub fn http1_dialer(&self) -> Result<Dialer, TlsError> {
        let server_name = self.server_name.clone();
        let settings = Settings { server_name, ..self.settings(self.insecure_skip_tls_verify) };
        new_dialer(&settings, "http/1.1", &(Arc::new(drop) as Report))
    }

    fn load(&self, trusts_any_server: bool, report: &Report) -> Result<Dialer, TlsError> {
        let dialer = new_dialer(&self.settings(trusts_any_server), "h2", report)?;
        Ok(dialer.with_proxies(Proxies::of_environment()))
    }

    fn settings(&self, trusts_any_server: bool) -> Settings {
        let Self { cert: cert_file, key: key_file, cacert: trusted_ca_file, .. } = self.clone();
        Settings { cert_file, key_file, trusted_ca_file, trusts_any_server, ..Settings::default() }
    }
}

fn new_dialer(settings: &Settings, protocol: &str, report: &Report) -> Result<Dialer, TlsError> {
    let client = Client::new(settings, &Algorithms::new(&[], None, None)?, &[protocol], report)?;
    Ok(Dialer::new(Arc::new(client), None))
}

/// Whether the endpoint's scheme requires or forbids TLS. `None` leaves the choice to the flags.
fn scheme_uses_tls(endpoint: &str) -> Option<bool> {
    if endpoint.starts_with("unixs:") {
        return Some(true);
    }
    match url_parts(endpoint)?.scheme.as_str() {
        "https" | "unixs" => Some(true),
        "http" => Some(false),
        _ => None,
    }
}

/// Splits an endpoint that is a URL. Returns `None` for a bare address.
fn url_parts(endpoint: &str) -> Option<Parts> {
    endpoint.contains("://").then(|| Parts::read(endpoint).ok())?
}

/// The reason why [`Target::parse`] rejects an endpoint.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// The endpoint is neither a valid URL nor `host:port`.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// The endpoint's host cannot be used in an HTTP request.
    #[error("error parsing endpoint {0:?}: {1}")]
    Host(String, InvalidUri),
    /// A certificate, key or CA file cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A member's endpoint, with the TLS settings for connecting to it.
#[derive(Clone, Debug)]
pub struct Target {
    /// The endpoint exactly as the user wrote it.
    pub endpoint: String,
    /// The address to dial, or `None` if the endpoint is invalid.
    url: Option<Url>,
    /// The name that the server's certificate must have. `None` selects the URL's host.
    host: Option<String>,
    dialer: Option<Dialer>,
    pub(super) timeouts: Timeouts,
}

impl Target {
    /// Reads an endpoint in any form that etcdctl accepts. TLS is used if there is a `dialer`.
    pub fn new(endpoint: &str, dialer: Option<Dialer>) -> Target {
        let socket = ["unixs:", "unix:"].into_iter().find_map(|kind| endpoint.strip_prefix(kind));
        let (url, host) = if let Some(path) = socket {
            let path = path.strip_prefix("//").unwrap_or(path);
            let scheme = if dialer.is_some() { "unixs" } else { "unix" };
            let slashes = if path.starts_with('/') { "//" } else { "" };
            // The certificate must match the name of the socket file.
            let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
            (Url::parse(&format!("{scheme}:{slashes}{path}")).ok(), Some(host_of(name).to_owned()))
        } else {
            let parts = url_parts(endpoint).filter(|url| matches!(&*url.scheme, "http" | "https"));
            let address = parts.map_or_else(|| endpoint.to_owned(), |parts| parts.host);
            let scheme = if dialer.is_some() { Scheme::Https } else { Scheme::Http };
            (Url::of_address(scheme, &address).map(|url| url.dialled().into_owned()), None)
        };
        Target { endpoint: endpoint.to_owned(), url, host, dialer, timeouts: Timeouts::default() }
    }

    /// The target at a member's URL. `dialer` is used if the scheme requires TLS.
    pub fn of_url(url: &Url, dialer: &Dialer, timeouts: Timeouts) -> Target {
        let dialer = url.scheme().is_tls().then(|| dialer.clone());
        Target { endpoint: url.to_string(), url: Some(url.clone()), host: None, dialer, timeouts }
    }

    /// Parses a URL, whose scheme decides on TLS, or `host:port`, for which `tls` decides. `report`
    /// is notified when certificate files are reloaded.
    pub fn parse(
        endpoint: &str,
        tls: &TlsOptions,
        report: &Report,
    ) -> Result<Target, EndpointError> {
        let has_scheme = ["unix:", "unixs:"].iter().any(|scheme| endpoint.starts_with(scheme));
        let url = match (has_scheme || endpoint.contains("://"), tls.enables_tls()) {
            (true, _) => Url::parse(endpoint)?,
            (false, true) => Url::parse(&format!("https://{endpoint}"))?,
            (false, false) => Url::parse(&format!("http://{endpoint}"))?,
        };
        let load = || tls.load(tls.insecure_skip_tls_verify, report);
        let dialer = url.scheme().is_tls().then(load).transpose()?;
        let target = Target { url: Some(url), host: None, ..Target::new(endpoint, dialer) };
        Authority::try_from(target.authority())
            .map_err(|error| EndpointError::Host(endpoint.to_owned(), error))?;
        Ok(target)
    }

    /// Opens a socket and performs the TLS handshake, if any. The caller sets the timeout.
    pub async fn connect(&self) -> io::Result<Stream> {
        net::connect(self.dialer.as_ref(), self.valid_url()?, self.host.as_deref()).await
    }

    /// The address of the HTTP or SOCKS proxy that [`Self::connect`] uses.
    pub(crate) fn proxy(&self) -> Option<String> {
        net::proxy_for_grpc(self.dialer.as_ref(), self.url.as_ref()?)
    }

    /// Opens an HTTP/1.1 connection. With TLS, the dialer must be [`TlsOptions::http1_dialer`].
    pub async fn connect_http1(&self) -> io::Result<http1::Connection> {
        let dialled = Dialled { stream: self.connect().await?, forwarder: None };
        http1::Connection::open(dialled, self.valid_url()?).await.map_err(io::Error::other)
    }

    fn valid_url(&self) -> io::Result<&Url> {
        self.url().ok_or_else(|| io::Error::other("invalid endpoint; expected host:port or a URL"))
    }

    /// The address that is dialed, or `None` if the endpoint is invalid.
    pub fn url(&self) -> Option<&Url> {
        self.url.as_ref()
    }

    /// Whether connections use TLS.
    pub fn is_secure(&self) -> bool {
        self.dialer.is_some()
    }

    /// The `host:port` that requests name as their server; `localhost` for a Unix socket.
    pub fn authority(&self) -> &str {
        self.url.as_ref().filter(|url| !url.scheme().is_unix()).map_or("localhost", Url::authority)
    }
}

/// Lets a tonic channel open its connections through a target.
impl Service<Uri> for Target {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<TokioIo<Stream>, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let target = self.clone();
        Box::pin(async move { target.connect().await.map(TokioIo::new) })
    }
}

/// Removes the port and the IPv6 brackets from an address.
fn host_of(address: &str) -> &str {
    let host = match address.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => address,
    };
    match host.split_once(':') {
        Some((name, port)) if !port.contains(':') => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quiet() -> Report {
        Arc::new(|_| ())
    }

    #[test]
    fn tools_accept_every_form_of_endpoint() {
        let dialer = TlsOptions::default().load(true, &quiet()).unwrap();
        for (endpoint, tls, url, host) in [
            ("127.0.0.1:2379", false, "http://127.0.0.1:2379", "127.0.0.1"),
            ("127.0.0.1:2379", true, "https://127.0.0.1:2379", "127.0.0.1"),
            (":2379", false, "http://localhost:2379", "localhost"),
            ("https://:2379", true, "https://localhost:2379", "localhost"),
            ("http://host:1", false, "http://host:1", "host"),
            ("https://host:1/a/path?x", true, "https://host:1", "host"),
            ("HTTPS://u@host:1", true, "https://host:1", "host"),
            ("https://[::1]:2379", true, "https://[::1]:2379", "::1"),
            ("unix://localhost:20000", false, "unix:localhost:20000", "localhost"),
            ("unix:///run/etcd.sock", false, "unix:///run/etcd.sock", "etcd.sock"),
            ("unixs:///run/localhost:1", true, "unixs:///run/localhost:1", "localhost"),
            ("unixs:some/file", true, "unixs:some/file", "file"),
        ] {
            let target = Target::new(endpoint, tls.then(|| dialer.clone()));
            let dialed = target.url().unwrap();
            assert_eq!(dialed.to_string(), url, "{endpoint}");
            assert_eq!(target.host.as_deref().unwrap_or_else(|| dialed.host()), host, "{endpoint}");
        }
        for endpoint in ["host", "dns://host:1", "", "http://{NODE}:1", "http://a b:1"] {
            assert_eq!(Target::new(endpoint, None).url, None, "{endpoint}");
        }
    }

    #[test]
    fn the_scheme_can_require_or_forbid_tls() {
        for (endpoint, expected) in [
            ("http://a:1", Some(false)),
            ("https://a:1", Some(true)),
            ("HTTPS://a:1", Some(true)),
            ("unixs:a", Some(true)),
            ("unixs:///a", Some(true)),
            ("unix:///a", None),
            ("a:1", None),
            ("dns://a", None),
        ] {
            assert_eq!(scheme_uses_tls(endpoint), expected, "{endpoint}");
        }
    }

    #[test]
    fn parse_decides_on_tls_by_scheme_and_then_by_flags() {
        let is_secure = |endpoint: &str, tls: &TlsOptions| {
            Target::parse(endpoint, tls, &quiet()).ok().map(|target| target.is_secure())
        };
        let secure = TlsOptions::default();
        let plain = TlsOptions { insecure_transport: true, ..secure.clone() };
        for (endpoint, expected) in [
            ("http://a:1", [false, false]),
            ("unix:///a", [false, false]),
            ("a:1", [false, true]),
            ("https://a:1", [true, true]),
            ("unixs:///a", [true, true]),
        ] {
            let found = [&plain, &secure].map(|tls| is_secure(endpoint, tls));
            assert_eq!(found, expected.map(Some), "{endpoint}");
        }
        let broken = TlsOptions { cacert: "/nowhere".to_owned(), ..plain };
        assert_eq!(is_secure("a:1", &broken), None);
    }
}
