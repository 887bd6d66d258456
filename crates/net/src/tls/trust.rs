//! Verifies that a certificate chain leads to a trusted certificate authority (CA).
//!
//! ```text
//!  leaf ─┬─ is itself in the bundle ───────────┐
//!        ├─ signed by one of the bundle ───────┼─► check validity and purpose
//!        └─ signed by another ─► webpki, with the intermediates that were sent
//! ```
//!
//! The first two paths follow Go's rules, which webpki does not share: `openssl req -x509` creates
//! leaves that are marked as CAs, other tools create X.509 version 1, and etcd accepts both. This
//! module also checks each CA's validity period and purposes, which webpki leaves to its caller.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use x509_parser::certificate::X509Certificate;

use super::certificate::{self, Purpose, sequence};
use super::names::Algorithms;
use super::refused::refusal;

/// webpki's name for a violated name constraint, followed by Go's error text for it.
const NAME_CONSTRAINT: &str = "NameConstraintViolation";
const FOREIGN_NAME: &str = "tls: failed to verify certificate: x509: a root or intermediate \
                            certificate is not authorized to sign for this name";

/// The CAs that are trusted during a period of time.
pub(super) struct Trust {
    bundle: Vec<Root>,
    /// The CAs that are currently valid for the purpose, and may sign intermediate CAs.
    anchors: Anchors,
    /// The valid CAs that may sign only leaves. webpki does not check this limit on its anchors.
    leaf_only: Anchors,
    algorithms: Algorithms,
    purpose: Purpose,
    /// The period, in Unix seconds, in which the set of valid CAs stays the same. It has a start
    /// because the clock may be set back.
    valid_during: std::ops::Range<i64>,
}

/// A certificate of the bundle, with its subject name for matching issuers.
struct Root {
    der: CertificateDer<'static>,
    subject: Vec<u8>,
}

/// A set of CAs as webpki's trust anchors.
struct Anchors {
    store: Arc<RootCertStore>,
    /// The client verifier. `None` when verifying servers, or if there is no CA.
    clients: Option<Arc<dyn ClientCertVerifier>>,
}

impl Anchors {
    fn new(store: RootCertStore, purpose: Purpose, algorithms: &Algorithms) -> Self {
        let store = Arc::new(store);
        let clients = (purpose == Purpose::Client && !store.is_empty()).then(|| {
            let provider = Arc::clone(&algorithms.provider);
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&store), provider).build().ok()
        });
        Self { store, clients: clients.flatten() }
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        (purpose, algorithms): (Purpose, &Algorithms),
        now: UnixTime,
    ) -> Result<(), Error> {
        let unknown = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        if self.store.is_empty() {
            return Err(unknown);
        }
        let result = match purpose {
            Purpose::Client => {
                let Some(clients) = &self.clients else { return Err(unknown) };
                clients.verify_client_cert(leaf, intermediates, now).map(|_| ())
            }
            Purpose::Server => rustls::client::verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(leaf)?,
                &self.store,
                intermediates,
                now,
                algorithms.signatures().all,
            ),
        };
        result.map_err(|error| match error {
            Error::InvalidCertificate(CertificateError::Other(other))
                if other.to_string() == NAME_CONSTRAINT =>
            {
                refusal(FOREIGN_NAME, None)
            }
            // Another CA with the same name signed the leaf, or webpki rejects it as a leaf.
            Error::InvalidCertificate(
                CertificateError::BadSignature | CertificateError::Other(_),
            ) => unknown,
            other => other,
        })
    }
}

impl Trust {
    pub(super) fn new(
        certificates: &[CertificateDer<'static>],
        purpose: Purpose,
        algorithms: Algorithms,
        now: UnixTime,
    ) -> Self {
        let seconds = seconds(now);
        let (mut store, mut leaf_only) = (RootCertStore::empty(), RootCertStore::empty());
        let mut valid_during = i64::MIN..i64::MAX;
        let mut bundle = Vec::with_capacity(certificates.len());
        for der in certificates {
            let Some(root) = certificate::parse(der) else { continue };
            let subject = root.subject().as_raw().to_vec();
            bundle.push(Root { der: der.clone(), subject });
            let validity = root.validity();
            for edge in [validity.not_before.timestamp(), validity.not_after.timestamp() + 1] {
                if edge > seconds {
                    valid_during.end = valid_during.end.min(edge);
                } else {
                    valid_during.start = valid_during.start.max(edge);
                }
            }
            let is_usable = check(&root, purpose, now).is_ok() && certificate::can_issue(&root);
            if is_usable {
                let is_leaf_only = certificate::signs_only_leaves(&root);
                let store = if is_leaf_only { &mut leaf_only } else { &mut store };
                // A CA that webpki cannot parse is trusted only for the leaves that it signed.
                drop(store.add(der.clone()));
            }
        }
        let anchors = Anchors::new(store, purpose, &algorithms);
        let leaf_only = Anchors::new(leaf_only, purpose, &algorithms);
        Self { bundle, anchors, leaf_only, algorithms, purpose, valid_during }
    }

    /// Whether the set of valid CAs may have changed since this store was built.
    pub(super) fn is_stale(&self, now: UnixTime) -> bool {
        !self.valid_during.contains(&seconds(now))
    }

    /// The subject names of all CAs, which help a client to choose among its certificates.
    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        self.bundle.iter().map(|root| root.subject.clone().into()).collect()
    }

