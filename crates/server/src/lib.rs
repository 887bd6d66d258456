//! Runs a member: configuration, bootstrap, threads; translates gRPC and HTTP to the node's typed
//! calls.
//!
//! ```text
//!  Server::start (library) ─┐
//!  main (command) ──────────┤
//!                     ┌─────┘
//!                    run ─► discovery, startup ─► member (threads: pump, log, apply, commit)
//!                     │                      ▲   └─► peer ─► other members
//!                     ├─► net ─► connection ─► services, http (gateway, v2) ─► pipeline ─► api
//!                     ├─► background, corruption, cluster: tasks that need other members
//!                     └─► proxies::httpproxy, where there is no member
//!  SIGHUP ─► reload: the configuration file again
//! ```
//!
//! *Invariants.* This crate adds no semantics: what a request means is decided in `node` and
//! `store`.
//!
//! *Absent.* Flags: `config`. Ports, TLS and signals: `process`. Log, metrics and traces:
//! `telemetry`.

mod acceptor;
mod api;
mod audit;
mod auth;
mod background;
mod capacities;
mod cluster;
mod command;
mod compaction;
mod connection;
mod core;
mod corruption;
mod damage;
mod feed;
mod gateway;
mod http;
mod library;
mod limits;
mod memory;
mod native;
mod peer_port;
mod pipeline;
mod pool;
mod reclaim;
mod reload;
mod run;
mod services;
mod startup;
mod ticker;
mod v2;

use std::ffi::OsString;
use std::process::ExitCode;

pub use capacities::Capacities;
pub use config::Config;
use config::{Notice, Outcome, Refusal};
pub use http::is_probe;
pub use library::{Handle, ServeError, Server, StartError};
use process::print;
use telemetry::log;
pub use telemetry::log::{Level as LogLevel, set_level as set_log_level};

/// etcd's log line for a configuration file.
const LOADED: &str = "loaded server configuration, other configuration command line flags and \
                      environment variables will be ignored if provided";

/// The exit code of a command line that cannot be read.
const EXIT_USAGE: u8 = 2;

/// Runs the server's command line, without the program's name, and returns the exit code.
pub fn main(words: Vec<OsString>) -> ExitCode {
    log::start();
    let arguments = match texts(words) {
        Ok(arguments) => arguments,
        Err(reason) => {
            print(&mut std::io::stderr(), &format!("{reason}\n"));
            return ExitCode::from(EXIT_USAGE);
        }
    };
    let variable = |(name, value): (OsString, OsString)| {
        (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned())
    };
    let environment: Vec<_> = std::env::vars_os().map(variable).collect();
    let code = match config::from_command_line(&arguments, &environment) {
        Ok(Outcome::Serve(config, notices)) => {
            log_notices(&notices);
            match log::configure(&config.log) {
                Ok(()) => {
                    startup::log_warnings(&config);
                    command::run(*config)
                }
                Err(reason) => log_refusal(&Refusal::Config(reason)),
            }
        }
        Ok(Outcome::Version) => {
            print(&mut std::io::stdout(), &version());
            ExitCode::SUCCESS
        }
        Ok(Outcome::Help) => {
            print(&mut std::io::stderr(), config::usage());
            print(&mut std::io::stdout(), &config::flag_listing());
            ExitCode::SUCCESS
        }
        Err((Refusal::Plain(reason), _)) => {
            print(&mut std::io::stderr(), &format!("{reason}\n"));
            ExitCode::FAILURE
        }
        Err((Refusal::Syntax(reason), _)) => {
            print(&mut std::io::stderr(), &format!("{reason}\n{}", config::usage()));
            ExitCode::from(EXIT_USAGE)
        }
        Err((refusal, notices)) => {
            log_notices(&notices);
            log_refusal(&refusal)
        }
    };
    log::flush();
    code
}

/// The arguments as UTF-8. They are not converted lossily, as that could name another file.
fn texts(words: Vec<OsString>) -> Result<Vec<String>, String> {
    let text = |word: OsString| {
        word.into_string().map_err(|word| format!("argument {word:?} is not UTF-8"))
    };
    words.into_iter().map(text).collect()
}

/// The text of `--version`: tools read the first and the last line.
fn version() -> String {
    format!(
        "etcd Version: {}\nGit SHA: quorate-{}\nGo Version: none (Rust)\nGo OS/Arch: {}/{}\n",
        base::etcd::VERSION,
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        startup::go_arch()
    )
}

fn log_notices(notices: &[Notice]) {
    for notice in notices {
        match notice {
            Notice::Used { name, value } => log::info("recognized and used environment variable")
                .field("variable-name", name)
                .field("variable-value", value)
                .emit(),
            Notice::Unrecognized(variable) => log::warn("unrecognized environment variable")
                .field("environment-variable", variable)
                .emit(),
            Notice::Special { name, value } => log::warn("cannot set special environment variable")
                .field("key", name)
                .field("value", value)
                .emit(),
            Notice::Loaded { path } => log::info(LOADED).field("path", path).emit(),
            Notice::IgnoredKeys { path, keys } => {
                log::warn("keys of the configuration file are without effect")
                    .field("path", path)
                    .field("keys", keys)
                    .emit();
            }
            Notice::Info(line) => log::info(line).emit(),
            Notice::Warning(line) => log::warn(line).emit(),
        }
    }
}

fn log_refusal(refusal: &Refusal) -> ExitCode {
    let reason = refusal.to_string();
    match refusal {
        Refusal::Shadowed(variable) => {
            log::fatal(&reason).field("environment-variable", variable).emit();
        }
        _ => {
            log::warn("failed to verify flags").field("error", &reason).emit();
            if reason == config::ADVERTISE_MISSING {
                log::warn("advertise client URLs are not set").field("error", &reason).emit();
            }
        }
    }
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    #[test]
    fn an_argument_that_is_not_utf8_is_refused_by_name() {
        assert_eq!(texts(vec!["--name=\u{e4}".into()]), Ok(vec!["--name=\u{e4}".to_owned()]));
        let word = OsString::from_vec(b"--data-dir=/a\xff".to_vec());
        let message = "argument \"--data-dir=/a\\xFF\" is not UTF-8";
        assert_eq!(texts(vec!["--name=a".into(), word]), Err(message.to_owned()));
    }
}
