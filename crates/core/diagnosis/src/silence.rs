//! The ways in which an endpoint can fail to answer. Each has other causes.

/// Why an endpoint has not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Silence {
    /// The machine answers that nothing listens on the port.
    Refused,
    /// The machine does not answer.
    NoRoute,
    /// The host name has no address.
    NoAddress,
    /// One side rejects the other's certificate, or only one side uses TLS.
    Tls,
    /// The port accepts connections, and answers nothing on them.
    Waiting,
    /// Another member or program answers.
    OtherServer,
}

/// Parts of error texts. The first match decides.
const SIGNS: [(Silence, &[&str]); 5] = [
    (Silence::OtherServer, &["answers at"]),
    (Silence::NoAddress, &["no such host", "lookup"]),
    (Silence::Refused, &["connection refused", "no such file"]),
    (Silence::NoRoute, &["no route", "is unreachable", "no connection within", "i/o timeout"]),
    (Silence::Tls, &["tls:", "x509", "certificate", "alert", "corrupt message", "handshake eof"]),
];

impl Silence {
    /// Classifies an error by its text, which is all that `Overview` passes on.
    pub fn of_error(text: &str) -> Option<Self> {
        // A host name could contain one of the signs.
        let words = Vec::from_iter(
            text.split(' ').filter(|word| !word.contains('.') && !word.contains("://")),
        );
        let text = words.join(" ").to_lowercase();
        SIGNS.iter().find(|(_, signs)| signs.iter().any(|it| text.contains(it))).map(|it| it.0)
    }

    /// The name for scripts.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::NoRoute => "no-route",
            Self::NoAddress => "no-address",
            Self::Tls => "tls",
            Self::Waiting => "waiting",
            Self::OtherServer => "other-server",
        }
    }

    /// What the silence shows, and what to do about it.
    pub(crate) fn explain(self) -> (&'static str, &'static str) {
        match self {
            Self::Refused => (
                "Its machine refuses the connection, so nothing listens at this address.",
                "Start it, and read the end of its log if it exits. If it runs, compare the \
                 address with its --listen-client-urls.",
            ),
            Self::NoRoute => (
                "There is no route to its machine, or a firewall drops the packets.",
                "Check that the machine runs and still has this address. Then check the routes \
                 and firewalls.",
            ),
            Self::NoAddress => (
                "Its host name cannot be resolved.",
                "Correct the DNS record or the URL. A pod may have no record until it runs.",
            ),
            Self::Tls => (
                "It runs, but the TLS handshake fails.",
                "Check https://, --cacert, --cert and --key. If they are right, correct the \
                 member's certificate or its trusted CAs.",
            ),
            Self::Waiting => (
                "Its client port accepts connections, but does not answer.",
                "A member answers clients only after it has reached a quorum. Search its log for \
                 errors of peer addresses, peer certificates, cluster IDs and different data, and \
                 check that it is not paused. Keep its data directory.",
            ),
            Self::OtherServer => (
                "Its advertised URL leads to another server.",
                "Give it --advertise-client-urls that lead only to this member, or name its own \
                 address in --endpoints. If it has lost its data, it may run under a new ID.",
            ),
        }
    }
}
