//! Lends etcdctl's global flags and their variables to other tools that connect to a cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cli::command::Call;
use cli::failure::Outcome;
use cli::flag::Flag;
use explore::{Cluster, Pending};
use proto::etcdserverpb::StatusRequest;
use rpc::{Credentials, EncodedRequest, Method, TlsOptions, Unary};
use tokio::task::JoinSet;
use tonic::Status;

use super::client::{Client, RequestError, bounded};
use super::collect::{self, Collector};
use super::global::{self, Settings};
use super::identity::user_name;

/// The flags that a command must inherit to use [`Connection::of`].
pub static GLOBAL_FLAGS: &[Flag] = &global::FLAGS;

/// How to connect to a cluster.
pub struct Connection {
    /// The endpoints that the user has named. Unlike in `ctl`, there is no default.
    pub endpoints: Vec<String>,
    /// The TLS flags.
    pub tls: TlsOptions,
    /// The user and password, or the token.
    pub credentials: Option<Credentials>,
    /// The time limit for connecting.
    pub dial_timeout: Duration,
    /// The time limit of a request.
    pub command_timeout: Duration,
    /// Asks the members for their state.
    pub collector: Collector,
}

impl Connection {
    /// Reads the flags of `call` and the `ETCDCTL_*` variables.
    pub fn of(call: &mut Call) -> Outcome<Self> {
        let settings = global::settings(call)?;
        let is_named = call.values.changed("endpoints") || call.values.changed("discovery-srv");
        Ok(Self {
            collector: Collector(collect::without_user_info(settings.clone())),
            endpoints: if is_named { settings.endpoints } else { Vec::new() },
            tls: settings.tls,
            credentials: settings.credentials,
            dial_timeout: settings.dial_timeout,
            command_timeout: settings.command_timeout,
        })
    }
}

/// etcdctl's client, for a tool that sends many requests. Each has `--command-timeout`.
pub struct Requester {
    client: Client,
    settings: Settings,
}

impl Requester {
    /// Connects and logs in, with the flags of `call` and the `ETCDCTL_*` variables.
    /// `receive_bytes_max` is the default of `--max-recv-bytes`.
    pub async fn connect(call: &mut Call, receive_bytes_max: usize) -> Outcome<Self> {
        let mut settings = global::settings(call)?;
        let default = receive_bytes_max.max(settings.send_bytes_max.unwrap_or_default());
        settings.receive_bytes_max.get_or_insert(default);
        let client = Client::connect_unbounded(&settings).await?;
        Ok(Self { client, settings })
    }

    /// Keeps only the endpoint with the highest revision, among those that answer within
    /// `--dial-timeout`. Serializable pages of one revision would fail on a member that is behind.
    pub(crate) async fn with_newest_member(mut self) -> Outcome<Self> {
        if self.settings.endpoints.len() == 1 {
            return Ok(self);
        }
        let mut probes = JoinSet::new();
        for endpoint in self.settings.endpoints.chunks(1) {
            let client = Client::begin(&self.settings, endpoint, None)?;
            let time_max = self.settings.dial_timeout;
            probes.spawn(bounded(time_max, async move {
                client.log_in().await?;
                let rank = match client.send(&rpc::maintenance::STATUS, &StatusRequest {}).await {
                    Ok(status) => (!status.is_learner, status.header.unwrap_or_default().revision),
                    // Some releases of etcd show the status only to root.
                    Err(error) if error.is_refusal() => (true, 0),
                    Err(error) => return Err(error),
                };
                Ok((rank, client))
            }));
        }
        let answers = probes.join_all().await.into_iter().flatten();
        if let Some((_, client)) = answers.max_by_key(|(rank, _)| *rank) {
            self.client = client;
        }
        Ok(self)
    }

    /// Connects and logs in to one member.
    pub(crate) async fn to_member(settings: &Settings, endpoint: &[String]) -> Outcome<Self> {
        let client = Client::connect_to(settings, endpoint, None).await?;
        Ok(Self { client, settings: settings.clone() })
    }

    /// Sends a request that changes nothing. It is resent while members are unavailable.
    pub async fn read<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, RequestError> {
        bounded(self.settings.command_timeout, self.client.send_repeatable(method, request)).await
    }

    /// Sends a request that may change state. It is resent only if it certainly had no effect.
    pub async fn write<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, RequestError> {
        bounded(self.settings.command_timeout, self.client.send(method, request)).await
    }
}

impl Cluster for Requester {
    fn read(&self, request: EncodedRequest, timeout_min: Duration) -> Pending<'_, Bytes> {
        let timeout = self.settings.command_timeout.max(timeout_min);
        let sent = bounded(timeout, self.client.send_encoded(request));
        Box::pin(async { Ok(sent.await?) })
    }

    fn client(&self) -> Pending<'_, rpc::Client> {
        Box::pin(async {
            self.client.log_in().await?;
            Ok(self.client.rpc())
        })
    }

    fn user(&self) -> Option<String> {
        user_name(self.settings.credentials.as_ref(), &self.settings.tls)
    }

    fn member(&self, client_urls: &[String]) -> Result<Arc<dyn Cluster>, Status> {
        let client = Client::begin(&self.settings, client_urls, None);
        let client = client.map_err(|failure| Status::unavailable(failure.reason()))?;
        Ok(Arc::new(Self { client, settings: self.settings.clone() }))
    }
}
