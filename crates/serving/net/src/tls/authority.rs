//! Loads the trusted certificate authorities (CAs) from a configured file or from the system.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

use super::file::{self, Reloaded};
use super::pem::{Block, Pem};
use super::trust::Trust;
use super::{Loaded, Note, Report, TlsError, pem};

type Bundle = Vec<CertificateDer<'static>>;

/// The paths of the system's CA bundle in Linux distributions. Go searches the same paths.
const MACHINE_FILES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The directories in which Linux distributions keep one file per CA.
const MACHINE_DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// The maximum number of files that are read from the CA directories.
const MACHINE_ENTRIES_MAX: usize = 10_000;

/// The trusted CAs.
pub(super) enum Authority {
    /// The system's CAs, which are read at their first use.
    Machine(OnceLock<Arc<Trust>>),
    /// A file, which is reloaded when it changes.
    File { path: String, file: Reloaded<Trust>, last_valid: Mutex<Arc<Trust>>, report: Report },
}

impl Authority {
    /// Reads the CA file. If `path` is empty, the system's CAs are trusted.
    pub(super) fn open(path: &str, report: &Report) -> Result<Self, TlsError> {
        if path.is_empty() {
            return Ok(Self::Machine(OnceLock::new()));
        }
        let name = path.to_owned();
        let file = Reloaded::new(vec![path.to_owned()], move |contents, warnings| {
            let mut pem = Pem::parse(&contents.concat());
            let bundle = pem.take(&pem::CERTIFICATES, Block::certificate);
            let bundle = bundle.ok_or_else(TlsError::malformed_certificate)?;
            if bundle.is_empty() {
                return Err(pem.explain(&format!("{name}: the file contains no certificate")));
            }
            warnings.extend(pem.warning(&name));
            Ok(Trust::new(&bundle))
        });
        let first = file.read();
        first.warnings.into_iter().for_each(&**report);
        let last_valid = Mutex::new(first.value?);
        Ok(Self::File { path: path.to_owned(), file, last_valid, report: Arc::clone(report) })
    }

    /// The CAs of a configured file. Those of the system are not the operator's to renew.
    pub(super) fn loaded(&self) -> Vec<Loaded> {
        match self {
            Self::Machine(_) => Vec::new(),
            Self::File { path, .. } => Loaded::all(path, "ca", &self.current().bundle),
        }
    }

    /// Returns the current CAs. While the file is unreadable or empty, as it is during a rewrite,
    /// the previous CAs remain trusted.
    pub(super) fn current(&self) -> Arc<Trust> {
        match self {
            Self::Machine(trust) => Arc::clone(trust.get_or_init(machine_trust)),
            Self::File { path, file, last_valid, report } => {
                let (mut trust, read) = (last_valid.lock(), file.read());
                read.warnings.into_iter().for_each(&**report);
                match read.value {
                    Ok(valid) => *trust = valid,
                    Err(error) if read.has_changed => report(Note {
                        is_warning: true,
                        msg: "failed to reload trusted CA file; keeping the previous certificates",
                        fields: vec![("trusted-ca-file", path.clone()), ("error", error.0)],
                    }),
                    Err(_) => {}
                }
                Arc::clone(&trust)
            }
        }
    }
}

/// Loads the system's CAs. The bundle is empty if the system has no CA files.
fn machine_trust() -> Arc<Trust> {
    let given = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let bundle = read_machine(given("SSL_CERT_FILE").as_deref(), given("SSL_CERT_DIR").as_deref());
    Arc::new(Trust::new(&bundle))
}

/// Loads the first readable bundle file, and every file in the CA directories.
fn read_machine(file: Option<&str>, directories: Option<&str>) -> Bundle {
    let files = file.map_or(MACHINE_FILES.to_vec(), |file| vec![file]);
    let first = files.iter().find_map(|path| file::contents(path).ok()).unwrap_or_default();
    let mut bundle = pem::readable_certificates(&first);
    let mut known: BTreeSet<Vec<u8>> = bundle.iter().map(|der| der.to_vec()).collect();
    let directories =
        directories.map_or(MACHINE_DIRECTORIES.to_vec(), |given| given.split(':').collect());
    let entries = directories.iter().filter_map(|path| std::fs::read_dir(path).ok()).flatten();
    for entry in entries.filter_map(Result::ok).take(MACHINE_ENTRIES_MAX) {
        let path = entry.path();
        let Some(pem) = path.to_str().and_then(|path| file::contents(path).ok()) else { continue };
        // Skip duplicates: distributions also link each certificate under the hash of its name.
        let new = pem::readable_certificates(&pem).into_iter();
        bundle.extend(new.filter(|der| known.insert(der.to_vec())));
    }
    bundle
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn the_machines_file_and_directories_are_read_both() {
        let root = tempfile::tempdir().unwrap();
        let certificate = |name: &str| {
            let key = KeyPair::generate().unwrap();
            CertificateParams::new(vec![name.to_owned()]).unwrap().self_signed(&key).unwrap()
        };
        let [one, two, three] = ["one", "two", "three"].map(certificate);
        let (first, second) = (root.path().join("first"), root.path().join("second"));
        for (directory, made) in [(&first, &two), (&second, &three)] {
            std::fs::create_dir(directory).unwrap();
            std::fs::write(directory.join("a.pem"), made.pem()).unwrap();
            std::fs::write(directory.join("again.0"), made.pem()).unwrap();
            std::fs::write(directory.join("notes"), [0xff, 0xfe]).unwrap();
        }
        let file = root.path().join("bundle.pem");
        std::fs::write(&file, one.pem()).unwrap();
        let directories = format!("{}:{}", first.display(), second.display());
        let found = read_machine(file.to_str(), Some(&directories));
        assert_eq!(found, [&one, &two, &three].map(|made| made.der().clone()));
        assert!(read_machine(Some("/nonexistent"), Some("/nonexistent")).is_empty());
    }
}
