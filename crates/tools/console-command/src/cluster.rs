//! Sends requests to the cluster, each with the credentials of the flags or of the browser.
//!
//! The members are [`Sticky`], because a pool spreads requests over all members, so a page could go
//! back to an older state.

use std::collections::{BTreeSet, VecDeque};
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cli::failure::{self, Failure, Outcome};
use parking_lot::Mutex;
use rpc::status::{Cause, of_cancel_reason};
use rpc::{
    Client, Credentials, EncodedRequest, Login, Method, Pending, Repeat, Retries, Sticky, Target,
    Unary, Unreached,
};
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::{Ascii, MetadataValue};

use crate::settings::Settings;

/// The most logins of the browser whose user names are remembered.
const BROWSER_LOGINS_MAX: usize = 64;

/// The source of the error for a login that got no answer.
#[derive(Debug, thiserror::Error)]
#[error("a login needs a quorum, so the cluster probably has none")]
struct LoginNeedsQuorum;

/// An auth token of the cluster.
pub(crate) type Token = MetadataValue<Ascii>;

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
    login: Option<Arc<Login>>,
    /// The user of each token that the browser has obtained, oldest first.
    browser_logins: Mutex<VecDeque<(String, String)>>,
}

/// The cluster as one identity sees it, through some endpoints. Clones share the connections.
#[derive(Clone)]
pub(crate) struct Cluster {
    shared: Arc<Shared>,
    members: Arc<Sticky>,
    identity: Identity,
    /// The time limit of one attempt.
    time_max: Duration,
}

impl Cluster {
    /// Connects and logs in. A cluster without a quorum is accepted, because the console helps to
    /// examine it.
    pub(crate) async fn connect(settings: Settings) -> Outcome<Self> {
        let connection = &settings.connection;
        let tls = connection.tls.clone();
        let target = move |endpoint: &str| {
            tls.dialer(&[endpoint.to_owned()]).map(|dialer| Target::new(endpoint, dialer))
        };
        let (endpoints, options) = (connection.endpoints.clone(), settings.http2.clone());
        let members = Arc::new(Sticky::new(endpoints, target, options, connection.dial_timeout));
        let failed = |reason| Failure::new(failure::BAD_CONNECTION, reason);
        let reached = members.reach(&BTreeSet::new()).await;
        reached.map_err(|causes| failed(format!("{causes}; {}", remedy(&causes))))?;
        let login = connection.credentials.clone().map(Login::new).map(Arc::new);
        let time_max = connection.command_timeout;
        let shared = Arc::new(Shared { settings, login, browser_logins: Mutex::default() });
        let cluster = Self { shared, members, identity: Identity::Flags, time_max };
        match cluster.send(Repeat::Read, |_| Box::pin(async { Ok(()) })).await {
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

    /// Sends a request that changes nothing.
    pub(crate) async fn ask<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, Status> {
        method.decode(self.unary(Repeat::Read, method.encode(request)).await?)
    }

    pub(crate) async fn unary(
        &self,
        repeat: Repeat,
        request: EncodedRequest,
    ) -> Result<Bytes, Status> {
        self.send(repeat, |client| client.unary_encoded(request.clone())).await
    }

    /// Runs `attempt` on one endpoint after another, until a member answers.
    pub(crate) async fn send<T>(
        &self,
        repeat: Repeat,
        attempt: impl Fn(Client) -> Pending<'static, T> + Sync,
    ) -> Result<T, Status> {
        let send = |client: Client| {
            attempt(
                client
                    .with_metadata("client-api-version", MetadataValue::from_static("3.7"))
                    .with_request_bytes_max(self.settings().request_bytes_max)
                    .with_response_bytes_max(self.settings().response_bytes_max),
            )
        };
        self.rpc().run(repeat, &send).await.map(|answer| answer.body).map_err(explain)
    }

    fn rpc(&self) -> rpc::Cluster {
        let login = match &self.identity {
            Identity::Flags => self.shared.login.clone(),
            Identity::Browser(token) => {
                let token = String::from_utf8_lossy(token.as_bytes()).into_owned();
                Some(Arc::new(Login::new(Credentials::Token(token))))
            }
            Identity::Anonymous => None,
        };
        let retries = Retries {
            // After two timeouts, the cluster probably has no quorum.
            patience: self.time_max.saturating_mul(2),
            attempt_time_max: self.time_max,
            login_time_max: self.time_max,
            ..Retries::GO_CLIENT
        };
        rpc::Cluster { members: Arc::<Sticky>::clone(&self.members), login, retries }
    }
}

/// Adds to the error of an outage what it means for the request.
fn explain(failure: rpc::Failure) -> Status {
    let cause = failure.status.message();
    if !failure.cause.is_outage() {
        failure.status
    } else if failure.is_login {
        let mut status = Status::unavailable(format!("cannot log in: {cause}; {LoginNeedsQuorum}"));
        status.set_source(Arc::new(LoginNeedsQuorum));
        status
    } else if failure.is_unclear {
        Status::unavailable(format!("{cause}; the change may or may not have been made"))
    } else {
        Status::unavailable(cause)
    }
}

impl explore::Cluster for Cluster {
    fn read(&self, request: EncodedRequest, timeout_min: Duration) -> Pending<'_, Bytes> {
        let patient = self.with_time_max(self.time_max.max(timeout_min));
        Box::pin(async move { patient.unary(Repeat::Read, request).await })
    }

    fn client(&self) -> Pending<'_, Client> {
        Box::pin(async {
            // A login needs a quorum. Without one, the current token may still be valid.
            let time_max = self.settings().connection.dial_timeout;
            let _may_fail = timeout(time_max, self.rpc().log_in()).await;
            self.send(Repeat::Read, |client| Box::pin(async { Ok(client) })).await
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
        let members = Arc::new(self.members.with_endpoints(client_urls.to_vec()));
        Ok(Arc::new(Self { members, ..self.clone() }))
    }
}

/// Whether an error text says that the request had no valid token.
pub(crate) fn lacks_login(text: &str) -> bool {
    Cause::of(&of_cancel_reason(text)).lacks_token()
}

/// Whether another member, or a later attempt, may succeed.
pub(crate) fn is_temporary(status: &Status) -> bool {
    Cause::of(status).is_outage()
}

pub(crate) fn is_unanswered_login(status: &Status) -> bool {
    status.source().is_some_and(|source| source.is::<LoginNeedsQuorum>())
}

fn remedy(causes: &Unreached) -> &'static str {
    if causes.0.iter().any(|(_, cause)| cause.is_about_tls()) {
        "check the scheme in --endpoints, and --cacert, --cert and --key"
    } else {
        "name a running member in --endpoints"
    }
}
