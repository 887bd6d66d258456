//! Finds the remedy for an error whose text does not tell the user what to do.

use cli::command::Call;
use rpc::status::USER_EMPTY;

use crate::global::endpoints_and_tls;

const NO_USER_HINT: &str =
    "Hint: this cluster requires authentication. Log in with --user NAME[:PASSWORD].\n";

/// Parts of the errors for a connection that the server has closed.
const CLOSED: [&str; 4] =
    ["error reading from server", "transport error", "connection reset", "broken pipe"];

/// The `Hint: ` line for the text of an error, if there is one.
pub(crate) fn of(call: &Call, error: &str) -> Option<String> {
    let is_unencrypted = || {
        let (endpoints, tls) = endpoints_and_tls(call);
        matches!(tls.dialer(&endpoints), Ok(None))
    };
    if error.contains(USER_EMPTY) {
        Some(NO_USER_HINT.to_owned())
    } else if CLOSED.iter().any(|text| error.contains(text)) && is_unencrypted() {
        Some(rpc::hint::closed_without_tls("--cacert"))
    } else {
        rpc::hint::failed_handshake(error, "--cacert")
    }
}
