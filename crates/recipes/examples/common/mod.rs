//! Helpers for all examples: argument parsing, connecting, and reading lines from stdin.
#![allow(dead_code, reason = "not every example needs everything")]

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::process::ExitCode;
use std::time::Duration;

use quorate_recipes::{Client, Result, Session};
use tokio::sync::mpsc;

/// The session TTL: how long an example's locks remain after its process is killed.
pub(crate) const TTL: Duration = Duration::from_secs(20);

/// Parses the command line, and returns a client and the `count` positional arguments.
pub(crate) fn arguments(
    usage: &str,
    count: RangeInclusive<usize>,
) -> Result<(Client, Vec<String>)> {
    let (mut words, mut flags) = (Vec::new(), BTreeMap::new());
    let mut rest = std::env::args().skip(1);
    while let Some(word) = rest.next() {
        match word.split_once('=') {
            _ if !word.starts_with("--") => words.push(word),
            Some((name, value)) => drop(flags.insert(name.to_owned(), value.to_owned())),
            None => drop(flags.insert(word, rest.next().unwrap_or_default())),
        }
    }
    let [endpoints, user, ca, cert, key] =
        ["--endpoints", "--user", "--cacert", "--cert", "--key"].map(|name| flags.remove(name));
    if !count.contains(&words.len()) || !flags.is_empty() {
        eprintln!("usage: {usage} [--endpoints HOST:PORT,...] [--user NAME:PASSWORD]");
        eprintln!("       [--cacert FILE] [--cert FILE --key FILE]");
        std::process::exit(2);
    }
    let endpoints = endpoints.or_else(|| std::env::var("ETCDCTL_ENDPOINTS").ok());
    let endpoints = endpoints.unwrap_or_else(|| "127.0.0.1:2379".to_owned());
    let client = match [ca, cert, key] {
        [None, None, None] if !endpoints.contains("https://") => Client::new(endpoints.split(','))?,
        #[cfg(feature = "tls")]
        files => {
            let [ca, cert, key] = files.map(Option::unwrap_or_default);
            let tls = quorate_recipes::Tls::new().with_ca(ca).with_certificate(cert, key);
            Client::secure(endpoints.split(','), &tls)?
        }
        #[cfg(not(feature = "tls"))]
        _ => Err(quorate_recipes::Error::Invalid(
            "for TLS, pass `--features tls` to cargo".to_owned(),
        ))?,
    };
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
    word.parse()
        .map_err(|_| quorate_recipes::Error::Invalid(format!("{word:?} is not a valid number")))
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
