//! The server side of TLS.

use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::{Acceptor, NoServerSessionStorage, ResolvesServerCertUsingSni};
use rustls::sign::SingleCertAndKey;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;

use super::authority::Authority;
use super::certificate::{self, Subject};
use super::file::Readers;
use super::handshakes::Handshakes;
use super::keys::{Keys, Side};
use super::names::Algorithms;
use super::refused::{CertificateNames, Refused, RemoteIdentity};
use super::revoked::Revoked;
use super::verifier::Verifier;
use super::{HANDSHAKE_TIMEOUT, Loaded, Reason, Report, Settings, TlsError, san};
use crate::read_ahead::ReadAhead;
use crate::stream::{RemoteAddress, Stream, timed_out};

/// How long a handshake may continue after a newer one has taken its slot. Without this time, the
/// handshakes of healthy clients that connect at once, and retry, would keep cancelling each other.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// How long the whole handshake may take if the client's first message arrives in time. gRPC
/// clients wait this long, and ending their attempts sooner would only add to a burst's load.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);

/// Performs TLS handshakes with clients, and rejects clients that fail the configured checks.
pub struct Server {
    keys: Arc<Keys>,
    /// The separate certificate for outgoing connections. Here it is only checked and listed.
    client_keys: Option<Keys>,
    /// The trusted CAs, or `None` if clients need no certificate.
    authority: Option<Arc<Authority>>,
    revoked: Option<Arc<Revoked>>,
    readers: Readers,
    verifier: Verifier,
    checks_client_address: bool,
    names_by_uri: bool,
    algorithms: Algorithms,
    protocols: Vec<Vec<u8>>,
    handshakes: Handshakes,
    pub(super) grace_period: Duration,
    pub(super) hello_timeout: Duration,
    pub(super) completion_timeout: Duration,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("keys", &self.keys).finish_non_exhaustive()
    }
}

impl Server {
    /// Reads all files, and fails if one is invalid. Clients may choose from `protocols` through
    /// ALPN; if the list is empty, their offer is ignored. `handshakes_max` is the number of
    /// [slots](super::handshake_slots).
    pub fn new(
        settings: &Settings,
        algorithms: &Algorithms,
        protocols: &[&str],
        handshakes_max: usize,
        report: &Report,
    ) -> Result<Self, TlsError> {
        settings.check()?;
        let provider = Arc::clone(&algorithms.provider);
        let open = |files, side| Keys::open(files, side, Arc::clone(&provider), Arc::clone(report));
        let keys = open((&settings.cert_file, &settings.key_file), Side::Server)?;
        let client_keys = (!settings.client_cert_file.is_empty())
            .then(|| open((&settings.client_cert_file, &settings.client_key_file), Side::Client))
            .transpose()?;
        let authority = settings
            .demands_certificates()
            .then(|| Authority::open(&settings.trusted_ca_file, report));
        let server = Self {
            keys: Arc::new(keys),
            client_keys,
            authority: authority.transpose()?.map(Arc::new),
            revoked: (!settings.crl_file.is_empty())
                .then(|| Arc::new(Revoked::of(&settings.crl_file, report))),
            readers: Readers::new(),
            verifier: Verifier::new(settings, algorithms),
            checks_client_address: settings.checks_client_address,
            names_by_uri: settings.names_by_uri,
            algorithms: algorithms.clone(),
            protocols: protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect(),
            handshakes: Handshakes::new(handshakes_max),
            grace_period: GRACE_PERIOD,
            hello_timeout: HANDSHAKE_TIMEOUT,
            completion_timeout: COMPLETION_TIMEOUT,
        };
        server.config(None, None)?;
        Ok(server)
    }

    /// The last valid certificates and CAs. Changed files are reloaded.
    pub fn loaded(&self) -> Vec<Loaded> {
        let presented = self.client_keys.iter().chain([&*self.keys]).flat_map(Keys::loaded);
        presented.chain(self.authority.iter().flat_map(|it| it.loaded())).collect()
    }

