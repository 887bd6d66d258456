//! Loads and reloads the certificate and private key that are presented in a handshake.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::file::Reloaded;
use super::pem::{Block, CERTIFICATE, Pem};
use super::{Loaded, Note, Report, TlsError, certificate};

/// The side that presents a certificate. It selects the wording of etcd's log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Server,
    Client,
}

/// A certificate and its key.
pub(super) struct Keys {
    files: Reloaded<CertifiedKey>,
    /// Only for [`Self::loaded`]. No handshake uses it.
    last_valid: Mutex<Arc<CertifiedKey>>,
    cert_file: String,
    key_file: String,
    side: Side,
    report: Report,
}

impl Keys {
    /// Reads the certificate and the key, and fails if they do not match.
    pub(super) fn open(
        (cert_file, key_file): (&str, &str),
        side: Side,
        provider: Arc<CryptoProvider>,
        report: Report,
    ) -> Result<Self, TlsError> {
        let paths = vec![cert_file.to_owned(), key_file.to_owned()];
        let files = Reloaded::new(paths.clone(), move |contents, warnings| {
            let [mut chain, key] = [0, 1].map(|number| Pem::parse(&contents[number]));
            let pair = pair(&mut chain, &key, &provider);
            warnings.extend(chain.warning(&paths[0]));
            warnings.extend(key.warning(&paths[1]).filter(|_| paths[0] != paths[1]));
            pair
        });
        let first = files.read();
        first.warnings.into_iter().for_each(&*report);
        let last_valid = Mutex::new(first.value?);
        let (cert_file, key_file) = (cert_file.to_owned(), key_file.to_owned());
        Ok(Self { files, last_valid, cert_file, key_file, side, report })
    }

    /// Returns the certificate and key for a handshake.
    pub(super) fn current(&self) -> Result<Arc<SingleCertAndKey>, TlsError> {
        Ok(Arc::new(self.reload()?.into()))
    }

    /// Lists the last valid chain, so that a failed renewal does not end the warnings.
    pub(super) fn loaded(&self) -> Vec<Loaded> {
        let mut last_valid = self.last_valid.lock();
        if let Ok(valid) = self.reload() {
            *last_valid = valid;
        }
        Loaded::all(&self.cert_file, "certificate", &last_valid.cert)
    }

    /// Each new load error is reported once.
    fn reload(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        let read = self.files.read();
        read.warnings.into_iter().for_each(&*self.report);
        if let (Err(error), true) = (&read.value, read.has_changed) {
            let is_missing = [&self.cert_file, &self.key_file]
                .iter()
                .any(|path| matches!(std::fs::exists(path), Ok(false)));
            let msg = match (self.side, is_missing) {
                (Side::Server, true) => "failed to find peer cert files",
                (Side::Server, false) => "failed to create peer certificate",
                (Side::Client, true) => "failed to find client cert files",
                (Side::Client, false) => "failed to create client certificate",
            };
            (self.report)(Note {
                is_warning: true,
                msg,
                fields: vec![
                    ("cert-file", self.cert_file.clone()),
                    ("key-file", self.key_file.clone()),
                    ("error", error.0.clone()),
                ],
            });
        }
        read.value
    }
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").field("cert_file", &self.cert_file).finish_non_exhaustive()
    }
}

/// Parses a certificate chain and its private key, with Go's error texts.
fn pair(
    certificate: &mut Pem,
    key: &Pem,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let chain = certificate.take(&[CERTIFICATE], |block| block.der().map(CertificateDer::from));
    let chain = chain.unwrap_or_default();
    let first = chain.first().ok_or_else(|| no_certificate(certificate))?;
    if key.has_encrypted_key() {
        return Err(TlsError(
            "tls: failed to parse private key: it is encrypted, which is not supported; remove the \
             password (openssl pkey -in KEY -out NEW)"
                .to_owned(),
        ));
    }
    let key = key.private_key().and_then(Block::der).ok_or_else(|| no_key(key))?;
    let parsed = certificate::parse(first).ok_or_else(TlsError::malformed_certificate)?;
    let key = PrivateKeyDer::try_from(key)
        .ok()
        .and_then(|key| provider.key_provider.load_private_key(key).ok())
        .ok_or_else(|| TlsError("tls: failed to parse private key".to_owned()))?;
    match key.public_key() {
        Some(public) if public.as_ref() == parsed.public_key().raw => {}
        _ => return Err(TlsError("tls: private key does not match public key".to_owned())),
    }
    Ok(CertifiedKey::new(chain, key))
}

fn no_certificate(pem: &Pem) -> TlsError {
    let found = pem.labels();
    let reason = match found.as_slice() {
        [one] if one.ends_with("PRIVATE KEY") => {
            "failed to find certificate PEM data in certificate input, but did find a private key; \
             PEM inputs may have been switched"
                .to_owned()
        }
        // Go treats a PEM block that cannot be decoded as absent.
        found if found.is_empty() || found.contains(&CERTIFICATE) => {
            return pem.explain("tls: failed to find any PEM data in certificate input");
        }
        found => format!(
            "failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM \
             blocks of the following types: [{}]",
            found.join(" ")
        ),
    };
    TlsError(format!("tls: {reason}"))
}

fn no_key(pem: &Pem) -> TlsError {
    let found = pem.labels();
    let reason = match found.as_slice() {
        [CERTIFICATE] => {
            "found a certificate rather than a key in the PEM for the private key".to_owned()
        }
        found if found.iter().all(|label| label.ends_with("PRIVATE KEY")) => {
            return pem.explain("tls: failed to find any PEM data in key input");
        }
        found => format!(
            "failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after \
             skipping PEM blocks of the following types: [{}]",
            found.join(" ")
        ),
    };
    TlsError(format!("tls: {reason}"))
}
