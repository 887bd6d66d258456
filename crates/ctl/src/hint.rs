//! Adds a remedy to an error whose text does not tell the user what to do.
//!
//! *Invariants.* The error keeps etcd's exact text, because scripts match it. The remedy is a
//! separate line that starts with `Hint: `.

use rpc::status::USER_EMPTY;

const NO_USER_HINT: &str = "Hint: this cluster requires authentication. Log in with \
                            --user NAME[:PASSWORD], or set ETCDCTL_USER.";

/// Prints an error message to stderr, followed by its hint if there is one.
pub(crate) fn report(message: &str) {
    cli::output::report(add(format!("{message}\n")).trim_end_matches('\n'));
}

/// Appends a hint to `text`, which consists of complete lines, if it contains a known error.
pub(crate) fn add(text: String) -> String {
    if text.contains(USER_EMPTY) { format!("{text}{NO_USER_HINT}\n") } else { text }
}
