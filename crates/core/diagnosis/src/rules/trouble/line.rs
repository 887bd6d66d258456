//! Classifies and prints one entry of a member's record.

use std::time::Duration;

use proto::quorate::v1::LoggedLine;

use crate::text::{age, printable, safe, sentence};
use crate::{Observed, Summary};

/// What a line is evidence of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// Nothing. Members log it with default settings, or because the operator has asked for it.
    Routine,
    /// The member has logged it only while it started.
    Start,
    /// A connection to a peer has failed, which also happens in every restart.
    Link,
    /// Something was slow or has failed, for any of several causes.
    Effect,
    /// The member has turned down a client or a stranger.
    Rejection,
    /// The line names a cause.
    Cause,
}

/// The message with which a member reports that its CPU limit has throttled it.
pub const THROTTLED: &str = "the process lacks CPU time, because its CPU limit throttles it";

/// Parts of the messages that are no causes. A message of raft begins with the member's ID.
const KNOWN: [(Class, &[&str]); 3] = [
    (
        Class::Routine,
        &[
            "simple token is not cryptographically signed",
            "Running http and grpc server on single port",
            "it isn't recommended to use default name",
            "'data-dir' was empty",
            "check file permission",
            "--unsafe-no-fsync",
            "discovery token is ignored",
            // A member that shows its record has ended this wait.
            "waiting to found",
            "restore: waiting for the other members",
            // A change of members is repeated until the cluster is ready, and its caller gets the
            // error.
            "rejecting member ",
            "rejecting promote learner",
            "failed to promote a member",
            "waiting for other voters to confirm",
            "auto-join: removed the former member",
            // The rehearsal has a finding for as long as this lasts.
            "after the loss of this disk",
            // Probes fail in every start. A lasting fault has a finding of its own.
            "/health error",
            "Health check error",
            // The slowest syncs have the same facts.
            "slow fdatasync",
        ],
    ),
    (
        Class::Link,
        &[
            "peer became inactive",
            "lost TCP streaming connection",
            "closed TCP streaming connection",
            "prober detected unhealthy status",
            "dropped internal Raft message since sending buffer",
            "failed to reach the peer URL",
            "failed to get version",
            "failed to unmarshal response",
            "failed to get cluster response",
            "failed to get downgrade enabled status",
            "failed to find remote peer in cluster",
            "rejected stream from remote peer because it was removed",
            "rejected Raft message from removed member",
            "failed hash kv request",
            "cannot fetch hash from remote peer",
        ],
    ),
    (
        Class::Effect,
        &[
            "request stats",
            "apply request took too long",
            "leader failed to send out heartbeat on time",
            "stepped down to follower",
            "repeated pre-vote lines",
            "another member reaches more voters",
        ],
    ),
];

/// The calls that take long in a healthy cluster. A diagnosis waits for other members and reads all
/// data, and a contender waits for the holder.
const SLOW_METHODS: [&str; 4] = ["/Overview", "/HashKV", "/Lock", "/Campaign"];

/// The fields that name the client of a rejected request.
const CLIENTS: [&str; 4] = ["remote-addr", "client", "user-name", "user"];
/// The fields that name the peer that a line is about.
const PEERS: [&str; 5] =
    ["removed-member-id", "remote-peer-id", "peer-id", "remote-member-id", "remote-peer-id-from"];
/// The fields that are not printed as evidence.
const OMITTED: [&str; 4] =
    ["remedy", "local-member-id", "remote-peer-id-stream-handler", "round-tripper-name"];

/// The fields that the main evidence shows.
const GIST_FIELDS: usize = 3;

/// An entry, and the member that has recorded it.
pub(super) struct Line<'a> {
    pub(super) member: &'a Observed,
    pub(super) logged: &'a LoggedLine,
    pub(super) class: Class,
    /// When the member has started.
    pub(super) start_age_ms: i64,
}

impl<'a> Line<'a> {
    /// Empty if the member's record could not be seen.
    pub(super) fn all_of(member: &'a Observed) -> Vec<Self> {
        let Ok(record) = super::record(member) else { return Vec::new() };
        let start_age_ms = record.start_age_ms;
        let line = |logged| {
            let line = Self { member, logged, class: Class::Cause, start_age_ms };
            Self { class: line.classify(), ..line }
        };
        record.lines.iter().map(line).collect()
    }

