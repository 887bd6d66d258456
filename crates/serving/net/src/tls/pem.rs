//! Reads certificates and private keys from PEM, under all the labels that etcd accepts.
//!
//! *Contract.* `NewCertPool` of `client/pkg/tlsutil` of etcd v3.7; `AppendCertsFromPEM` of Go's
//! `crypto/x509` for the machine's own authorities.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::certificate::{self, sequence};

/// Alternative PEM labels of a certificate, written by `openssl -trustout` and by old OpenSSL.
const OTHER_LABELS: [&str; 2] = ["TRUSTED CERTIFICATE", "X509 CERTIFICATE"];

/// Parses all certificates in `pem`. Fails if a certificate block is invalid.
pub(super) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, ()> {
    let pem = relabelled(pem, &OTHER_LABELS, "CERTIFICATE");
    let blocks = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
    blocks.map_err(drop)?.iter().map(|der| readable(der).ok_or(())).collect()
}

/// Parses the certificates in `pem`, skipping invalid blocks.
pub(super) fn readable_certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    let pem = relabelled(pem, &OTHER_LABELS, "CERTIFICATE");
    CertificateDer::pem_slice_iter(&pem)
        .filter_map(Result::ok)
        .filter_map(|der| readable(&der))
        .collect()
}

/// Returns the leading certificate, without the trust settings that OpenSSL may append.
fn readable(der: &[u8]) -> Option<CertificateDer<'static>> {
    let (_, after) = sequence(der)?;
    let der = &der[..der.len() - after.len()];
    certificate::parse(der).map(|_| CertificateDer::from(der.to_vec()))
}

/// The contents of the first block whose label ends in `PRIVATE KEY`. As in Go, the rest of the
/// label says nothing about the key's format.
pub(super) fn private_key(pem: &[u8]) -> Option<Vec<u8>> {
    const LABEL: &str = "PRIVATE KEY";
    let label = labels(pem).into_iter().find(|label| label.ends_with(LABEL))?;
    let block = PrivatePkcs8KeyDer::from_pem_slice(&relabelled(pem, &[&label], LABEL)).ok()?;
    Some(block.secret_pkcs8_der().to_vec())
}

/// The labels of the blocks in a PEM file.
pub(super) fn labels(pem: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(pem);
    let label = |line: &str| {
        line.trim().strip_prefix("-----BEGIN ")?.strip_suffix("-----").map(str::to_owned)
    };
    text.split(['\n', '\r']).filter_map(label).collect()
}

/// Replaces each of the labels `old` with `new`.
fn relabelled(pem: &[u8], old: &[&str], new: &str) -> Vec<u8> {
    let mut text = String::from_utf8_lossy(pem).into_owned();
    for label in old {
        for mark in ["-----BEGIN", "-----END"] {
            text = text.replace(&format!("{mark} {label}-----"), &format!("{mark} {new}-----"));
        }
    }
    text.into_bytes()
}

/// Whether `pem` contains a password-protected private key.
pub(super) fn is_encrypted_key(pem: &[u8]) -> bool {
    let text = String::from_utf8_lossy(pem);
    text.contains("-----BEGIN ENCRYPTED PRIVATE KEY-----")
        || text.lines().any(|line| {
            line.strip_prefix("Proc-Type:").is_some_and(|kind| kind.contains("ENCRYPTED"))
        })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn a_certificate_counts_under_each_of_its_names() {
        let key = KeyPair::generate().unwrap();
        let made = CertificateParams::new(vec!["a".to_owned()]).unwrap().self_signed(&key).unwrap();
        let plain = made.pem();
        for label in ["CERTIFICATE", "TRUSTED CERTIFICATE", "X509 CERTIFICATE"] {
            let text = format!("# one\n{}", plain.replace("CERTIFICATE", label));
            let found = certificates(text.as_bytes()).unwrap();
            assert_eq!(found, [made.der().clone()], "{label}");
        }
        assert_eq!(certificates(b"no blocks"), Ok(Vec::new()));
        assert!(certificates(&plain.replace("MII", "MMM").into_bytes()).is_err());
        assert!(!is_encrypted_key(key.serialize_pem().as_bytes()));
        assert!(is_encrypted_key(
            b"-----BEGIN RSA PRIVATE KEY-----\r\nProc-Type: 4,ENCRYPTED\r\n\r\n"
        ));
    }
}
