//! The client that all recipes use: one channel to all members, with login and retries.
//!
//! *Invariants.* An idempotent request is retried until the client's retry timeout (its patience)
//! expires. Any other request is retried only if the previous attempt reached no member. Whenever a
//! write may have been applied, the caller gets [`Error::Unclear`]. Writes that must be applied
//! exactly once go through [`Session::write`](crate::Session::write).
//!
//! *Absent.* Choosing a member: the transport does that. A member without a leader rejects
//! a request immediately, and the request is retried.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::mvccpb::KeyValue;
use rpc::{BidirectionalStreaming, Credentials, EncodedRequest, Login, Method, Unary};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::codegen::BoxFuture;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};

use crate::error::{Error, FailureKind, Result};
use crate::limits;
use crate::txn::{Committed, Txn, one};

/// A connection to an etcd or Quorate cluster. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    rpc: rpc::Client,
    login: Option<Arc<Login>>,
    patience: Duration,
}

/// Whether a request may be resent after an attempt whose outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// The request changes nothing.
    Read,
    /// The request is an idempotent write: applying it twice equals applying it once.
    Write,
    Never,
}

impl Repeat {
    /// Turns `error` into [`Error::Unclear`] if an earlier attempt may have applied a write.
    fn fail(self, error: Error, is_unclear: bool) -> Error {
        match error {
            error if !is_unclear || self == Repeat::Read => error,
            error => Error::Unclear(error.to_string()),
        }
    }
}

/// A response, and whether an earlier attempt of the same request may also have been applied.
pub(crate) struct RetriedResponse<A> {
    pub(crate) body: A,
    pub(crate) is_repeated: bool,
}

impl RetriedResponse<Bytes> {
    fn decode<Kind, Q, A>(
        self,
        method: &Method<Kind, Q, A>,
        repeat: Repeat,
    ) -> Result<RetriedResponse<A>> {
        // The request was applied, but its result cannot be decoded.
        let unclear =
            |status: Status| repeat.fail(Error::Unavailable(status.message().to_owned()), true);
        let body = method.decode(self.body).map_err(unclear)?;
        Ok(RetriedResponse { body, is_repeated: self.is_repeated })
    }
}

