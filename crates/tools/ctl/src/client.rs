//! Connects a command to its members, applies its deadline, and words errors as the Go client does.
//!
//! *Absent.* Logins and retries, which [`rpc::Cluster`] makes, and the choice of an endpoint, which
//! [`rpc::Pool`] makes.
//!
//! *Contract.* `client/v3/client.go` of etcd v3.7.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cli::failure::{self, Failure, Outcome};
use rpc::status::{Cause, client_text, grpc_text};
use rpc::{
    Balanced, Cluster, ConnectError, EncodedRequest, Login, Method, Pool, Repeat, Responses,
    Retries, ServerStreaming, Target, Unary,
};
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use super::global::{Settings, log_line};

/// The default size limit of a request; `--max-request-bytes` overrides it.
const SEND_BYTES_MAX: usize = 2 << 20;
/// The default size limit of a response; `--max-recv-bytes` overrides it.
const RECEIVE_BYTES_MAX: usize = i32::MAX as usize;

/// The reason why a request failed.
#[derive(Debug)]
pub enum RequestError {
    /// The command's deadline has passed.
    Deadline,
    /// The member rejected the request, or the connection to the member broke.
    Status(Box<Status>),
}

impl From<Status> for RequestError {
    fn from(status: Status) -> RequestError {
        RequestError::Status(Box::new(too_large(&status).unwrap_or(status)))
    }
}

impl From<rpc::Failure> for RequestError {
    fn from(failure: rpc::Failure) -> RequestError {
        failure.status.into()
    }
}

/// Fails the command with the error of a request.
pub(crate) fn failed(failure: rpc::Failure) -> Failure {
    RequestError::from(failure).into()
}

/// Rewords tonic's error for an oversized response to match that of grpc-go.
fn too_large(status: &Status) -> Option<Status> {
    let rest = status.message().strip_prefix("Error, decoded message length too large: found ")?;
    let (found, rest) = rest.split_once(" bytes, the limit is: ")?;
    let limit = rest.strip_suffix(" bytes")?;
    let reason = format!("grpc: received message larger than max ({found} vs. {limit})");
    Some(Status::resource_exhausted(reason))
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequestError::Deadline => f.write_str("context deadline exceeded"),
            RequestError::Status(s) => f.write_str(&client_text(s.code().into(), s.message())),
        }
    }
}

impl RequestError {
    /// Whether a retry, possibly on another member, may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, RequestError::Status(status) if Cause::of(status).is_transient())
    }

    /// Whether the request failed because no member was available in time.
    pub(crate) fn is_unavailable(&self) -> bool {
        match self {
            RequestError::Deadline => true,
            RequestError::Status(status) => status.code() == Code::Unavailable,
        }
    }

    /// Whether the error proves that the request had no effect. "Database space exceeded" does not:
    /// etcd applies the write that crosses the quota, and still returns that error.
    pub fn is_refusal(&self) -> bool {
        matches!(self, RequestError::Status(status) if rpc::status::is_refusal(status))
    }

    /// Whether the cluster or the client has rejected a message for its size.
    pub fn is_too_large(&self) -> bool {
        explore::is_too_large(self.message())
    }

    /// Formats the error as grpc-go does, with the status code even for etcd's own errors.
    pub(crate) fn raw(&self) -> String {
        match self {
            RequestError::Deadline => self.to_string(),
            RequestError::Status(status) => grpc_text(status.code().into(), status.message()),
        }
    }

    /// The text of the gRPC status; empty after a timeout.
    pub fn message(&self) -> &str {
        if let RequestError::Status(status) = self { status.message() } else { "" }
    }
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Status {
        match error {
            RequestError::Deadline => Status::deadline_exceeded(error.to_string()),
            RequestError::Status(status) => *status,
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        failure::fail(error)
    }
}

/// A command's connections to the members, with its credentials and deadline.
pub(crate) struct Client {
    pool: Arc<Pool>,
    /// The gRPC client that sends through `pool`.
    rpc: rpc::Client,
    pub(crate) cluster: Cluster,
    deadline: Option<Instant>,
}

