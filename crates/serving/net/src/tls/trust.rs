//! Verifies that a certificate chain leads to a trusted certificate authority (CA).
//!
//! ```text
//!  leaf ─┬─ is itself in the bundle: no chain is needed
//!        └─ webpki ─┬─ finds a chain ──────────────► Go's further rules for its CAs
//!                   ├─ rejects the chain: final
//!                   └─ cannot handle this leaf ────► must be signed directly by a CA of the bundle
//! ```
//!
//! *Contract.* `Certificate.Verify` of Go's `crypto/x509`, with which `compat/chains` compares.

use std::time::Duration;

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, Error, VerifiedPath};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;

use super::certificate::{self, Purpose, sequence};
use super::uri;

type Signatures = &'static [&'static dyn SignatureVerificationAlgorithm];

/// The trusted certificates. The lists have the same order.
#[derive(Debug, Default)]
pub(super) struct Trust {
    pub(super) bundle: Vec<CertificateDer<'static>>,
    anchors: Vec<TrustAnchor<'static>>,
    /// These names help a client to choose among its certificates.
    pub(super) subjects: Vec<DistinguishedName>,
    /// The SPIFFE trust domains that each CA names as its own.
    domains: Vec<Vec<String>>,
}

impl Trust {
    pub(super) fn new(certificates: &[CertificateDer<'static>]) -> Self {
        let mut trust = Self::default();
        for (der, anchor) in certificates.iter().filter_map(|der| Some((der, anchor(der)?))) {
            trust.subjects.push(DistinguishedName::in_sequence(&anchor.subject));
            trust.anchors.push(anchor);
            trust.bundle.push(der.clone());
            // A leaf that is trusted by itself does not claim its trust domain.
            let authority = certificate::parse(der).filter(|it| check_issuer(it, 0).is_ok());
            trust.domains.push(authority.as_ref().map(uri::trust_domains).unwrap_or_default());
        }
        trust
    }

    /// Fails unless the leaf `der` is trusted.
    pub(super) fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        rules: Rules,
    ) -> Result<(), Error> {
        self.verify_in(None, der, intermediates, rules)
    }

    /// Like [`Self::verify`], but with a SPIFFE trust `domain`, all CAs of the chain must be
    /// allowed to sign for that domain.
    pub(super) fn verify_in(
        &self,
        domain: Option<&String>,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        rules: Rules,
    ) -> Result<(), Error> {
        // webpki reads only the parts that it needs, but the caller relies on the names too.
        let leaf = readable(der)?;
        if self.bundle.contains(der) {
            return rules.check(&leaf);
        }
        let Rules { purpose, signatures, now } = rules;
        let check_path = |path: &VerifiedPath<'_>| self.check_path(path, domain, rules);
        let verdict = EndEntityCert::try_from(der).and_then(|end| {
            let (anchors, check) = (&self.anchors, Some(&check_path as _));
            end.verify_for_usage(signatures, anchors, intermediates, now, purpose, None, check)?;
            Ok(())
        });
        match verdict {
            Err(error) if is_unsupported_leaf(&error, &leaf) => {
                self.verify_direct(der, &leaf, domain, rules)
            }
            verdict => verdict,
        }
    }

    /// Checks what webpki leaves to its caller: the root, and the key usage of intermediate CAs.
    fn check_path(
        &self,
        path: &VerifiedPath<'_>,
        domain: Option<&String>,
        rules: Rules,
    ) -> Result<(), Error> {
        for (below, intermediate) in path.intermediate_certificates().enumerate() {
            let der = intermediate.der();
            let issuer = readable(&der)?;
            check_issuer(&issuer, below)?;
            let own = uri::trust_domains(&issuer);
            if domain.is_some_and(|domain| !own.is_empty() && !own.contains(domain)) {
                return Err(Error::UnknownIssuer);
            }
        }
        // A CA and its renewal give equal anchors, so the anchor is found by its address.
        let at = self.anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
        let at = at.filter(|at| self.signs_for(*at, domain)).ok_or(Error::UnknownIssuer)?;
        let root = readable(&self.bundle[at])?;
        check_issuer(&root, path.intermediate_certificates().count()).and(rules.check(&root))
    }

    /// Whether the CA at this position may sign for a trust domain. A CA that names no domain signs
    /// for those that no other CA of the bundle names.
    fn signs_for(&self, at: usize, domain: Option<&String>) -> bool {
        domain.is_none_or(|domain| match &self.domains[at][..] {
            [] => !self.domains.iter().any(|named| named.contains(domain)),
            own => own.contains(domain),
        })
    }

