//! Reads a new password, either from a prompt with confirmation or from stdin.
//!
//! *Contract.* `user_command.go` of etcdctl v3.7; `fmt.Scanf("%s")` of Go.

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
    Ok(password::decode(&response)?.trim().to_owned())
}

/// The first word of the first line of stdin, or an empty string if the line has no word.
pub(crate) fn word() -> Outcome<String> {
    first_word(&password::first_line())
}

fn first_word(line: &[u8]) -> Outcome<String> {
    Ok(password::decode(line)?.split_whitespace().next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_ends_at_white_space_and_is_on_the_first_line() {
        for (line, word) in
            [("secret\n", "secret"), ("  two words\n", "two"), ("\n", ""), ("", ""), ("x", "x")]
        {
            assert_eq!(first_word(line.as_bytes()), Ok(word.to_owned()), "{line:?}");
        }
        assert_eq!(first_word(b"\xff\n").unwrap_err().code, cli::failure::ERROR);
    }
}
