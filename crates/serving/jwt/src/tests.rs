//! Tests every algorithm with keys in every common form, and invalid tokens.

use std::sync::LazyLock;

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{KeyPair as _, RsaKeyPair};
use base64::prelude::BASE64_STANDARD;

use super::*;
use crate::method::{ALL, Family};

fn pem(label: &str, der: &[u8]) -> Vec<u8> {
    let body = BASE64_STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n").into_bytes()
}

/// Generates a key pair for a method, as the contents of the public and the private key file.
fn pair(method: Method) -> (Vec<u8>, Vec<u8>) {
    let (public, private) = match method.family() {
        Family::Secret(_) => return (Vec::new(), b"a shared secret\n".to_vec()),
        Family::Rsa(..) => {
            let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
            let private = pair.as_der().unwrap().as_ref().to_vec();
            (pair.public_key().as_der().unwrap().as_ref().to_vec(), private)
        }
        Family::Curve(signing, _) => {
            let pair = aws_lc_rs::signature::EcdsaKeyPair::generate(signing).unwrap();
            let private = pair.to_pkcs8v1().unwrap().as_ref().to_vec();
            (pair.public_key().as_der().unwrap().as_ref().to_vec(), private)
        }
        Family::Edwards => {
            let pair = aws_lc_rs::signature::Ed25519KeyPair::generate().unwrap();
            let private = pair.to_pkcs8().unwrap().as_ref().to_vec();
            (pair.public_key().as_der().unwrap().as_ref().to_vec(), private)
        }
    };
    (pem("PUBLIC KEY", &public), pem("PRIVATE KEY", &private))
}

/// Two key pairs for a method. RSA keys are slow to generate, so all RSA methods share them.
fn two_pairs(method: Method) -> [(Vec<u8>, Vec<u8>); 2] {
    static RSA: LazyLock<[(Vec<u8>, Vec<u8>); 2]> =
        LazyLock::new(|| [Method::Rs256, Method::Rs256].map(pair));
    match method.family() {
        Family::Rsa(..) => RSA.clone(),
        _ => [method, method].map(pair),
    }
}

fn claims() -> Claims {
    Claims { user: "\u{e4}nn \"x\"".to_owned(), revision: 12, expires: Some(1_000) }
}

#[test]
fn every_method_signs_and_checks() {
    for (_, method) in ALL {
        let [(public, private), (stranger, other)] = two_pairs(method);
        let keys = Keys::read(method, &public, &private).unwrap();
        let token = keys.sign(&claims()).unwrap();
        assert_eq!(keys.check(&token, 999), Ok(claims()), "{method:?}");
        assert_eq!(keys.check(&token, 1_000), Err(Error::Expired));
        let other = Keys::read(method, &[], &[&other[..], b"x"].concat()).unwrap();
        assert_eq!(other.check(&token, 0), Err(Error::Signature), "{method:?}");
        if public.is_empty() {
            continue;
        }
        let checking = Keys::read(method, &public, &[]).unwrap();
        assert_eq!(checking.check(&token, 0), Ok(claims()));
        assert_eq!(checking.sign(&claims()), Err(Error::VerifyOnly));
        // An attacker may use the public key as a shared secret.
        let forger = Keys::read(Method::Hs256, &[], &public).unwrap();
        assert_eq!(keys.check(&forger.sign(&claims()).unwrap(), 0), Err(Error::Signature));
        assert_eq!(Keys::read(method, &stranger, &private).unwrap_err(), Error::Mismatch);
        assert_eq!(Keys::read(method, &[], &[]).unwrap_err(), Error::MissingKey);
    }
}