/// Sends one request on a stream, and returns the first response.
fn first_of_stream(rpc: &rpc::Client, request: EncodedRequest) -> BoxFuture<Bytes, Status> {
    let opened = rpc.streaming_encoded(request);
    Box::pin(async move {
        let silent = || Status::unavailable("the member closed the stream without a response");
        opened.await?.message().await?.ok_or_else(silent)
    })
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("patience", &self.patience).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client for these endpoints, given as `host:port` or as URLs. Call this inside a
    /// tokio runtime. The first request opens the connection.
    pub fn new(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Client> {
        let endpoints: Vec<Endpoint> =
            endpoints.into_iter().map(|text| endpoint(text.as_ref())).collect::<Result<_>>()?;
        let channel = match &endpoints[..] {
            [] => return Err(Error::Invalid("at least one endpoint is required".to_owned())),
            [one] => one.connect_lazy(),
            _ => Channel::balance_list(endpoints.into_iter()),
        };
        Ok(Client::over(channel))
    }

    /// Creates a client over an existing channel. Use this to share a channel with
    /// another library. Give the channel the window [`limits::CONNECTION_WINDOW`].
    pub fn over(channel: Channel) -> Client {
        Client::of(rpc::Client::new(channel))
    }

    pub(crate) fn of(rpc: rpc::Client) -> Client {
        let rpc = rpc.with_response_bytes_max(limits::RESPONSE_BYTES_MAX);
        Client { rpc, login: None, patience: limits::PATIENCE }
    }

    /// Authenticates requests as this user.
    #[must_use]
    pub fn with_user(mut self, name: &str, password: &str) -> Client {
        let (user, password) = (name.to_owned(), password.to_owned());
        self.login = Some(Arc::new(Login::new(Credentials::password(user, password))));
        self
    }

    /// Sets how long requests are retried while no member responds. The default is
    /// [`limits::PATIENCE`].
    #[must_use]
    pub fn with_patience(mut self, patience: Duration) -> Client {
        self.patience = patience;
        self
    }

    /// Reads a key.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        Ok(self.range(&one(key)).await?.kvs.into_iter().next().map(|kv| kv.value))
    }

    /// Writes a key unconditionally.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.txn(Txn::new().put(key, value)).await.map(drop)
    }

    /// Deletes a key.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<()> {
        self.txn(Txn::new().delete(key)).await.map(drop)
    }

    /// Executes a transaction. It is not retried if an attempt may have been applied.
    pub async fn txn(&self, txn: Txn) -> Result<Committed> {
        self.send_txn(txn, Repeat::Never).await
    }

    /// Executes a read-only transaction.
    pub(crate) async fn read(&self, txn: Txn) -> Result<Committed> {
        self.send_txn(txn, Repeat::Read).await
    }

    /// Executes an idempotent transaction, which is safe to retry.
    pub(crate) async fn txn_idempotent(&self, txn: Txn) -> Result<Committed> {
        self.send_txn(txn, Repeat::Write).await
    }

    async fn send_txn(&self, txn: Txn, repeat: Repeat) -> Result<Committed> {
        self.txn_raw(&txn.0, repeat).await.map(|response| Committed::new(response.body))
    }

    pub(crate) async fn txn_raw(
        &self,
        txn: &pb::TxnRequest,
        repeat: Repeat,
    ) -> Result<RetriedResponse<pb::TxnResponse>> {
        self.call(&rpc::kv::TXN, txn, repeat).await
    }

    pub(crate) async fn range(&self, range: &pb::RangeRequest) -> Result<pb::RangeResponse> {
        Ok(self.call(&rpc::kv::RANGE, range, Repeat::Read).await?.body)
    }

    /// Returns the first key of a range, and the store revision at the time of the read.
    pub(crate) async fn first(&self, range: pb::RangeRequest) -> Result<(Option<KeyValue>, i64)> {
        let response = self.range(&pb::RangeRequest { limit: 1, ..range }).await?;
        Ok((response.kvs.into_iter().next(), response.header.map_or(0, |header| header.revision)))
    }

    /// Retries a request until it succeeds, is rejected, or the retry timeout expires.
    pub(crate) async fn call<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
        repeat: Repeat,
    ) -> Result<RetriedResponse<A>> {
        let send = rpc::Client::unary_encoded;
        let response = self.retry(send, method.encode(request), repeat).await?;
        response.decode(method, repeat)
    }

    /// Like [`Client::call`] for a streaming method: sends one request and reads one response.
    pub(crate) async fn call_once<Q, A>(
        &self,
        method: &Method<BidirectionalStreaming, Q, A>,
        request: &Q,
        repeat: Repeat,
    ) -> Result<RetriedResponse<A>> {
        let response = self.retry(first_of_stream, method.encode(request), repeat);
        response.await?.decode(method, repeat)
    }

    async fn retry(
        &self,
        send: fn(&rpc::Client, EncodedRequest) -> BoxFuture<Bytes, Status>,
        request: EncodedRequest,
        repeat: Repeat,
    ) -> Result<RetriedResponse<Bytes>> {
        let until = Instant::now() + self.patience;
        let mut is_repeated = false;
        loop {
            let rpc = self.authorized().await.map_err(|error| repeat.fail(error, is_repeated))?;
            let response = timeout(limits::ATTEMPT_MAX, send(&rpc, request.clone())).await;
            let status = match response {
                Ok(Ok(body)) => return Ok(RetriedResponse { body, is_repeated }),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("the request to a member timed out"),
            };
            let is_over = Instant::now() >= until;
            let kind = FailureKind::of(&status);
            is_repeated |= kind == FailureKind::Unclear;
            let is_refused = match kind {
                FailureKind::Refused => true,
                FailureKind::Outdated => is_over || !self.forget_token(),
                FailureKind::Unsent | FailureKind::Unclear => false,
            };
            if is_refused {
                return Err(repeat.fail(Error::refused(&status), is_repeated));
            }
            if is_over || is_repeated && repeat == Repeat::Never {
                let error = Error::Unavailable(status.message().to_owned());
                return Err(repeat.fail(error, is_repeated));
            }
            sleep(limits::RETRY_PAUSE).await;
        }
    }

    pub(crate) fn patience(&self) -> Duration {
        self.patience
    }

    /// Returns a gRPC client that carries the user's auth token, logging in first if necessary.
    pub(crate) async fn authorized(&self) -> Result<rpc::Client> {
        // With this header, a member without a leader rejects the request instead of blocking it.
        let yes = MetadataValue::from_static("true");
        let rpc = self.rpc.clone().with_metadata("hasleader", yes);
        let Some(login) = &self.login else { return Ok(rpc) };
        if !login.has_token() {
            self.log_in(login).await?;
        }
        Ok(login.authorize(rpc))
    }

    /// Retries a login until it succeeds, is rejected, or the retry timeout expires.
    async fn log_in(&self, login: &Login) -> Result<()> {
        let until = Instant::now() + self.patience;
        loop {
            let cause = match timeout(limits::ATTEMPT_MAX, login.refresh(&self.rpc)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(status)) if FailureKind::of(&status) == FailureKind::Refused => {
                    return Err(Error::refused(&status));
                }
                Ok(Err(status)) => status.to_string(),
                Err(_) => "the login request timed out".to_owned(),
            };
            if Instant::now() >= until {
                return Err(Error::Unavailable(cause));
            }
            sleep(limits::RETRY_PAUSE).await;
        }
    }

    /// Discards a rejected auth token. Returns false if the client has no user to log in as.
    pub(crate) fn forget_token(&self) -> bool {
        self.login.as_ref().inspect(|login| login.forget_token()).is_some()
    }
}

