//! The client that all recipes use: one channel to all members, with login and retries.
//!
//! *Invariants.* An idempotent request is retried until the client's retry timeout (its patience)
//! expires. Any other request is retried only if the previous attempt reached no member. Whenever a
//! write may have been applied, the caller gets [`Error::Unclear`]. Writes that must be applied
//! exactly once go through [`Session::write`](crate::Session::write).
//!
//! *Absent.* Choosing a member, which the transport does, and the retries of [`rpc::Cluster`].

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::mvccpb::KeyValue;
use rpc::{Balanced, Cluster, Credentials, Login, Repeat, Retries, Watch};
use tonic::transport::{Channel, Endpoint};

use crate::error::{Error, Result};
use crate::limits;
use crate::txn::{Committed, Txn, one};

const RETRIES: Retries = Retries {
    attempts_max: usize::MAX,
    patience: limits::PATIENCE,
    attempt_time_max: limits::ATTEMPT_MAX,
    login_time_max: limits::ATTEMPT_MAX,
    pause: limits::RETRY_PAUSE,
    is_persistent: true,
};

/// A connection to an etcd or Quorate cluster. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    pub(crate) cluster: Cluster,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let patience = self.cluster.retries.patience;
        f.debug_struct("Client").field("patience", &patience).finish_non_exhaustive()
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
        let client = rpc.with_response_bytes_max(limits::RESPONSE_BYTES_MAX).needing_leader();
        let members = Arc::new(Balanced { client, endpoints: 1 });
        Client { cluster: Cluster { members, login: None, retries: RETRIES } }
    }

    /// Authenticates requests as this user.
    #[must_use]
    pub fn with_user(mut self, name: &str, password: &str) -> Client {
        let (user, password) = (name.to_owned(), password.to_owned());
        self.cluster.login = Some(Arc::new(Login::new(Credentials::password(user, password))));
        self
    }

    /// Sets how long requests are retried while no member responds. The default is
    /// [`limits::PATIENCE`].
    #[must_use]
    pub fn with_patience(mut self, patience: Duration) -> Client {
        self.cluster.retries.patience = patience;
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
        self.send_txn(txn, Repeat::Idempotent).await
    }

    async fn send_txn(&self, txn: Txn, repeat: Repeat) -> Result<Committed> {
        Ok(Committed::new(self.cluster.call(&rpc::kv::TXN, &txn.0, repeat).await?.body))
    }

    pub(crate) async fn range(&self, range: &pb::RangeRequest) -> Result<pb::RangeResponse> {
        Ok(self.cluster.call(&rpc::kv::RANGE, range, Repeat::Read).await?.body)
    }

    /// Returns the first key of a range, and the store revision at the time of the read.
    pub(crate) async fn first(&self, range: pb::RangeRequest) -> Result<(Option<KeyValue>, i64)> {
        let response = self.range(&pb::RangeRequest { limit: 1, ..range }).await?;
        Ok((response.kvs.into_iter().next(), response.header.map_or(0, |header| header.revision)))
    }

    /// Watches `range`, starting with the events of revision `from`.
    pub(crate) fn watch(&self, range: pb::RangeRequest, from: i64) -> Watch {
        Watch::range(&self.cluster, range.key, range.range_end, from)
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
