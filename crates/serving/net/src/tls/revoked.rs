//! Checks certificates against a revocation list (CRL). As in etcd, only serial numbers are
//! compared. The list's signature and age are not checked, because the operator supplies the file,
//! like the CA file.
//!
//! *Invariants.* A file gives all its lists, or an error.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;

use super::file::Reloaded;
use super::pem::{DAMAGED, Pem, UNUSED};
use super::{Note, Reason, Report, TlsError, certificate};

/// etcd's error for a file without a list.
const MALFORMED: &str = "x509: malformed crl";

/// Serial numbers without leading zeros.
type Serials = BTreeSet<Vec<u8>>;

/// A revocation list that is reloaded when its file changes.
pub(super) struct Revoked(Reloaded<Serials>);

impl Revoked {
    /// Warns if the list cannot be read. As in etcd, that does not prevent the start.
    pub(super) fn of(path: &str, report: &Report) -> Self {
        let list = Reloaded::new(vec![path.to_owned()], |contents, _| parse(&contents.concat()));
        if let Err(error) = list.read().value {
            report(Note {
                is_warning: true,
                msg: "failed to read a revocation list, so all certificates are rejected",
                fields: vec![("crl-file", path.to_owned()), ("error", error.0)],
            });
        }
        Self(list)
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

/// Parses one list in DER, as etcd does, or any number of lists in PEM, which most tools write.
pub(super) fn parse(contents: &[u8]) -> Result<Serials, TlsError> {
    let malformed = |cause: &dyn Display| TlsError(format!("{MALFORMED}: {cause}"));
    if let Some(serials) = serials(contents) {
        return Ok(serials);
    }
    // These two bytes begin a long sequence in DER, and ASCII does not have the second.
    let is_list = |at: usize| {
        matches!(contents[at..], [0x30, 0x81..=0x84, ..])
            && CertificateRevocationList::from_der(&contents[at..]).is_ok()
    };
    if (0..contents.len()).any(is_list) {
        return Err(malformed(&"a list in DER must be alone in its file; join the lists as PEM"));
    }
    let pem = Pem::parse(contents);
    if let Some(skipped) = pem.skipped.first() {
        return Err(malformed(skipped));
    }
    let mut lists = Vec::new();
    for block in pem.blocks.iter().filter(|block| !block.is_certificate() && !block.is_key()) {
        if block.label != "X509 CRL" {
            return Err(malformed(&block.skip(UNUSED)));
        }
        let list = block.der().and_then(|der| serials(&der));
        lists.push(list.ok_or_else(|| malformed(&block.skip(DAMAGED)))?);
    }
    if lists.is_empty() {
        return Err(TlsError(MALFORMED.to_owned()));
    }
    Ok(lists.into_iter().flatten().collect())
}

/// The serial numbers of one list.
fn serials(der: &[u8]) -> Option<Serials> {
    let (rest, list) = CertificateRevocationList::from_der(der).ok()?;
    let numbers = list.iter_revoked_certificates().map(|one| trim(one.raw_serial()).to_vec());
    rest.trim_ascii().is_empty().then(|| numbers.collect())
}

/// A serial number as Go prints it: without leading zeros.
fn hexadecimal(serial: &[u8]) -> String {
    let digits: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
    match digits.trim_start_matches('0') {
        "" => "0".to_owned(),
        digits => digits.to_owned(),
    }
}
