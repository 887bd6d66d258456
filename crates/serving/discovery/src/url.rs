//! The discovery service of `--discovery`: a directory of the v2 API, which etcd supported up to
//! version 3.5.
//!
//! ```text
//!  URL/_config/size       N
//!  URL/ID                 NAME=URL[,NAME=URL]
//! ```
//!
//! *Invariants.* A request ends within [`TIMEOUT`], and a watch within [`WATCH_MAX`].
//!
//! *Absent.* The fallback to proxy mode when the cluster is full.
//!
//! *Contract.* `etcdserver/api/v2discovery/discovery.go` of etcd v3.4: the requests, the log lines
//! and the pauses.

use std::sync::Arc;
use std::time::Duration;

use config::{Config, InitialCluster};
use http::Method;
use net::tls::{Algorithms, Client, Settings};
use net::url::Parts;
use net::{Dialer, Proxies};
use serde::Deserialize;
use v2_client::keys::{self, Node};
use v2_client::{Endpoint, FORM, Request, Sender};

use super::registry::{self, Error, Event, Failure, MEMBERS_MAX, READING, Registered, Registry};
use super::{Joined, NotJoined, wrapped};

const SIZE: &str = "_config/size";

/// The timeouts for a whole request and for opening a connection.
const TIMEOUT: Duration = Duration::from_secs(5);
const DIAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A watch is reopened after this time, in case the server died without closing the connection.
const WATCH_MAX: Duration = Duration::from_secs(360);

/// The pause after a watch that ended without an event.
const WATCH_PAUSE: Duration = Duration::from_secs(1);

/// The maximum size of a response. It is enough for a thousand members with several URLs each.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// The error codes of the v2 API for a missing key, for an existing key, and for a watch whose
/// index is no longer in the server's history.
const NOT_FOUND: i64 = 100;
const EXISTS: i64 = 105;
const CLEARED: i64 = 401;

/// Registers this member with its `urls`, and waits for the full cluster.
pub(crate) async fn join(config: &Config, urls: &str) -> Result<Joined, NotJoined> {
    let id = crate::own_id(config).to_string();
    let joined = async { registry::join(Directory::new(config)?, &id, urls).await };
    joined.await.map_err(|error| {
        log_refused(config, &error);
        let reason = format!("{}: {}", wrapped(&error), advice(&error, &config.discovery_url));
        if error == Error::Full { NotJoined::Full(reason) } else { NotJoined::Failed(reason) }
    })
}

/// Waits for the full cluster at the discovery URL without registering, as a proxy does.
pub async fn members(config: &Config) -> Result<InitialCluster, String> {
    let found = async { registry::members(Directory::new(config)?).await };
    found.await.map_err(|error| format!("{error}: {}", advice(&error, &config.discovery_url)))
}

struct Directory {
    sender: Sender,
    endpoint: Endpoint,
    /// The URL of the server, without a path.
    server: String,
}

/// A successful response of the keys API.
#[derive(Deserialize)]
struct Success {
    node: Node,
}

impl Directory {
    fn new(config: &Config) -> Result<Self, Error> {
        let refused = |error: net::tls::TlsError| Error::Refused(error.to_string());
        let algorithms = Algorithms::new(&[], None, None).map_err(refused)?;
        let client = Client::new(&Settings::default(), &algorithms, &[], &process::tls::report());
        let mut dialer = Dialer::new(Arc::new(client.map_err(refused)?), None);
        if !config.discovery_proxy.is_empty() {
            let proxy = &config.discovery_proxy;
            let proxies = Proxies::of_url(proxy)
                .ok_or_else(|| Error::Refused(format!("invalid proxy address {proxy:?}")))?;
            logging::info("running proxy with discovery").field("proxy-url", proxy).emit();
            dialer = dialer.with_proxies(proxies);
        }
        let scheme = Parts::read(&config.discovery_url).map_err(Error::Address)?.scheme;
        if !matches!(scheme.as_str(), "http" | "https") {
            return Err(Error::Address(format!("unsupported protocol scheme {scheme:?}")));
        }
        let endpoint = Endpoint::read(&config.discovery_url).map_err(Error::Address)?;
        let server = endpoint.dialled().map_err(|error| Error::Address(error.to_string()))?;
        let sender = Sender {
            dialer,
            connect_timeout: DIAL_TIMEOUT,
            header_timeout: None,
            credentials: None,
            response_bytes_max: RESPONSE_BYTES_MAX,
            print_curl: None,
        };
        Ok(Self { sender, endpoint, server: server.to_string() })
    }

