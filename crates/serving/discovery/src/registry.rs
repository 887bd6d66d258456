//! Forms a cluster through etcd's v3 discovery service: an etcd cluster that stores the expected
//! cluster size, and in which each member registers itself.
//!
//! ```text
//!  /_etcd/registry/TOKEN/_config/size       N
//!  /_etcd/registry/TOKEN/members/ID         NAME=URL[,NAME=URL]
//!
//!  size ─► members: is it full? ─► register ─► check again ─► watch until there are N
//! ```
//!
//! *Invariants.* 1. Every member takes the first N registrations, by create revision, as the
//! cluster. 2. Registering is idempotent, so an interrupted start can be repeated.
//!
//! *Contract.* `server/etcdserver/api/v3discovery/discovery.go` of etcd v3.7.

use std::time::Duration;

use base::MemberId;
use bytes::Bytes;
use config::{Config, Discovery, InitialCluster};
use proto::mvccpb::KeyValue;
use thiserror::Error;

use super::service::{Failure, Service};

const PREFIX: &str = "_etcd/registry";

/// The largest cluster size that discovery accepts. Real clusters are far smaller.
pub(crate) const MEMBERS_MAX: usize = 1_000;

/// The backoff doubles up to 2 to the power of this value, in seconds.
const DOUBLINGS_MAX: u32 = 8;

/// The reason why v3 discovery failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
enum RegistryError {
    #[error("discovery: size key not found")]
    SizeNotFound,
    #[error("discovery: size key is bad")]
    BadSize,
    #[error("discovery: cluster is full")]
    Full,
    #[error("discovery: invalid peer URL")]
    InvalidUrl,
    #[error("discovery: found duplicate name")]
    DuplicateName,
    /// The discovery service rejected the login, or the connection settings are invalid.
    #[error("{0}")]
    Refused(String),
}

/// A member that has registered with the discovery service.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Registered {
    created: i64,
    key: String,
    /// The member's name and peer URLs, in the syntax of `--initial-cluster`.
    urls: String,
}

/// Registers this member (`own`) and waits for the full cluster. Without `--discovery-endpoints`,
/// returns `own` unchanged.
pub(crate) async fn join(config: &Config, own: InitialCluster) -> Result<InitialCluster, String> {
    if config.discovery.endpoints.is_empty() {
        return Ok(own);
    }
    logging::info("Bootstrapping cluster using v3 discovery.").emit();
    let mut registry = Registry::new(config, crate::own_id(config));
    let cluster = match registry.join(own.to_string()).await {
        Ok(cluster) => cluster,
        Err(error) => {
            let line = registry.line(logging::error("discovery failed to join cluster"));
            line.text("error", &error).emit();
            let reason = format!("failed to join discovery cluster ({error})");
            logging::warn("failed to bootstrap; discovery token was already used")
                .field("discovery-token", &config.discovery.token)
                .field("discovery-endpoints", &config.discovery.endpoints)
                .field("error", &reason)
                .emit();
            logging::warn(
                "do not reuse discovery token; generate a new one to bootstrap a cluster",
            )
            .emit();
            return Err(reason);
        }
    };
    let line = registry.line(logging::info("discovery joined cluster successfully"));
    line.text("cluster", &cluster).emit();
    if cluster.check_joining(config).is_err() {
        return Err(format!("discovery cluster {cluster} has duplicate url"));
    }
    Ok(cluster)
}

struct Registry<'a> {
    config: &'a Config,
    service: Service,
    size_key: String,
    members_prefix: String,
    own_key: String,
    retries: u32,
}

/// The expected cluster size and the registered members, as of `revision`.
struct State {
    size: usize,
    members: Vec<Registered>,
    revision: i64,
}

impl<'a> Registry<'a> {
    fn new(config: &'a Config, own: MemberId) -> Self {
        let token = &config.discovery.token;
        let members_prefix = join_path(&[PREFIX, token, "members"]);
        Self {
            config,
            service: Service::new(&config.discovery),
            size_key: join_path(&[PREFIX, token, "_config/size"]),
            own_key: format!("{members_prefix}/{own}"),
            members_prefix,
            retries: 0,
        }
    }

    async fn join(&mut self, urls: String) -> Result<InitialCluster, RegistryError> {
        self.check().await?;
        self.register(&urls).await?;
        let mut state = self.check().await?;
        while state.members.len() < state.size {
            let Err(error) = self.wait(&mut state).await else { break };
            // Back off, so that a watch that fails immediately does not cause a busy loop.
            self.pause("waiting for other nodes", error).await?;
            // Reread the members, to pick up registrations that the broken watch missed.
            state = self.check().await?;
        }
        cluster_of(&state)
    }

