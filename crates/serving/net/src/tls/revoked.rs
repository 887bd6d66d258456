//! Checks certificates against a revocation list (CRL). As in etcd, only serial numbers are
//! compared. The list's signature and age are not checked, because the operator supplies the file,
//! like the CA file.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;

use super::file::Reloaded;
use super::{Reason, TlsError, certificate};

/// Serial numbers without leading zeros.
type Serials = BTreeSet<Vec<u8>>;

/// A revocation list that is reloaded when its file changes.
pub(super) struct Revoked(Reloaded<Serials>);

impl Revoked {
    pub(super) fn of(path: &str) -> Self {
        Self(Reloaded::new(vec![path.to_owned()], |contents| parse(&contents.concat())))
    }

    /// Fails if a certificate in `chain` is revoked, or if the list cannot be read.
    pub(super) fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), (Reason, TlsError)> {
        let serials: Arc<Serials> = self.0.read().value.map_err(|it| (Reason::OwnFiles, it))?;
        for der in chain {
            let malformed = || (Reason::BadCertificate, TlsError::malformed_certificate());
            let parsed = certificate::parse(der).ok_or_else(malformed)?;
            let serial = trim(parsed.raw_serial());
            if serials.contains(serial) {
                let serial = hexadecimal(serial);
                let text = format!("transport: certificate serial {serial} revoked");
                return Err((Reason::Revoked, TlsError(text)));
            }
        }
        Ok(())
    }
}

fn trim(serial: &[u8]) -> &[u8] {
    let first = serial.iter().position(|byte| *byte != 0).unwrap_or(serial.len());
    &serial[first..]
}

/// The marker that identifies a PEM file.
const PEM_BEGIN: &[u8] = b"-----BEGIN";

/// Parses one list in DER, as etcd does, or any number of lists in PEM, which most tools write.
pub(super) fn parse(contents: &[u8]) -> Result<Serials, TlsError> {
    let malformed = || TlsError("x509: malformed crl".to_owned());
    if !contents.windows(PEM_BEGIN.len()).any(|window| window == PEM_BEGIN) {
        return serials(contents).ok_or_else(malformed);
    }
    let lists = CertificateRevocationListDer::pem_slice_iter(contents);
    let lists: Option<Vec<Serials>> = lists.map(|list| serials(&list.ok()?)).collect();
    let lists = lists.filter(|lists| !lists.is_empty()).ok_or_else(malformed)?;
    Ok(lists.into_iter().flatten().collect())
}

/// The serial numbers of one list.
fn serials(der: &[u8]) -> Option<Serials> {
    let (rest, list) = CertificateRevocationList::from_der(der).ok()?;
    let numbers = list.iter_revoked_certificates().map(|one| trim(one.raw_serial()).to_vec());
    rest.is_empty().then(|| numbers.collect())
}

/// A serial number as Go prints it: without leading zeros.
fn hexadecimal(serial: &[u8]) -> String {
    let digits: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
    match digits.trim_start_matches('0') {
        "" => "0".to_owned(),
        digits => digits.to_owned(),
    }
}