    /// Returns the rustls configuration for a new connection.
    fn config(
        &self,
        keys: Option<Arc<SingleCertAndKey>>,
        verifier: Option<Arc<Verifier>>,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let builder = ServerConfig::builder_with_provider(Arc::clone(&self.algorithms.provider))
            .with_protocol_versions(&self.algorithms.versions)
            .map_err(|error| TlsError(format!("tls: {error}")))?;
        let builder = match verifier {
            None => builder.with_no_client_auth(),
            Some(verifier) => builder.with_client_cert_verifier(verifier),
        };
        let mut config = builder.with_cert_resolver(match keys {
            Some(keys) => keys,
            // An empty resolver ends the handshake with an alert.
            None => Arc::new(ResolvesServerCertUsingSni::new()),
        });
        config.alpn_protocols.clone_from(&self.protocols);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// Performs the handshake, with a timeout, and checks the client's identity.
    pub async fn accept(
        &self,
        stream: Stream,
        peer: RemoteAddress,
    ) -> Result<(Stream, RemoteIdentity), Refused> {
        let mut slot = self.handshakes.enter();
        let cancelled = async {
            slot.lost().await;
            tokio::time::sleep(self.grace_period).await;
        };
        let handshake = timeout(self.completion_timeout, self.handshake(stream));
        let (stream, server_name, uri) = tokio::select! {
            // Poll the slot first, so that a cancelled handshake computes no more signatures.
            biased;
            () = cancelled => {
                return Err(Refused::new(Reason::Timeout, "too many TLS handshakes are in progress"));
            }
            result = handshake => result.unwrap_or_else(|_| Err(timed_out().into()))?,
        };
        // Release the slot: the remaining checks may be slow, and the handshake is complete.
        drop(slot);
        let identity = self.check_identity(&stream, peer, uri).await;
        let identity = identity.map_err(|refused| Refused { server_name, ..refused })?;
        Ok((Stream::Tls(Box::new(stream.into())), identity))
    }

    /// Returns the stream, the server name that the client asked for, and the client's URI.
    async fn handshake(
        &self,
        stream: Stream,
    ) -> Result<(tokio_rustls::server::TlsStream<ReadAhead>, String, Option<String>), Refused> {
        let hello = LazyConfigAcceptor::new(Acceptor::default(), ReadAhead::new(stream));
        let start = timeout(self.hello_timeout, hello).await.map_err(|_| timed_out())??;
        let server_name = start.client_hello().server_name().unwrap_or_default().to_owned();
        let named = |refused| Refused { server_name: server_name.clone(), ..refused };
        let unusable = |error: TlsError| named(Refused::new(Reason::OwnFiles, error.0));
        let (keys, authority) = (Arc::clone(&self.keys), self.authority.clone());
        let read = move || (keys.current(), authority.map(|it| it.current()));
        let (keys, trust) = self.readers.run(read).await?;
        let verifier = trust.map(|trust| self.verifier.trusting(Some(trust)));
        let config = self.config(keys.clone().ok(), verifier.clone()).map_err(unusable)?;
        let stream = start.into_stream(config).await;
        keys.map_err(unusable)?;
        let stream = stream.map_err(|error| match &verifier {
            Some(verifier) => named(verifier.explain(error.into())),
            None => named(error.into()),
        })?;
        Ok((stream, server_name, verifier.and_then(|verifier| verifier.uri())))
    }

    /// Checks the client's address and the revocation list, after the chain has been verified.
    async fn check_identity(
        &self,
        stream: &tokio_rustls::server::TlsStream<ReadAhead>,
        peer: RemoteAddress,
        uri: Option<String>,
    ) -> Result<RemoteIdentity, Refused> {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let Some(leaf) = chain.first() else {
            // rustls already rejects a missing certificate; check again as a safeguard.
            return match self.authority {
                None => Ok(RemoteIdentity::default()),
                Some(_) => Err(Refused::new(
                    Reason::NoCertificate,
                    "tls: client didn't provide a certificate",
                )),
            };
        };
        let subject = certificate::parse(leaf).map(|parsed| Subject::of(&parsed));
        let subject = subject
            .ok_or_else(|| Refused::new(Reason::BadCertificate, "x509: malformed certificate"))?;
        let refused = |reason, text: String| Refused {
            certificate: CertificateNames::of(leaf),
            ..Refused::new(reason, text).with_subject(subject.clone())
        };
        if let (true, RemoteAddress::Tcp(address)) = (self.checks_client_address, peer) {
            let checked = san::check(&subject, address.ip()).await;
            checked.map_err(|text| refused(Reason::WrongAddress, text))?;
        }
        if let Some(revoked) = &self.revoked {
            let (revoked, chain) = (Arc::clone(revoked), chain.to_vec());
            let checked = self.readers.run(move || revoked.check(&chain)).await;
            let checked = checked.map_err(|error| refused(Reason::Other, error.to_string()))?;
            checked.map_err(|(reason, error)| refused(reason, error.0))?;
        }
        let name = if self.names_by_uri { uri.unwrap_or_default() } else { subject.common_name };
        Ok(RemoteIdentity { name: Some(name.into()) })
    }

    /// How many handshakes are under way.
    #[cfg(test)]
    pub(super) fn handshakes(&self) -> usize {
        self.handshakes.count()
    }
}