    /// Reads the registrations, with retries. Fails if the cluster is full without this member.
    async fn check(&mut self) -> Result<State, RegistryError> {
        loop {
            let error = match self.state().await {
                Ok(state) => {
                    self.retries = 0;
                    let mut first = state.members.iter().take(state.size);
                    let is_full = state.members.len() >= state.size;
                    if is_full && !first.any(|member| member.key == self.own_key) {
                        return Err(RegistryError::Full);
                    }
                    return Ok(state);
                }
                Err(ReadError::Final(error)) => return Err(error),
                Err(ReadError::Failure(error)) => error,
            };
            self.pause("cluster status check", error).await?;
        }
    }

    async fn state(&mut self) -> Result<State, ReadError> {
        let size = self.service.get(&self.size_key).await.inspect_err(|error| {
            self.line(logging::warn("failed to get cluster size from discovery service"))
                .field("clusterSizeKey", &self.size_key)
                .text("error", error)
                .emit();
        })?;
        let size = read_size(&size.ok_or(RegistryError::SizeNotFound)?);
        let size = size.ok_or(RegistryError::BadSize)?;
        let listed = self.service.list(&self.members_prefix, MEMBERS_MAX).await;
        let (keys, revision) = listed.inspect_err(|error| {
            self.line(logging::warn("failed to get cluster members from discovery service"))
                .field("membersKeyPrefix", &self.members_prefix)
                .text("error", error)
                .emit();
        })?;
        let mut state = State { size, members: Vec::new(), revision };
        keys.iter().for_each(|key| self.add(&mut state, key));
        Ok(state)
    }

    async fn register(&mut self, urls: &str) -> Result<(), RegistryError> {
        loop {
            let Err(error) = self.service.put(&self.own_key, urls).await else {
                self.retries = 0;
                self.line(logging::info("register member itself successfully"))
                    .field("memberKey", &self.own_key)
                    .field("memberInfo", urls)
                    .emit();
                return Ok(());
            };
            self.line(logging::warn("failed to register members itself to the discovery service"))
                .field("memberKey", &self.own_key)
                .text("error", &error)
                .emit();
            self.pause("register member itself", error).await?;
        }
    }

    /// Watches for registrations until the cluster is complete. Fails if the watch breaks.
    async fn wait(&mut self, state: &mut State) -> Result<(), Failure> {
        let counts = |line: logging::Line, state: &State| {
            line.field("clusterSize", &state.size)
                .field("found-peers", &state.members.len())
                .emit();
        };
        counts(self.line(logging::info("waiting for peers from discovery service")), state);
        let watched: Result<(), Failure> = async {
            let mut watch = self.service.watch(&self.members_prefix, state.revision + 1).await?;
            while state.members.len() < state.size {
                watch.next().await?.iter().for_each(|key| self.add(state, key));
            }
            Ok(())
        }
        .await;
        watched.inspect_err(|error| {
            self.line(logging::warn("failed to watch the discovery service"))
                .text("error", error)
                .emit();
        })?;
        counts(self.line(logging::info("found all needed peers from discovery service")), state);
        Ok(())
    }

    fn add(&self, state: &mut State, key: &KeyValue) {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        let (name, urls) = (text(&key.key), text(&key.value));
        let known = state.members.iter().any(|member| member.key == name);
        let line = match () {
            () if !urls.contains('=') => {
                logging::warn("invalid peer info returned from discovery service")
            }
            () if known => logging::warn("found duplicate peer from discovery service"),
            () if state.members.len() >= MEMBERS_MAX => {
                logging::warn("the discovery service lists more members than a cluster may have")
            }
            () => {
                let created = key.create_revision;
                let at = state.members.partition_point(|member| member.created <= created);
                let member = Registered { created, key: name.clone(), urls: urls.clone() };
                state.members.insert(at, member);
                logging::info("found peer from discovery service")
            }
        };
        self.line(line).field("memberKey", &name).field("memberInfo", &urls).emit();
    }

