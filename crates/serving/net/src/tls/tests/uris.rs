//! Tests of certificates that are identified by a URI.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, IsCa, KeyUsagePurpose,
    SanType,
};

use super::super::Settings;
use super::fixture::{Issuer, Pki, authority, authority_params, handshake, key, leaf};

const ANN: &str = "spiffe://example.org/ann";
const BOB: &str = "spiffe://example.org/bob";

/// A certificate with the common name "etcd", and with these URIs.
fn with_uris(uris: &[&str]) -> CertificateParams {
    let mut params = leaf();
    let names = uris.iter().map(|uri| SanType::URI((*uri).try_into().expect("a URI")));
    params.subject_alt_names.extend(names);
    params
}

#[tokio::test]
async fn a_client_is_named_only_by_the_selected_field() {
    let pki = Pki::new();
    for (names_by_uri, uris, name) in
        [(true, &[ANN][..], ANN), (true, &[], ""), (true, &[ANN, BOB], ""), (false, &[ANN], "etcd")]
    {
        pki.issue("client", with_uris(uris));
        let server = pki.server(&Settings { names_by_uri, ..pki.settings("good") }).unwrap();
        let outcome = handshake(&server, &pki.client(&pki.settings("client")), "127.0.0.1").await;
        assert_eq!(outcome.server.unwrap().name.as_deref(), Some(name), "{uris:?}");
    }
}

#[tokio::test]
async fn a_list_admits_only_certificates_with_exactly_one_of_its_uris() {
    let pki = Pki::new();
    for (uris, common_names, is_served) in [
        (&[ANN][..], &[][..], true),
        (&[BOB], &[], false),
        (&[], &[], false),
        (&[ANN, BOB], &[], false),
        (&["spiffe://example.org/ann/child"], &[], false),
        (&["spiffe://example.org/Ann"], &[], false),
        (&[ANN], &["other".to_owned()], true),
        (&[], &["etcd".to_owned()], true),
        (&[BOB], &["other".to_owned()], false),
    ] {
        pki.issue("other", with_uris(uris));
        let (allowed_uris, allowed_cns) = (vec![ANN.to_owned()], common_names.to_vec());
        let listing = Settings { allowed_uris, allowed_cns, ..pki.settings("good") };
        let (server, client) = (pki.server(&listing).unwrap(), pki.client(&pki.settings("other")));
        let outcome = handshake(&server, &client, "127.0.0.1").await;
        assert_eq!(outcome.is_served(), is_served, "{uris:?}");
        assert!(is_served || uris.iter().all(|uri| outcome.refusal().contains(uri)));
        let server = pki.server(&pki.settings("other")).unwrap();
        let dialled = handshake(&server, &pki.client(&listing), "127.0.0.1").await;
        assert_eq!(dialled.client.is_ok(), is_served, "{uris:?}");
    }
}

#[tokio::test]
async fn a_ca_for_another_trust_domain_cannot_name_a_user() {
    const NAME_CONSTRAINTS: [u64; 4] = [2, 5, 29, 30];
    let pki = Pki::new();
    let mut params = authority_params("constrained");
    let permitted = [&[0x30, 13, 0xa0, 11, 0x30, 9, 0x86, 7][..], b"else.io"].concat();
    params.custom_extensions.push(CustomExtension::from_oid_content(&NAME_CONSTRAINTS, permitted));
    let issuer = CertifiedIssuer::self_signed(params, key()).unwrap();
    pki.write("ca.pem", pki.root.pem() + &issuer.pem());
    for (uris, is_served) in [(&[][..], true), (&[ANN], false)] {
        pki.issue_by("client", with_uris(uris), &issuer);
        assert_eq!(pki.connect("client").await.is_served(), is_served, "{uris:?}");
    }
}

/// The parameters of a CA that names a trust domain as its own.
fn of_domain(name: &str, domain: &str) -> CertificateParams {
    let mut params = authority_params(name);
    let uri = format!("spiffe://{domain}").try_into().expect("a URI");
    params.subject_alt_names.push(SanType::URI(uri));
    params
}

/// Whether the certificate "client" is identified by `uri`. Its user name, the list of a server and
/// the list of a client must agree.
async fn is_identified(pki: &Pki, uri: &str) -> bool {
    let client = pki.client(&pki.settings("client"));
    let naming = pki.server(&Settings { names_by_uri: true, ..pki.settings("good") }).unwrap();
    let name = handshake(&naming, &client, "127.0.0.1").await.server.unwrap().name.unwrap();
    assert!(name.is_empty() || *name == *uri, "{name}");
    let listing = Settings { allowed_uris: vec![uri.to_owned()], ..pki.settings("good") };
    let outcome = handshake(&pki.server(&listing).unwrap(), &client, "127.0.0.1").await;
    assert_eq!(outcome.is_served(), !name.is_empty(), "{uri}");
    assert!(outcome.is_served() || outcome.refusal().contains("identifies nobody, because"));
    let server = pki.server(&pki.settings("client")).unwrap();
    let dialled = handshake(&server, &pki.client(&listing), "127.0.0.1").await;
    assert_eq!(dialled.client.is_ok(), !name.is_empty(), "{uri}");
    !name.is_empty()
}

#[tokio::test]
async fn only_a_leaf_with_an_absolute_uri_is_identified() {
    use KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign};
    let pki = Pki::new();
    for (uri, is_ca, usage, expected) in [
        (ANN, false, DigitalSignature, true),
        (ANN, true, DigitalSignature, false),
        (ANN, false, KeyCertSign, false),
        (ANN, false, CrlSign, false),
        ("spiffe://example.org", false, DigitalSignature, false),
        ("urn:example:ann", false, DigitalSignature, true),
        ("urn:example:ann", true, DigitalSignature, false),
        ("root", false, DigitalSignature, false),
    ] {
        let mut params = with_uris(&[uri]);
        params.is_ca =
            if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::ExplicitNoCa };
        params.key_usages = vec![usage];
        pki.issue("client", params);
        assert_eq!(is_identified(&pki, uri).await, expected, "{uri} {is_ca} {usage:?}");
    }
}

#[tokio::test]
async fn a_ca_signs_only_for_its_trust_domain() {
    const PARTNER: &str = "spiffe://partner.test/ann";
    let pki = Pki::new();
    let root = |domain| CertifiedIssuer::self_signed(of_domain(domain, domain), key()).unwrap();
    let (ours, partner, plain) = (root("example.org"), root("partner.test"), authority("plain"));
    pki.write("ca.pem", pki.root.pem() + &ours.pem() + &partner.pem() + &plain.pem());
    let below = |issuer: &Issuer, domain| {
        CertifiedIssuer::signed_by(of_domain("below", domain), key(), issuer).unwrap()
    };
    for (case, (issuer, uri, expected)) in [
        (&ours, ANN, true),
        (&ours, "urn:example:ann", true),
        (&partner, PARTNER, true),
        (&partner, ANN, false),
        (&plain, ANN, false),
        (&plain, "spiffe://third.test/ann", true),
        (&below(&ours, "example.org"), ANN, true),
        (&below(&ours, "partner.test"), ANN, false),
        (&below(&partner, "example.org"), ANN, false),
        (&below(&plain, "example.org"), ANN, false),
    ]
    .into_iter()
    .enumerate()
    {
        pki.issue_by("client", with_uris(&[uri]), issuer);
        let leaf = std::fs::read_to_string(pki.path("client.pem")).unwrap();
        pki.write("client.pem", leaf + &issuer.pem());
        assert_eq!(is_identified(&pki, uri).await, expected, "case {case}");
    }
}
