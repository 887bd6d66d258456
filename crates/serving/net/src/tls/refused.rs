//! The outcome of a TLS handshake: the client's identity, or the rejection in Go's wording.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use base::go::error_text;
use base::time::from_unix;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible, PeerMisbehaved};

use super::Reason;
use super::certificate::{self, Purpose, Subject};
use crate::Url;
use crate::http1::causes;

/// The verified identity at the other end of a connection with TLS.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RemoteIdentity {
    /// The common name or the URI of the verified certificate, as the port's settings select. Empty
    /// if the certificate lacks that field, and `None` if no certificate was required.
    pub name: Option<Arc<str>>,
}

/// Why a connection was refused.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Refused {
    /// The reason for the rejection.
    pub text: String,
    /// The kind of that reason.
    pub reason: Reason,
    /// The server name that the client requested (SNI).
    pub server_name: String,
    /// The addresses and names of the client's certificate, when it was trusted.
    pub names: Option<(Vec<IpAddr>, Vec<String>)>,
    /// The certificate that was rejected.
    pub certificate: Option<Box<CertificateNames>>,
}

/// What a certificate says about itself. It is not verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateNames {
    /// The distinguished name of its subject.
    pub subject: String,
    /// The distinguished name of its issuer.
    pub issuer: String,
}

impl CertificateNames {
    pub(super) fn of(der: &[u8]) -> Option<Box<Self>> {
        let parsed = certificate::parse(der)?;
        let (subject, issuer) = (parsed.subject().to_string(), parsed.issuer().to_string());
        Some(Box::new(Self { subject, issuer }))
    }
}

impl Refused {
    pub(super) fn new(reason: Reason, text: impl Into<String>) -> Self {
        Self { reason, text: text.into(), ..Self::default() }
    }

    /// The refusal of a handshake on a port without TLS.
    pub fn unexpected_tls() -> Self {
        Self::new(
            Reason::UnexpectedTls,
            "the client began a TLS handshake, but the port has no TLS",
        )
    }

    /// Why an HTTP request to `url` failed, if TLS is the cause. With TLS 1.3, a server's alert
    /// arrives only after the client has completed its handshake.
    pub fn of_call(url: &Url, error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        let refused = causes(error).find_map(|error| {
            if let Some(error) = error.downcast_ref::<hyper::Error>() {
                let text = "the response is not HTTP, so the port probably uses TLS";
                let is_garbled = error.is_parse() && !url.scheme().is_tls();
                return is_garbled.then(|| Self::new(Reason::UnexpectedTls, text));
            }
            let error = error.downcast_ref::<io::Error>()?;
            let dialed = error.get_ref()?.downcast_ref::<FailedDial>();
            dialed.map(|it| it.refused.clone()).or_else(|| inner(error).map(Self::of_tls))
        });
        refused.filter(|it| it.reason != Reason::Closed)
    }

    fn of_tls(error: &Error) -> Self {
        use AlertDescription as A;
        let reason = match error {
            Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => Reason::PlainText,
            Error::NoCertificatesPresented => Reason::NoCertificate,
            Error::InvalidCertificate(_) => Reason::BadCertificate,
            Error::AlertReceived(A::CloseNotify | A::UserCanceled) => Reason::Closed,
            Error::AlertReceived(A::ProtocolVersion)
            | Error::PeerIncompatible(_)
            | Error::NoApplicationProtocol => Reason::Incompatible,
            Error::AlertReceived(_) => Reason::RemoteAlert,
            _ => Reason::Other,
        };
        Self::new(reason, go_text(error))
    }

    pub(super) fn with_subject(self, subject: Subject) -> Self {
        Self { names: Some((subject.addresses, subject.dns_names)), ..self }
    }
}

impl From<io::Error> for Refused {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind as K;
        if error.kind() == K::UnexpectedEof {
            return Self::new(Reason::Closed, "EOF");
        }
        let Some(inner) = inner(&error) else {
            let reason = match error.kind() {
                K::ConnectionReset | K::ConnectionAborted | K::BrokenPipe | K::NotConnected => {
                    Reason::Closed
                }
                K::TimedOut => Reason::Timeout,
                _ => Reason::Other,
            };
            return Self::new(reason, error_text(&error));
        };
        let refused = Self::of_tls(inner);
        let Some((_, Some(names))) = cause(inner) else { return refused };
        let (mut addresses, mut dns_names) = (Vec::new(), Vec::new());
        for name in names {
            match name.parse() {
                Ok(address) => addresses.push(address),
                Err(_) => dns_names.push(name.clone()),
            }
        }
        Self { names: Some((addresses, dns_names)), ..refused }
    }
}