    /// Verifies a leaf without webpki's chain building, and therefore only against CAs of the
    /// bundle that have no name constraints.
    fn verify_direct(
        &self,
        der: &[u8],
        leaf: &X509Certificate<'_>,
        domain: Option<&String>,
        rules: Rules,
    ) -> Result<(), Error> {
        if certificate::has_unknown_critical_extension(leaf, true) {
            return Err(Error::UnsupportedCriticalExtension);
        }
        rules.check(leaf)?;
        let named = |at: &usize| self.subjects[*at].as_ref() == leaf.issuer().as_raw();
        (0..self.bundle.len())
            .filter(|at| named(at) && self.anchors[*at].name_constraints.is_none())
            .filter(|at| self.signs_for(*at, domain))
            .filter_map(|at| readable(&self.bundle[at]).ok())
            .filter(|root| is_signed(der, leaf, root, rules.signatures))
            .map(|root| check_issuer(&root, 0).and(rules.check(&root)))
            .fold(Err(Error::UnknownIssuer), Result::or)
    }
}

/// Whether webpki has stopped at a form of leaf that Go accepts, before it looked for a chain.
fn is_unsupported_leaf(error: &Error, leaf: &X509Certificate<'_>) -> bool {
    match error {
        // `openssl req -x509` marks its leaves as CAs.
        Error::CaUsedAsEndEntity => true,
        // webpki reads a path length as one byte.
        Error::BadDer => leaf.basic_constraints().is_ok_and(|it| {
            it.is_some_and(|it| it.value.path_len_constraint > Some(u8::MAX.into()))
        }),
        Error::UnsupportedCertVersion => leaf.version().0 < 2 && leaf.extensions().is_empty(),
        Error::UnsupportedCriticalExtension => {
            !certificate::has_unknown_critical_extension(leaf, true)
        }
        // Go programs that set no start of validity get the year 1.
        Error::BadDerTime => leaf.validity().not_before.timestamp() < 0,
        Error::TrailingData(_) => leaf.issuer_uid.is_some() || leaf.subject_uid.is_some(),
        _ => false,
    }
}

/// What a chain is verified for.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub(super) purpose: Purpose,
    pub(super) signatures: Signatures,
    pub(super) now: UnixTime,
}

impl Rules {
    /// Checks the extensions, the validity and the purpose of a certificate that webpki has not.
    fn check(self, certificate: &X509Certificate<'_>) -> Result<(), Error> {
        let (validity, time) = (certificate.validity(), self.now);
        let [not_before, not_after] = [validity.not_before, validity.not_after]
            .map(|edge| Duration::from_secs(edge.timestamp().try_into().unwrap_or_default()))
            .map(UnixTime::since_unix_epoch);
        if certificate::has_unknown_critical_extension(certificate, false) {
            Err(Error::UnsupportedCriticalExtension)
        } else if time < not_before {
            Err(Error::CertNotValidYet { time, not_before })
        } else if time > not_after {
            Err(Error::CertExpired { time, not_after })
        } else {
            self.purpose.check(certificate)
        }
    }
}

fn readable(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    certificate::parse(der).filter(certificate::is_readable).ok_or(Error::BadDer)
}

/// Extracts the fields that webpki needs of a CA. Its own function rejects some that Go accepts.
fn anchor(der: &[u8]) -> Option<TrustAnchor<'static>> {
    let root = certificate::parse(der)?;
    let contents = |der| Some(sequence(der)?.0.to_vec().into());
    let name_constraints = match root.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS).ok()? {
        Some(extension) => Some(contents(extension.value)?),
        None => None,
    };
    let (subject, key) = (contents(root.subject().as_raw())?, contents(root.public_key().raw)?);
    Some(TrustAnchor { subject, subject_public_key_info: key, name_constraints })
}

/// Checks that a certificate may sign a chain with `below` intermediate CAs.
fn check_issuer(issuer: &X509Certificate<'_>, below: usize) -> Result<(), Error> {
    let is_authority = match issuer.basic_constraints().or(Err(Error::BadDer))?.map(|it| it.value) {
        Some(it) => it.ca && it.path_len_constraint.is_none_or(|max| below <= max as usize),
        // Only X.509 version 3, which is encoded as 2, can have the extension.
        None => issuer.version().0 < 2,
    };
    let may_sign = issuer.key_usage().is_ok_and(|it| it.is_none_or(|it| it.value.key_cert_sign()));
    if is_authority && may_sign { Ok(()) } else { Err(Error::UnknownIssuer) }
}

/// Whether `issuer` signed the leaf.
fn is_signed(
    der: &[u8],
    leaf: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    signatures: Signatures,
) -> bool {
    // Certificate ::= SEQUENCE { tbsCertificate, signatureAlgorithm, signatureValue }
    let algorithm = sequence(der).and_then(|(fields, _)| Some(sequence(sequence(fields)?.1)?.0));
    let named = signatures.iter().filter(|it| Some(it.signature_alg_id().as_ref()) == algorithm);
    let (message, signature) = (&leaf.tbs_certificate, &leaf.signature_value);
    message.signature == leaf.signature_algorithm
        && signature.unused_bits == 0
        && certificate::has_signed(issuer, named, message.as_ref(), &signature.data)
}
