//! TLS: the certificates that a member presents and trusts, and its reports of rejected
//! connections.
//!
//! ```text
//!  Settings ─┬─► Server::accept ─► ClientHello ─► handshake ─► revoked? address? ─► Stream
//!            └─► Client::connect ────────────────► handshake ─────────────────────► Stream
//!                     │
//!                Reloaded: certificate and key, CAs and revocations, checked for changes each time
//! ```
//!
//! *Invariants.*
//! 1. A [`Server`] returns a stream only if the client passes every configured check. Sessions are
//!    never resumed, so a revoked or no longer trusted certificate cannot open a new connection.
//! 2. A changed file is reloaded before the next handshake, and an invalid file never stops the
//!    process. While the certificate or the revocation list is invalid, connections are rejected.
//!    While the CA file is invalid, the previous CAs remain trusted.
//! 3. Every handshake has a timeout. It is cancelled sooner only if newer ones have taken all
//!    [`handshake_slots`] of its kind of port, and a grace period has passed since.
//! 4. A handshake never waits for a file on the thread that polls it.
//!
//! *Absent.* Logging: callers log [`Note`] and [`Refused`]. Session resumption. Cipher suites
//! without forward secrecy or authenticated encryption, which rustls does not have.
//!
//! *Contract.* `client/pkg/transport` and `client/pkg/tlsutil` of etcd v3.7, and the certificate
//! verification of Go's `crypto/x509`.

mod authority;
mod certificate;
mod client;
mod expiry;
mod file;
mod handshakes;
mod keys;
mod names;
pub mod pem;
mod presented;
mod reason;
mod refused;
mod revoked;
mod san;
mod self_made;
mod server;
#[cfg(test)]
mod tests;
mod trust;
mod unsupported;
mod uri;
mod verifier;

use std::sync::Arc;
use std::time::Duration;

use base::go::quoted_list;
use thiserror::Error;

pub use client::Client;
pub use expiry::{EXPIRY_WARNING, Expiry, Loaded};
pub use names::{Algorithms, Version, check_ciphers};
pub use presented::Presented;
pub use reason::{Endpoint, Reason};
pub use refused::{CertificateNames, HandshakeError, Refused, RemoteIdentity};
pub use self_made::SelfMade;
pub use server::Server;
pub use unsupported::unsupported_authorities;
pub use uri::is_user_uri;

/// How long a client waits for a handshake, and a server for the client's first message.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of handshake slots on one kind of port. All clients of a restarted member
/// connect at once, so this is about as many as a small machine can serve within the timeout.
pub const HANDSHAKES_MAX: usize = 16_384;

/// The number of handshake slots for a port that admits this many connections. Half of the
/// connections are left to clients that have finished their handshake.
pub fn handshake_slots(connections: usize) -> usize {
    HANDSHAKES_MAX.min(connections / 2)
}

/// TLS cannot be set up. The text gives the reason, in etcd's wording where etcd has one.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct TlsError(pub(crate) String);

impl TlsError {
    fn malformed_certificate() -> Self {
        Self("x509: malformed certificate".to_owned())
    }
}

/// Returns the common name of the first certificate in a file, or an empty string.
pub fn common_name(cert_file: &str) -> Result<String, TlsError> {
    let certificates = pem::certificates(&file::contents(cert_file)?).unwrap_or_default();
    let first = certificates.first().and_then(|der| certificate::parse(der));
    Ok(first.map(|first| certificate::Subject::of(&first).common_name).unwrap_or_default())
}

/// The users that the first certificate in a file can name: by its common name, and by its URI. A
/// member's settings select one of them. An unreadable file names nobody.
pub fn user_names(cert_file: &str) -> Vec<String> {
    let contents = file::contents(cert_file).unwrap_or_default();
    let certificates = pem::certificates(&contents).unwrap_or_default();
    let Some(first) = certificates.first().and_then(|der| certificate::parse(der)) else {
        return Vec::new();
    };
    let names =
        [certificate::Subject::of(&first).common_name, uri::of_leaf(&first).unwrap_or_default()];
    names.into_iter().filter(|name| !name.is_empty()).collect()
}

/// A message for the operator, which the caller should log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// Whether the message is a warning rather than information.
    pub is_warning: bool,
    /// The log message.
    pub msg: &'static str,
    /// The log fields, as names and values.
    pub fields: Vec<(&'static str, String)>,
}

/// A callback that logs a [`Note`].
pub type Report = Arc<dyn Fn(Note) + Send + Sync>;

/// The TLS configuration. A path is empty if it was not given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The certificate presented to clients, and to servers if `client_cert_file` is empty.
    pub cert_file: String,
    /// The key of `cert_file`.
    pub key_file: String,
    /// The certificate presented to servers.
    pub client_cert_file: String,
    /// The key of `client_cert_file`.
    pub client_key_file: String,
    /// Whether clients must have a certificate.
    pub client_cert_auth: bool,
    /// The file of trusted CAs. Setting it also requires clients to have a certificate.
    pub trusted_ca_file: String,
    /// The certificate revocation list.
    pub crl_file: String,
    /// If not empty, a certificate's common name must be in this list.
    pub allowed_cns: Vec<String>,
    /// If not empty, a certificate must be valid for one of these host names or addresses.
    pub allowed_hostnames: Vec<String>,
    /// If not empty, a certificate's only URI must be in this list. If another list is set too, a
    /// match in either list is enough.
    pub allowed_uris: Vec<String>,
    /// Whether a client is named by its certificate's only URI, instead of the common name.
    pub names_by_uri: bool,
    /// Whether a client's certificate must be valid for the address that it connects from.
    pub checks_client_address: bool,
    /// The name that a server's certificate must have. If empty, the dialled host is used.
    pub server_name: String,
    /// Whether every server is trusted, because the members use self-signed certificates.
    pub trusts_any_server: bool,
}

impl Settings {
    /// Whether there is neither a certificate nor a key.
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_empty() && self.key_file.is_empty()
    }

    /// Whether a client without a certificate is refused.
    pub fn demands_certificates(&self) -> bool {
        self.client_cert_auth || !self.trusted_ca_file.is_empty()
    }

    /// The same settings, but a certificate may have any name.
    #[must_use]
    pub fn without_allow_lists(self) -> Self {
        Self { allowed_cns: vec![], allowed_hostnames: vec![], allowed_uris: vec![], ..self }
    }

    /// Rejects incomplete or contradictory settings.
    fn check(&self) -> Result<(), TlsError> {
        if self.cert_file.is_empty() || self.key_file.is_empty() {
            return Err(TlsError(format!(
                "KeyFile and CertFile must both be present[key: {}, cert: {}]",
                self.key_file, self.cert_file
            )));
        }
        if self.client_key_file.is_empty() != self.client_cert_file.is_empty() {
            return Err(TlsError(format!(
                "ClientKeyFile and ClientCertFile must both be present or both absent: key: {}, \
                 cert: {}]",
                self.client_key_file, self.client_cert_file
            )));
        }
        if !self.allowed_cns.is_empty() && !self.allowed_hostnames.is_empty() {
            return Err(TlsError(format!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={}, hostnames={})",
                quoted_list(&self.allowed_cns),
                quoted_list(&self.allowed_hostnames)
            )));
        }
        Ok(())
    }
}
