//! Finds the remedy for an error whose text does not tell the user what to do.

use std::time::Duration;

use proto::Rejected;
use rpc::{Connection, Target};

const NO_USER_HINT: &str =
    "Hint: this cluster requires authentication. Log in with --user NAME[:PASSWORD].\n";

/// How long a silent endpoint delays the start of a benchmark.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The `Hint: ` line for an error of the cluster, if there is one.
pub(crate) fn of(error: &str) -> Option<&'static str> {
    error.contains(Rejected::UserEmpty.text()).then_some(NO_USER_HINT)
}

/// Connects once, and reports on stderr if the TLS flags do not fit the endpoint.
pub(crate) async fn probe(endpoint: &str, target: &Target) {
    let options = rpc::http2(None, PROBE_TIMEOUT);
    if let Err(error) = Connection::<tonic::body::Body>::open(target, &options, PROBE_TIMEOUT).await
        && let Some(hint) = error.hint("--cacert")
    {
        cli::output::report(format!("cannot connect to {endpoint}: {error}\n{}", hint.trim_end()));
    }
}
