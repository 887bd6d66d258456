//! Sends requests to the cluster, with failover and login.
//!
//! [`Retry`] decides what is sent again, as it does for `ctl`. The connections are [`Link`]s,
//! because a pool spreads requests over all members, so a page could go back to an older state.
//!
//! *Invariants.*
//! 1. Requests stay with one endpoint until it fails. A request tries each endpoint at most once.
//! 2. A request that may write is sent again only if it certainly had no effect: no connection was
//!    open, its token was outdated, or a learner has rejected it.

use std::collections::{HashMap, VecDeque};
use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use cli::failure::{self, Failure, Outcome};
use explore::Pending;
use parking_lot::Mutex;
use proto::Rejected;
use rpc::status::{OUTDATED_TOKEN, Retry};
use rpc::{Client, ConnectError, EncodedRequest, Link, Login, Method, Target, Unary};
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::{Ascii, MetadataValue};

use crate::settings::Settings;

/// The most logins for one request. A change of permissions may outdate a new token at once.
const LOGINS_MAX: usize = 3;

/// The most logins of the browser whose user names are remembered.
const BROWSER_LOGINS_MAX: usize = 64;

/// The most endpoints that are remembered. Members come and go while the console runs.
const LINKS_MAX: usize = 256;

/// The source of the error for a login that got no answer.
#[derive(Debug, thiserror::Error)]
#[error("a login needs a quorum, so the cluster probably has none")]
struct LoginNeedsQuorum;

type Connection = Arc<rpc::Connection<Body>>;

/// An auth token of the cluster.
pub(crate) type Token = MetadataValue<Ascii>;

/// Whether a request may be sent again after an attempt with an unknown outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Reads,
    MayWrite,
}

/// The credentials of a request.
#[derive(Clone)]
pub(crate) enum Identity {
    /// The login from the command line, if there is one.
    Flags,
    /// The token that the browser has obtained with its login form.
    Browser(Token),
    /// No token.
    Anonymous,
}

/// The state that all requests share.
struct Shared {
    settings: Settings,
    links: Mutex<HashMap<String, Arc<Link<Body>>>>,
    login: Option<Login>,
    has_logged_in: AtomicBool,
    /// The user of each token that the browser has obtained, oldest first.
    browser_logins: Mutex<VecDeque<(String, String)>>,
}

struct Endpoints {
    all: Vec<String>,
    /// The index of the endpoint to try first.
    preferred: AtomicUsize,
}

/// The cluster as one identity sees it, through some endpoints. Clones share the connections.
#[derive(Clone)]
pub(crate) struct Cluster {
    shared: Arc<Shared>,
    endpoints: Arc<Endpoints>,
    identity: Identity,
    /// The time limit of one attempt.
    time_max: Duration,
}

