//! A client for the etcd cluster that acts as the v3 discovery service. It uses one endpoint at a
//! time, logs in if a user is configured, and moves to the next endpoint after a failure.
//!
//! *Invariants.* Requests are limited by `--discovery-dial-timeout` and
//! `--discovery-request-timeout`. A watch ends when the server stops acknowledging pings.
//!
//! *Contract.* The parts of `client/v3` of etcd v3.7 that discovery uses.

use base::key::prefix_end;
use bytes::Bytes;
use config::Discovery;
use proto::etcdserverpb as pb;
use proto::mvccpb::KeyValue;
use rpc::{Connection, Credentials, Login, Responses, Target, TlsOptions};
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tonic::{Code, Status};

/// The reason why a request to the discovery service failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// A temporary error: the request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// A permanent error, such as a wrong password or an invalid endpoint.
    #[error("{0}")]
    Refused(String),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::Unavailable(rpc::status::client_text(status.code().into(), status.message()))
    }
}

/// A client for the discovery service. It reuses its connection until a request fails.
pub(crate) struct Service {
    settings: Discovery,
    /// The index of the endpoint for the next connection, modulo the number of endpoints.
    next: usize,
    client: Option<rpc::Client>,
}

impl Service {
    pub(crate) fn new(settings: &Discovery) -> Self {
        Self { settings: settings.clone(), next: 0, client: None }
    }

    /// Returns the value of a key, or `None` if the key does not exist.
    pub(crate) async fn get(&mut self, key: &str) -> Result<Option<Bytes>, Failure> {
        let request =
            pb::RangeRequest { key: key.to_owned().into(), ..pb::RangeRequest::default() };
        let response = self.range(request).await?;
        Ok(response.kvs.into_iter().next().map(|found| found.value))
    }

    /// Returns up to `max` keys with a prefix, oldest first, and the revision of the read.
    pub(crate) async fn list(
        &mut self,
        prefix: &str,
        max: usize,
    ) -> Result<(Vec<KeyValue>, i64), Failure> {
        let request = pb::RangeRequest {
            key: prefix.to_owned().into(),
            range_end: prefix_end(prefix.as_bytes()).into(),
            limit: i64::try_from(max).unwrap_or(i64::MAX),
            sort_order: pb::range_request::SortOrder::Ascend.into(),
            sort_target: pb::range_request::SortTarget::Create.into(),
            ..pb::RangeRequest::default()
        };
        let response = self.range(request).await?;
        Ok((response.kvs, response.header.unwrap_or_default().revision))
    }

    async fn range(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Failure> {
        let client = self.client().await?;
        self.timed(client.unary(&rpc::kv::RANGE, &request)).await
    }

    pub(crate) async fn put(&mut self, key: &str, value: &str) -> Result<(), Failure> {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..pb::PutRequest::default()
        };
        let client = self.client().await?;
        self.timed(client.unary(&rpc::kv::PUT, &request)).await?;
        Ok(())
    }

    /// Watches the keys with a prefix, starting at revision `from`.
    pub(crate) async fn watch(&mut self, prefix: &str, from: i64) -> Result<Watch, Failure> {
        let create = pb::WatchCreateRequest {
            key: prefix.to_owned().into(),
            range_end: prefix_end(prefix.as_bytes()).into(),
            start_revision: from,
            ..pb::WatchCreateRequest::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
        };
        let client = self.client().await?;
        // The request stream must stay open for as long as the watch runs.
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let responses = self.timed(client.streaming(&rpc::watch::WATCH, requests)).await?;
        // A later request means that the watch has failed, so it should use a new connection.
        self.client = None;
        Ok(Watch(responses))
    }