impl Client {
    /// Connects for a short command, whose deadline is `--command-timeout`.
    pub(crate) async fn connect(settings: &Settings) -> Outcome<Client> {
        let deadline = Instant::now() + settings.command_timeout;
        Client::connect_to(settings, &settings.endpoints, Some(deadline)).await
    }

    /// Connects for a long-running command, which has no deadline.
    pub(crate) async fn connect_unbounded(settings: &Settings) -> Outcome<Client> {
        Client::connect_to(settings, &settings.endpoints, None).await
    }

    /// Starts connecting to all `endpoints` and logs in if a user was given. To continue after a
    /// failed login, use [`Client::begin`] instead.
    pub(crate) async fn connect_to(
        settings: &Settings,
        endpoints: &[String],
        deadline: Option<Instant>,
    ) -> Outcome<Client> {
        let client = Client::begin(settings, endpoints, deadline)?;
        client.log_in().await.map_err(|error| Failure::new(failure::BAD_CONNECTION, error))?;
        Ok(client)
    }

    /// Starts connecting to all `endpoints` without logging in. Fails only for invalid settings.
    pub(crate) fn begin(
        settings: &Settings,
        endpoints: &[String],
        deadline: Option<Instant>,
    ) -> Outcome<Client> {
        let dialer = settings.tls.dialer(endpoints);
        let dialer = dialer.map_err(|error| Failure::new(failure::BAD_ARGS, error))?;
        let refused = |reason: &str| Failure::new(failure::BAD_CONNECTION, reason);
        if endpoints.is_empty() {
            return Err(refused("etcdclient: no available endpoints"));
        }
        if let (Some(send), Some(receive)) = (settings.send_bytes_max, settings.receive_bytes_max)
            && send > receive
        {
            return Err(refused(&format!(
                "gRPC message recv limit ({receive} bytes) must be greater than send limit \
                 ({send} bytes)"
            )));
        }
        let targets = endpoints.iter().map(|text| Target::new(text, dialer.clone())).collect();
        let ping_interval = Some(settings.keepalive_time).filter(|time| !time.is_zero());
        let options = rpc::http2(ping_interval, settings.keepalive_timeout);
        let report: fn(&str, &ConnectError) = match settings.is_destination {
            true => |endpoint, error| report_unreached(endpoint, error, "--dest-cacert"),
            false => |endpoint, error| report_unreached(endpoint, error, "--cacert"),
        };
        let pool = Pool::new(targets, &options, settings.dial_timeout, report);
        let rpc = Arc::clone(&pool)
            .client()
            .with_metadata("client-api-version", MetadataValue::from_static("3.7"))
            .with_request_bytes_max(settings.send_bytes_max.unwrap_or(SEND_BYTES_MAX))
            .with_response_bytes_max(settings.receive_bytes_max.unwrap_or(RECEIVE_BYTES_MAX));
        let credentials = crate::login_of(settings.credentials.clone(), &settings.tls);
        let login_time_max =
            if settings.dial_timeout.is_zero() { Duration::MAX } else { settings.dial_timeout };
        let cluster = Cluster {
            members: Arc::new(Balanced { client: rpc.clone(), endpoints: endpoints.len() }),
            login: credentials.map(Login::on_demand).map(Arc::new),
            retries: Retries { login_time_max, ..Retries::GO_CLIENT },
        };
        Ok(Client { pool, rpc, cluster, deadline })
    }

    /// Obtains the auth token for all requests, if a user was given. Retries until
    /// `--dial-timeout` while members are unavailable.
    pub(crate) async fn log_in(&self) -> Result<(), RequestError> {
        if self.cluster.login.is_none() {
            return Ok(());
        }
        let deadline = Instant::now().checked_add(self.cluster.retries.login_time_max);
        self.until(deadline, self.cluster.log_in()).await
    }

    /// Fails unless a member accepts a connection within `timeout`.
    pub(crate) async fn await_connection(&self, timeout: Duration) -> Result<(), RequestError> {
        let connected = async {
            self.pool.connected().await;
            Ok(())
        };
        self.until(Some(Instant::now() + timeout), connected).await
    }

