//! Logs and counts failed TLS handshakes, each with the setting that concerns it.
//!
//! *Contract.* The messages `rejected connection on ... endpoint` and their fields, of
//! `server/embed/config_logging.go` of etcd v3.7.

use std::error::Error;
use std::io;
use std::time::Duration;

use net::tls::{Endpoint, Reason, Refused};
use net::{Dialer, Dialled, Lender, Protocol, RemoteAddress, Stream, Url};
use peer::{BoxFuture, Dial};

use crate::rejection::{Cause, Fields};

/// Reports a connection that failed during its TLS handshake.
pub(crate) fn log_refused(endpoint: Endpoint, client: RemoteAddress, refused: &Refused) {
    let message = match endpoint {
        Endpoint::Peer => "rejected connection on peer endpoint",
        Endpoint::Client | Endpoint::Metrics => "rejected connection on client endpoint",
    };
    if refused.reason == Reason::Closed {
        let line = logging::debug(message).text("remote-addr", &client);
        return line
            .field("server-name", &refused.server_name)
            .field("error", &refused.text)
            .emit();
    }
    refused.reason.count(endpoint);
    let (setting, remedy) = incoming_advice(endpoint, refused.reason);
    Cause::new(message, setting, remedy).log(client, (endpoint, identity(refused)), |fields| {
        let fields = fields.text("port", endpoint.label());
        describe(fields.text("server-name", &refused.server_name), refused)
    });
}

/// The cause for a gRPC client at a port for HTTP, metrics or peers.
pub const NO_GRPC: Cause = Cause::new(
    "rejected gRPC on a port that does not serve it",
    "--listen-client-urls",
    "send gRPC requests to a URL of the setting",
);

/// Waits for the first bytes on a port without TLS, and reports a protocol that the port lacks. The
/// bytes stay unread, so that the port responds as it does to any invalid request.
pub async fn log_wrong_protocol(
    stream: &Stream,
    endpoint: Endpoint,
    serves_grpc: bool,
    client: RemoteAddress,
) {
    match stream.peek_protocol().await {
        Ok(Protocol::Tls) => log_refused(endpoint, client, &Refused::unexpected_tls()),
        Ok(Protocol::Http2) if !serves_grpc => {
            NO_GRPC.log(client, endpoint, |fields| fields.text("port", endpoint.label()));
        }
        _ => {}
    }
}

/// What tells one rejection from another of the same reason and host.
fn identity(refused: &Refused) -> impl std::hash::Hash {
    let text = refused.text.split(": current time").next();
    (text, refused.certificate.as_ref().map(|it| &it.subject), &refused.names)
}

fn describe(mut fields: Fields, refused: &Refused) -> Fields {
    if let Some((addresses, names)) = &refused.names {
        fields = fields.texts("ip-addresses", addresses).texts("dns-names", names);
    }
    if let Some(certificate) = &refused.certificate {
        fields = fields.text("subject", &certificate.subject).text("issuer", &certificate.issuer);
    }
    fields.text("reason", refused.reason.label()).text("error", &refused.text)
}

const VERSIONS: (&str, &str) = (
    "--tls-min-version, --tls-max-version, --cipher-suites",
    "allow a TLS version and a cipher suite that both ends support",
);
const RENEW: &str = "renew the certificate or its CA; if both are valid, correct the clocks";
const USAGE: &str = "issue the certificate again; a peer's needs both serverAuth and clientAuth";
const TRUST: &str = "issue the certificate from a trusted CA, or add its CA to the file";

