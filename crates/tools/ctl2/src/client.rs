//! The client for a cluster: tries one endpoint after another until a member responds.
//!
//! ```text
//!  flags, ETCDCTL_* ─► endpoints ─► /v2/members ─► the members' own endpoints ─► requests
//!                                   (not with --no-sync)
//! ```
//!
//! *Invariants.* A request that must not be executed twice is sent only once. The endpoint that
//! responded last is tried first for the next request.
//!
//! *Contract.* `client/client.go` and `etcdctl/ctlv2/command/util.go` of etcd v3.4.

use std::sync::Arc;
use std::time::Duration;

use base::go;
use cli::failure::{Failure, Outcome};
use cli::{discover, password};
use hyper::Method;
use net::http1::FullResponse as Response;
use net::tls::{Algorithms, Report, TlsError};
use net::{Dialer, Proxies};
use tokio::time::Instant;
use v2_client::{Endpoint, Request, Sender};

use super::command::Call;
use super::error::{BAD_CONNECTION, Error, SERVER_ERROR, plain};
use super::members::{self, Member};

const DEFAULT_ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";

/// The upper limit on the time to establish a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of a response, which exceeds any v2 store that etcd can hold in memory.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// Sends requests to the members.
pub(super) struct Client {
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint to try first, normally the one that responded last.
    pinned: usize,
    sender: Sender,
    /// The time limit for all requests of the command together; `None` means no limit.
    command_timeout: Option<Duration>,
    /// The time of the command's first request, from which `command_timeout` counts.
    started: Option<Instant>,
}

impl Client {
    /// Creates a client from the flags and the environment. Unless `--no-sync` is set, replaces the
    /// endpoints with the client URLs that the members advertise.
    pub(super) async fn connect(call: &Call) -> Outcome<Self> {
        let mut client = Self::new(call)?;
        let prints_curl = client.sender.print_curl.is_some();
        if !call.global.bool("no-sync") {
            let names = client.names(",");
            if prints_curl {
                super::report(format!("start to sync cluster using endpoints({names})"));
            }
            match client.sync().await {
                Err(Error::NoEndpoints) => {
                    super::report("etcd cluster has no published client endpoints.");
                    super::report(format!(
                        "Try '--no-sync' if you want to access non-published client \
                         endpoints({names})."
                    ));
                    return Err(Error::NoEndpoints.fail(SERVER_ERROR));
                }
                Err(error) if error.is_connection() => return Err(error.fail(BAD_CONNECTION)),
                // A user who may not list members may still be allowed to access keys.
                Err(_) | Ok(()) => {}
            }
            if prints_curl {
                super::report(format!("got endpoints({}) after sync", client.names(",")));
            }
        }
        // Fetching the member list does not count toward the command's own time limit.
        client.started = None;
        client.show_endpoints();
        Ok(client)
    }

    /// Creates a client that uses the given endpoints, without fetching the member list.
    pub(super) fn unsynced(call: &Call) -> Outcome<Self> {
        let client = Self::new(call)?;
        client.show_endpoints();
        Ok(client)
    }

    fn new(call: &Call) -> Outcome<Self> {
        let read = |text: &String| {
            Endpoint::read(text).map_err(|reason| {
                // The v3 API accepts endpoints without a scheme, so suggest the form that works
                // here.
                let is_bare = Endpoint::read(&format!("http://{text}")).is_ok();
                let advice = format!("; write http://{text}");
                plain(format!("{reason}{}", if is_bare { &advice } else { "" }))
            })
        };
        let mut endpoints =
            endpoints(call)?.iter().map(read).collect::<Outcome<Vec<Endpoint>>>()?;
        shuffle(&mut endpoints);
        let command_timeout = call.global.duration("total-timeout", COMMAND_TIMEOUT);
        let connect_timeout =
            if command_timeout.is_zero() { CONNECT_TIMEOUT } else { command_timeout };
        let header_timeout = call.global.duration("timeout", REQUEST_TIMEOUT);
        let dialer = dialer(call).map_err(plain)?;
        let sender = Sender {
            dialer,
            connect_timeout: connect_timeout.min(CONNECT_TIMEOUT),
            header_timeout: Some(header_timeout).filter(|header_timeout| !header_timeout.is_zero()),
            credentials: credentials(&call.setting("username", "ETCDCTL_USERNAME"))?,
            response_bytes_max: RESPONSE_BYTES_MAX,
            print_curl: call.global.bool("debug").then_some(super::report),
        };
        Ok(Self {
            endpoints,
            pinned: 0,
            sender,
            command_timeout: Some(command_timeout),
            started: None,
        })
    }

    /// Lets requests wait without a time limit.
    pub(super) fn remove_timeout(&mut self) {
        self.command_timeout = None;
    }

    /// Prints the endpoints if `--debug` is set.
    pub(super) fn show_endpoints(&self) {
        if self.sender.print_curl.is_some() {
            super::report(format!("Cluster-Endpoints: {}", self.names(", ")));
        }
    }

    fn names(&self, between: &str) -> String {
        let names: Vec<&str> = self.endpoints.iter().map(|one| one.text.as_str()).collect();
        names.join(between)
    }

    /// Replaces the endpoints with the client URLs that the members advertise.
    async fn sync(&mut self) -> Result<(), Error> {
        let found = members::list(self).await?;
        let urls = found.iter().flat_map(|Member { client_urls, .. }| client_urls);
        let mut published = urls
            .map(|url| Endpoint::read(url).map_err(Error::Other))
            .collect::<Result<Vec<_>, _>>()?;
        if published.is_empty() {
            return Err(Error::NoEndpoints);
        }
        let sorted = |list: &[Endpoint]| {
            let mut names: Vec<String> = list.iter().map(|one| one.text.clone()).collect();
            names.sort();
            names
        };
        if sorted(&self.endpoints) != sorted(&published) {
            shuffle(&mut published);
            self.endpoints = published;
            self.pinned = 0;
        }
        Ok(())
    }