    /// Fails unless `leaf` is trusted.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        // Parse the whole leaf here, because webpki reads only the parts that it needs.
        let parsed = certificate::parse(leaf)
            .filter(certificate::is_readable)
            .ok_or(Error::InvalidCertificate(CertificateError::BadEncoding))?;
        let direct = self.verify_direct(leaf, &parsed, now);
        match direct {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) if intermediates.is_empty() => Err(error),
            direct => {
                let chain = self.verify_chain(leaf, intermediates, now);
                chain.map_err(|error| direct.and_then(Result::err).unwrap_or(error))
            }
        }
    }

    /// Verifies a leaf that is in the bundle or was signed directly by a CA in the bundle. Returns
    /// `None` for any other leaf.
    fn verify_direct(
        &self,
        leaf: &CertificateDer<'_>,
        parsed: &X509Certificate<'_>,
        now: UnixTime,
    ) -> Option<Result<(), Error>> {
        if self.bundle.iter().any(|root| root.der == *leaf) {
            return Some(check(parsed, self.purpose, now));
        }
        let mut outcome = None;
        let issuer = parsed.issuer().as_raw();
        let same_name = self.bundle.iter().filter(|root| root.subject == issuer);
        for root in same_name.filter_map(|root| certificate::parse(&root.der)) {
            let is_issuer = certificate::can_issue(&root)
                && !certificate::is_constrained(&root)
                && is_signed(leaf, parsed, &root, self.algorithms.signatures().all);
            if !is_issuer {
                continue;
            }
            let checked =
                check(parsed, self.purpose, now).and_then(|()| check(&root, self.purpose, now));
            if checked.is_ok() {
                return Some(checked);
            }
            outcome = Some(checked);
        }
        outcome
    }

    /// Verifies a leaf with webpki, which handles intermediate CAs and name constraints.
    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let kind = (self.purpose, &self.algorithms);
        let Err(error) = self.anchors.verify(leaf, intermediates, kind, now) else { return Ok(()) };
        self.leaf_only.verify(leaf, &[], kind, now).map_err(|other| match other {
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => error,
            other => other,
        })
    }
}

impl std::fmt::Debug for Trust {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trust").field("bundle", &self.bundle.len()).finish_non_exhaustive()
    }
}

fn seconds(now: UnixTime) -> i64 {
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

/// Checks the certificate's extensions, validity period and purpose.
fn check(certificate: &X509Certificate<'_>, purpose: Purpose, now: UnixTime) -> Result<(), Error> {
    let validity = certificate.validity();
    let (not_before, not_after) = (validity.not_before.timestamp(), validity.not_after.timestamp());
    let moment = |seconds: i64| {
        let seconds = u64::try_from(seconds).unwrap_or_default();
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds))
    };
    let error = if !certificate::is_readable(certificate) {
        CertificateError::BadEncoding
    } else if certificate::has_unknown_critical_extension(certificate) {
        CertificateError::UnhandledCriticalExtension
    } else if seconds(now) < not_before {
        CertificateError::NotValidYetContext { time: now, not_before: moment(not_before) }
    } else if seconds(now) > not_after {
        CertificateError::ExpiredContext { time: now, not_after: moment(not_after) }
    } else if !certificate::is_for(certificate, purpose) {
        CertificateError::InvalidPurpose
    } else {
        return Ok(());
    };
    Err(Error::InvalidCertificate(error))
}

/// Whether `issuer` signed the certificate.
fn is_signed(
    der: &CertificateDer<'_>,
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    if certificate.tbs_certificate.signature != certificate.signature_algorithm
        || certificate.signature_value.unused_bits != 0
    {
        return false;
    }
    // Certificate ::= SEQUENCE { tbsCertificate, signatureAlgorithm, signatureValue }
    let algorithm = sequence(der)
        .and_then(|(contents, _)| sequence(contents))
        .and_then(|(_, after)| sequence(after))
        .map(|(algorithm, _)| algorithm);
    let Some(algorithm) = algorithm else { return false };
    let message = certificate.tbs_certificate.as_ref();
    let signature = &certificate.signature_value.data;
    algorithms
        .iter()
        .filter(|known| known.signature_alg_id().as_ref() == algorithm)
        .any(|known| is_signed_by_key(issuer, *known, message, signature))
}

/// Whether the certificate's key made this signature, by this algorithm.
pub(super) fn is_signed_by_key(
    certificate: &X509Certificate<'_>,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = certificate.public_key();
    // SubjectPublicKeyInfo ::= SEQUENCE { algorithm, subjectPublicKey }
    let kind = sequence(key.raw).and_then(|(contents, _)| sequence(contents)).map(|(kind, _)| kind);
    kind == Some(algorithm.public_key_alg_id().as_ref())
        && key.subject_public_key.unused_bits == 0
        && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
}
