//! Names the features of a CA for which webpki rejects chains that Go accepts.
//!
//! *Invariants.* This module only explains. It never decides whether a chain is accepted.

use rustls::pki_types::CertificateDer;
use webpki::Error;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};

use super::{Settings, certificate, file, pem};

/// Describes each CA in the files of `settings` whose certificates may be rejected although they
/// are valid. Files that cannot be read are skipped.
pub fn unsupported_authorities(settings: &Settings) -> Vec<String> {
    let read = |path: &str| pem::readable_certificates(&file::contents(path).unwrap_or_default());
    let trusted = read(&settings.trusted_ca_file);
    let chains = [&settings.cert_file, &settings.client_cert_file];
    let intermediates = chains.into_iter().flat_map(|path| read(path).into_iter().skip(1));
    let intermediates = Vec::from_iter(intermediates.filter(|der| !trusted.contains(der)));
    let constraints =
        parsed(&trusted).chain(parsed(&intermediates)).filter_map(|ca| name_constraint(&ca));
    constraints.chain(parsed(&intermediates).filter_map(|ca| critical_policy(&ca))).collect()
}

/// Describes the unsupported feature that may have caused the rejection of a chain.
pub(super) fn cause(
    error: &Error,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
) -> Option<String> {
    let chain = Vec::from_iter(parsed(intermediates).chain(certificate::parse(leaf)));
    let is_issuer = |ca: &X509Certificate<'_>| {
        chain.iter().any(|issued| issued.issuer().as_raw() == ca.subject().as_raw())
    };
    match error {
        Error::NameConstraintViolation => {
            let authorities = parsed(intermediates).chain(parsed(trusted));
            authorities.filter(is_issuer).find_map(|ca| name_constraint(&ca))
        }
        // webpki cannot read such an intermediate CA, and so finds no chain.
        Error::UnknownIssuer => {
            parsed(intermediates).filter(is_issuer).find_map(|ca| critical_policy(&ca))
        }
        _ => None,
    }
}

fn parsed<'a>(all: &'a [CertificateDer<'a>]) -> impl Iterator<Item = X509Certificate<'a>> {
    all.iter().filter_map(|der| certificate::parse(der))
}

fn name_constraint(ca: &X509Certificate<'_>) -> Option<String> {
    let constraints = ca.name_constraints().ok()??.value;
    let subtrees = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees);
    let kind = subtrees.flatten().find_map(|subtree| match subtree.base {
        GeneralName::DNSName(_) | GeneralName::IPAddress(_) => None,
        GeneralName::URI(_) => Some("URIs"),
        GeneralName::RFC822Name(_) => Some("email addresses"),
        GeneralName::DirectoryName(_) => Some("directory names"),
        _ => Some("other names"),
    })?;
    Some(format!(
        "the CA {:?} has a name constraint on {kind}, which Quorate cannot check; use a CA that \
         constrains only DNS names and IP addresses",
        ca.subject().to_string()
    ))
}

fn critical_policy(ca: &X509Certificate<'_>) -> Option<String> {
    let mut critical = ca.extensions().iter().filter(|extension| extension.critical);
    let name = critical.find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::CertificatePolicies(_) => Some("certificatePolicies"),
        ParsedExtension::InhibitAnyPolicy(_) => Some("inhibitAnyPolicy"),
        ParsedExtension::PolicyConstraints(_) => Some("policyConstraints"),
        ParsedExtension::PolicyMappings(_) => Some("policyMappings"),
        _ => None,
    })?;
    Some(format!(
        "the intermediate CA {:?} has the critical extension {name}, which Quorate cannot check; \
         if you trust that CA, add it to the CA file",
        ca.subject().to_string()
    ))
}
