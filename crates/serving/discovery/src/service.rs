//! A client for the etcd cluster that acts as the v3 discovery service. It uses one endpoint at a
//! time, logs in if a user is configured, and moves to the next endpoint after a failure.
//!
//! *Invariants.* Requests are limited by `--discovery-dial-timeout` and
//! `--discovery-request-timeout`. A watch ends when the server stops acknowledging pings.
//!
//! *Contract.* The parts of `client/v3` of etcd v3.7 that discovery uses.

use std::sync::Arc;
use std::time::Duration;

use base::key::prefix_end;
use bytes::Bytes;
use config::Discovery;
use proto::Rejected;
use proto::etcdserverpb as pb;
use proto::mvccpb::KeyValue;
use rpc::{Cluster, Credentials, Login, Repeat, Retries, Sticky, Target, TlsOptions};
use tonic::Code;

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

impl From<rpc::Failure> for Failure {
    fn from(rpc::Failure { status, is_login, .. }: rpc::Failure) -> Self {
        let text = rpc::status::client_text(status.code().into(), status.message());
        // Members use this code for a wrong user name or password.
        let is_refused = is_login && status.code() == Code::InvalidArgument;
        if is_refused { Self::Refused(text) } else { Self::Unavailable(text) }
    }
}

/// A client for the discovery service, or the reason why its settings are invalid.
pub(crate) struct Service(Result<Cluster, Failure>);

impl Service {
    pub(crate) fn new(settings: &Discovery) -> Self {
        Self(cluster(settings))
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
        Ok(self.0.clone()?.call(&rpc::kv::RANGE, &request, Repeat::Read).await?.body)
    }

    pub(crate) async fn put(&mut self, key: &str, value: &str) -> Result<(), Failure> {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..pb::PutRequest::default()
        };
        self.0.clone()?.call(&rpc::kv::PUT, &request, Repeat::Idempotent).await?;
        Ok(())
    }

    /// Watches the keys with a prefix, starting at revision `from`.
    pub(crate) async fn watch(&mut self, prefix: &str, from: i64) -> Result<Watch, Failure> {
        let mut cluster = self.0.clone()?;
        // After any failure, the caller logs it and reads the keys again.
        cluster.retries.patience = Duration::ZERO;
        let (key, range_end) = (prefix.to_owned().into(), prefix_end(prefix.as_bytes()).into());
        Ok(Watch(rpc::Watch::range(&cluster, key, range_end, from)))
    }
}

/// A watch on the registrations of members.
pub(crate) struct Watch(rpc::Watch);

impl Watch {
    /// Waits for the next changed keys.
    pub(crate) async fn next(&mut self) -> Result<Vec<KeyValue>, Failure> {
        let compacted = || Failure::Unavailable(Rejected::Compacted.to_string());
        let response = self.0.next().await?.ok_or_else(compacted)?;
        Ok(response.events.into_iter().filter_map(|event| event.kv).collect())
    }
}

fn cluster(settings: &Discovery) -> Result<Cluster, Failure> {
    let tls = TlsOptions {
        cert: settings.cert.clone(),
        key: settings.key.clone(),
        cacert: settings.cacert.clone(),
        server_name: String::new(),
        insecure_transport: settings.insecure_transport,
        insecure_skip_tls_verify: settings.insecure_skip_tls_verify,
    };
    let target = move |endpoint: &str| Target::parse(endpoint, &tls, &process::tls::report());
    if let Some(Err(error)) = settings.endpoints.first().map(|endpoint| target(endpoint)) {
        return Err(Failure::Refused(error.to_string()));
    }
    let options = rpc::http2(Some(settings.keepalive_time), settings.keepalive_timeout);
    let members = Sticky::new(settings.endpoints.clone(), target, options, settings.dial_timeout);
    let login = credentials(settings).map(|(user, password)| Credentials::password(user, password));
    let time_max = settings.request_timeout;
    Ok(Cluster {
        members: Arc::new(members),
        login: login.map(Login::new).map(Arc::new),
        retries: Retries {
            attempt_time_max: time_max,
            login_time_max: time_max,
            ..Retries::GO_CLIENT
        },
    })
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
