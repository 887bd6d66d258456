//! The ways in which an endpoint can fail to answer. Each has other causes.

use crate::Observed;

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

impl Observed {
    /// Whether the error is that of another member, which has asked at a peer URL.
    pub(crate) fn has_failed_on_peer_port(&self) -> bool {
        let failed = self.error.split_once(": ");
        failed.is_some_and(|(url, _)| self.member().peer_ur_ls.iter().any(|it| it == url))
    }
}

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

    /// What the silence of a peer port or a client port shows, and what to do about it.
    pub(crate) fn explain(self, is_peer_port: bool) -> (&'static str, &'static str) {
        const REFUSED: &str =
            "Its machine refuses the connection, so nothing listens at this address.";
        match self {
            Self::Refused if is_peer_port => (
                REFUSED,
                "Start it. If it has exited by itself, first search its log for \"fatal\": a full \
                 or failing disk is a common cause. If it runs, compare the address with its \
                 --listen-peer-urls.",
            ),
            Self::Tls if is_peer_port => (
                "It runs, but the TLS handshake on its peer port fails.",
                "Check the scheme of its peer URL, and --peer-cert-file and \
                 --peer-trusted-ca-file on both members.",
            ),
            Self::OtherServer if is_peer_port => (
                "Its peer URL leads to another server.",
                "Correct the URL with \"member update\", or its DNS record. If the member has \
                 lost its data, it may run under a new ID.",
            ),
            Self::Refused => (
                REFUSED,
                "Start it. If it has exited by itself, first search its log for \"fatal\": a full \
                 or failing disk is a common cause. If it runs, compare the address with its \
                 --listen-client-urls.",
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
                 for \"connection limit reached\". Check that it is not paused. Keep its data \
                 directory.",
            ),
            Self::OtherServer => (
                "Its advertised URL leads to another server.",
                "Give it --advertise-client-urls that lead only to this member, or name its own \
                 address in --endpoints. If it has lost its data, it may run under a new ID.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proto::etcdserverpb::Member;

    use crate::{Inspection, Observed, Summary, diagnose};

    #[test]
    fn advice_names_the_port_that_has_failed() {
        for (cause, for_client, for_peer) in [
            ("connection refused", "--listen-client-urls", "--listen-peer-urls"),
            ("tls: bad certificate", "--cacert", "--peer-cert-file"),
            ("another server answers at this address", "--advertise-client-urls", "member update"),
            ("connection reset", "its client URL", "its peer URL"),
        ] {
            let (client, peer) = ("http://a:2379", "http://a:237");
            for (url, right, wrong) in
                [(client, for_client, for_peer), (peer, for_peer, for_client)]
            {
                let (client_ur_ls, peer_ur_ls) = (vec![client.into()], vec![peer.into()]);
                let member = Member { id: 1, client_ur_ls, peer_ur_ls, ..Member::default() };
                let members = vec![Observed::of(member).failing(&format!("{url}: {cause}"))];
                let found = diagnose(&Summary::of(members, Inspection::default(), Duration::ZERO));
                let finding = found.findings.iter().find(|it| it.kind == "unreachable").unwrap();
                let step = &finding.remedy[0].text;
                assert!(step.contains(right) && !step.contains(wrong), "{url}: {step}");
            }
        }
    }
}
