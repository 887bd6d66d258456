//! Forms a cluster through a discovery URL: a v2 directory that stores the expected cluster size,
//! and in which each member registers itself. etcd supported this up to version 3.5.
//!
//! ```text
//!  URL/_config/size       N
//!  URL/ID                 NAME=URL[,NAME=URL]
//!
//!  size ─► members: is it full? ─► register ─► check again ─► watch until there are N
//! ```
//!
//! *Invariants.* 1. Every member, Quorate or etcd, takes the first N registrations, by created
//! index, as the cluster. 2. An already registered member continues only if its cluster cannot have
//! started yet. Otherwise `bootstrap` asks the other members first.
//!
//! *Absent.* The fallback to proxy mode when the cluster is full.
//!
//! *Contract.* `etcdserver/api/v2discovery/discovery.go` of etcd v3.4: the requests, the log lines
//! and the pauses.

use std::time::Duration;

use config::{Config, InitialCluster};
use net::tls::{Algorithms, Client, Settings};
use net::{Dialer, Proxies};
use process::tls;
use thiserror::Error;

use super::Joined;
use super::keys::{CLEARED, EXISTS, Failure, Keys, NOT_FOUND, Node};
use super::registry::{MEMBERS_MAX, pause_after};

const SIZE: &str = "_config/size";

/// The pause after a watch that ended without an event.
const WATCH_PAUSE: Duration = Duration::from_secs(1);

/// The name of the one entry in the discovery directory that is not a member.
const CONFIG: &str = "_config";

/// The reason why discovery through a URL failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum UrlError {
    #[error("{0}")]
    NoSize(String),
    #[error("discovery: size key is bad")]
    BadSize(String),
    #[error("discovery: cluster is full")]
    Full,
    #[error("discovery: found duplicate id")]
    DuplicateId,
    #[error("discovery: found duplicate name")]
    DuplicateName,
    #[error("discovery: invalid URL")]
    InvalidUrl,
    #[error("discovery: bad discovery endpoint")]
    NotTheApi,
    /// The discovery URL is invalid.
    #[error("{0}")]
    Address(String),
    /// Any other error, such as a rejection by the discovery service or an invalid proxy address.
    #[error("{0}")]
    Refused(String),
}

impl UrlError {
    /// Explains the error to the operator, and says how to fix it.
    pub(crate) fn advice(&self, url: &str) -> String {
        let base = url.trim_end_matches('/');
        match self {
            Self::NoSize(_) => format!(
                "{url} has no cluster size yet; set the number of founding members, for example: \
                 curl -X PUT {base}/{SIZE} -d value=3"
            ),
            Self::BadSize(found) => format!(
                "{base}/{SIZE} must be the number of founding members, from 1 to {MEMBERS_MAX}, \
                 but is {found:?}"
            ),
            Self::Full => format!(
                "all expected members have already registered at {url}; add this member with \
                 `member add`, run it as a proxy with --discovery-fallback=proxy, or create \
                 another cluster with a new discovery URL"
            ),
            Self::DuplicateId => format!(
                "a member with these peer URLs has already registered at {url}; start it with its \
                 data directory, or create a new cluster with a new discovery URL"
            ),
            Self::DuplicateName => format!(
                "two members have registered at {url} with the same name; give each its own \
                 --name, and start again with a new discovery URL"
            ),
            Self::InvalidUrl => {
                format!("{url} contains an invalid member entry; use a new discovery URL")
            }
            Self::NotTheApi => format!(
                "{url} does not respond like etcd's v2 keys API; check the URL, and check that \
                 the server runs with --enable-v2"
            ),
            Self::Address(_) => {
                format!("invalid discovery URL {url:?}; expected http://HOST:2379/v2/keys/TOKEN")
            }
            Self::Refused(_) => format!("the discovery URL is {url}"),
        }
    }
}

/// Registers this member (`own`) at the discovery URL, and waits for the full cluster.
pub(crate) async fn join(config: &Config, own: &InitialCluster) -> Result<Joined, UrlError> {
    let id = crate::own_id(config).to_string();
    let joined = async { Directory::new(config, id)?.join(&own.to_string()).await };
    joined.await.inspect_err(|error| log_refused(config, error))
}

