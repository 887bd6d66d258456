//! Reads the names, purposes and constraints of an X.509 certificate.

use std::net::IpAddr;

use rustls::pki_types::SignatureVerificationAlgorithm;
use webpki::{
    Error, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage, RequiredEkuNotFoundContext,
};
use x509_parser::asn1_rs::Any;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_ALT_NAME, Oid,
};
use x509_parser::prelude::FromDer as _;

/// The extensions that restrict how a certificate may be used.
const RESTRICTING_EXTENSIONS: [Oid<'static>; 5] = [
    OID_X509_EXT_BASIC_CONSTRAINTS,
    OID_X509_EXT_EXTENDED_KEY_USAGE,
    OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_NAME_CONSTRAINTS,
    OID_X509_EXT_SUBJECT_ALT_NAME,
];

/// Whether a certificate authenticates a client or a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Client,
    Server,
}

impl Purpose {
    /// Fails unless the certificate lists this purpose, the purpose `any`, or no purposes.
    pub(super) fn check(self, certificate: &X509Certificate<'_>) -> Result<(), Error> {
        let listed = certificate.extended_key_usage().or(Err(Error::BadDer))?.map(|it| it.value);
        let context = RequiredEkuNotFoundContext { required: self.usage(), present: vec![] };
        match (self, listed) {
            (_, None) => Ok(()),
            (Self::Client, Some(listed)) if listed.any || listed.client_auth => Ok(()),
            (Self::Server, Some(listed)) if listed.any || listed.server_auth => Ok(()),
            _ => Err(Error::RequiredEkuNotFoundContext(context)),
        }
    }

    fn usage(self) -> KeyUsage {
        if self == Self::Client { KeyUsage::client_auth() } else { KeyUsage::server_auth() }
    }
}

/// The rule of [`Purpose::check`] for webpki, whose own rule does not know `any`.
impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, listed: KeyPurposeIdIter<'_, '_>) -> Result<(), Error> {
        const ANY: [usize; 5] = [2, 5, 29, 37, 0];
        match self.usage().validate(listed) {
            Err(Error::RequiredEkuNotFoundContext(it)) if it.present.contains(&ANY.into()) => {
                Ok(())
            }
            verdict => verdict,
        }
    }
}

/// Parses a certificate, and rejects trailing bytes.
pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(der).ok()?;
    rest.is_empty().then_some(certificate)
}

/// Whether the certificate's key made this signature, by one of these algorithms.
pub(super) fn has_signed(
    certificate: &X509Certificate<'_>,
    mut algorithms: impl Iterator<Item = &'static &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    webpki::RawPublicKeyEntity::try_from(&certificate.public_key().raw.into())
        .is_ok_and(|key| algorithms.any(|it| key.verify_signature(*it, message, signature).is_ok()))
}

/// Whether all restricting extensions can be parsed. An unparsable extension would be treated as
/// missing, which would give the certificate more rights.
pub(super) fn is_readable(certificate: &X509Certificate<'_>) -> bool {
    // If an extension occurs twice, the parser returns neither copy.
    certificate.tbs_certificate.extensions_map().is_ok()
        && certificate.extensions().iter().all(|extension| match extension.parsed_extension() {
            ParsedExtension::ParseError { .. } => !RESTRICTING_EXTENSIONS.contains(&extension.oid),
            ParsedExtension::SubjectAlternativeName(names) => {
                names.general_names.iter().all(|name| match name {
                    GeneralName::IPAddress(bytes) => address(bytes).is_some(),
                    GeneralName::Invalid(..) => false,
                    _ => true,
                })
            }
            _ => true,
        })
}

/// Whether the certificate has a critical extension that this module does not handle. Unless
/// `is_leaf` is set, the certificate must be in the CA file.
pub(super) fn has_unknown_critical_extension(
    certificate: &X509Certificate<'_>,
    is_leaf: bool,
) -> bool {
    let critical = certificate.extensions().iter().filter(|it| it.critical);
    let mut others = critical.filter(|it| !RESTRICTING_EXTENSIONS.contains(&it.oid));
    // Policies restrict nothing in a trusted CA, and in a leaf only if the leaf requires one.
    others.any(|it| match it.parsed_extension() {
        ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::InhibitAnyPolicy(_)
        | ParsedExtension::PolicyMappings(_) => false,
        ParsedExtension::PolicyConstraints(it) => is_leaf && it.require_explicit_policy == Some(0),
        _ => true,
    })
}