    /// Runs a request with the request timeout. After a failure, the next endpoint is used.
    async fn timed<T>(
        &mut self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Failure> {
        let response = match timeout(self.settings.request_timeout, call).await {
            Ok(response) => response.map_err(Failure::from),
            Err(_) => Err(deadline()),
        };
        if response.is_err() {
            self.client = None;
        }
        response
    }

    /// Returns the current connection, or connects to the first endpoint that accepts.
    async fn client(&mut self) -> Result<rpc::Client, Failure> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        let mut last = deadline();
        for _ in 0..self.settings.endpoints.len() {
            let endpoint = &self.settings.endpoints[self.next % self.settings.endpoints.len()];
            self.next += 1;
            match connect(&self.settings, endpoint).await {
                Ok(client) => {
                    self.client = Some(client.clone());
                    return Ok(client);
                }
                Err(Failure::Refused(text)) => return Err(Failure::Refused(text)),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

/// A watch on the registrations of members.
pub(crate) struct Watch(Responses<pb::WatchResponse>);

impl Watch {
    /// Waits for the next changed keys.
    pub(crate) async fn next(&mut self) -> Result<Vec<KeyValue>, Failure> {
        let ended =
            || Failure::Unavailable("the discovery service closed the watch stream".to_owned());
        let response = self.0.message().await?.ok_or_else(ended)?;
        if response.canceled {
            let reason = &response.cancel_reason;
            return Err(Failure::Unavailable(format!("the watch was cancelled: {reason}")));
        }
        Ok(response.events.into_iter().filter_map(|event| event.kv).collect())
    }
}

/// Connects to one endpoint and logs in.
async fn connect(settings: &Discovery, endpoint: &str) -> Result<rpc::Client, Failure> {
    let tls = TlsOptions {
        cert: settings.cert.clone(),
        key: settings.key.clone(),
        cacert: settings.cacert.clone(),
        server_name: String::new(),
        insecure_transport: settings.insecure_transport,
        insecure_skip_tls_verify: settings.insecure_skip_tls_verify,
    };
    let target = Target::parse(endpoint, &tls, &process::tls::report())
        .map_err(|error| Failure::Refused(error.to_string()))?;
    let options = rpc::http2(Some(settings.keepalive_time), settings.keepalive_timeout);
    let (connection, _) = Connection::open(&target, &options, settings.dial_timeout)
        .await
        .map_err(|error| Failure::Unavailable(format!("{endpoint}: {error}")))?;
    let client = connection.into_client();
    let Some((user, password)) = credentials(settings) else { return Ok(client) };
    let login = Login::new(Credentials::password(user, password));
    match timeout(settings.request_timeout, login.refresh(&client)).await.map_err(|_| deadline())? {
        Ok(()) => Ok(login.authorize(client)),
        // Members use this code for a wrong user name or password.
        Err(status) if status.code() == Code::InvalidArgument => {
            Err(Failure::Refused(Failure::from(status).to_string()))
        }
        Err(status) => Err(status.into()),
    }
}

/// Returns the user and password if both are set. `--discovery-user` may be `USER:PASSWORD`.
fn credentials(settings: &Discovery) -> Option<(String, String)> {
    let (user, password) = match settings.user.split_once(':') {
        Some((user, password)) if settings.password.is_empty() => (user, password),
        _ => (settings.user.as_str(), settings.password.as_str()),
    };
    let is_complete = !user.is_empty() && !password.is_empty();
    is_complete.then(|| (user.to_owned(), password.to_owned()))
}

fn deadline() -> Failure {
    Failure::Unavailable("context deadline exceeded".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_flag_may_include_the_password() {
        let given = |user: &str, password: &str| {
            let (user, password) = (user.to_owned(), password.to_owned());
            credentials(&Discovery { user, password, ..Discovery::default() })
        };
        let pair = |a: &str, b: &str| Some((a.to_owned(), b.to_owned()));
        assert_eq!(given("root", "pass"), pair("root", "pass"));
        assert_eq!(given("root:pass", ""), pair("root", "pass"));
        assert_eq!(given("root:x", "pass"), pair("root:x", "pass"));
        assert_eq!([given("", "pass"), given("root", ""), given("root:", "")], [None, None, None]);
    }
}