impl Cluster {
    /// Connects and logs in. A cluster without a quorum is accepted, because the console helps to
    /// examine it.
    pub(crate) async fn connect(settings: Settings) -> Outcome<Self> {
        let connection = &settings.connection;
        let endpoints = Endpoints { all: connection.endpoints.clone(), preferred: 0.into() };
        let (login, time_max) =
            (connection.credentials.clone().map(Login::new), connection.command_timeout);
        let (links, has_logged_in, browser_logins) = Default::default();
        let shared = Arc::new(Shared { settings, links, login, has_logged_in, browser_logins });
        let cluster =
            Self { shared, endpoints: Arc::new(endpoints), identity: Identity::Flags, time_max };
        let failed = |reason| Failure::new(failure::BAD_CONNECTION, reason);
        let reached = cluster.reach().await;
        reached.map_err(|causes| failed(format!("{}; {}", unreached(&causes), remedy(&causes))))?;
        match cluster.send(Effect::Reads, |_| Box::pin(async { Ok(()) })).await {
            Err(status) if !is_temporary(&status) => Err(failed(format!(
                "cannot log in: {}; check --user and its password",
                status.message()
            ))),
            _ => Ok(cluster),
        }
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    pub(crate) fn with_identity(&self, identity: Identity) -> Self {
        Self { identity, ..self.clone() }
    }

    fn with_endpoints(&self, all: Vec<String>) -> Self {
        Self { endpoints: Arc::new(Endpoints { all, preferred: 0.into() }), ..self.clone() }
    }

    pub(crate) fn with_time_max(&self, time_max: Duration) -> Self {
        Self { time_max, ..self.clone() }
    }

    /// Allows for a call whose duration grows with the database.
    pub(crate) fn for_long_call(&self) -> Self {
        self.with_time_max(self.time_max.max(explore::LONG_READ_TIMEOUT))
    }

    /// The token that this identity's requests carry now.
    pub(crate) fn token(&self) -> Option<String> {
        let token = match &self.identity {
            Identity::Flags => self.shared.login.as_ref()?.current_token()?,
            Identity::Browser(token) => token.clone(),
            Identity::Anonymous => return None,
        };
        token.to_str().ok().map(str::to_owned)
    }

    /// Records the user to whom the cluster has given `token`. etcd has no call that tells it.
    pub(crate) fn remember_login(&self, token: String, user: String) {
        let mut logins = self.shared.browser_logins.lock();
        if logins.len() >= BROWSER_LOGINS_MAX {
            logins.pop_front();
        }
        logins.push_back((token, user));
    }

    async fn open(&self, endpoint: &str) -> Result<Connection, ConnectError> {
        let link = {
            let mut links = self.shared.links.lock();
            if links.len() >= LINKS_MAX && !links.contains_key(endpoint) {
                links.clear();
            }
            Arc::clone(links.entry(endpoint.to_owned()).or_default())
        };
        let Settings { connection, http2, .. } = self.settings();
        let target = || match connection.tls.dialer(&[endpoint.to_owned()]) {
            Ok(dialer) => Ok(Target::new(endpoint, dialer)),
            Err(error) => Err(ConnectError::Handshake(error.to_string())),
        };
        link.open(target, http2, connection.dial_timeout).await
    }

    /// Succeeds if any endpoint accepts a connection. Otherwise returns the error of each.
    async fn reach(&self) -> Result<(), Vec<(&str, ConnectError)>> {
        let mut causes = Vec::new();
        for (index, endpoint) in self.endpoints.all.iter().enumerate() {
            match self.open(endpoint).await {
                Ok(_) => {
                    self.endpoints.preferred.store(index, Relaxed);
                    return Ok(());
                }
                Err(error) => causes.push((endpoint.as_str(), error)),
            }
        }
        Err(causes)
    }

    /// Sends a request that changes nothing.
    pub(crate) async fn ask<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, Status> {
        method.decode(self.unary(Effect::Reads, method.encode(request)).await?)
    }

    pub(crate) async fn unary(
        &self,
        effect: Effect,
        request: EncodedRequest,
    ) -> Result<Bytes, Status> {
        self.send(effect, |client| client.unary_encoded(request.clone())).await
    }

    /// Runs `attempt` on one endpoint after another, until a member answers.
    pub(crate) async fn send<T>(
        &self,
        effect: Effect,
        attempt: impl Fn(Client) -> Pending<'static, T>,
    ) -> Result<T, Status> {
        let Endpoints { all, preferred } = &*self.endpoints;
        let (first, started) = (preferred.load(Relaxed), Instant::now());
        let (mut causes, mut last) = (Vec::new(), None);
        for index in (first..all.len()).chain(0..first) {
            let endpoint = all[index].as_str();
            let connection = match self.open(endpoint).await {
                Ok(connection) => connection,
                Err(error) => {
                    causes.push((endpoint, error));
                    continue;
                }
            };
            let is_logging_in = AtomicBool::new(false);
            let sent = self.logged_in(&connection, &attempt, &is_logging_in);
            let sent = timeout(self.time_max, sent).await;
            match sent.unwrap_or_else(|_| Err(self.timed_out(&connection, endpoint))) {
                Err(status) if Retry::of(&status, None) == Retry::Elsewhere => last = Some(status),
                Err(status) if is_temporary(&status) => {
                    preferred.store((index + 1) % all.len(), Relaxed);
                    let cause = status.message();
                    last = Some(Status::unavailable(cause));
                    if is_logging_in.load(Relaxed) {
                        let text = format!("cannot log in: {cause}; {LoginNeedsQuorum}");
                        last.insert(Status::unavailable(text))
                            .set_source(Arc::new(LoginNeedsQuorum));
                    } else if effect == Effect::MayWrite {
                        let text = format!("{cause}; the change may or may not have been made");
                        return Err(Status::unavailable(text));
                    }
                    // After two timeouts, the cluster probably has no quorum.
                    if started.elapsed() >= self.time_max.saturating_mul(2) {
                        break;
                    }
                }
                answer => {
                    preferred.store(index, Relaxed);
                    return answer;
                }
            }
        }
        Err(last.unwrap_or_else(|| Status::unavailable(unreached(&causes))))
    }

    /// Retires a connection that may be dead, and returns the error for the request.
    fn timed_out(&self, connection: &Connection, endpoint: &str) -> Status {
        connection.retire();
        Status::unavailable(format!("{endpoint} did not answer within {:?}", self.time_max))
    }

    /// Runs `attempt` with this identity's token, and renews the token if that is possible.
    /// `is_logging_in` stays set if the call fails or is cancelled during a login.
    async fn logged_in<T>(
        &self,
        connection: &Connection,
        attempt: &impl Fn(Client) -> Pending<'static, T>,
        is_logging_in: &AtomicBool,
    ) -> Result<T, Status> {
        let client = Arc::clone(connection)
            .into_client()
            .with_metadata("client-api-version", MetadataValue::from_static("3.7"))
            .with_request_bytes_max(self.settings().request_bytes_max)
            .with_response_bytes_max(self.settings().response_bytes_max);
        let login = match (&self.identity, &self.shared.login) {
            (Identity::Flags, Some(login)) => login,
            (Identity::Browser(token), _) => {
                return attempt(client.with_metadata("token", token.clone())).await;
            }
            _ => return attempt(client).await,
        };
        let (mut needs_login, mut logins) = (!self.shared.has_logged_in.load(Relaxed), 0);
        loop {
            if needs_login {
                is_logging_in.store(true, Relaxed);
                login.refresh(&client).await?;
                is_logging_in.store(false, Relaxed);
                self.shared.has_logged_in.store(true, Relaxed);
                logins += 1;
            }
            let answer = attempt(login.authorize(client.clone())).await;
            needs_login =
                answer.as_ref().is_err_and(|it| Retry::of(it, Some(login)) == Retry::AfterLogin);
            if !needs_login || logins == LOGINS_MAX {
                return answer;
            }
        }
    }

    /// Replaces the token of the flags' login, if the cluster allows that now.
    async fn renew_token(&self) {
        let (Identity::Flags, Some(login)) = (&self.identity, &self.shared.login) else { return };
        let anonymous = self.with_identity(Identity::Anonymous);
        let client = anonymous.send(Effect::Reads, |client| Box::pin(async { Ok(client) })).await;
        if let Ok(client) = client {
            // A login needs a quorum. Without one, the current token may still be valid.
            let time_max = self.settings().connection.dial_timeout;
            let _may_fail = timeout(time_max, login.refresh(&client)).await;
        }
    }
}

impl explore::Cluster for Cluster {
    fn read(&self, request: EncodedRequest, timeout_min: Duration) -> Pending<'_, Bytes> {
        let patient = self.with_time_max(self.time_max.max(timeout_min));
        Box::pin(async move { patient.unary(Effect::Reads, request).await })
    }

