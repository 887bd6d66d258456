//! Reads a new password, either from a prompt with confirmation or from stdin.
//!
//! *Contract.* `user_command.go` of etcdctl v3.7, which takes only the first word from stdin.

use cli::failure::{Outcome, bad_args};
use cli::password;

/// Prompts twice for the new password of `user`, and checks that both entries match.
pub(crate) fn prompt(user: &str) -> Outcome<String> {
    let first = read_entry(&format!("Password of {user}: "))?;
    if first.is_empty() {
        return Err(bad_args("empty password"));
    }
    if first != read_entry(&format!("Type password of {user} again for confirmation: "))? {
        return Err(bad_args("given passwords are different"));
    }
    Ok(first)
}

fn read_entry(prompt: &str) -> Outcome<String> {
    let response = password::read(prompt).map_err(|failure| match failure.reason() {
        // An empty message means that the user interrupted the prompt.
        "" => failure,
        reason => bad_args(format!("failed to ask password: {reason}")),
    })?;
    password::to_set(&password::decode(&response)?)
}

/// The first line of stdin, which may be empty.
pub(crate) fn line() -> Outcome<String> {
    password::to_set(&password::decode(&password::first_line()?)?)
}
