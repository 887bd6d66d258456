//! Helpers for all examples: argument parsing, connecting, and reading lines from stdin.
#![allow(dead_code, reason = "not every example needs everything")]

use std::ops::RangeInclusive;
use std::process::ExitCode;
use std::time::Duration;

use recipes::{Client, Result, Session};
use tokio::sync::mpsc;

/// The session TTL: how long an example's locks remain after its process is killed.
pub(crate) const TTL: Duration = Duration::from_secs(20);

/// Parses the command line, and returns a client and the `count` positional arguments.
pub(crate) fn arguments(
    usage: &str,
    count: RangeInclusive<usize>,
) -> Result<(Client, Vec<String>)> {
    let mut endpoints = std::env::var("ETCDCTL_ENDPOINTS").ok();
    let (mut words, mut user) = (Vec::new(), None);
    let mut rest = std::env::args().skip(1);
    while let Some(word) = rest.next() {
        if word == "--endpoints" {
            endpoints = rest.next();
        } else if let Some(list) = word.strip_prefix("--endpoints=") {
            endpoints = Some(list.to_owned());
        } else if word == "--user" {
            user = rest.next();
        } else {
            words.push(word);
        }
    }
    if !count.contains(&words.len()) || words.iter().any(|word| word.starts_with("--")) {
        eprintln!("usage: {usage} [--endpoints HOST:PORT,...] [--user NAME:PASSWORD]");
        std::process::exit(2);
    }
    let endpoints = endpoints.unwrap_or_else(|| "127.0.0.1:2379".to_owned());
    let client = Client::new(endpoints.split(','))?;
    let client = match user.as_deref().and_then(|user| user.split_once(':')) {
        Some((name, password)) => client.with_user(name, password),
        None => client,
    };
    Ok((client, words))
}

/// Like [`arguments`], but also opens a session.
pub(crate) async fn session(
    usage: &str,
    count: RangeInclusive<usize>,
) -> Result<(Session, Vec<String>)> {
    let (client, words) = arguments(usage, count)?;
    Ok((Session::open(&client, TTL).await?, words))
}

/// Parses a numeric argument.
pub(crate) fn number<T: std::str::FromStr>(word: &str) -> Result<T> {
    word.parse().map_err(|_| recipes::Error::Invalid(format!("{word:?} is not a valid number")))
}

/// Returns the lines of stdin as a channel, which closes at the end of the input.
pub(crate) fn lines() -> mpsc::Receiver<String> {
    let (send, receive) = mpsc::channel(1);
    // Unlike a blocking tokio task, a detached thread does not keep the process from exiting.
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(std::result::Result::ok) {
            if send.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receive
}

/// Prints the error, if there is one, and returns the exit code.
pub(crate) fn end(done: Result<()>) -> ExitCode {
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
