//! Adds a remedy to an error whose text does not tell the user what to do.
//!
//! *Invariants.* The error keeps etcd's exact text, because scripts match it. The remedy is a
//! separate line that starts with `Hint: `.

use proto::Rejected;

const NO_USER_HINT: &str = "Hint: this cluster requires authentication. Log in with \
                            --user NAME[:PASSWORD], or set ETCDCTL_USER.";
const NO_DESTINATION_USER_HINT: &str =
    "Hint: the destination requires authentication. Log in with --dest-user NAME[:PASSWORD].";

/// Prints an error message to stderr, followed by its hint if there is one.
pub(crate) fn report(message: &str) {
    cli::output::report(add(format!("{message}\n")).trim_end_matches('\n'));
}

/// Appends a hint to `text`, which consists of complete lines, if it contains a known error.
pub(crate) fn add(text: String) -> String {
    append(text, NO_USER_HINT)
}

/// Like [`add`], for an error of the destination of `make-mirror`.
pub(crate) fn add_for_destination(text: String) -> String {
    append(text, NO_DESTINATION_USER_HINT)
}

fn append(text: String, no_user_hint: &str) -> String {
    let needs_hint =
        text.contains(Rejected::UserEmpty.text()) && !text.contains(NO_DESTINATION_USER_HINT);
    if needs_hint { format!("{text}{no_user_hint}\n") } else { text }
}
