//! Tests the explanations for CAs that webpki does not support.

use rcgen::{
    CertificateParams, CertifiedIssuer, CustomExtension, GeneralSubtree, NameConstraints, SanType,
};

use super::super::unsupported_authorities;
use super::fixture::{Issuer, Pki, authority_params, key, leaf};

/// Makes the chain `chained`, whose intermediate CA has `params`.
fn issue_chain(pki: &Pki, params: CertificateParams) -> Issuer {
    let issuer = CertifiedIssuer::signed_by(params, key(), &pki.root).expect("an authority");
    let mut params = leaf();
    params.subject_alt_names.push(SanType::Rfc822Name("a@example".try_into().expect("a name")));
    pki.issue_by("chained", params, &issuer);
    let first = std::fs::read_to_string(pki.path("chained.pem")).expect("a certificate");
    pki.write("chained.pem", first + &issuer.pem());
    issuer
}

async fn assert_explained(pki: &Pki, feature: &str) {
    let (outcome, found) =
        (pki.connect("chained").await, unsupported_authorities(&pki.settings("chained")));
    assert!(matches!(&found[..], [cause] if cause.contains(feature)), "{found:?}");
    assert!(outcome.refusal().ends_with(&found[0]), "{outcome:?}");
}

fn critical(number: u64, content: &[u8]) -> CustomExtension {
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, number], content.to_vec());
    extension.set_criticality(true);
    extension
}

fn require_explicit_policy() -> CustomExtension {
    critical(36, &[0x30, 3, 0x80, 1, 0])
}

#[tokio::test]
async fn an_unsupported_name_constraint_is_named() {
    let (pki, mut params) = (Pki::new(), authority_params("sub"));
    let permitted_subtrees = vec![GeneralSubtree::Rfc822Name("example".to_owned())];
    params.name_constraints =
        Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    let issuer = issue_chain(&pki, params);
    assert_explained(&pki, "email addresses").await;
    pki.write("ca.pem", pki.root.pem() + &issuer.pem());
    assert_explained(&pki, "email addresses").await;
}

#[tokio::test]
async fn a_critical_policy_is_named_and_the_remedy_works() {
    for (name, extension) in [
        ("inhibitAnyPolicy", critical(54, &[2, 1, 0])),
        ("policyConstraints", require_explicit_policy()),
    ] {
        let (pki, mut params) = (Pki::new(), authority_params("sub"));
        params.custom_extensions.push(extension);
        let issuer = issue_chain(&pki, params);
        assert_explained(&pki, name).await;
        pki.write("ca.pem", pki.root.pem() + &issuer.pem());
        assert!(pki.connect("chained").await.is_served(), "{name}");
        assert!(unsupported_authorities(&pki.settings("chained")).is_empty(), "{name}");
    }
}

#[tokio::test]
async fn a_leaf_that_requires_a_policy_is_refused() {
    let (pki, mut params) = (Pki::new(), leaf());
    params.custom_extensions.push(require_explicit_policy());
    pki.issue("strict", params);
    assert!(pki.connect("strict").await.refusal().ends_with("unhandled critical extension"));
}