/// Waits for the full cluster at the discovery URL without registering, as a proxy does.
pub(crate) async fn members(config: &Config) -> Result<InitialCluster, UrlError> {
    let mut directory = Directory::new(config, String::new())?;
    let state = directory.read().await?;
    if state.is_full() { cluster_of(&state) } else { directory.complete(state).await }
}

/// Logs the same lines as etcd does when discovery fails.
fn log_refused(config: &Config, error: &UrlError) {
    let url = &config.discovery_url;
    let reason = wrapped(error);
    if *error != UrlError::Full {
        logging::warn("failed to start etcd").field("error", &reason).emit();
    } else if config.discovery_fallback == "proxy" {
        logging::warn("discovery cluster is full, falling back to proxy")
            .field("fallback-proxy", "proxy")
            .field("error", &reason)
            .emit();
        return;
    }
    let (msg, reason) = match error {
        UrlError::DuplicateId => {
            ("member has been registered with discovery service", error.to_string())
        }
        UrlError::DuplicateName => {
            ("member with duplicated name has already been registered", error.to_string())
        }
        _ => ("failed to bootstrap; discovery token was already used", reason),
    };
    let line = logging::warn(msg);
    let is_known = *error == UrlError::DuplicateId;
    let line = if is_known { line.field("name", &config.name) } else { line };
    line.field("discovery-token", url).field("error", &reason).emit();
    if is_known {
        logging::warn("but could not find valid cluster configuration")
            .field("data-dir", &config.data_dir)
            .emit();
        logging::warn("check data dir if previous bootstrap succeeded").emit();
        logging::warn("or use a new discovery token if previous bootstrap failed").emit();
        return;
    }
    if *error == UrlError::DuplicateName {
        logging::warn("cURL the discovery token URL for details").emit();
    }
    logging::warn("do not reuse discovery token; generate a new one to bootstrap a cluster").emit();
}

/// Formats the error with the prefix that etcd adds.
pub(crate) fn wrapped(error: &UrlError) -> String {
    format!("failed to join discovery cluster ({error})")
}

/// The content of the discovery directory at one index.
struct State {
    size: usize,
    /// The registered members, sorted by created index.
    members: Vec<Node>,
    index: u64,
}

impl State {
    /// The first `size` registered members, or all of them while the cluster is incomplete.
    fn first(&self) -> &[Node] {
        &self.members[..self.members.len().min(self.size)]
    }

    fn is_full(&self) -> bool {
        self.members.len() >= self.size
    }
}

struct Directory {
    keys: Keys,
    /// This member's ID, which is also the name of its key. Empty for a proxy.
    own: String,
    retries: u32,
}

impl Directory {
    fn new(config: &Config, own: String) -> Result<Self, UrlError> {
        let refused = |error: net::tls::TlsError| UrlError::Refused(error.to_string());
        let algorithms = Algorithms::new(&[], None, None).map_err(refused)?;
        let client = Client::new(&Settings::default(), &algorithms, &[], &tls::report());
        let mut dialer = Dialer::new(std::sync::Arc::new(client.map_err(refused)?), None);
        if !config.discovery_proxy.is_empty() {
            let proxy = &config.discovery_proxy;
            let proxies = Proxies::of_url(proxy);
            let proxies = proxies
                .ok_or_else(|| UrlError::Refused(format!("invalid proxy address {proxy:?}")))?;
            logging::info("running proxy with discovery").field("proxy-url", proxy).emit();
            dialer = dialer.with_proxies(proxies);
        }
        let keys = Keys::new(&config.discovery_url, dialer).map_err(UrlError::from)?;
        Ok(Self { keys, own, retries: 0 })
    }

    async fn join(&mut self, urls: &str) -> Result<Joined, UrlError> {
        // Whether an unanswered request of this process may have registered the member.
        let mut has_tried = false;
        let is_late = loop {
            let state = self.check().await?;
            match state.members.iter().find(|member| member.name() == self.own) {
                // Already registered: an earlier start was interrupted, or a response was lost.
                Some(member) if member.value == urls => break state.is_full() && !has_tried,
                Some(_) => return Err(UrlError::DuplicateId),
                None => {}
            }
            match self.register(urls).await {
                Ok(()) => break false,
                Err(Failure::Refused { code: EXISTS, .. }) => return Err(UrlError::DuplicateId),
                Err(Failure::Unavailable(reason)) => {
                    self.retry_after_loss(&reason, "register member").await
                }
                Err(failure) => return Err(failure.into()),
            }
            has_tried = true;
        };
        let state = self.check().await?;
        Ok(Joined { cluster: self.complete(state).await?, is_late })
    }

