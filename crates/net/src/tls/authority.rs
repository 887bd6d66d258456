//! Loads the trusted certificate authorities (CAs) from a configured file or from the system.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::pki_types::{CertificateDer, UnixTime};

use super::certificate::Purpose;
use super::file::{self, Reloaded};
use super::names::Algorithms;
use super::trust::Trust;
use super::{Note, Report, TlsError, pem};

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

/// The trusted CAs. They are reloaded when their file changes.
pub(super) struct Authority {
    source: Source,
    purpose: Purpose,
    algorithms: Algorithms,
    /// The current bundle and the trust store built from it; `None` before the first use.
    now: Mutex<Option<(Arc<Bundle>, Arc<Trust>)>>,
    report: Report,
}

enum Source {
    File(String, Reloaded<Bundle>),
    Machine,
}

impl Authority {
    /// Reads the CA file. If `path` is empty, the system's CAs are trusted.
    pub(super) fn open(
        path: &str,
        purpose: Purpose,
        algorithms: &Algorithms,
        report: Report,
    ) -> Result<Self, TlsError> {
        let algorithms = algorithms.clone();
        let authority =
            |source| Self { source, purpose, algorithms, now: Mutex::new(None), report };
        if path.is_empty() {
            return Ok(authority(Source::Machine));
        }
        let reloaded = Reloaded::new(vec![path.to_owned()], |contents| parse(&contents.concat()));
        if reloaded.read().value?.is_empty() {
            return Err(TlsError(format!("{path}: the file contains no certificate")));
        }
        let authority = authority(Source::File(path.to_owned(), reloaded));
        authority.current();
        Ok(authority)
    }

    /// Returns the current trust store. If the file has become unreadable or empty, the previous
    /// CAs remain trusted.
    pub(super) fn current(&self) -> Arc<Trust> {
        let mut now = self.now.lock().unwrap_or_else(PoisonError::into_inner);
        let bundle = match &self.source {
            Source::Machine => now.is_none().then(|| Arc::new(machine_bundle())),
            Source::File(path, reloaded) => {
                let read = reloaded.read();
                let had_some = now.as_ref().is_some_and(|(before, _)| !before.is_empty());
                let value = match read.value {
                    // The file is being rewritten or was emptied. Using an empty bundle would
                    // reject all connections.
                    Ok(bundle) if bundle.is_empty() && had_some => {
                        Err(TlsError("the file contains no certificate".to_owned()))
                    }
                    value => value,
                };
                if let (Err(error), true) = (&value, read.has_changed) {
                    (self.report)(Note {
                        msg: "failed to reload trusted CA file; keeping the previous certificates",
                        fields: vec![("trusted-ca-file", path.clone()), ("error", error.0.clone())],
                    });
                }
                value.ok()
            }
        };
        let time = UnixTime::now();
        let bundle = match (bundle, now.as_ref()) {
            // If the file became invalid before this first read, no CA is trusted.
            (found, None) => found.unwrap_or_default(),
            (found, Some((before, trust))) => {
                let is_same = found
                    .as_ref()
                    .is_none_or(|found| Arc::ptr_eq(found, before) || found == before);
                if is_same && !trust.is_stale(time) {
                    return Arc::clone(trust);
                }
                found.unwrap_or_else(|| Arc::clone(before))
            }
        };
        let trust = Trust::new(&bundle, self.purpose, self.algorithms.clone(), time);
        let trust = Arc::new(trust);
        *now = Some((bundle, Arc::clone(&trust)));
        trust
    }
}

fn parse(pem: &[u8]) -> Result<Bundle, TlsError> {
    pem::certificates(pem).map_err(|()| TlsError::malformed_certificate())
}

/// Loads the system's CAs. The bundle is empty if the system has no CA files.
fn machine_bundle() -> Bundle {
    let given = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    read_machine(given("SSL_CERT_FILE").as_deref(), given("SSL_CERT_DIR").as_deref())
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

/// Caches a value that is built from the trust store, and rebuilds it when the store changes.
pub(super) struct Derived<T>(Mutex<Option<Cached<T>>>);

struct Cached<T> {
    trust: Option<Arc<Trust>>,
    value: Arc<T>,
}

impl<T> Derived<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the cached value for `trust`, or builds it with `make`.
    pub(super) fn get<E>(
        &self,
        trust: Option<Arc<Trust>>,
        make: impl FnOnce(Option<&Arc<Trust>>) -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let mut made = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(made) = made.as_ref()
            && made.trust.as_ref().map(Arc::as_ptr) == trust.as_ref().map(Arc::as_ptr)
        {
            return Ok(Arc::clone(&made.value));
        }
        let value = Arc::new(make(trust.as_ref())?);
        *made = Some(Cached { trust, value: Arc::clone(&value) });
        Ok(value)
    }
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

    /// A machine may boot with a wrong clock that is corrected later.
    #[test]
    fn a_bundle_is_judged_anew_when_the_clock_is_set_right() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("bundle.pem");
        let made = CertificateParams::new(vec!["one".to_owned()]).unwrap();
        let made = made.self_signed(&KeyPair::generate().unwrap()).unwrap();
        std::fs::write(&file, made.pem()).unwrap();
        let algorithms = Algorithms::new(&[], None, None).unwrap();
        let path = file.to_str().unwrap();
        let report: Report = Arc::new(|_| {});
        let authority = Authority::open(path, Purpose::Client, &algorithms, report).unwrap();
        let today = authority.current();
        assert!(Arc::ptr_eq(&today, &authority.current()), "nothing has changed");
        // Pretend that the same file was loaded in a year in which the certificate has expired.
        let bundle = vec![made.der().clone()];
        let year_5000 = UnixTime::since_unix_epoch(std::time::Duration::from_secs(95_617_584_000));
        let wrong = Arc::new(Trust::new(&bundle, Purpose::Client, algorithms, year_5000));
        *authority.now.lock().unwrap() = Some((Arc::new(bundle), Arc::clone(&wrong)));
        assert!(!Arc::ptr_eq(&wrong, &authority.current()), "it was left out as expired");
    }
}
