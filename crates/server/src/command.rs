//! Runs a member as a process: the command line, signals, systemd, process-wide settings and the
//! exit code.
//!
//! *Invariants.* After a fatal error the process logs one line and exits with code 1, without
//! writing to the data directory again.
//!
//! *Absent.* Starting and stopping the member itself: see `run`.
//!
//! *Contract.* `server/etcdmain/etcd.go` of etcd v3.7.

use std::ffi::OsString;
use std::io::{IsTerminal, stderr, stdout};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use config::{Config, Outcome, Refusal, shown_command_line};
use net::tls::{Algorithms, Version};
use process::signals::{End, Hangups, Signals, raise_unhandled, signalled};
use process::{descriptors, notify, print};
use proxies::httpproxy;
use telemetry::{profiles, trace};
use tokio::sync::{Notify, oneshot};

use crate::settings::capacities::Capacities;
use crate::settings::data_dir;
use crate::settings::notices::log_notices;
use crate::settings::start_error::{StartError, classify};
use crate::start::run::{self, Control, Ended, Stage};
use crate::start::startup;

/// The exit code for an unknown flag or an invalid flag value.
const EXIT_USAGE: u8 = 2;

/// Runs the server with these arguments (without the program name), and returns the exit code.
pub fn main(words: Vec<OsString>) -> ExitCode {
    logging::start();
    let arguments = match to_utf8(words) {
        Ok(arguments) => arguments,
        Err(reason) => {
            print(&mut stderr(), &format!("{reason}\n"));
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
            match logging::configure(&config.log) {
                Ok(()) => {
                    startup::log_warnings(&config);
                    run(*config)
                }
                Err(reason) => log_refusal(&Refusal::Config(reason)),
            }
        }
        Ok(Outcome::Version) => {
            print(&mut stdout(), &version());
            ExitCode::SUCCESS
        }
        Ok(Outcome::Help) => {
            print(&mut stdout(), &(config::usage(&program()) + &config::flag_listing()));
            ExitCode::SUCCESS
        }
        Err((Refusal::Plain(reason), _)) => {
            print(&mut stderr(), &format!("{reason}\n"));
            ExitCode::FAILURE
        }
        Err((reason @ (Refusal::Syntax(_) | Refusal::UnknownFlag(_)), _)) => {
            // On a terminal, the full usage would push the error out of sight.
            let help = match stderr().is_terminal() {
                true => format!("Run `{} --help` for all flags and commands.\n", program()),
                false => config::usage(&program()),
            };
            print(&mut stderr(), &format!("{reason}\n{help}"));
            ExitCode::from(EXIT_USAGE)
        }
        Err((refusal, notices)) => {
            log_notices(&notices);
            log_refusal(&refusal)
        }
    };
    logging::flush();
    code
}

/// Converts the arguments to UTF-8. A lossy conversion could turn a path into that of another file.
fn to_utf8(words: Vec<OsString>) -> Result<Vec<String>, StartError> {
    let text = |word: OsString| {
        word.into_string()
            .map_err(|word| StartError::Config(format!("argument {word:?} is not UTF-8")))
    };
    words.into_iter().map(text).collect()
}

/// The output of `--version`, in etcd's format, because tools parse its first and last line.
fn version() -> String {
    format!(
        "etcd Version: {}\nGit SHA: quorate-{}\nGo Version: none (Rust)\nGo OS/Arch: {}/{}\n",
        base::etcd::VERSION,
        env!("CARGO_PKG_VERSION"),
        platform::go_os(),
        platform::go_arch()
    )
}

fn log_refusal(refusal: &Refusal) -> ExitCode {
    let reason = refusal.to_string();
    let remedy = match refusal {
        Refusal::NotAFlag(_) => "The server takes only flags; --help lists them.",
        _ => StartError::Config(reason.clone()).remedy(),
    };
    if let Refusal::Shadowed(variable) = refusal {
        logging::fatal(&reason).field("environment-variable", variable).emit();
        let cause = format!("{variable} and its flag are both set; remove one");
        return explain("cannot start", &cause, remedy);
    }
    logging::warn("failed to verify flags").field("error", &reason).emit();
    if *refusal == Refusal::AdvertiseMissing {
        logging::warn("advertise client URLs are not set").field("error", &reason).emit();
    }
    explain("cannot start", &reason, remedy)
}

/// The name by which the binary was called, such as `quorate` or `etcd`.
fn program() -> String {
    let path = std::env::args_os().next().unwrap_or_default();
    Path::new(&path).file_name().map_or("quorate".into(), |name| name.to_string_lossy().into())
}

/// Follows the log of a failure with one plain line if a person is watching. Output to a pipe or a
/// file stays pure JSON.
fn explain(headline: &str, cause: &str, remedy: &str) -> ExitCode {
    logging::flush();
    if stderr().is_terminal() {
        let cause = cause.trim_end_matches(['.', ':', ' ']).replace('\n', " ");
        print(&mut stderr(), &format!("{}: {headline}: {cause}. {remedy}\n", program()));
    }
    ExitCode::FAILURE
}

/// Runs a member with this configuration until it exits.
fn run(mut config: Config) -> ExitCode {
    logging::info("Running: ").field("args", &shown_command_line()).emit();
    startup::log_derived(&config.derive(), &config);
    descriptors::raise_limit();
    // Start the heap profile before loading the data, which takes most of a member's memory.
    if config.serves_profiles() {
        profiles::begin_heap_profile();
    }
    if config.memory_mlock
        && let Err(reason) = process::memory::lock()
    {
        return fail(&StartError::System(reason), &config);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail(&StartError::System(error.to_string()), &config),
    };
    let ended = runtime.block_on(serve(&mut config));
    // A thread that is blocked on a disk must not delay the exit.
    runtime.shutdown_background();
    let ended = match ended {
        Ok(End::Proxy) => httpproxy::run(&mut config).map_err(classify(StartError::Config)),
        ended => ended,
    };
    match ended {
        Ok(End::Signal(number)) => end_by_signal(number),
        Ok(End::Removed | End::Proxy) => ExitCode::SUCCESS,
        Ok(End::Fatal(line)) => {
            logging::fatal("the member cannot go on").field("error", &line).emit();
            explain("stopped", &line, "Remove the cause, and then restart the member.")
        }
        Err(error) => fail(&error, &config),
    }
}

