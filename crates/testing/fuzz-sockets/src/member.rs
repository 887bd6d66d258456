//! The member under test, and the check that follows each input.

use std::time::{Duration, Instant};

use config::Outcome;
use quorate_server::{Handle, ServeError, Server};
use tempfile::TempDir;

use crate::template::Ids;
use crate::{Target, isolation, socket};

/// A member that does not answer within this time counts as hung.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// The pause between attempts of an ordinary request.
const RETRY_PAUSE: Duration = Duration::from_millis(2);

/// The member's flags. The advertised URLs are the defaults, so the IDs are etcd's defaults too.
const FLAGS: [&str; 10] = [
    "--listen-client-urls=http://127.0.0.1:0",
    "--advertise-client-urls=http://localhost:2379",
    "--listen-peer-urls=http://127.0.0.1:0",
    "--unsafe-no-fsync",
    "--log-outputs=/dev/null",
    "--enable-v2",
    "--bcrypt-cost=4",
    "--heartbeat-interval=10",
    "--election-timeout=100",
    "--quota-backend-bytes=33554432",
];

/// Errors that an ordinary request rightly gets after an input has enabled authentication or
/// raised an alarm.
const REFUSALS: [&str; 3] = ["user name is empty", "database space exceeded", "corrupt cluster"];

/// The error with which a member must exit when a leader's heartbeats keep naming entries that it
/// does not have (decision 026). etcd panics at the first such heartbeat.
const LOST_LOG: &str = "Was the raft log corrupted, truncated, or lost?";

/// How the error begins when a leader has committed other entries than the member (decision 026).
const CONTRADICTED: &str = "the leader's log contradicts";

/// How the error begins when a committed entry cannot be decoded or applied. Members trust each
/// other's proposals, so a peer can put such an entry into the log. etcd panics on it.
const INVALID_ENTRY: &str = "log entry ";

/// Whether a member can be reused for the next input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Unchanged,
    /// A valid request has changed the members, the term, authentication or the alarms.
    Reconfigured,
}

pub(crate) struct Member {
    target: Target,
    handle: Handle,
    ids: Ids,
    /// The response to `member/list` before the first input. Its header has the raft term.
    members: String,
    _directory: TempDir,
}

impl Member {
    /// Starts a cluster of one member in a new directory.
    pub(crate) fn start(target: Target) -> Self {
        isolation::require();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut flags = FLAGS.map(str::to_owned).to_vec();
        flags.push(format!("--data-dir={}", directory.path().join("data").display()));
        let Ok(Outcome::Serve(config, _)) = config::from_command_line(&flags, &[]) else {
            panic!("invalid flags: {flags:?}");
        };
        // Log lines quote the input, so format them even though they go to /dev/null.
        logging::configure(&config.log).expect("the log can be opened");
        let handle = Server::start(*config).expect("the member starts");
        handle.wait_ready(ANSWER_TIME_MAX).expect("the member becomes ready");
        let call = |path, body| {
            socket::post(&handle.client_addresses()[0], path, "60S", body).expect("a new member")
        };
        let mut ids = Ids::default();
        if target == Target::Peer {
            // Streams are accepted only from members. A learner does not count for the quorum.
            let learner = r#"{"peerURLs":["http://127.0.0.1:1"],"isLearner":true}"#;
            ids.learner = id(&call("cluster/member/add", learner), "/member/ID");
        }
        let members = call("cluster/member/list", "{}");
        ids.member = id(&members, "/header/member_id");
        Self { target, handle, ids, members, _directory: directory }
    }

    /// Stops this member, which must not fail or hang, and starts another.
    pub(crate) fn replace(self, target: Target) -> Self {
        if let Err(error) = self.handle.stop() {
            require_expected(self.target, &error);
        }
        Self::start(target)
    }

    pub(crate) fn target(&self) -> Target {
        self.target
    }

    pub(crate) fn ids(&self) -> Ids {
        self.ids
    }

    /// The address to which inputs are sent.
    pub(crate) fn address(&self) -> &str {
        match self.target {
            Target::Peer => &self.handle.peer_addresses()[0],
            _ => &self.handle.client_addresses()[0],
        }
    }

    /// Panics unless the member answers a put, or has a valid reason not to.
    pub(crate) fn check(&self) -> Verdict {
        let address = &self.handle.client_addresses()[0];
        let deadline = Instant::now() + ANSWER_TIME_MAX;
        for attempt in 0.. {
            if let Err(error) = self.handle.wait_ready(Duration::ZERO) {
                require_expected(self.target, &error);
                break;
            }
            // The first timeouts are short, because a put waits in vain after a voter was added.
            let timeout = format!("{}m", 20 << attempt.min(8));
            let put = socket::post(address, "kv/put", &timeout, r#"{"key":"cHJvYmU="}"#);
            let members = socket::post(address, "cluster/member/list", "10S", "{}");
            match (&put, &members) {
                (_, Ok(members)) if *members != self.members => break,
                (Ok(_), Ok(_)) => return Verdict::Unchanged,
                (Err(error), _) if REFUSALS.iter().any(|text| error.contains(text)) => break,
                _ => assert!(Instant::now() < deadline, "no answer: {put:?}, {members:?}"),
            }
            std::thread::sleep(RETRY_PAUSE);
        }
        Verdict::Reconfigured
    }
}

/// Panics unless an input for `target` may stop a member in this way.
fn require_expected(target: Target, error: &ServeError) {
    let is_expected = match error {
        ServeError::Removed => true,
        ServeError::Fatal(reason) => {
            target == Target::Peer
                && (reason.contains(LOST_LOG)
                    || [CONTRADICTED, INVALID_ENTRY].iter().any(|it| reason.starts_with(it)))
        }
        ServeError::NotReady => false,
    };
    assert!(is_expected, "{error}");
}

fn id(json: &str, pointer: &str) -> u64 {
    let json: serde_json::Value = serde_json::from_str(json).expect("the gateway sends JSON");
    json.pointer(pointer).and_then(|id| id.as_str()?.parse().ok()).expect("an id")
}