    /// Returns a gRPC client that sends the API version and the auth token with each request.
    pub(crate) fn rpc(&self) -> rpc::Client {
        let rpc = self.rpc.clone();
        match &self.cluster.login {
            Some(login) => login.authorize(rpc),
            None => rpc,
        }
    }

    /// Sends a request that may change state. It is resent only if it certainly had no effect.
    pub(crate) async fn send<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, RequestError> {
        Ok(self.until(self.deadline, self.cluster.call(method, request, Repeat::Never)).await?.body)
    }

    /// Sends a request that is harmless to apply twice, such as a read, a lease grant or a lease
    /// revocation. It is resent to other members while they are unavailable.
    pub(crate) async fn send_repeatable<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, RequestError> {
        Ok(method.decode(self.send_encoded(method.encode(request)).await?)?)
    }

    /// Like [`Client::send_repeatable`], for a request and a response that are encoded.
    pub(crate) async fn send_encoded(
        &self,
        request: EncodedRequest,
    ) -> Result<Bytes, RequestError> {
        Ok(self
            .until(self.deadline, self.cluster.call_encoded(request, Repeat::Idempotent))
            .await?
            .body)
    }

    /// Opens a response stream, retrying as [`Client::send`] does until the stream has started.
    pub(crate) async fn stream<Q, A>(
        &self,
        method: &Method<ServerStreaming, Q, A>,
        request: &Q,
    ) -> Result<Responses<A>, RequestError> {
        let request = method.encode(request);
        let send = |client: rpc::Client| client.streaming_encoded(request.clone());
        let started = self.until(self.deadline, self.cluster.run(Repeat::Never, &send)).await?;
        Ok(Responses::new(method, started.body))
    }

    /// Runs a request until `deadline`. After a timeout, reports why no member could be reached.
    async fn until<T>(
        &self,
        deadline: Option<Instant>,
        request: impl Future<Output = Result<T, rpc::Failure>>,
    ) -> Result<T, RequestError> {
        let response = within(deadline, async { Ok(request.await?) }).await;
        if let Err(RequestError::Deadline) = response {
            self.pool.report_unreached();
        }
        response
    }

    /// Waits for the next message of a stream, until the command's deadline.
    pub(crate) async fn next<A>(
        &self,
        responses: &mut Responses<A>,
    ) -> Result<Option<A>, RequestError> {
        within(self.deadline, async { Ok(responses.message().await?) }).await
    }
}

/// Logs on stderr why an endpoint is unreachable, once per endpoint and process. `cacert` is the
/// flag that a hint about TLS names.
fn report_unreached(endpoint: &str, error: &ConnectError, cacert: &str) {
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if !REPORTED.lock().unwrap_or_else(PoisonError::into_inner).insert(endpoint.to_owned()) {
        return;
    }
    let fields = [("endpoint", endpoint), ("error", &error.to_string())];
    let mut text = log_line("warn", "cannot connect to the endpoint", &fields);
    text.extend(error.hint(cacert));
    cli::output::report_text(&text);
}

/// Runs `work`, and fails with [`RequestError::Deadline`] if it does not finish in time.
async fn within<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    match deadline {
        // Do not start a request whose deadline has already passed.
        Some(deadline) if deadline <= Instant::now() => Err(RequestError::Deadline),
        Some(deadline) => {
            tokio::time::timeout_at(deadline, work).await.unwrap_or(Err(RequestError::Deadline))
        }
        None => work.await,
    }
}

/// Applies a timeout to one request of a client that has no deadline.
pub(crate) async fn bounded<T>(
    time_max: Duration,
    request: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    within(Some(Instant::now() + time_max), request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_read_as_the_go_client_words_them() {
        for (error, text) in [
            (RequestError::Deadline, "context deadline exceeded"),
            (Status::not_found("etcdserver: key not found").into(), "etcdserver: key not found"),
            (Status::cancelled("x").into(), "rpc error: code = Canceled desc = x"),
        ] {
            assert_eq!(error.to_string(), text);
        }
    }
}