/// Builds a handshake error with a custom text and, optionally, the certificate's subject. The
/// remote end receives the alert `bad certificate`, as it would from Go.
///
/// rustls derives the alert from the error variant. `NotValidForNameContext` gives that alert and
/// can carry strings: first our text, then an empty separator, then the subject's names.
pub(super) fn refusal(text: impl Into<String>, subject: Option<Subject>) -> Error {
    let mut presented = vec![text.into()];
    if let Some(Subject { addresses, dns_names, .. }) = subject {
        presented.push(String::new());
        presented.extend(addresses.iter().map(ToString::to_string));
        presented.extend(dns_names);
    }
    let expected = ServerName::from(IpAddr::from(Ipv4Addr::UNSPECIFIED));
    Error::InvalidCertificate(CertificateError::NotValidForNameContext { expected, presented })
}

/// Converts the rejection of a chain. Go tells a client about an unknown CA and about a certificate
/// outside its validity period. In all other cases it sends the alert `bad certificate`.
pub(super) fn of_chain(error: &webpki::Error, purpose: Purpose) -> (Reason, Error) {
    use {CertificateError as C, webpki::Error as W};
    let bad = |why| {
        let text = format!("tls: failed to verify certificate: x509: {why}");
        (Reason::BadCertificate, refusal(text, None))
    };
    let specific = |error: C| {
        let reason =
            if error == C::UnknownIssuer { Reason::UnknownAuthority } else { Reason::Expired };
        match purpose {
            Purpose::Client => (reason, error.into()),
            Purpose::Server => (reason, refusal(go_text(&error.into()), None)),
        }
    };
    match *error {
        W::CertExpired { time, not_after } => specific(C::ExpiredContext { time, not_after }),
        W::CertNotValidYet { time, not_before } => {
            specific(C::NotValidYetContext { time, not_before })
        }
        W::InvalidCertValidity => specific(C::Expired),
        W::BadDer | W::BadDerTime | W::TrailingData(_) => bad("malformed certificate"),
        W::UnsupportedCriticalExtension => bad("unhandled critical extension"),
        W::RequiredEkuNotFoundContext(_) | W::EmptyEkuExtension => {
            bad("certificate specifies an incompatible key usage")
        }
        W::NameConstraintViolation => {
            bad("a root or intermediate certificate is not authorized to sign for this name")
        }
        W::UnsupportedSignatureAlgorithmContext(_) => {
            bad("cannot verify signature: insecure or unknown algorithm, such as SHA-1")
        }
        // This includes a wrong signature, which another CA with the same name may have made.
        _ => specific(C::UnknownIssuer),
    }
}

fn inner(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Extracts the text and the names from an error that [`refusal`] built.
fn cause(error: &Error) -> Option<(&str, Option<&[String]>)> {
    let Error::InvalidCertificate(error) = error else { return None };
    let CertificateError::NotValidForNameContext { presented, .. } = error else { return None };
    let (text, rest) = presented.split_first()?;
    Some((text, rest.get(1..)))
}

/// Why a client's handshake failed, in Go's wording. An [`io::Error`] carries it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// The server's certificate is not accepted.
    #[error("{0}")]
    Certificate(String),
    /// The server does not speak TLS.
    #[error("{0}")]
    NotTls(String),
    /// The server has sent an alert. Only the server knows the reason.
    #[error("{0}")]
    Alert(String),
    /// TLS has failed in another way.
    #[error("{0}")]
    Other(String),
}

impl HandshakeError {
    /// The cause of a failed dial, if TLS itself failed and not the connection below it.
    pub fn of(error: &io::Error) -> Option<&Self> {
        let payload = error.get_ref()?;
        payload.downcast_ref().or_else(|| Some(&payload.downcast_ref::<FailedDial>()?.error))
    }

    /// Whether no trusted CA has signed the server's certificate.
    pub fn is_unknown_authority(&self) -> bool {
        *self == Self::Certificate(go_text(&CertificateError::UnknownIssuer.into()))
    }
}