    /// Fails if `error` is permanent, and otherwise sleeps. There is no retry limit.
    async fn pause(&mut self, reason: &str, error: Failure) -> Result<(), RegistryError> {
        if let Failure::Refused(text) = error {
            return Err(RegistryError::Refused(text));
        }
        self.retries = self.retries.saturating_add(1);
        let pause = pause_after(self.retries);
        self.line(logging::warn("retry connecting to discovery service"))
            .field("reason", reason)
            .duration("backoff", pause)
            .emit();
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Adds the token and endpoint fields that every log line about v3 discovery carries.
    fn line(&self, line: logging::Line) -> logging::Line {
        let Discovery { token, endpoints, .. } = &self.config.discovery;
        line.field("discovery-token", token).field("discovery-endpoints", &endpoints.join(","))
    }
}

/// The reason why the registrations could not be read: a permanent error or a failed request.
#[derive(Debug, Error)]
enum ReadError {
    #[error(transparent)]
    Final(#[from] RegistryError),
    #[error(transparent)]
    Failure(#[from] Failure),
}

/// The exponential backoff after this many failed attempts.
pub(crate) fn pause_after(attempts: u32) -> Duration {
    Duration::from_secs(1 << attempts.min(DOUBLINGS_MAX))
}

fn read_size(text: &[u8]) -> Option<usize> {
    let size: usize = std::str::from_utf8(text).ok()?.parse().ok()?;
    (1..=MEMBERS_MAX).contains(&size).then_some(size)
}

/// Builds the initial cluster from the first `state.size` registered members.
fn cluster_of(state: &State) -> Result<InitialCluster, RegistryError> {
    let first = state.members.iter().take(state.size);
    let urls: Vec<&str> = first.map(|member| member.urls.as_str()).collect();
    let cluster = InitialCluster::parse(&urls.join(",")).map_err(|_| RegistryError::InvalidUrl)?;
    // The parser merges two members with the same name, so detect that by counting.
    if cluster.count() < urls.len() {
        return Err(RegistryError::DuplicateName);
    }
    Ok(cluster)
}

/// Joins key segments like Go's `path.Join`, resolving `.`, `..` and repeated slashes.
pub(crate) fn join_path(parts: &[&str]) -> String {
    String::from_utf8_lossy(&store::v2::clean(parts.join("/").as_bytes())).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registry(config: &Config) -> Registry<'_> {
        Registry::new(config, MemberId(0xa))
    }

    fn key(id: &str, created: i64, value: &str) -> KeyValue {
        KeyValue {
            key: format!("/_etcd/registry/t/members/{id}").into(),
            value: value.to_owned().into(),
            create_revision: created,
            ..KeyValue::default()
        }
    }

    fn config() -> Config {
        let mut config = Config::default();
        config.discovery.token = "t".to_owned();
        config
    }

    #[test]
    fn keys_are_paths() {
        let config = config();
        let registry = registry(&config);
        assert_eq!(registry.size_key, "/_etcd/registry/t/_config/size");
        assert_eq!(registry.own_key, "/_etcd/registry/t/members/a");
        assert_eq!(join_path(&[PREFIX, "a//b/./c/", "members"]), "/_etcd/registry/a/b/c/members");
        assert_eq!(join_path(&[PREFIX, "..", "members"]), "/_etcd/members");
    }

    #[test]
    fn the_first_registered_members_form_the_cluster() {
        let config = config();
        let registry = registry(&config);
        let mut state = State { size: 2, members: Vec::new(), revision: 1 };
        for (id, created, value) in [
            ("1", 9, "c=http://127.0.0.1:3"),
            ("2", 5, " b=http://127.0.0.1:2 "),
            ("3", 4, "nonsense"),
            ("4", 3, "a=http://127.0.0.1:1"),
            ("4", 2, "again=http://127.0.0.1:1"),
        ] {
            registry.add(&mut state, &key(id, created, value));
        }
        assert_eq!(state.members.len(), 3);
        let cluster = cluster_of(&state).expect("a cluster").to_string();
        assert_eq!(cluster, "a=http://127.0.0.1:1,b=http://127.0.0.1:2");
    }

    #[test]
    fn an_invalid_cluster_is_rejected() {
        let config = config();
        let registry = registry(&config);
        for (second, error) in [
            ("a=http://127.0.0.1:2", RegistryError::DuplicateName),
            ("b=nonsense", RegistryError::InvalidUrl),
        ] {
            let mut state = State { size: 2, members: Vec::new(), revision: 1 };
            registry.add(&mut state, &key("1", 1, "a=http://127.0.0.1:1"));
            registry.add(&mut state, &key("2", 2, second));
            assert_eq!(cluster_of(&state), Err(error));
        }
    }

    #[test]
    fn a_size_is_a_positive_number() {
        let read = |text: &str| read_size(text.as_bytes());
        assert_eq!([read("3"), read("+3"), read("1000")], [Some(3), Some(3), Some(1000)]);
        for bad in ["0", "-1", "", " 3", "3\n", "x", "1001", "99999999999999999999"] {
            assert_eq!(read(bad), None, "{bad:?}");
        }
    }
}
