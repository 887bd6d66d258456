//! Finds out why a request got no answer, and words the cause with its remedy.

use std::time::Duration;

use base::go;
use rpc::Target;
use tokio::time::timeout;

use super::metrics::MemberMetrics;
use crate::global::Settings;

/// The number of endpoints that are examined.
const ENDPOINTS_MAX: usize = 4;

/// Explains a timeout by the state of the first of `endpoints` that accepts a connection.
pub(crate) async fn explain(settings: &Settings, endpoints: &[String]) -> String {
    let mut refusals = Vec::new();
    for endpoint in endpoints.iter().take(ENDPOINTS_MAX) {
        match check_connection(settings, endpoint).await.map(drop) {
            Ok(()) => return format!("{endpoint}: {}", examine(settings, endpoint).await),
            Err(reason) => refusals.push(format!("{endpoint}: {reason}")),
        }
    }
    format!("{}; name a running member in --endpoints", refusals.join("; "))
}

/// Reads the member's state from its metrics, which need neither a login nor a quorum.
async fn examine(settings: &Settings, endpoint: &str) -> &'static str {
    let metrics = MemberMetrics::fetch(&settings.tls, endpoint, settings.command_timeout / 2).await;
    match metrics.map(|it| it.has_leader()) {
        Some(false) => {
            "the member has no leader, and this request needs a quorum; start or reconnect a \
             majority of the voters"
        }
        Some(true) => {
            "the member has a leader but did not complete the request; check the disks and the \
             network of the voters"
        }
        None => {
            "the member does not answer; check the TLS flags, and that a majority of the voters \
             is running"
        }
    }
}

/// Fails at once, and with the cause, if the endpoint accepts no connection. A gRPC request would
/// wait for its deadline instead.
pub(super) async fn check_connection(
    settings: &Settings,
    endpoint: &str,
) -> Result<net::Stream, String> {
    let dialer = settings.tls.dialer(&[endpoint.to_owned()]).map_err(|error| error.to_string())?;
    let within = match settings.dial_timeout {
        Duration::ZERO => settings.command_timeout,
        given => given,
    };
    match timeout(within, Target::new(endpoint, dialer).connect()).await {
        Ok(connected) => connected.map_err(|error| go::error_text(&error)),
        Err(_) => Err(format!("no connection within {}", go::format_duration(within))),
    }
}
