//! Handles the signals that stop the process or make it reload its configuration.
//!
//! *Invariants.* SIGINT and SIGTERM end the process until a command has asked for them with
//! [`signal`]. That also holds for process 1 of a container, for which the kernel discards every
//! signal that has no handler.

use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Pid, kill_process, kill_process_group};
use signal_hook::consts::{SIGINT, SIGTERM};
pub use tokio::signal::unix::{Signal, SignalKind};

/// The signals that end process 1, and whether each still does.
static FATAL: [(i32, AtomicBool); 2] =
    [(SIGINT, AtomicBool::new(true)), (SIGTERM, AtomicBool::new(true))];

/// Makes SIGINT and SIGTERM end process 1 at once, as they end any other process. This starts no
/// thread, so a password prompt can still block the signals.
pub fn install_defaults() -> std::io::Result<()> {
    if is_process_1() {
        for (number, is_fatal) in &FATAL {
            signal_hook::flag::register_conditional_shutdown(
                *number,
                exit_code(*number),
                is_fatal,
            )?;
        }
    }
    Ok(())
}

/// Receives a signal, which from now on does not end the process. Commands must call this instead
/// of tokio's function, or process 1 would exit before their cleanup.
pub fn signal(kind: SignalKind) -> std::io::Result<Signal> {
    let receiver = tokio::signal::unix::signal(kind)?;
    if let Some((_, is_fatal)) = FATAL.iter().find(|(number, _)| *number == kind.as_raw_value()) {
        is_fatal.store(false, Ordering::SeqCst);
    }
    Ok(receiver)
}

/// Lets the signal kill the process as if it had no handler. Returns in process 1, which cannot be
/// killed that way.
pub fn raise_unhandled(number: i32) {
    if !is_process_1() {
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
}

/// Ends the process at once, with the status that a shell shows for the signal.
pub fn exit_by(number: i32) -> ! {
    raise_unhandled(number);
    signal_hook::low_level::exit(exit_code(number))
}

/// Passes SIGTERM on to a child if this is process 1, because a container's runtime signals no
/// other process.
pub fn forward_termination(child: Pid) {
    if is_process_1() {
        // The child may have exited already.
        let _gone = kill_process(child, rustix::process::Signal::TERM);
    }
}

/// Kills the container's other processes if this is process 1, as its exit would a moment later.
pub fn kill_orphans() {
    if is_process_1() {
        // Group 1 stands for all other processes. There may be none.
        let _gone = kill_process_group(Pid::INIT, rustix::process::Signal::KILL);
    }
}

fn exit_code(number: i32) -> i32 {
    128 + number
}

fn is_process_1() -> bool {
    std::process::id() == 1
}

/// Why the member or proxy has stopped running.
pub enum End {
    /// The process received the signal with this number.
    Signal(i32),
    /// A fatal error occurred.
    Fatal(String),
    /// This member was removed from the cluster.
    Removed,
    /// The process should continue as an HTTP proxy instead of a member.
    Proxy,
}

/// Receives SIGTERM and SIGINT.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Installs the signal handlers.
    pub fn new() -> std::io::Result<Self> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self { terminate, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for the next signal, and returns its number and its name in Go.
    pub async fn next(&mut self) -> (i32, &'static str) {
        tokio::select! {
            _ = self.terminate.recv() => (SignalKind::terminate().as_raw_value(), "terminated"),
            _ = self.interrupt.recv() => (SignalKind::interrupt().as_raw_value(), "interrupt"),
        }
    }
}

/// Logs a received signal and returns it as the reason to exit.
pub fn signalled(number: i32, name: &str) -> End {
    logging::info("received signal; shutting down").field("signal", name).emit();
    End::Signal(number)
}

/// Receives SIGHUP, which would kill a process that has no handler for it.
pub struct Hangups(Signal);

impl Hangups {
    /// Installs the signal handler.
    pub fn listen() -> std::io::Result<Self> {
        signal(SignalKind::hangup()).map(Self)
    }

    /// Waits for the next SIGHUP. Returns false if no more signals can be received.
    pub async fn next(&mut self) -> bool {
        self.0.recv().await.is_some()
    }
}