    fn classify(&self) -> Class {
        let LoggedLine { message, is_error, last_age_ms, .. } = self.logged;
        let known = KNOWN.iter().find(|(_, all)| all.iter().any(|it| message.contains(it)));
        let may_be_slow = |method: &str| SLOW_METHODS.iter().any(|it| method.ends_with(it));
        match known {
            _ if self.field("response type").is_some_and(may_be_slow) => Class::Routine,
            // The peer has ended the stream in good order, as it does when its history changes.
            _ if self.field("stream-reader-type").is_some()
                && self.field("error") == Some("EOF") =>
            {
                Class::Routine
            }
            // A connection that stays silent, as that of a port scanner or a balancer may.
            _ if message.starts_with("rejected connection on")
                && self.field("error") == Some("i/o timeout") =>
            {
                Class::Routine
            }
            // The member is no longer a learner, or was under repair, which other lines report.
            _ if ["this member is a learner", "waiting to become a voter"]
                .iter()
                .any(|it| message.contains(it))
                && self.member.serves_clients() =>
            {
                Class::Routine
            }
            Some((class, _)) => *class,
            None if *last_age_ms >= self.start_age_ms && !is_error => Class::Start,
            None if CLIENTS.iter().any(|it| self.field(it).is_some()) => Class::Rejection,
            None => Class::Cause,
        }
    }

    pub(super) fn field(&self, name: &str) -> Option<&'a str> {
        crate::state::field(self.logged, name)
    }

    /// The ID of the peer that the line is about.
    pub(super) fn peer(&self) -> Option<u64> {
        u64::from_str_radix(PEERS.iter().find_map(|name| self.field(name))?, 16).ok()
    }

    /// Whether the error is about a certificate, or about TLS on only one side. A handshake that
    /// merely ends early is not, because a restart causes that too.
    pub(super) fn has_tls_error(&self) -> bool {
        let error = self.field("error").unwrap_or("").to_lowercase();
        let signs = [
            "certificate",
            "x509",
            "alert",
            "remote error: tls",
            "corrupt message",
            "a tls handshake",
        ];
        signs.iter().any(|it| error.contains(it))
    }

    /// Whether the line says that at least half of the recent periods were throttled.
    pub(super) fn is_starved(&self) -> bool {
        let count = |name| self.field(name)?.parse::<u64>().ok();
        count("throttled-periods").zip(count("periods")).is_some_and(|(some, all)| some >= all / 2)
    }

    /// When the line was last logged, with its error or else its first fields.
    pub(super) fn gist(&self) -> String {
        let fields = self.logged.fields.iter().filter(|it| !OMITTED.contains(&&*it.name));
        let (errors, others): (Vec<_>, Vec<_>) =
            fields.filter(|it| !it.value.is_empty()).partition(|it| it.name == "error");
        let others = others.into_iter().filter(|it| !PEERS.contains(&&*it.name));
        let shown = errors.into_iter().chain(others).take(GIST_FIELDS);
        let shown = shown.map(|it| format!(", {}={}", safe(&it.name), safe(&it.value)));
        format!("Last logged {}{}", ago(self.logged.last_age_ms), String::from_iter(shown))
    }

    /// The printable message.
    pub(super) fn message(&self) -> String {
        printable(&self.logged.message)
    }

    /// The line's own advice, as a sentence.
    pub(super) fn remedy(&self) -> Option<String> {
        self.field("remedy").map(sentence)
    }

    /// Who has logged the line how often and when, and its newest fields.
    pub(super) fn evidence(&self, cluster: &Summary, has_message: bool) -> String {
        let LoggedLine { count, first_age_ms, last_age_ms, fields, .. } = self.logged;
        let (name, first, last) = (self.member.name(), ago(*first_age_ms), ago(*last_age_ms));
        let mut text = match count {
            1 => format!("{name}, {last}"),
            _ => format!("{name}, {count} times, first {first}, last {last}"),
        };
        let shown =
            fields.iter().filter(|it| !it.value.is_empty() && !OMITTED.contains(&&*it.name));
        let shown = shown.map(|it| {
            let peer = cluster
                .members
                .iter()
                .find(|peer| PEERS.contains(&&*it.name) && format!("{:x}", peer.id()) == it.value);
            let peer = peer.map(|it| format!(" ({})", it.name())).unwrap_or_default();
            format!("{}={}{peer}", safe(&it.name), safe(&it.value))
        });
        let parts = Vec::from_iter(has_message.then(|| self.message()).into_iter().chain(shown));
        if !parts.is_empty() {
            text += &format!(": {}", parts.join(", "));
        }
        text
    }
}

pub(super) fn ago(age_ms: i64) -> String {
    format!("{} ago", age(Duration::from_millis(age_ms.max(0).cast_unsigned())))
}
