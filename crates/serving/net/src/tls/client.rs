//! The client side of TLS.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use super::authority::Authority;
use super::file::Readers;
use super::keys::{Keys, Side};
use super::names::Algorithms;
use super::refused::{HandshakeError, reworded};
use super::verifier::Verifier;
use super::{HANDSHAKE_TIMEOUT, Loaded, Report, Settings, TlsError};
use crate::read_ahead::ReadAhead;
use crate::stream::Stream;

/// Performs TLS handshakes with servers, and rejects servers that are not trusted.
pub struct Client {
    /// The client certificate, or `None` if there is no certificate to present.
    keys: Option<Arc<Keys>>,
    /// The trusted CAs, or `None` if every server is trusted.
    authority: Option<Arc<Authority>>,
    readers: Readers,
    verifier: Verifier,
    server_name: String,
    algorithms: Algorithms,
    protocols: Vec<Vec<u8>>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("keys", &self.keys).finish_non_exhaustive()
    }
}

impl Client {
    /// Reads all files, and fails if one is invalid. `protocols` are offered to the server through
    /// ALPN; if the list is empty, no protocol is negotiated.
    pub fn new(
        settings: &Settings,
        algorithms: &Algorithms,
        protocols: &[&str],
        report: &Report,
    ) -> Result<Self, TlsError> {
        let mut keys = None;
        if !settings.is_empty() {
            settings.check()?;
            let provider = &algorithms.provider;
            let open =
                |files, side| Keys::open(files, side, Arc::clone(provider), Arc::clone(report));
            let own = (settings.cert_file.as_str(), settings.key_file.as_str());
            // Validate the server certificate even if a separate client certificate is used.
            let presented = open(own, Side::Client)?;
            keys = Some(match settings.client_cert_file.as_str() {
                "" => presented,
                cert => open((cert, &settings.client_key_file), Side::Client)?,
            });
        }
        let authority = (!settings.trusts_any_server)
            .then(|| Authority::open(&settings.trusted_ca_file, report));
        Ok(Self {
            keys: keys.map(Arc::new),
            authority: authority.transpose()?.map(Arc::new),
            readers: Readers::new(),
            verifier: Verifier::new(settings, algorithms),
            server_name: settings.server_name.clone(),
            algorithms: algorithms.clone(),
            protocols: protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect(),
        })
    }

    /// The last valid certificates and CAs. Changed files are reloaded.
    pub fn loaded(&self) -> Vec<Loaded> {
        let presented = self.keys.iter().flat_map(|it| it.loaded());
        presented.chain(self.authority.iter().flat_map(|it| it.loaded())).collect()
    }

    fn config(
        &self,
        keys: Option<Arc<SingleCertAndKey>>,
        verifier: Arc<Verifier>,
    ) -> Result<Arc<ClientConfig>, rustls::Error> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.algorithms.provider))
            .with_protocol_versions(&self.algorithms.versions)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match keys {
            None => builder.with_no_client_auth(),
            Some(keys) => builder.with_client_cert_resolver(keys),
        };
        config.alpn_protocols.clone_from(&self.protocols);
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    /// Performs the handshake, with a timeout, with the server that was dialled as `host`.
    pub async fn connect(&self, stream: Stream, host: &str) -> io::Result<Stream> {
        let name = if self.server_name.is_empty() { host } else { &self.server_name };
        let name = name.strip_suffix('.').unwrap_or(name);
        let name = ServerName::try_from(name.to_owned()).map_err(|_| {
            let text = format!("tls: {name:?} is not a valid host name or IP address");
            io::Error::new(io::ErrorKind::InvalidInput, HandshakeError::Other(text))
        })?;
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let timed_out =
            |_| io::Error::new(io::ErrorKind::TimedOut, "net/http: TLS handshake timeout");
        let (keys, authority) = (self.keys.clone(), self.authority.clone());
        let read =
            move || (keys.and_then(|it| it.current().ok()), authority.map(|it| it.current()));
        let (keys, trust) =
            timeout_at(deadline, self.readers.run(read)).await.map_err(timed_out)??;
        let verifier = self.verifier.trusting(trust);
        let config = self.config(keys, Arc::clone(&verifier)).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(config).connect(name, ReadAhead::new(stream));
        let result = timeout_at(deadline, handshake).await.map_err(timed_out)?;
        let stream = result.map_err(|error| reworded(error, |it| verifier.explain(it)))?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }
}