    fn client(&self) -> Pending<'_, Client> {
        Box::pin(async {
            self.renew_token().await;
            self.send(Effect::Reads, |client| Box::pin(async { Ok(client) })).await
        })
    }

    fn user(&self) -> Option<String> {
        let Identity::Browser(token) = &self.identity else { return self.settings().user.clone() };
        let logins = self.shared.browser_logins.lock();
        let login = logins.iter().find(|(known, _)| known.as_bytes() == token.as_bytes());
        login.map(|(_, user)| user.clone())
    }

    fn member(&self, client_urls: &[String]) -> Result<Arc<dyn explore::Cluster>, Status> {
        if client_urls.is_empty() {
            return Err(Status::unavailable("the member has not started yet"));
        }
        Ok(Arc::new(self.with_endpoints(client_urls.to_vec())))
    }
}

/// Whether an error text says that the request had no valid token.
pub(crate) fn lacks_login(text: &str) -> bool {
    OUTDATED_TOKEN.iter().chain(&[Rejected::UserEmpty.text()]).any(|known| text.ends_with(known))
}

/// Whether another member, or a later attempt, may succeed. A member's own error has no source.
pub(crate) fn is_temporary(status: &Status) -> bool {
    Retry::of(status, None) == Retry::IfRepeatable || status.source().is_some()
}

pub(crate) fn is_unanswered_login(status: &Status) -> bool {
    status.source().is_some_and(|source| source.is::<LoginNeedsQuorum>())
}

/// Names each endpoint with the reason why it accepted no connection.
fn unreached(causes: &[(&str, ConnectError)]) -> String {
    let causes: Vec<_> = causes.iter().map(|(to, cause)| format!("{to} ({cause})")).collect();
    format!("cannot connect to {}", causes.join(", "))
}

fn remedy(causes: &[(&str, ConnectError)]) -> &'static str {
    if causes.iter().any(|(_, cause)| cause.is_about_tls()) {
        "check the scheme in --endpoints, and --cacert, --cert and --key"
    } else {
        "name a running member in --endpoints"
    }
}