/// The setting and the remedy for a handshake that another process has begun.
fn incoming_advice(endpoint: Endpoint, reason: Reason) -> (&'static str, &'static str) {
    let pick = |client, peer| if endpoint == Endpoint::Peer { peer } else { client };
    let urls = match endpoint {
        Endpoint::Client => "--listen-client-urls",
        Endpoint::Peer => "--listen-peer-urls",
        Endpoint::Metrics => "--listen-metrics-urls",
    };
    let authority = pick("--trusted-ca-file", "--peer-trusted-ca-file");
    match reason {
        Reason::PlainText => (urls, "the port uses TLS: connect with https://"),
        Reason::UnexpectedTls => (urls, "the port has no TLS: connect with http://, or enable TLS"),
        Reason::NoCertificate => (
            pick(
                "--client-cert-auth, --trusted-ca-file",
                "--peer-client-cert-auth, --peer-trusted-ca-file",
            ),
            "give the caller a certificate from a CA that this port trusts",
        ),
        Reason::UnknownAuthority => (authority, TRUST),
        Reason::Expired => (authority, RENEW),
        Reason::BadCertificate => {
            (authority, pick("issue the certificate again, with the usage clientAuth", USAGE))
        }
        Reason::Revoked => {
            (pick("--client-crl-file", "--peer-crl-file"), "give the caller a new certificate")
        }
        Reason::NameNotAllowed => (
            pick("--client-cert-allowed-hostname, --client-cert-allowed-uri", PEER_NAMES),
            "issue the certificate for an allowed name, or allow its name",
        ),
        Reason::WrongAddress => (
            pick(urls, "--peer-skip-client-san-verification"),
            "add the address that the caller connects from to its certificate",
        ),
        Reason::Incompatible => VERSIONS,
        Reason::RemoteAlert => (
            pick("--cert-file", "--peer-cert-file"),
            "the caller refuses this member's certificate: check its names, its expiry and the \
             CAs that the caller trusts",
        ),
        Reason::OwnFiles => (
            pick(
                "--cert-file, --key-file, --client-crl-file",
                "--peer-cert-file, --peer-key-file, --peer-crl-file",
            ),
            "repair the file; this member reads it again for the next connection",
        ),
        Reason::Timeout => (urls, "check the network and its MTU, and the load on both ends"),
        Reason::Other | Reason::Closed => (urls, "check the caller's TLS settings"),
    }
}

const PEER_NAMES: &str =
    "--peer-cert-allowed-cn, --peer-cert-allowed-hostname, --peer-cert-allowed-uri";

/// The setting and the remedy for a handshake that this member has begun with a peer.
fn outgoing_advice(reason: Reason) -> (&'static str, &'static str) {
    match reason {
        Reason::PlainText | Reason::UnexpectedTls => (
            "--listen-peer-urls",
            "the peer listens with another scheme than its URL has: correct its flag, or the URL \
             with `quorate ctl member update`",
        ),
        Reason::UnknownAuthority => ("--peer-trusted-ca-file", TRUST),
        Reason::Expired => ("--peer-trusted-ca-file", RENEW),
        Reason::BadCertificate => ("--peer-trusted-ca-file", USAGE),
        Reason::NameNotAllowed => {
            (PEER_NAMES, "issue the peer's certificate for an allowed name, or allow its name")
        }
        Reason::WrongAddress => {
            ("--peer-cert-file", "add the host of the peer's URL to the peer's certificate")
        }
        Reason::Incompatible => VERSIONS,
        _ => (
            "--peer-cert-file",
            "look for `rejected connection on peer endpoint` in the peer's log, which has the reason",
        ),
    }
}

/// Connects to other members, and logs the handshakes that fail.
pub(crate) struct PeerDialer(pub(crate) Dialer);

impl Dial for PeerDialer {
    fn dial<'a>(&'a self, url: &'a Url, reach: Duration) -> BoxFuture<'a, io::Result<Dialled>> {
        Dial::dial(&self.0, url, reach)
    }

    fn lender(&self) -> Option<Lender> {
        self.0.lender()
    }

    fn failed(&self, url: &Url, error: &(dyn Error + 'static)) {
        let Some(refused) = Refused::of_call(url, error) else { return };
        let ((setting, remedy), url) = (outgoing_advice(refused.reason), url.to_string());
        let cause = Cause::new("failed TLS handshake with a peer", setting, remedy);
        cause.log_for((&url, identity(&refused)), |fields| {
            describe(fields.text("remote-peer-url", &url), &refused)
        });
    }
}
