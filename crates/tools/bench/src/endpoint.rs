//! How to connect and log in to one member.

use std::time::Duration;

use rpc::Target;
use tonic::Status;
use tonic::transport::{self, Channel};

/// The HTTP/2 flow-control window, large enough that it never delays a watch.
const WINDOW_BYTES: u32 = 16 << 20;

/// The address, TLS settings and credentials for one member.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) target: Target,
    pub(crate) dial_timeout: Duration,
    pub(crate) user: Option<User>,
}

/// The user that requests are sent as.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) password: String,
    pub(crate) token: String,
}

impl Endpoint {
    pub(crate) fn new(target: Target, dial_timeout: Duration) -> Endpoint {
        Endpoint { target, dial_timeout, user: None }
    }

    pub(crate) fn token(&self) -> Option<&str> {
        self.user.as_ref().map(|user| &*user.token)
    }

    /// Creates a channel, which connects when its first request is sent.
    pub(crate) fn channel(&self) -> Result<Channel, Status> {
        let refused = |error: transport::Error| Status::unavailable(error.to_string());
        let url = |scheme: &str| format!("{scheme}://{}", self.target.authority());
        let mut endpoint = transport::Endpoint::from_shared(url("http")).map_err(refused)?;
        endpoint = endpoint
            .connect_timeout(self.dial_timeout)
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(WINDOW_BYTES);
        if self.target.is_secure()
            && let Ok(origin) = url("https").parse()
        {
            endpoint = endpoint.origin(origin);
        }
        Ok(endpoint.connect_with_connector_lazy(self.target.clone()))
    }

    /// Creates a client with its own connection, for streams and for requests that are not
    /// measured.
    pub(crate) fn client(&self) -> Result<rpc::Client, Status> {
        Ok(self.client_over(self.channel()?))
    }

    /// Creates a client on `channel` that sends the user's token.
    pub(crate) fn client_over(&self, channel: Channel) -> rpc::Client {
        let client = rpc::Client::new(channel);
        match self.token().and_then(|token| token.parse().ok()) {
            Some(token) => client.with_metadata("token", token),
            None => client,
        }
    }
}
