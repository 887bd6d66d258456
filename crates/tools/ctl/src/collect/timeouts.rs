//! Finds out why a request got no answer, and words the cause with its remedy.

use std::time::Duration;

use base::go;
use rpc::Target;
use tokio::time::{sleep, timeout};

use super::{certificates, metrics};
use crate::global::Settings;

/// The number of endpoints that are examined.
const ENDPOINTS_MAX: usize = 4;

const NO_ANSWER: &str = "the member does not answer; check the TLS flags, and that a majority of \
                         the voters is running";

/// Why no connection to an endpoint was established.
pub(super) struct Unconnected {
    pub(super) reason: String,
    /// Whether the port is open, but has not answered the TLS handshake.
    pub(super) is_silent: bool,
}

/// Explains a timeout by the state of the first of `endpoints` that accepts a connection.
pub(crate) async fn explain(settings: &Settings, endpoints: &[String]) -> String {
    let mut refusals = Vec::new();
    for endpoint in endpoints.iter().take(ENDPOINTS_MAX) {
        match check_connection(settings, endpoint).await.map(drop) {
            Ok(()) => return format!("{endpoint}: {}", examine(settings, endpoint).await),
            Err(Unconnected { is_silent: true, .. }) => return format!("{endpoint}: {NO_ANSWER}"),
            Err(Unconnected { reason, .. }) => refusals.push(format!("{endpoint}: {reason}")),
        }
    }
    format!("{}; name a running member in --endpoints", refusals.join("; "))
}

/// Why the endpoint rejects the caller's connections, if it does.
pub(super) async fn obstacle(settings: &Settings, endpoint: &str) -> Option<String> {
    if metrics::fetch(&settings.tls, endpoint, settings.command_timeout / 5).await.is_some() {
        return None;
    }
    let reason = match check_connection(settings, endpoint).await {
        Ok(_) => certificates::rejection(settings, endpoint).await?,
        Err(unconnected) => unconnected.reason,
    };
    Some(format!("{endpoint}: {reason}"))
}

/// Reads the member's state from its metrics, which need neither a login nor a quorum.
async fn examine(settings: &Settings, endpoint: &str) -> &'static str {
    match metrics::has_leader(&settings.tls, endpoint, settings.command_timeout / 2).await {
        Some(false) => {
            "the member has no leader, and this request needs a quorum; start or reconnect a \
             majority of the voters"
        }
        Some(true) => {
            "the member has a leader but did not complete the request; check the disks and the \
             network of the voters"
        }
        None => NO_ANSWER,
    }
}

/// Fails at once, and with the cause, if the endpoint accepts no connection. A gRPC request would
/// wait for its deadline instead.
pub(super) async fn check_connection(
    settings: &Settings,
    endpoint: &str,
) -> Result<net::Stream, Unconnected> {
    let failed = |reason| Unconnected { reason, is_silent: false };
    let dialer =
        settings.tls.dialer(&[endpoint.to_owned()]).map_err(|error| failed(error.to_string()))?;
    let within = match settings.dial_timeout {
        Duration::ZERO => settings.command_timeout,
        given => given,
    };
    let (target, mut is_silent) = (Target::new(endpoint, dialer), false);
    // This waits first, because a healthy member would log the missing handshake.
    let without_tls = async {
        sleep(within / 2).await;
        if let Some(url) = target.url().filter(|_| target.is_secure()) {
            is_silent = net::connect(None, url, None).await.is_ok();
        }
        std::future::pending().await
    };
    let connected = tokio::select! {
        connected = timeout(within, target.connect()) => connected,
        never = without_tls => never,
    };
    match connected {
        Ok(connected) => connected.map_err(|error| failed(go::error_text(&error))),
        Err(_) => {
            let what = if is_silent { "TLS handshake" } else { "connection" };
            let reason = format!("no {what} within {}", go::format_duration(within));
            Err(Unconnected { reason, is_silent })
        }
    }
}
