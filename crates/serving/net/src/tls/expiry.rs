//! Describes the certificates that are in use, and when they expire.

use std::time::Duration;

use base::time::Timestamp;
use rustls::pki_types::CertificateDer;

use super::{TlsError, certificate, file, pem};
use crate::stream::Stream;

/// How long before a long-lived certificate expires the members and the tools begin to warn.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// A certificate that lasts at most this long is short-lived. A program renews it, usually after a
/// half to five sixths of its lifetime, so [`EXPIRY_WARNING`] would warn of every one.
const SHORT_LIFETIME_MAX: Duration = Duration::from_secs(80 * 24 * 60 * 60);

/// A short-lived certificate is overdue in the last of this many parts of its lifetime.
const SHORT_LIFETIME_PARTS: u32 = 10;

/// The identity of a certificate, and the end of its validity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// The last moment at which the certificate is valid.
    pub not_after: Timestamp,
    /// The time from the start to the end of the validity.
    pub lifetime: Duration,
    /// The distinguished name, such as `CN=root`.
    pub subject: String,
    /// The serial number in hexadecimal.
    pub serial: String,
    /// Whether the certificate may sign others.
    pub is_ca: bool,
}

impl Expiry {
    /// Reads one certificate in DER format. Returns `None` if it is malformed.
    pub fn of_der(der: &[u8]) -> Option<Self> {
        let parsed = certificate::parse(der)?;
        let seconds = parsed.validity().not_after.timestamp();
        let lifetime = seconds.saturating_sub(parsed.validity().not_before.timestamp());
        Some(Self {
            // RFC 5280 writes "never" as the end of the year 9999, which is just out of range.
            not_after: Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX),
            lifetime: Duration::from_secs(lifetime.try_into().unwrap_or(0)),
            subject: parsed.subject().to_string(),
            serial: format!("{:x}", parsed.serial),
            is_ca: parsed.is_ca(),
        })
    }

    /// Reads all certificates in PEM text, and ignores other blocks, such as keys.
    pub fn of_pem(text: &[u8]) -> Result<Vec<Self>, TlsError> {
        let all = pem::certificates(text).ok_or_else(TlsError::malformed_certificate)?;
        Ok(all.iter().filter_map(|der| Self::of_der(der)).collect())
    }

    /// Reads all certificates in a PEM file.
    pub fn of_file(path: &str) -> Result<Vec<Self>, TlsError> {
        Self::of_pem(&file::contents(path)?)
    }

    /// Reads the chain that the other end has presented. It is empty without TLS.
    pub fn of_remote(stream: &Stream) -> Vec<Self> {
        let Stream::Tls(tls) = stream else { return Vec::new() };
        let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
        chain.iter().filter_map(|der| Self::of_der(der)).collect()
    }

    /// The remaining validity, which is negative once the certificate has expired.
    pub fn seconds_left(&self, now: Timestamp) -> i64 {
        self.not_after.as_second() - now.as_second()
    }

    /// Whether the certificate has expired, or expires within [`EXPIRY_WARNING`].
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.seconds_left(now) < EXPIRY_WARNING.as_secs().cast_signed()
    }

    /// Whether the certificate lasts so briefly that a program must renew it.
    pub fn is_short_lived(&self) -> bool {
        self.lifetime <= SHORT_LIFETIME_MAX
    }

    /// How long before the expiry a missing renewal needs attention.
    pub fn warning_time(&self) -> Duration {
        if self.is_short_lived() { self.lifetime / SHORT_LIFETIME_PARTS } else { EXPIRY_WARNING }
    }

    /// Whether the certificate has expired, or expires within [`Self::warning_time`].
    pub fn needs_renewal(&self, now: Timestamp) -> bool {
        self.seconds_left(now) < self.warning_time().as_secs().cast_signed()
    }
}

/// A loaded certificate. It differs from the contents of its file while those are invalid.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Loaded {
    /// The path as it was configured.
    pub file: String,
    /// `ca` for a file of trusted CAs, and `certificate` for a chain that is presented.
    pub kind: &'static str,
    /// The certificate's identity and expiry.
    pub expiry: Expiry,
    /// The whole certificate.
    pub der: Vec<u8>,
}

impl Loaded {
    pub(super) fn all(file: &str, kind: &'static str, all: &[CertificateDer<'_>]) -> Vec<Self> {
        let all = all.iter().filter_map(|der| Some((Expiry::of_der(der)?, der.to_vec())));
        all.map(|(expiry, der)| Self { file: file.to_owned(), kind, expiry, der }).collect()
    }

    /// Whether this is a short-lived CA, and `other` was issued later for the same file and lasts
    /// longer. A program that rotates CAs leaves the old ones in the file until after their expiry.
    pub fn is_superseded_by(&self, other: &Self) -> bool {
        let start = |it: &Expiry| it.not_after.as_second() - it.lifetime.as_secs().cast_signed();
        (self.kind, other.kind) == ("ca", "ca")
            && self.file == other.file
            && self.expiry.is_short_lived()
            && start(&self.expiry) < start(&other.expiry)
            && self.expiry.not_after < other.expiry.not_after
    }
}