/// Parses an endpoint given as `host:port` or as an `http` URL.
fn endpoint(text: &str) -> Result<Endpoint> {
    let url = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let endpoint = Endpoint::from_shared(url)
        .map_err(|error| Error::Invalid(format!("endpoint {text:?}: {error}")))?;
    if endpoint.uri().scheme_str() != Some("http") {
        let text =
            format!("endpoint {text:?}: the scheme must be http; for TLS, use Client::secure");
        return Err(Error::Invalid(text));
    }
    if endpoint.uri().host().is_none_or(str::is_empty) {
        return Err(Error::Invalid(format!("endpoint {text:?} has no host")));
    }
    Ok(endpoint
        .connect_timeout(limits::CONNECT_MAX)
        .initial_connection_window_size(limits::CONNECTION_WINDOW)
        .http2_keep_alive_interval(limits::PING_INTERVAL)
        .keep_alive_timeout(limits::PING_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_endpoint_is_named() {
        let none: [&str; 0] = [];
        assert_eq!(Client::new(none).unwrap_err().to_string(), "at least one endpoint is required");
        for (text, expected) in [
            ("a b:1", "endpoint \"a b:1\": "),
            ("https://a:1", "endpoint \"https://a:1\": the scheme must be http; for TLS"),
            ("http://", "endpoint \"http://\": "),
        ] {
            let error = Client::new(["127.0.0.1:1", text]).unwrap_err();
            assert!(error.to_string().starts_with(expected), "{error}");
        }
        assert!(Client::new(["a:1", "http://b:2", "[::1]:3"]).is_ok());
    }

    /// Returns the errors of one write and one read that are sent to `address`.
    async fn errors_of(address: std::net::SocketAddr) -> [Error; 2] {
        let client = Client::new([address.to_string()]).unwrap().with_patience(Duration::ZERO);
        [client.put("a", "1").await.unwrap_err(), client.get("a").await.unwrap_err()]
    }

    #[tokio::test]
    async fn only_a_write_that_may_have_been_applied_is_unclear() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // This server reads each request and closes the connection without responding.
        let silent = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let mut taken = [0; 100];
                while stream.readable().await.is_ok() && stream.try_read(&mut taken).is_err() {}
            }
        });
        let errors = errors_of(address).await;
        assert!(matches!(errors, [Error::Unclear(_), Error::Unavailable(_)]), "{errors:?}");
        silent.abort();
        assert!(silent.await.unwrap_err().is_cancelled());
        let errors = errors_of(address).await;
        assert!(matches!(errors, [Error::Unavailable(_), Error::Unavailable(_)]), "{errors:?}");
    }
}
