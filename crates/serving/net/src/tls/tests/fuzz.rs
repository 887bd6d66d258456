//! Fuzzes the parsers with almost valid certificates and revocation lists. `fuzz_decoders`
//! explains how to run longer and how to reproduce a failure.

use fuzz_decoders::{Verdict, fuzz, mutate, mutate_text};
use rustls::pki_types::{CertificateDer, UnixTime};

use super::super::certificate::{self, Subject};
use super::super::trust::Trust;
use super::super::{revoked, uri};
use super::fixture::{Pki, authority, key, leaf};

#[test]
fn nothing_but_the_certificate_that_was_signed_is_believed() {
    let root = authority("root");
    let signed = leaf().signed_by(&key(), &root).expect("a certificate").der().to_vec();
    let rules = super::for_clients(UnixTime::now());
    let trust = Trust::new(&[root.der().clone()]);
    fuzz("certificates", |u| {
        let mut der = signed.clone();
        if !u.ratio(1_u8, 8)? {
            mutate(u, &mut der)?;
        }
        if let Some(parsed) = certificate::parse(&der) {
            let subject = Subject::of(&parsed);
            drop(subject.mismatch("127.0.0.1"));
            subject.covers("m.example");
        }
        let leaf = CertificateDer::from(der.as_slice());
        let others = [root.der().clone(), leaf.clone()];
        let verdict = Verdict::of(&trust.verify(&leaf, &others, rules));
        // Only the signed part must be unchanged; the envelope has several valid encodings.
        let is_same = contents(&der) == contents(&signed);
        assert!(verdict == Verdict::Refused || is_same, "{der:02x?}");
        Ok(verdict)
    });
}

/// The part of a certificate that is signed.
fn contents(der: &[u8]) -> Option<&[u8]> {
    Some(certificate::sequence(certificate::sequence(der)?.0)?.0)
}

#[test]
fn an_almost_valid_authority_is_not_trusted() {
    let root = authority("root");
    let signed = leaf().signed_by(&key(), &root).expect("a certificate").der().clone();
    let rules = super::for_clients(UnixTime::now());
    fuzz("authorities", |u| {
        let mut der = authority("other").der().to_vec();
        if u.arbitrary()? {
            der = root.der().to_vec();
            if !u.ratio(1_u8, 4)? {
                mutate(u, &mut der)?;
            }
        }
        let trust = Trust::new(&[der.into()]);
        Ok(Verdict::of(&trust.verify(&signed, &[], rules)))
    });
}

#[test]
fn lists_of_revocations_are_read_or_refused() {
    let list = Pki::new().revoke(7);
    let pem = list.pem().expect("text").into_bytes();
    fuzz("revocations", |u| {
        let mut contents = if u.arbitrary()? { list.der().to_vec() } else { pem.clone() };
        if !u.ratio(1_u8, 8)? {
            mutate(u, &mut contents)?;
        }
        Ok(Verdict::of(&revoked::parse(&contents)))
    });
}

#[test]
fn a_spiffe_id_that_names_a_user_has_only_one_spelling() {
    fuzz("URIs", |u| {
        let valid = u.choose(&["spiffe://a-1.example/ns/Team.2/x_y", "urn:x:ann"])?;
        let text = mutate_text(u, valid)?;
        if !uri::is_user_uri(&text) {
            return Ok(Verdict::Refused);
        }
        if text.to_lowercase().starts_with("spiffe:") {
            let domain = uri::trust_domain(&text).expect("a trust domain");
            let path = text.strip_prefix(&format!("spiffe://{domain}")).expect("lower case");
            assert!(!domain.is_empty() && !domain.contains(['@', ':']), "{text}");
            assert!(text.bytes().all(|it| it.is_ascii_graphic() && !b"%?#\\".contains(&it)));
            let is_plain = |part| !format!("{path}/").contains(part);
            assert!(!path.is_empty() && ["//", "/./", "/../"].into_iter().all(is_plain), "{text}");
        }
        Ok(Verdict::Taken)
    });
}