#[test]
fn only_tokens_of_etcds_form_count() {
    let keys = Keys::read(Method::Hs256, &[], b"secret").unwrap();
    let token = |header: &str, body: &str| {
        let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(body));
        let signature = keys.signature(signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64.encode(signature))
    };
    let (by, body) = (r#"{"alg":"HS256","typ":"JWT"}"#, r#"{"revision":3,"username":"a"}"#);
    let endless = Claims { user: "a".to_owned(), revision: 3, expires: None };
    assert_eq!(keys.check(&token(by, body), u64::MAX >> 12), Ok(endless));
    assert_eq!(keys.check(&token(r#"{"alg":"none"}"#, body), 0), Err(Error::Signature));
    assert_eq!(keys.check(&token("{}", body), 0), Err(Error::Signature));
    let unsigned = token(by, body).rsplit_once('.').unwrap().0.to_owned() + ".";
    assert_eq!(keys.check(&unsigned, 0), Err(Error::Signature));
    for (body, why) in [
        (r#"{"revision":3}"#, Error::Claims),
        (r#"{"username":"a"}"#, Error::Claims),
        (r#"{"revision":"3","username":"a"}"#, Error::Claims),
        (r#"{"revision":3,"username":"a","exp":"x"}"#, Error::Claims),
        (r#"{"revision":3,"username":"a","nbf":9}"#, Error::Expired),
        (r#"{"revision":3,"username":"a","exp":null}"#, Error::Claims),
        (r#"{"revision":3,"username":"a","nbf":null}"#, Error::Claims),
        (r#"{"revision":3,"username":"a","exp":8.9}"#, Error::Expired),
        (r#"{"revision":3,"username":"a","exp":-1}"#, Error::Expired),
        (r#"{"revision":3,"username":"a","exp":1e19}"#, Error::Expired),
        ("[]", Error::Malformed),
    ] {
        assert_eq!(keys.check(&token(by, body), 8), Err(why), "{body}");
    }
    let long = format!(r#""groups":"{}""#, "g".repeat(20_000));
    for claim in [r#""exp":0"#, r#""nbf":8.9"#, r#""nbf":0"#, r#""iat":null"#, &long] {
        let body = format!(r#"{{"revision":3,"username":"a",{claim}}}"#);
        assert_eq!(keys.check(&token(by, &body), 8).map(|it| it.expires), Ok(None), "{claim:.20}");
    }
    for text in ["", ".", "..", "a.b.c.d", "\u{e4}.b.c", &"x".repeat(TOKEN_BYTES_MAX + 1)] {
        assert_eq!(keys.check(text, 0), Err(Error::Malformed), "{text:.20}");
    }
}

#[test]
fn the_verifier_for_any_salt_accepts_only_the_right_pss_signature() {
    let [(_, private), _] = two_pairs(Method::Ps256);
    let der = x509_parser::pem::parse_x509_pem(&private).unwrap().1.contents;
    let pair = RsaKeyPair::from_pkcs8(&der).unwrap();
    let sign = |method| Keys::read(method, &[], &private).unwrap().signature(b"a").unwrap();
    let methods = [Method::Ps256, Method::Ps384, Method::Ps512, Method::Rs256];
    for method in methods {
        let accepts = |message: &[u8], signature: &[u8]| {
            rsa::is_pss_signature(method, pair.public_key().as_ref(), message, signature)
        };
        for signer in methods {
            assert_eq!(accepts(b"a", &sign(signer)), signer == method && method != Method::Rs256);
        }
        let right = sign(method);
        assert!(!accepts(b"b", &right));
        for wrong in [&right[1..], &[&[0], &right[..]].concat(), &[], &[0; 256], &[0xff; 256]] {
            assert!(!accepts(b"a", wrong), "{method:?}, {} bytes", wrong.len());
        }
    }
}

#[test]
fn a_public_key_is_read_by_its_content_under_any_label() {
    let [(public, private), _] = two_pairs(Method::Rs256);
    let der = |file: &[u8]| x509_parser::pem::parse_x509_pem(file).unwrap().1.contents;
    let pkcs1 = RsaKeyPair::from_pkcs8(&der(&private)).unwrap().public_key().as_ref().to_vec();
    for label in ["PUBLIC KEY", "RSA PUBLIC KEY", "CERTIFICATE", "KEY"] {
        let read = |der: &[u8]| Keys::read(Method::Rs256, &pem(label, der), &private).map(drop);
        assert_eq!([read(&der(&public)), read(&pkcs1)], [Ok(()), Ok(())], "{label}");
        assert_eq!(read(&der(&private)), Err(Error::Key("public")), "{label}");
    }
}
