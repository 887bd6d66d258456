//! The verifier that rustls calls in a handshake, for clients and for servers.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::{self, Purpose, Subject};
use super::names::Algorithms;
use super::refused::{CertificateNames, Refused, go_text, of_chain, refusal};
use super::trust::{Rules, Trust};
use super::{Reason, Settings, unsupported, uri};

/// Verifies the other end's certificate.
#[derive(Debug, Clone)]
pub(super) struct Verifier {
    /// The trusted CAs. If `None`, every server is accepted, and no client.
    trust: Option<Arc<Trust>>,
    allowed_cns: Vec<String>,
    allowed_hostnames: Vec<String>,
    allowed_uris: Vec<String>,
    names_by_uri: bool,
    /// The URI that identifies the other end of this handshake, if the settings ask for one.
    uri: OnceLock<String>,
    signatures: WebPkiSupportedAlgorithms,
    /// The certificate that this handshake has rejected, for which the errors of rustls lack room.
    rejected: OnceLock<(Reason, Option<Box<CertificateNames>>)>,
}

impl Verifier {
    pub(super) fn new(settings: &Settings, algorithms: &Algorithms) -> Self {
        let Settings { allowed_cns, allowed_hostnames, allowed_uris, names_by_uri, .. } =
            settings.clone();
        let signatures = algorithms.provider.signature_verification_algorithms;
        let (uri, rejected) = (OnceLock::new(), OnceLock::new());
        Self {
            trust: None,
            allowed_cns,
            allowed_hostnames,
            allowed_uris,
            names_by_uri,
            uri,
            signatures,
            rejected,
        }
    }

    /// A copy for one handshake.
    pub(super) fn trusting(&self, trust: Option<Arc<Trust>>) -> Arc<Self> {
        Arc::new(Self { trust, ..self.clone() })
    }

    /// The URI that identifies the other end. It is proven once the handshake has succeeded.
    pub(super) fn uri(&self) -> Option<String> {
        self.uri.get().cloned()
    }

    /// Adds the certificate and the reason to a failed handshake, if this verifier has ended it.
    pub(super) fn explain(&self, refused: Refused) -> Refused {
        match self.rejected.get().cloned() {
            Some((reason, certificate)) => Refused { reason, certificate, ..refused },
            None => refused,
        }
    }

    /// Verifies the server `host`, or a client if there is no host.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: Option<&str>,
        now: UnixTime,
    ) -> Result<(), Error> {
        self.check(leaf, intermediates, host, now).map_err(|(reason, error)| {
            self.rejected.get_or_init(|| (reason, CertificateNames::of(leaf)));
            error
        })
    }

    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: Option<&str>,
        now: UnixTime,
    ) -> Result<(), (Reason, Error)> {
        let untrusted = || (Reason::UnknownAuthority, CertificateError::UnknownIssuer.into());
        let trust = self.trust.as_ref().ok_or_else(untrusted)?;
        let purpose = if host.is_some() { Purpose::Server } else { Purpose::Client };
        let rules = Rules { purpose, signatures: self.signatures.all, now };
        trust.verify(leaf, intermediates, rules).map_err(|error| {
            let (reason, rejection) = of_chain(&error, purpose);
            match unsupported::cause(&error, leaf, intermediates, &trust.bundle) {
                Some(cause) => {
                    let text = format!("{}: {cause}", go_text(&rejection));
                    (Reason::BadCertificate, refusal(text, None))
                }
                None => (reason, rejection),
            }
        })?;
        let malformed = || (Reason::BadCertificate, CertificateError::BadEncoding.into());
        let parsed = certificate::parse(leaf).ok_or_else(malformed)?;
        let subject = Subject::of(&parsed);
        if let Some(host) = host.filter(|host| !subject.covers(host)) {
            let text = format!("tls: failed to verify certificate: {}", subject.mismatch(host));
            return Err((Reason::WrongAddress, refusal(text, None)));
        }
        let identity = (self.names_by_uri || !self.allowed_uris.is_empty()).then(|| {
            let found = uri::of_leaf(&parsed)?;
            if let Some(domain) = uri::trust_domain(&found) {
                let verdict = trust.verify_in(Some(&domain), leaf, intermediates, rules);
                verdict.or(Err("its CA is not a CA of that trust domain"))?;
            }
            Ok::<_, &str>(self.uri.get_or_init(|| found))
        });
        let lists = [&self.allowed_cns, &self.allowed_hostnames, &self.allowed_uris];
        let is_allowed = lists.iter().all(|list| list.is_empty())
            || matches!(identity, Some(Ok(uri)) if self.allowed_uris.contains(uri))
            || self.allowed_cns.contains(&subject.common_name)
            || self.allowed_hostnames.iter().any(|host| subject.covers(host));
        if is_allowed {
            return Ok(());
        }
        let mut text = "client certificate authentication failed".to_owned();
        if !self.allowed_uris.is_empty() {
            let found = base::go::quoted_list(&subject.uris);
            text +=
                &format!(": expected exactly one URI, from the allowed list, but found {found}");
            if let Some(Err(cause)) = identity {
                text += &format!("; the certificate identifies nobody, because {cause}");
            }
        }
        Err((Reason::NameNotAllowed, refusal(text, Some(subject))))
    }
}

/// The methods of both traits that check that the other end owns its certificate's private key.
/// They give webpki only the public key, because it cannot parse every certificate that Go accepts.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
            let named = self.signatures.mapping.iter().filter(|(it, _)| *it == signed.scheme);
            let algorithms = named.flat_map(|(_, algorithms)| *algorithms);
            match certificate::has_signed(&leaf, algorithms, message, signed.signature()) {
                true => Ok(HandshakeSignatureValid::assertion()),
                false => Err(CertificateError::BadSignature.into()),
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
            let key = leaf.public_key().raw.into();
            verify_tls13_signature_with_raw_key(message, &key, signed, &self.signatures)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.signatures.supported_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust.as_ref().map_or(&[], |trust| &trust.subjects)
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, intermediates, None, now).map(|()| ClientCertVerified::assertion())
    }

    signature_methods!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.trust.is_some() {
            self.verify(leaf, intermediates, Some(&server_name.to_str()), now)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}