    /// Sends a request, and returns the node and the index of its response. The node is empty if a
    /// watch has ended without a change, because the server stops or a proxy times out.
    async fn ask(&self, request: &Request, within: Duration) -> Result<(Node, u64), Failure> {
        let sent = tokio::time::timeout(within, self.sender.follow(&self.endpoint, request)).await;
        let response = sent
            .map_err(|_| Failure::Unavailable("context deadline exceeded".to_owned()))?
            .map_err(|error| Failure::Unavailable(error.to_string()))?;
        Err(match keys::read(&response) {
            Ok((Success { node }, index)) => return Ok((node, index)),
            Err(keys::Error::Refused(refusal)) => match refusal.code {
                NOT_FOUND if request.path.ends_with(SIZE.as_bytes()) => {
                    Error::NoSize(refusal.to_string()).into()
                }
                EXISTS => Error::DuplicateId.into(),
                CLEARED => Failure::Unavailable(refusal.to_string()),
                _ => Error::Refused(refusal.to_string()).into(),
            },
            Err(keys::Error::Empty) if request.is_wait() => {
                tokio::time::sleep(WATCH_PAUSE).await;
                return Ok((Node::default(), 0));
            }
            Err(keys::Error::NotTheApi) => Error::NotTheApi.into(),
            Err(error) => Error::Refused(error.to_string()).into(),
        })
    }

    async fn get(&self, path: &str) -> Result<(Node, u64), Failure> {
        let query = ["quorum", "recursive", "sorted"].map(|name| (name, "false".into())).into();
        self.ask(&Request { query, ..Request::new(Method::GET, path) }, TIMEOUT).await
    }

    /// Waits for the first change at index `from` or later. An empty path selects all members.
    async fn wait(&self, path: &str, from: u64) -> Result<Node, Failure> {
        let query = vec![
            ("recursive", path.is_empty().to_string().into()),
            ("wait", "true".into()),
            ("waitIndex", from.to_string().into()),
        ];
        Ok(self.ask(&Request { query, ..Request::new(Method::GET, path) }, WATCH_MAX).await?.0)
    }
}

impl Registry for Directory {
    async fn size(&mut self) -> Result<String, Failure> {
        Ok(self.get(&format!("/{SIZE}")).await?.0.value)
    }

    async fn members(&mut self) -> Result<(Vec<Registered>, u64), Failure> {
        let (directory, index) = self.get("").await?;
        let entries = directory.nodes.into_iter().flatten().map(registered);
        Ok((entries.filter(|entry| entry.key != "_config").collect(), index))
    }

    async fn register(&mut self, key: &str, urls: &str) -> Result<(), Failure> {
        let path = format!("/{key}");
        let request = Request {
            query: vec![("prevExist", "false".into())],
            kind: Some(FORM),
            body: Some(v2_client::form(&[("value", urls.into())]).into()),
            ..Request::new(Method::PUT, path.as_str())
        };
        let (node, _) = self.ask(&request, TIMEOUT).await?;
        // Wait until the key is visible: the server that answers reads may lag behind the write.
        self.wait(&path, node.created_index).await.map(drop)
    }

    async fn watch(&mut self, mut after: u64) -> Result<Vec<Registered>, Failure> {
        loop {
            let node = self.wait("", after + 1).await?;
            // A deletion has no value.
            if !node.value.is_empty() {
                return Ok(vec![registered(node)]);
            }
            after = after.max(node.modified_index);
        }
    }