    /// Reads the directory. Fails if the cluster is full without this member.
    async fn check(&mut self) -> Result<State, UrlError> {
        let state = self.read().await?;
        let is_in = state.first().iter().any(|member| member.name() == self.own);
        if state.is_full() && !is_in { Err(UrlError::Full) } else { Ok(state) }
    }

    /// Rereads the directory while waiting for the cluster, and logs the members.
    async fn refresh(&mut self) -> Result<State, UrlError> {
        let state = if self.own.is_empty() { self.read().await? } else { self.check().await? };
        self.log_members(&state);
        Ok(state)
    }

    /// Reads the cluster size and the members, retrying until the service responds.
    async fn read(&mut self) -> Result<State, UrlError> {
        loop {
            let (path, failure) = match self.keys.get(SIZE).await {
                Err(Failure::Refused { code: NOT_FOUND, text }) => {
                    return Err(UrlError::NoSize(text));
                }
                Err(failure) => (SIZE, failure),
                Ok((node, _)) => {
                    let size = read_size(&node.value);
                    let size = size.ok_or(UrlError::BadSize(node.value))?;
                    match self.keys.get("").await {
                        Ok((node, index)) => return Ok(state(size, node, index)),
                        Err(failure) => ("", failure),
                    }
                }
            };
            let Failure::Unavailable(reason) = failure else { return Err(failure.into()) };
            let detail = format!("error #0: {reason}\n");
            let reason = format!("client: etcd cluster is unavailable or misconfigured; {detail}");
            self.line(logging::warn("failed to get from discovery server"))
                .field("path", &self.keys.path(path))
                .field("error", &reason)
                .field("err-detail", &detail)
                .emit();
            self.pause("cluster status check").await;
        }
    }

    async fn register(&self, urls: &str) -> Result<(), Failure> {
        let created = self.keys.create(&self.own, urls).await?.created;
        // Wait until the key is visible: the server that answers reads may lag behind the write.
        self.keys.watch(&self.own, false, created).await?;
        Ok(())
    }

    /// Waits until all members have registered.
    async fn complete(&mut self, mut state: State) -> Result<InitialCluster, UrlError> {
        self.log_members(&state);
        while !state.is_full() {
            let found = state.members.len();
            self.line(logging::info("found peers from discovery server; waiting for more"))
                .field("found-peers", &found)
                .field("needed-peers", &(state.size - found))
                .emit();
            match self.keys.watch("", true, state.index + 1).await {
                Ok(None) => tokio::time::sleep(WATCH_PAUSE).await,
                Ok(Some(node)) => {
                    state.index = node.modified;
                    if add(&mut state.members, &node) {
                        self.log_member(&node);
                    }
                }
                Err(Failure::Unavailable(reason)) => {
                    self.retry_after_loss(&reason, "waiting for other nodes").await;
                    state = self.refresh().await?;
                }
                // The next event is no longer in the server's history.
                Err(Failure::Refused { code: CLEARED, .. }) => {
                    state = self.refresh().await?;
                }
                Err(failure) => return Err(failure.into()),
            }
        }
        self.line(logging::info("found all needed peers from discovery server"))
            .field("found-peers", &state.first().len())
            .emit();
        cluster_of(&state)
    }

    fn log_members(&self, state: &State) {
        state.first().iter().for_each(|member| self.log_member(member));
    }

    fn log_member(&self, member: &Node) {
        let (msg, field) = match member.name() == self.own {
            true => ("found self from discovery server", "self"),
            false => ("found peer from discovery server", "peer"),
        };
        self.line(logging::info(msg)).field(field, member.name()).emit();
    }

    /// Logs a failed request, and sleeps before it is retried.
    async fn retry_after_loss(&mut self, reason: &str, step: &str) {
        self.line(logging::warn("lost the connection to the discovery server"))
            .field("error", reason)
            .emit();
        self.pause(step).await;
    }

