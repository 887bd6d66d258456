//! Reads the names, purposes and constraints of an X.509 certificate.

use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_ALT_NAME, Oid,
};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Version;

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

/// Parses a certificate, and rejects trailing bytes.
pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(der).ok()?;
    rest.is_empty().then_some(certificate)
}

/// Whether the certificate allows `purpose`. A certificate that lists no purposes allows all.
pub(super) fn is_for(certificate: &X509Certificate<'_>, purpose: Purpose) -> bool {
    match certificate.extended_key_usage() {
        Ok(None) => true,
        Ok(Some(usage)) => {
            let usage = usage.value;
            usage.any
                || match purpose {
                    Purpose::Client => usage.client_auth,
                    Purpose::Server => usage.server_auth,
                }
        }
        Err(_) => false,
    }
}

/// Whether the certificate may sign other certificates. X.509 version 1 cannot forbid that.
pub(super) fn can_issue(certificate: &X509Certificate<'_>) -> bool {
    let is_authority = match certificate.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        Ok(None) => certificate.version() != X509Version::V3,
        Err(_) => false,
    };
    let may_sign = match certificate.key_usage() {
        Ok(Some(usage)) => usage.value.key_cert_sign(),
        Ok(None) => true,
        Err(_) => false,
    };
    is_authority && may_sign
}

/// Whether the certificate may sign only leaf certificates, not intermediate CAs.
pub(super) fn signs_only_leaves(certificate: &X509Certificate<'_>) -> bool {
    let constraints = certificate.basic_constraints().ok().flatten();
    constraints.is_some_and(|constraints| constraints.value.path_len_constraint == Some(0))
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

/// Whether the certificate restricts the names in the certificates that it signs.
pub(super) fn is_constrained(certificate: &X509Certificate<'_>) -> bool {
    !matches!(certificate.name_constraints(), Ok(None))
}

/// Whether the certificate has a critical extension that this module does not handle.
pub(super) fn has_unknown_critical_extension(certificate: &X509Certificate<'_>) -> bool {
    let is_known = |parsed: &ParsedExtension<'_>| {
        matches!(
            parsed,
            ParsedExtension::KeyUsage(_)
                | ParsedExtension::BasicConstraints(_)
                | ParsedExtension::SubjectAlternativeName(_)
                | ParsedExtension::ExtendedKeyUsage(_)
                | ParsedExtension::NameConstraints(_)
                | ParsedExtension::CertificatePolicies(_)
        )
    };
    certificate
        .extensions()
        .iter()
        .any(|extension| extension.critical && !is_known(extension.parsed_extension()))
}

/// Splits off the leading DER sequence. Returns its contents and the remaining bytes.
pub(super) fn sequence(der: &[u8]) -> Option<(&[u8], &[u8])> {
    const SEQUENCE: u8 = 0x30;
    let (&[tag, first], rest) = der.split_first_chunk::<2>()?;
    if tag != SEQUENCE {
        return None;
    }
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
        if digits.is_empty() || digits.len() > 4 {
            return None;
        }
        (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
    };
    rest.split_at_checked(length)
}

/// The names and addresses that a certificate was issued for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Subject {
    pub(super) common_name: String,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) dns_names: Vec<String>,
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
