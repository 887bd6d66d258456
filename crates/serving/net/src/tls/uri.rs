//! Decides whether the URI in a certificate is an identity.
//!
//! *Invariants.* An identity is the only URI of a certificate that is not a CA, and is absolute.
//! A SPIFFE ID also needs a chain whose CAs may sign for its trust domain.
//!
//! *Contract.* Section 4.2.1.6 of RFC 5280; section 2 of the SPIFFE ID standard; section 5 of
//! X.509-SVID.

use x509_parser::certificate::X509Certificate;

use super::certificate::Subject;

const SPIFFE: &str = "spiffe://";

/// Whether a certificate with this URI can name a user.
pub fn is_user_uri(uri: &str) -> bool {
    check(uri).is_ok()
}

/// The URI that identifies the owner of `leaf` if its chain permits, or why there is none.
pub(super) fn of_leaf(leaf: &X509Certificate<'_>) -> Result<String, &'static str> {
    let [uri] = Subject::of(leaf).uris.try_into().or(Err("it must have exactly one URI"))?;
    check(&uri)?;
    if !leaf.basic_constraints().is_ok_and(|it| it.is_none_or(|it| !it.value.ca)) {
        return Err("it is the certificate of a CA");
    }
    let usage = leaf.key_usage().or(Err("its key usage is malformed"))?;
    let may_sign = usage.is_some_and(|it| it.value.key_cert_sign() || it.value.crl_sign());
    if may_sign && trust_domain(&uri).is_some() {
        return Err("its key may sign certificates or revocation lists");
    }
    Ok(uri)
}

fn check(uri: &str) -> Result<(), &'static str> {
    let is_of = |text: &str, others: &str| {
        !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || others.contains(it))
    };
    let (scheme, rest) = uri.split_once(':').unwrap_or_default();
    let has_scheme =
        scheme.starts_with(|it: char| it.is_ascii_alphabetic()) && is_of(scheme, "+-.");
    if !has_scheme || rest.is_empty() {
        return Err("its URI is not absolute");
    } else if !scheme.eq_ignore_ascii_case("spiffe") {
        return Ok(());
    }
    let parts = uri.strip_prefix(SPIFFE).and_then(|rest| rest.split_once('/'));
    let is_valid = parts.is_some_and(|(domain, path)| {
        is_of(domain, ".-_")
            && !domain.contains(|it: char| it.is_ascii_uppercase())
            && path.split('/').all(|part| is_of(part, ".-_") && !matches!(part, "." | ".."))
    });
    if is_valid { Ok(()) } else { Err("its URI is not the SPIFFE ID of a workload") }
}

/// The trust domain of a SPIFFE ID, in lower case.
pub(super) fn trust_domain(uri: &str) -> Option<String> {
    Some(uri.to_ascii_lowercase().strip_prefix(SPIFFE)?.split('/').next()?.to_owned())
}

/// The trust domains that a CA's certificate names as its own.
pub(super) fn trust_domains(authority: &X509Certificate<'_>) -> Vec<String> {
    Subject::of(authority).uris.iter().filter_map(|uri| trust_domain(uri)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_must_be_absolute_and_a_spiffe_id_must_be_valid() {
        for uri in ["spiffe://a-b.c_9/ns/Team.1/x_y", "urn:x:ann", "https://a/b?c#d", "a+b:c"] {
            assert!(is_user_uri(uri), "{uri}");
        }
        for uri in ["", "root", "/a:b", "//a/b", ":a", "1a:b", "a:", "SPIFFE://a/b", "spiffe:a/b"] {
            assert!(!is_user_uri(uri), "{uri}");
        }
        for rest in
            ["a", "a/", "/b", "A/b", "a:1/b", "u@a/b", "a/b/", "a//b", "a/../b", "a/b?c", "a/%62"]
        {
            assert!(!is_user_uri(&format!("{SPIFFE}{rest}")), "{rest}");
        }
    }
}