    /// Sleeps before the next attempt. There is no retry limit: the operator decides when to stop.
    async fn pause(&mut self, reason: &str) {
        self.retries = self.retries.saturating_add(1);
        let pause = pause_after(self.retries);
        logging::info("retry connecting to discovery service")
            .field("url", &self.keys.server())
            .field("reason", reason)
            .duration("backoff", pause)
            .emit();
        tokio::time::sleep(pause).await;
    }

    fn line(&self, line: logging::Line) -> logging::Line {
        line.field("discovery-url", &self.keys.server())
    }
}

impl From<Failure> for UrlError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable(text) | Failure::Refused { text, .. } => Self::Refused(text),
            Failure::Empty => Self::Refused("client: response body is empty".to_owned()),
            Failure::NotTheApi => Self::NotTheApi,
            Failure::Address(text) => Self::Address(text),
        }
    }
}

fn read_size(text: &str) -> Option<usize> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let size = text.parse().ok().filter(|_| is_number)?;
    (1..=MEMBERS_MAX).contains(&size).then_some(size)
}

fn state(size: usize, directory: Node, index: u64) -> State {
    let mut members = directory.nodes;
    members.retain(|member| member.name() != CONFIG);
    members.sort_by_key(|member| member.created);
    State { size, members, index }
}

/// Adds the member from a watch event, unless it is a duplicate or the event is a deletion.
fn add(members: &mut Vec<Node>, node: &Node) -> bool {
    let is_new = !node.value.is_empty() && members.iter().all(|known| known.key != node.key);
    if is_new {
        members.push(node.clone());
    }
    is_new
}

fn cluster_of(state: &State) -> Result<InitialCluster, UrlError> {
    let urls: Vec<&str> = state.first().iter().map(|member| member.value.as_str()).collect();
    let cluster = InitialCluster::parse(&urls.join(",")).map_err(|_| UrlError::InvalidUrl)?;
    if cluster.count() == state.size { Ok(cluster) } else { Err(UrlError::DuplicateName) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, created: u64, value: &str) -> Node {
        let (key, value) = (format!("/v2/t/{name}"), value.to_owned());
        Node { key, value, created, modified: created, nodes: Vec::new() }
    }

    #[test]
    fn the_first_registered_members_form_the_cluster() {
        let nodes = vec![
            node("9", 7, "c=http://127.0.0.1:3"),
            node(CONFIG, 1, ""),
            node("8", 5, "b=http://127.0.0.1:2"),
            node("7", 3, "a=http://127.0.0.1:1"),
        ];
        let state = state(2, Node { nodes, ..Node::default() }, 9);
        assert!(state.is_full());
        let cluster = cluster_of(&state).unwrap().to_string();
        assert_eq!(cluster, "a=http://127.0.0.1:1,b=http://127.0.0.1:2");
    }

    #[test]
    fn an_event_adds_a_member_once() {
        let mut members = vec![node("7", 3, "a=http://127.0.0.1:1")];
        assert!(!add(&mut members, &node("7", 3, "a=http://127.0.0.1:1")));
        assert!(!add(&mut members, &node("8", 5, "")), "the event is a deletion");
        assert!(add(&mut members, &node("9", 6, "b=http://127.0.0.1:2")));
        assert_eq!(members.len(), 2);
    }

    #[test]
    fn an_invalid_cluster_is_rejected() {
        for (second, error) in [
            ("a=http://127.0.0.1:2", UrlError::DuplicateName),
            ("b=nonsense", UrlError::InvalidUrl),
        ] {
            let members = vec![node("1", 1, "a=http://127.0.0.1:1"), node("2", 2, second)];
            assert_eq!(cluster_of(&State { size: 2, members, index: 2 }), Err(error));
        }
    }

    #[test]
    fn a_size_is_a_positive_number() {
        assert_eq!([read_size("3"), read_size("1000")], [Some(3), Some(1000)]);
        for bad in ["0", "-1", "+3", "", " 3", "x", "1001", "99999999999999999999"] {
            assert_eq!(read_size(bad), None, "{bad:?}");
        }
    }
}
