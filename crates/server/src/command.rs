//! Runs a member as a process: signals, systemd, process-wide settings and the exit code.
//!
//! *Invariants.* After a fatal error nothing is written any more: one log line, exit code 1.
//!
//! *Absent.* The member itself, which `run` starts and stops.
//!
//! *Contract.* `server/etcdmain/etcd.go` of etcd v3.7.

use std::process::ExitCode;

use config::{Config, shown_words};
use process::signals::{End, Hangups, Signals, signalled};
use process::{descriptors, notify};
use proxies::httpproxy;
use telemetry::{log, profiles, trace};
use tokio::sync::{Notify, oneshot};

use crate::run::{self, Control, Ended, Stage};
use crate::{Capacities, startup};

/// Runs a member with this configuration until it exits.
pub(crate) fn run(mut config: Config) -> ExitCode {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    log::info("Running: ").field("args", &shown_words(words)).emit();
    startup::log_derived(&config.derive(), &config);
    descriptors::raise_limit();
    // Before data is loaded, which takes most of a member's memory.
    if config.serves_profiles() {
        profiles::begin_heap_profile();
    }
    if config.memory_mlock
        && let Err(reason) = process::memory::lock()
    {
        return fail(&reason);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error.to_string()),
    };
    let ended = runtime.block_on(serve(&mut config));
    // A thread that is blocked on a disk must not delay the exit.
    runtime.shutdown_background();
    let ended = if let Ok(End::Proxy) = ended { httpproxy::run(&mut config) } else { ended };
    match ended {
        Ok(End::Signal(number)) => end_by_signal(number),
        Ok(End::Removed | End::Proxy) => ExitCode::SUCCESS,
        Ok(End::Fatal(line)) => {
            log::fatal("the member cannot go on").field("error", &line).emit();
            ExitCode::FAILURE
        }
        Err(reason) => fail(&reason),
    }
}

/// Logs a failed start. etcd uses this message for every cause.
fn fail(reason: &str) -> ExitCode {
    log::fatal("discovery failed").field("error", reason).emit();
    ExitCode::FAILURE
}

/// Exits as if the signal had never been handled. A container's first process cannot do that.
fn end_by_signal(number: i32) -> ExitCode {
    log::flush();
    if std::process::id() != 1 {
        // Returns only when the signal cannot terminate the process.
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
    ExitCode::SUCCESS
}

/// Runs the member, and passes signals on to it. The first SIGTERM or SIGINT stops the member in
/// order; a second one exits at once.
async fn serve(config: &mut Config) -> Result<End, String> {
    let mut signals = Signals::new().map_err(|error| error.to_string())?;
    if startup::is_for_proxy(config)? {
        return Ok(End::Proxy);
    }
    let mut hangups = Hangups::listen().map_err(|error| error.to_string())?;
    let tracing = config.tracing.clone();
    let mut report = |stage| match stage {
        Stage::Bootstrapped => trace::start(&tracing),
        Stage::Ready => notify::ready(),
        Stage::Started(_) => {}
    };
    let (stop, stop_requested) = oneshot::channel();
    let reload = std::sync::Arc::new(Notify::new());
    let control = Control { stop: stop_requested, reload: reload.clone(), report: &mut report };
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
