//! Lends etcdctl's global flags and their variables to other tools that connect to a cluster.

use std::time::Duration;

use cli::command::Call;
use cli::failure::Outcome;
use cli::flag::Flag;
use rpc::{Credentials, TlsOptions};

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