/// A [`HandshakeError`] with the details for the log.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
struct FailedDial {
    error: HandshakeError,
    refused: Refused,
}

/// Replaces an error of rustls by a [`HandshakeError`]. `explain` adds what the verifier has found.
pub(super) fn reworded(error: io::Error, explain: impl FnOnce(Refused) -> Refused) -> io::Error {
    let Some(inner) = inner(&error) else { return error };
    let variant = match inner {
        Error::InvalidCertificate(_) => HandshakeError::Certificate,
        Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => HandshakeError::NotTls,
        Error::AlertReceived(_) => HandshakeError::Alert,
        _ => HandshakeError::Other,
    };
    let refused = explain(Refused::of_tls(inner));
    io::Error::new(error.kind(), FailedDial { error: variant(go_text(inner)), refused })
}

/// Returns Go's text for a rustls error, if Go has an equivalent error.
pub(super) fn go_text(error: &Error) -> String {
    if let Some((text, _)) = cause(error) {
        return text.to_owned();
    }
    match error {
        Error::InvalidCertificate(error) => {
            format!("tls: failed to verify certificate: {}", certificate_text(error))
        }
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_owned(),
        Error::AlertReceived(alert) => format!("remote error: tls: {}", alert_text(*alert)),
        Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => {
            "tls: first record does not look like a TLS handshake".to_owned()
        }
        Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "tls: no cipher suite supported by both client and server".to_owned()
        }
        Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::SupportedVersionsExtensionRequired
            // Only clients older than TLS 1.2 omit this extension.
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::ServerDoesNotSupportTls12Or13,
        ) => "tls: client offered only unsupported versions".to_owned(),
        // Go accepts any server name, but rustls has no setting for that.
        Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName) => {
            "tls: the client's server name (SNI) is not a valid host name: it ends with a number \
             after a dot (as etcd-10.0.0.5 does), or has a port, brackets or a malformed label; \
             configure the client to send another name, or rename the node that it is derived from"
                .to_owned()
        }
        Error::NoApplicationProtocol => {
            "tls: client requested unsupported application protocols".to_owned()
        }
        other => format!("tls: {other}"),
    }
}

fn certificate_text(error: &CertificateError) -> String {
    let clock = |time: UnixTime| from_unix(Duration::from_secs(time.as_secs()));
    let out_of_time = "x509: certificate has expired or is not yet valid";
    match error {
        CertificateError::BadEncoding => "x509: malformed certificate".to_owned(),
        CertificateError::Expired | CertificateError::NotValidYet => out_of_time.to_owned(),
        CertificateError::ExpiredContext { time, not_after } => {
            format!("{out_of_time}: current time {} is after {}", clock(*time), clock(*not_after))
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            format!("{out_of_time}: current time {} is before {}", clock(*time), clock(*not_before))
        }
        CertificateError::UnknownIssuer => {
            "x509: certificate signed by unknown authority".to_owned()
        }
        other => format!("x509: {other}"),
    }
}

/// Go's name for a TLS alert.
fn alert_text(alert: AlertDescription) -> &'static str {
    use AlertDescription as A;
    match alert {
        A::CloseNotify => "close notify",
        A::UnexpectedMessage => "unexpected message",
        A::BadRecordMac => "bad record MAC",
        A::HandshakeFailure => "handshake failure",
        A::BadCertificate => "bad certificate",
        A::UnsupportedCertificate => "unsupported certificate",
        A::CertificateRevoked => "revoked certificate",
        A::CertificateExpired => "expired certificate",
        A::CertificateUnknown => "unknown certificate",
        A::IllegalParameter => "illegal parameter",
        A::UnknownCA => "unknown certificate authority",
        A::AccessDenied => "access denied",
        A::DecodeError => "error decoding message",
        A::DecryptError => "error decrypting message",
        A::ProtocolVersion => "protocol version not supported",
        A::InsufficientSecurity => "insufficient security level",
        A::InternalError => "internal error",
        A::UserCanceled => "user canceled",
        A::MissingExtension => "missing extension",
        A::UnrecognisedName => "unrecognized name",
        A::CertificateRequired => "certificate required",
        A::NoApplicationProtocol => "no application protocol",
        _ => "alert",
    }
}
