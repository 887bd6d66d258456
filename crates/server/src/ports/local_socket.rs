//! Listens on `member/local.sock` while the member has no quorum, so that an operator can ask for
//! its status and its data. `pipeline/local.rs` decides which requests are served.
//!
//! *Invariants.* Only users who can read the member's database can connect.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::MemberId;
use config::Config;
use member::Member;
use net::Listener;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::ports::connection::Service;
use crate::settings::data_dir;
use crate::state::core::Phase;

/// The socket opens after this many election timeouts, so that an ordinary election never opens it.
const WAIT_TIMEOUTS: u32 = 5;

/// The task that opens and closes the socket.
pub(crate) struct LocalSocket {
    pub(crate) member: Member,
    pub(crate) service: Arc<Service>,
    pub(crate) connections: process::Acceptor,
    /// Whether the client ports are open.
    pub(crate) is_ready: Arc<AtomicBool>,
}

impl LocalSocket {
    /// Runs the task until the member stops.
    pub(crate) fn spawn(self, config: &Config) {
        let path = data_dir::of(config).member().join("local.sock").display().to_string();
        // A killed process may have left the file. Binding reports a failure to remove it.
        drop(std::fs::remove_file(&path));
        let mut phase = self.service.pipeline.phase();
        net::spawn(async move {
            tokio::select! {
                () = self.run(&path) => {}
                () = Phase::Closing.reached(&mut phase) => {}
            }
        });
    }

    async fn run(&self, path: &str) {
        loop {
            self.wait_for_outage().await;
            tokio::select! {
                () = self.wait_for_recovery() => {}
                error = self.listen(path) => {
                    logging::warn("cannot serve the local socket")
                        .field("path", path)
                        .text("error", &error)
                        .field("remedy", "to read the data, stop the member and use `quorate utl`")
                        .emit();
                    self.wait_for_recovery().await;
                }
            }
        }
    }

    /// Accepts connections until that fails. When this future is dropped, the file is removed, and
    /// connections close after their running requests.
    async fn listen(&self, path: &str) -> io::Error {
        let listener = match Listener::bind_private(path) {
            Ok(listener) => listener,
            Err(error) => return error,
        };
        logging::info("serving status and data on a local socket until there is a quorum")
            .field("endpoint", &format!("unix:{path}"))
            .emit();
        let (_open, mut closed) = watch::channel(());
        let service = Arc::clone(&self.service);
        let serve = move |stream, _, _| async move {
            service.serve_local(stream, closed.changed()).await;
        };
        self.connections.run(&listener, serve).await
    }

    async fn wait_for_outage(&self) {
        let mut timeouts = 0;
        while timeouts < WAIT_TIMEOUTS {
            sleep(self.election_timeout()).await;
            timeouts = if self.is_serving() { 0 } else { timeouts + 1 };
        }
    }

    async fn wait_for_recovery(&self) {
        while !self.is_serving() {
            sleep(self.election_timeout()).await;
        }
    }

    fn is_serving(&self) -> bool {
        let status = self.member.status();
        // A learner has no election timeout, so it never forgets a lost leader.
        let is_connected = || self.member.connected_since(status.leader).is_some();
        self.is_ready.load(Ordering::Relaxed)
            && status.leader != MemberId::NONE
            && (!status.is_learner || is_connected())
    }

    fn election_timeout(&self) -> Duration {
        self.service.pipeline.options().election_timeout
    }
}
