//! The kinds of failed handshakes, and how often each has occurred in this process.

use std::sync::atomic::{AtomicU64, Ordering};

/// The kind of port that a connection arrived at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Endpoint {
    /// A port for clients.
    Client,
    /// A port for other members.
    Peer,
    /// A port for metrics and health checks.
    Metrics,
}

impl Endpoint {
    /// All kinds of ports.
    pub const ALL: [Self; 3] = [Self::Client, Self::Peer, Self::Metrics];

    /// The name in log lines and metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
            Self::Metrics => "metrics",
        }
    }
}

/// Why a handshake failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reason {
    /// The other end does not use TLS.
    PlainText,
    /// The other end uses TLS, but this end does not.
    UnexpectedTls,
    /// The client has presented no certificate.
    NoCertificate,
    /// No trusted CA has signed the certificate.
    UnknownAuthority,
    /// A certificate of the chain has expired, or is not valid yet.
    Expired,
    /// The certificate is on the revocation list.
    Revoked,
    /// The certificate has none of the allowed names.
    NameNotAllowed,
    /// The certificate is not valid for the other end's address.
    WrongAddress,
    /// The certificate is malformed, or not valid for its purpose.
    BadCertificate,
    /// The two ends have no version, cipher suite or protocol in common.
    Incompatible,
    /// The other end has ended the handshake with an alert.
    RemoteAlert,
    /// This end's certificate, key or revocation list does not load.
    OwnFiles,
    /// The handshake took too long, or newer handshakes have displaced it.
    Timeout,
    /// Any other failure.
    #[default]
    Other,
    /// The other end has closed or reset the connection. That is no rejection: health checks do it
    /// before the handshake, and a program that exits does it at any point.
    Closed,
}

static COUNTS: [[AtomicU64; Reason::REJECTIONS.len()]; Endpoint::ALL.len()] =
    [const { [const { AtomicU64::new(0) }; Reason::REJECTIONS.len()] }; Endpoint::ALL.len()];

impl Reason {
    /// All reasons except [`Self::Closed`].
    pub const REJECTIONS: [Self; Self::Closed as usize] = [
        Self::PlainText,
        Self::UnexpectedTls,
        Self::NoCertificate,
        Self::UnknownAuthority,
        Self::Expired,
        Self::Revoked,
        Self::NameNotAllowed,
        Self::WrongAddress,
        Self::BadCertificate,
        Self::Incompatible,
        Self::RemoteAlert,
        Self::OwnFiles,
        Self::Timeout,
        Self::Other,
    ];

    /// The name in log lines and metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::PlainText => "plain-text",
            Self::UnexpectedTls => "unexpected-tls",
            Self::NoCertificate => "no-certificate",
            Self::UnknownAuthority => "unknown-authority",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::NameNotAllowed => "name-not-allowed",
            Self::WrongAddress => "wrong-address",
            Self::BadCertificate => "bad-certificate",
            Self::Incompatible => "incompatible",
            Self::RemoteAlert => "remote-alert",
            Self::OwnFiles => "own-files",
            Self::Timeout => "timeout",
            Self::Other => "other",
            Self::Closed => "closed",
        }
    }

    /// Counts a handshake that was rejected for this reason.
    pub fn count(self, endpoint: Endpoint) {
        if let Some(count) = COUNTS[endpoint as usize].get(self as usize) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How many handshakes were rejected for this reason.
    pub fn total(self, endpoint: Endpoint) -> u64 {
        COUNTS[endpoint as usize].get(self as usize).map_or(0, |it| it.load(Ordering::Relaxed))
    }
}