/// Splits off the leading DER sequence. Returns its contents and the remaining bytes.
pub(super) fn sequence(der: &[u8]) -> Option<(&[u8], &[u8])> {
    const SEQUENCE: u8 = 0x30;
    let (rest, any) = Any::from_der(der).ok()?;
    (der.first() == Some(&SEQUENCE)).then_some((any.data, rest))
}

/// The names and addresses that a certificate was issued for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Subject {
    pub(super) common_name: String,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) dns_names: Vec<String>,
    pub(super) uris: Vec<String>,
}

impl Subject {
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Self {
        let common_name = certificate.subject().iter_common_name().last();
        let common_name = common_name.and_then(|name| name.as_str().ok()).unwrap_or_default();
        let mut subject = Self { common_name: common_name.to_owned(), ..Self::default() };
        let names = certificate.subject_alternative_name();
        for name in names.ok().flatten().map_or(&[][..], |names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => subject.dns_names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => subject.addresses.extend(address(bytes)),
                GeneralName::URI(uri) => subject.uris.push((*uri).to_owned()),
                _ => {}
            }
        }
        subject
    }

    /// Whether the certificate is valid for this host name or IP address. The check of rustls
    /// cannot be used, because it fails for critical extensions that etcd accepts.
    pub(super) fn covers(&self, host: &str) -> bool {
        match host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
            Ok(wanted) => {
                self.addresses.iter().any(|it| it.to_canonical() == wanted.to_canonical())
            }
            Err(_) => self.dns_names.iter().any(|pattern| is_name_of(pattern, host)),
        }
    }

    /// Returns Go's error text for a certificate that is not valid for `host`.
    pub(super) fn mismatch(&self, host: &str) -> String {
        let is_address = host.parse::<IpAddr>().is_ok();
        let names: Vec<_> = match is_address {
            true => self.addresses.iter().map(ToString::to_string).collect(),
            false => self.dns_names.clone(),
        };
        if !names.is_empty() {
            return format!("x509: certificate is valid for {}, not {host}", names.join(", "));
        }
        if is_address {
            return format!(
                "x509: cannot validate certificate for {host} because it doesn't contain any IP \
                 SANs"
            );
        }
        if self.addresses.is_empty() && !self.common_name.is_empty() {
            return "x509: certificate relies on legacy Common Name field, use SANs instead"
                .to_owned();
        }
        format!("x509: certificate is not valid for any names, but wanted to match {host}")
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let four = |bytes: [u8; 4]| IpAddr::from(bytes);
    let sixteen = |bytes: [u8; 16]| IpAddr::from(bytes);
    bytes.try_into().map(four).or_else(|_| bytes.try_into().map(sixteen)).ok()
}

/// Whether `pattern` is `host`, or a wildcard for the first label of `host`. A trailing dot on
/// either is ignored.
fn is_name_of(pattern: &str, host: &str) -> bool {
    let [pattern, host] = [pattern, host].map(|name| name.strip_suffix('.').unwrap_or(name));
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((first, rest))) => {
            !first.is_empty() && !domain.is_empty() && domain.eq_ignore_ascii_case(rest)
        }
        _ => !host.is_empty() && pattern.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_covered_only_by_an_alternative_name_of_its_kind() {
        let subject = Subject {
            common_name: "common".to_owned(),
            addresses: vec![[10, 0, 0, 1].into()],
            dns_names: [
                "M.example",
                "dot.",
                "*.a.example",
                "b*.example",
                "*",
                "*.",
                "",
                "10.0.0.2",
            ]
            .map(str::to_owned)
            .into(),
            uris: Vec::new(),
        };
        for host in [
            "dot.",
            "[10.0.0.1]",
            "10.0.0.1",
            "::ffff:10.0.0.1",
            "m.EXAMPLE",
            "m.example.",
            "x.a.example",
        ] {
            assert!(subject.covers(host), "{host}");
        }
        for host in [
            "10.0.0.2",
            "common",
            "a.example",
            ".a.example",
            "x.y.a.example",
            "bb.example",
            "x..",
            "",
        ] {
            assert!(!subject.covers(host), "{host}");
        }
    }
}
