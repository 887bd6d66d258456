//! Tests the serving layer on members that run inside the test process.

mod client;
mod conditional_queue;
mod library;
mod long_reads;
mod long_writes;
mod watches;

use std::path::Path;
use std::time::Duration;

use quorate_server::{Capacities, Config, Handle, Server};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use client::Client;

/// How long anything may take before the test counts as hung.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The configuration of a single member on free loopback ports.
fn config(directory: &Path) -> Config {
    quorate_server::set_log_level(quorate_server::LogLevel::Error);
    Config::loopback(directory.join("data"))
}

/// A running member that is ready for requests, with its data directory.
struct Member {
    handle: Handle,
    _directory: TempDir,
}

impl Member {
    fn start(capacities: Capacities, memory_limit: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config(directory.path());
        config.memory_limit = memory_limit;
        let handle = Server::start_with(config, capacities).unwrap();
        handle.wait_ready(TIMEOUT).unwrap();
        Self { handle, _directory: directory }
    }

    fn address(&self) -> &str {
        &self.handle.client_addresses()[0]
    }

    async fn connect(&self) -> Client {
        Client::connect(self.address()).await
    }

    /// Waits until `/metrics` has this line.
    async fn wait_for_metric(&self, line: &str) {
        let mut metrics = String::new();
        finishes(async {
            while !metrics.lines().any(|shown| shown == line) {
                tokio::time::sleep(Duration::from_millis(10)).await;
                let mut socket = TcpStream::connect(self.address()).await.unwrap();
                socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
                metrics.clear();
                socket.read_to_string(&mut metrics).await.unwrap();
            }
        })
        .await;
    }
}

/// Fails the test if `work` hangs.
async fn finishes<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.expect("the operation hangs")
}