    /// Sends a request to each endpoint in turn until a member responds.
    pub(super) async fn send(&mut self, request: &Request) -> Result<Response, Error> {
        self.exchange(request, false).await
    }

    /// Sends a request to only one endpoint, because a retry could execute it twice.
    pub(super) async fn send_once(&mut self, request: &Request) -> Result<Response, Error> {
        self.exchange(request, true).await
    }

    async fn exchange(&mut self, request: &Request, is_once: bool) -> Result<Response, Error> {
        let started = *self.started.get_or_insert_with(Instant::now);
        let deadline = self.command_timeout.map(|timeout| started + timeout);
        let mut errors = Vec::new();
        let count = self.endpoints.len();
        for at in (0..count).map(|step| (self.pinned + step) % count) {
            let endpoint = &self.endpoints[at];
            let sent = self.sender.follow(endpoint, request);
            let response = match deadline {
                None => sent.await,
                // `timeout_at` polls the request before the timer, so check for an expired deadline
                // first.
                Some(deadline) if deadline <= Instant::now() => return Err(Error::Deadline),
                Some(deadline) => {
                    tokio::time::timeout_at(deadline, sent).await.map_err(|_| Error::Deadline)?
                }
            };
            let error = match response {
                Ok(response) => {
                    self.pinned = at;
                    return Ok(response);
                }
                Err(error) => Error::from(error),
            };
            if is_once {
                self.pinned = (at + 1) % count;
                return Err(error);
            }
            errors.push(error);
        }
        Err(Error::Cluster(errors))
    }

    /// Fetches `path` from one member, without credentials. Errors have the text of Go's HTTP
    /// client.
    pub(super) async fn fetch(&self, url: &str, path: &str) -> Result<Response, Error> {
        let sender = Sender {
            header_timeout: None,
            credentials: None,
            print_curl: None,
            ..self.sender.clone()
        };
        let failed = |reason: String| {
            let page = go::quote(format!("{url}{path}").as_bytes());
            Error::Other(format!("Get {page}: {reason}"))
        };
        let endpoint = Endpoint::read(url).map_err(failed)?;
        sender.send(&endpoint, &get(path)).await.map_err(|error| failed(error.to_string()))
    }
}

/// Rotates the endpoints by a random amount, so that clients spread over the members.
fn shuffle(endpoints: &mut [Endpoint]) {
    let now = platform::clock::since_epoch();
    if let Some(at) = now.subsec_micros().checked_rem(endpoints.len() as u32) {
        endpoints.rotate_left(at as usize);
    }
}

/// The endpoints from SRV records, or from the flags and the environment if there are no such
/// records.
fn endpoints(call: &Call) -> Outcome<Vec<String>> {
    let domain = call.setting("discovery-srv", "ETCDCTL_DISCOVERY_SRV");
    let service = std::env::var("ETCDCTL_DISCOVERY_SRV_NAME").unwrap_or_default();
    let found = discover::endpoints(&domain, &service, allows_insecure_discovery(call))
        .map_err(without_prefix)?;
    if !found.is_empty() {
        return Ok(found);
    }
    let given = [
        ("endpoints", "ETCDCTL_ENDPOINTS"),
        ("endpoint", "ETCDCTL_ENDPOINT"),
        ("peers", "ETCDCTL_PEERS"),
    ]
    .into_iter()
    .map(|(flag, variable)| call.setting(flag, variable))
    .find(|given| !given.is_empty());
    let given = given.unwrap_or_else(|| DEFAULT_ENDPOINTS.to_owned());
    Ok(given.split(',').map(str::to_owned).collect())
}

/// Whether SRV records may name endpoints without TLS.
fn allows_insecure_discovery(call: &Call) -> bool {
    let variable = std::env::var_os("ETCDCTL_INSECURE_DISCOVERY").unwrap_or_default();
    call.global.bool("insecure-discovery") || !variable.is_empty()
}

/// Returns `name:password`, and prompts for the password if `given` has none.
fn credentials(given: &str) -> Outcome<Option<String>> {
    Ok(match given {
        "" => None,
        _ if given.contains(':') => Some(given.to_owned()),
        name => Some(format!("{name}:{}", password::prompt("Password: ").map_err(without_prefix)?)),
    })
}

/// Removes `Error: ` from a failure's message, as the v2 commands print it.
fn without_prefix(failure: Failure) -> Failure {
    if failure.text.is_empty() { failure } else { plain(failure.reason()) }
}

fn dialer(call: &Call) -> Result<Dialer, TlsError> {
    let domain = call.setting("discovery-srv", "ETCDCTL_DISCOVERY_SRV");
    let settings = net::tls::Settings {
        cert_file: call.setting("cert-file", "ETCDCTL_CERT_FILE"),
        key_file: call.setting("key-file", "ETCDCTL_KEY_FILE"),
        trusted_ca_file: call.setting("ca-file", "ETCDCTL_CA_FILE"),
        // With secure discovery, the server's certificate must match the discovery domain.
        server_name: if allows_insecure_discovery(call) { String::new() } else { domain },
        ..net::tls::Settings::default()
    };
    let algorithms = Algorithms::new(&[], None, None)?;
    // Commands are short-lived, so certificate reloads need no reporting.
    let report: Report = Arc::new(|_| ());
    let client = net::tls::Client::new(&settings, &algorithms, &[], &report)?;
    Ok(Dialer::new(Arc::new(client), None).with_proxies(Proxies::of_environment()))
}

/// Builds a GET request.
pub(super) fn get(path: &str) -> Request {
    Request::new(Method::GET, path)
}
