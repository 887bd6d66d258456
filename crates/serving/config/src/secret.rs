//! Hides passwords and other secrets when flags and environment variables are logged.

use super::flags::{Scope, find};

/// The placeholder that is logged instead of a secret.
pub(crate) const HIDDEN: &str = "***";

/// A name that is not a flag counts as secret if it contains one of these words.
const SECRET_WORDS: [&str; 3] = ["password", "secret", "token"];

/// The parts of a value that suggest a secret key, or a URL with credentials.
const MISPLACED_MARKS: [&str; 6] = ["@", "SECRET", "PASSWORD", "TOKEN=", "KEY=", "SIG="];

/// The value of a flag or variable for the log: a placeholder if the value is secret.
pub(crate) fn redact<'a>(name: &str, value: &'a str) -> &'a str {
    let name = name.trim_start_matches('-').replace('_', "-").to_lowercase();
    let name = name.strip_prefix("etcd-").unwrap_or(&name);
    let is_secret = match find(name) {
        Some(flag) => flag.scope == Scope::Secret,
        None => SECRET_WORDS.iter().any(|word| name.contains(word)),
    };
    // The backup flags take no secret, but one may be put there by mistake.
    let has_mark = |mark: &&str| value.to_uppercase().contains(mark);
    let is_misplaced = (name.starts_with("backup-") || name == "restore-from")
        && MISPLACED_MARKS.iter().any(has_mark);
    if is_secret || is_misplaced { HIDDEN } else { value }
}

/// The command line of this process, with secrets replaced by a placeholder.
pub fn shown_command_line() -> Vec<String> {
    shown_words(std::env::args_os().map(|word| word.to_string_lossy().into_owned()))
}

/// The arguments of a command line for the log, with secrets replaced by a placeholder.
fn shown_words(words: impl Iterator<Item = String>) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    // The previous argument, if it was a flag whose value may be the current argument.
    let mut before: Option<String> = None;
    for word in words {
        let shown_word = match (before.take(), word.split_once('=')) {
            (Some(flag), _) if redact(&flag, &word) == HIDDEN => HIDDEN.to_owned(),
            (_, Some((flag, value))) if flag.starts_with('-') => {
                format!("{flag}={}", redact(flag, value))
            }
            _ => {
                before = word.starts_with('-').then(|| word.clone());
                word
            }
        };
        all.push(shown_word);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_and_names_of_clusters_are_not() {
        for (name, is_hidden) in [
            ("ETCD_DISCOVERY_PASSWORD", true),
            ("ETCD_DISCOVERY_USER", true),
            ("discovery-password", true),
            ("ETCD_ROOT_PASSWORD", true),
            ("ETCD_AUTO_JOIN_PASSWORD", true),
            ("auto-join-password-file", false),
            ("ETCD_CLIENT_SECRET_KEY", true),
            ("ETCD_API_TOKEN", true),
            ("ETCD_INITIAL_CLUSTER_TOKEN", false),
            ("ETCD_AUTH_TOKEN", false),
            ("ETCD_AUTH_TOKEN_TTL", false),
            ("ETCD_DISCOVERY_TOKEN", false),
            ("ETCD_NAME", false),
        ] {
            assert_eq!(redact(name, "x") == HIDDEN, is_hidden, "{name}");
        }
    }

    #[test]
    fn the_command_line_is_shown_without_passwords() {
        let line = "etcd --name a --discovery-password p1 -discovery-user=root:p2 --data-dir=d \
                    --discovery-password=p=3 -discovery-user p4 --initial-cluster-token t --pre-vote";
        let words = shown_words(line.split_whitespace().map(str::to_owned));
        assert_eq!(
            words.join(" "),
            "etcd --name a --discovery-password *** -discovery-user=*** --data-dir=d \
             --discovery-password=*** -discovery-user *** --initial-cluster-token t --pre-vote"
        );
    }
}
