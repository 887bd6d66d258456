//! Fuzzes the parsers with almost valid certificates and revocation lists. `fuzz_decoders`
//! explains how to run longer and how to reproduce a failure.

use fuzz_decoders::{Verdict, fuzz, mutate, mutate_text};
use rustls::pki_types::{CertificateDer, UnixTime};

use super::super::certificate::{self, Subject};
use super::super::trust::Trust;
use super::super::{revoked, uri};
use super::fixture::{FORMS, Pki, authority, key, leaf, saved};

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
fn joined_lists_of_revocations_all_count_or_are_refused() {
    let pki = Pki::new();
    let lists = [1, 2, 3].map(|serial| pki.revoke(serial));
    fuzz("joined revocations", |u| {
        let (count, mut file, mut is_ordinary) = (u.int_in_range(1..=3)?, Vec::new(), true);
        for list in &lists[..count] {
            let mut text = list.pem().expect("text");
            let flaw = u.int_in_range(0..=24)?;
            is_ordinary &= flaw < 20;
            match flaw {
                17 => text.insert_str(0, "\nListe für Zürich\n\n"),
                18 => text.insert_str(0, &pki.root.pem()),
                19 => text = text.replace('\n', " \n\n").trim_end().to_owned() + "\n",
                20 => {
                    let start = u.choose(&[" ", "\t", "# ", "> ", "\u{a0}"])?;
                    text = text.lines().map(|line| format!("{start}{line}\n")).collect();
                }
                21 => text = text.replace('\n', u.choose(&[" ", "\\n", ""])?),
                22 => text.truncate(u.int_in_range("-----BEGIN".len()..=text.len())?),
                // The start of the file is lost.
                23 if file.is_empty() => {
                    text.drain(..u.choose_index(text.find("-----END").expect("an end"))?);
                }
                24 => {
                    file.extend_from_slice(list.der());
                    file.extend(u.choose(&["", "\n"])?.bytes());
                    continue;
                }
                _ => {}
            }
            let text = if u.arbitrary()? { text.trim_end() } else { &text };
            file.extend(saved(text, u.choose_index(FORMS)?));
        }
        let all = (1..=count).map(|serial| vec![serial as u8]).collect();
        let read = revoked::parse(&file);
        let is_right = read.as_ref().map_or(!is_ordinary, |read| *read == all);
        assert!(is_right, "{read:?} from {}", file.escape_ascii());
        Ok(Verdict::of(&read))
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