    fn log(&self, event: Event<'_>) {
        let at_server = |line: logging::Line| line.field("discovery-url", &self.server);
        let info = |msg| at_server(logging::info(msg));
        match event {
            Event::Found { member, is_own: true } => {
                info("found self from discovery server").field("self", &member.key)
            }
            Event::Found { member, .. } => {
                info("found peer from discovery server").field("peer", &member.key)
            }
            Event::Waiting { found, size } => {
                info("found peers from discovery server; waiting for more")
                    .field("found-peers", &found)
                    .field("needed-peers", &(size - found))
            }
            Event::Complete { size } => {
                info("found all needed peers from discovery server").field("found-peers", &size)
            }
            Event::Retry { step, error, pause } => {
                let msg = match step {
                    READING => "failed to get from discovery server",
                    _ => "lost the connection to the discovery server",
                };
                at_server(logging::warn(msg)).field("error", error).emit();
                logging::info("retry connecting to discovery service")
                    .field("url", &self.server)
                    .field("reason", step)
                    .duration("backoff", pause)
            }
        }
        .emit();
    }
}

fn registered(node: Node) -> Registered {
    let key = node.key.rsplit('/').next().unwrap_or_default().to_owned();
    Registered { key, urls: node.value, created: node.created_index, modified: node.modified_index }
}

/// Explains the error to the operator, and says how to fix it.
fn advice(error: &Error, url: &str) -> String {
    let base = url.trim_end_matches('/');
    match error {
        Error::NoSize(_) => format!(
            "{url} has no cluster size yet; set the number of founding members, for example: \
                 curl -X PUT {base}/{SIZE} -d value=3"
        ),
        Error::BadSize(found) => format!(
            "{base}/{SIZE} must be the number of founding members, from 1 to {MEMBERS_MAX}, \
                 but is {found:?}"
        ),
        Error::Full => format!(
            "all expected members have already registered at {url}; add this member with \
                 `member add`, run it as a proxy with --discovery-fallback=proxy, or create \
                 another cluster with a new discovery URL"
        ),
        Error::DuplicateId => format!(
            "a member with these peer URLs has already registered at {url}; start it with its \
                 data directory, or create a new cluster with a new discovery URL"
        ),
        Error::DuplicateName => format!(
            "two members have registered at {url} with the same name; give each its own \
                 --name, and start again with a new discovery URL"
        ),
        Error::InvalidUrl => {
            format!("{url} contains an invalid member entry; use a new discovery URL")
        }
        Error::NotTheApi => format!(
            "{url} does not respond like etcd's v2 keys API; check the URL, and check that \
                 the server runs with --enable-v2"
        ),
        Error::Address(_) => {
            format!("invalid discovery URL {url:?}; expected http://HOST:2379/v2/keys/TOKEN")
        }
        Error::Refused(_) => format!("the discovery URL is {url}"),
    }
}

/// Logs the same lines as etcd does when discovery fails.
fn log_refused(config: &Config, error: &Error) {
    let url = &config.discovery_url;
    let reason = wrapped(error);
    if *error != Error::Full {
        logging::warn("failed to start etcd").field("error", &reason).emit();
    } else if config.discovery_fallback == "proxy" {
        logging::warn("discovery cluster is full, falling back to proxy")
            .field("fallback-proxy", "proxy")
            .field("error", &reason)
            .emit();
        return;
    }
    let (msg, reason) = match error {
        Error::DuplicateId => {
            ("member has been registered with discovery service", error.to_string())
        }
        Error::DuplicateName => {
            ("member with duplicated name has already been registered", error.to_string())
        }
        _ => ("failed to bootstrap; discovery token was already used", reason),
    };
    let line = logging::warn(msg);
    let is_known = *error == Error::DuplicateId;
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
    if *error == Error::DuplicateName {
        logging::warn("cURL the discovery token URL for details").emit();
    }
    logging::warn("do not reuse discovery token; generate a new one to bootstrap a cluster").emit();
}
