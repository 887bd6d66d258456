//! Lends etcdctl's global flags and their variables to other tools that connect to a cluster.

use std::time::Duration;

use cli::command::Call;
use cli::failure::Outcome;
use cli::flag::Flag;
use rpc::{Credentials, Method, TlsOptions, Unary};

use super::client::{Client, RequestError, bounded};
use super::global;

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
}

impl Connection {
    /// Reads the flags of `call` and the `ETCDCTL_*` variables.
    pub fn of(call: &mut Call) -> Outcome<Self> {
        let settings = global::settings(call)?;
        let is_named = call.values.changed("endpoints") || call.values.changed("discovery-srv");
        Ok(Self {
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
    timeout: Duration,
}

impl Requester {
    /// Connects and logs in, with the flags of `call` and the `ETCDCTL_*` variables.
    /// `receive_bytes_max` is the default of `--max-recv-bytes`.
    pub async fn connect(call: &mut Call, receive_bytes_max: usize) -> Outcome<Self> {
        let mut settings = global::settings(call)?;
        let default = receive_bytes_max.max(settings.send_bytes_max.unwrap_or_default());
        settings.receive_bytes_max.get_or_insert(default);
        let client = Client::connect_unbounded(&settings).await?;
        Ok(Self { client, timeout: settings.command_timeout })
    }

    /// Sends a request that changes nothing. It is resent while members are unavailable.
    pub async fn read<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, RequestError> {
        bounded(self.timeout, self.client.send_repeatable(method, request)).await
    }

    /// Sends a request that may change state. It is resent only if it certainly had no effect.
    pub async fn write<Q, A>(
        &self,
        method: &Method<Unary, Q, A>,
        request: &Q,
    ) -> Result<A, RequestError> {
        bounded(self.timeout, self.client.send(method, request)).await
    }
}
