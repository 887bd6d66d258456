//! Handles the signals that stop the process or make it reload its configuration.

use tokio::signal::unix::{Signal, SignalKind, signal};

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