/// Logs a failed start. etcd says `discovery failed` for every cause; here that message is kept for
/// the causes that it describes.
fn fail(error: &StartError, config: &Config) -> ExitCode {
    let is_discovery = matches!(error, StartError::Discovery(_));
    let message = if is_discovery { "discovery failed" } else { "failed to start" };
    logging::fatal(message).text("error", error).emit();
    explain("cannot start", &error.to_string(), remedy(error, config))
}

/// The remedy for a failed start. It mentions a repair only if there are data to repair.
fn remedy(error: &StartError, config: &Config) -> &'static str {
    let newest = Version::parse(&config.tls_max_version).ok().flatten();
    match error {
        StartError::DataDir(_) if !data_dir::of(config).member().exists() => {
            "Check the paths in --data-dir and --wal-dir, and their permissions."
        }
        StartError::Discovery(_)
            if config::InitialCluster::parse(&config.initial_cluster).is_err() =>
        {
            "Write --initial-cluster as NAME=URL,NAME=URL, such as a=http://10.0.0.1:2380."
        }
        StartError::Tls(_) if Algorithms::new(&config.cipher_suites, None, newest).is_err() => {
            "Use Go's names of cipher suites, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256."
        }
        _ => error.remedy(),
    }
}

/// Exits by the signal, as if no handler were installed. PID 1 in a container cannot be killed that
/// way, so it exits with code 0.
fn end_by_signal(number: i32) -> ExitCode {
    logging::flush();
    raise_unhandled(number);
    ExitCode::SUCCESS
}

/// Runs the member and handles signals. The first SIGTERM or SIGINT stops the member gracefully.
/// As in etcd, further signals are ignored, unless the member is still starting.
async fn serve(config: &mut Config) -> Result<End, StartError> {
    let mut signals = Signals::new().map_err(classify(StartError::System))?;
    if startup::is_for_proxy(config)? {
        return Ok(End::Proxy);
    }
    config.check_protections(false).map_err(StartError::Config)?;
    let mut hangups = Hangups::listen().map_err(classify(StartError::System))?;
    let tracing = config.tracing.clone();
    let is_ready = AtomicBool::new(false);
    let mut report = |stage| match stage {
        Stage::Bootstrapped => trace::start(&tracing),
        Stage::Ready => {
            is_ready.store(true, Ordering::Relaxed);
            notify::ready();
        }
        Stage::Started(_) => {}
    };
    let (stop, stop_requested) = oneshot::channel();
    let reload = Arc::new(Notify::new());
    let control = Control {
        stop: stop_requested,
        is_abrupt: Arc::default(),
        reload: reload.clone(),
        report: &mut report,
    };
    let mut member = std::pin::pin!(async {
        let ended = run::serve(config, Capacities::default(), control).await;
        if let Ok(Ended::Stopped | Ended::Removed) = ended {
            trace::stop().await;
        }
        ended
    });
    let (mut stop, mut first_signal) = (Some(stop), None);
    let ended = loop {
        tokio::select! {
            ended = &mut member => break ended?,
            true = hangups.next() => reload.notify_one(),
            (number, name) = signals.next() => match stop.take() {
                // Dropping the sender is the request to stop.
                Some(_stop) => first_signal = Some(signalled(number, name)),
                // A process group and a wrapper script may both deliver the same signal.
                None if is_ready.load(Ordering::Relaxed) => {
                    logging::info("already shutting down").field("signal", name).emit();
                }
                None => return Ok(End::Signal(number)),
            },
        }
    };
    Ok(match ended {
        Ended::Stopped | Ended::Removed => first_signal.unwrap_or(End::Removed),
        Ended::Fatal(line) => End::Fatal(line),
        Ended::Proxy => End::Proxy,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    #[test]
    fn a_repair_is_mentioned_only_for_existing_data() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = directory.path().to_str().unwrap().to_owned();
        let (config, error) =
            (Config { data_dir, ..Config::default() }, StartError::DataDir(String::new()));
        assert!(!remedy(&error, &config).contains("repair"));
        std::fs::create_dir(directory.path().join("member")).unwrap();
        assert!(remedy(&error, &config).contains("repair"));
    }

    #[test]
    fn a_malformed_initial_cluster_is_not_blamed_on_the_network() {
        let error = StartError::Discovery(String::new());
        let advice = |cluster: &str| {
            remedy(&error, &Config { initial_cluster: cluster.to_owned(), ..Config::default() })
        };
        assert!(advice("default").contains("NAME=URL"));
        assert!(advice("default=http://localhost:2380").contains("reachable"));
    }

    #[test]
    fn an_argument_that_is_not_utf8_is_refused_by_name() {
        assert_eq!(to_utf8(vec!["--name=\u{e4}".into()]), Ok(vec!["--name=\u{e4}".to_owned()]));
        let word = OsString::from_vec(b"--data-dir=/a\xff".to_vec());
        let message = "argument \"--data-dir=/a\\xFF\" is not UTF-8";
        assert_eq!(
            to_utf8(vec!["--name=a".into(), word]),
            Err(StartError::Config(message.to_owned()))
        );
    }
}
