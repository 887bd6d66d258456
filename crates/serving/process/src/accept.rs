//! The loop that accepts connections, for the ports of members and proxies.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use logging::Throttle;
use net::{Executors, Gate, Listener, RemoteAddress, RemoteIdentity, Stream};
use tokio::time::timeout;

use crate::handshake::log_refused;
use crate::tls::Endpoint;

const LIMIT_WARNING: &str = "connection limit reached; new connections must wait";

/// The warning is repeated this often while no connection closes, so that it stays recent.
const LIMIT_REMINDER: Duration = Duration::from_secs(60);

/// Limits the number of connections, and distributes them over executors.
#[derive(Clone)]
pub struct Acceptor {
    /// Limits the number of open connections.
    pub gate: Gate,
    /// The threads that serve the connections.
    pub executors: Arc<Executors>,
    /// The kind of port, for the log line of a failed TLS handshake.
    pub endpoint: Endpoint,
}

impl Acceptor {
    /// Accepts connections until that fails, and returns the error. `serve` gets each connection
    /// after its TLS handshake, with the remote address and, if it uses TLS, the remote identity.
    pub async fn run<S, F>(&self, listener: &Listener, serve: S) -> io::Error
    where
        S: FnOnce(Stream, RemoteAddress, Option<RemoteIdentity>) -> F + Clone + Send + 'static,
        F: Future<Output = ()> + Send,
    {
        self.run_with_deadline(listener, serve, std::future::pending).await
    }

    /// Like [`Self::run`], but closes a connection if the future from `deadline` completes before
    /// the TLS handshake.
    pub async fn run_with_deadline<S, F, D>(
        &self,
        listener: &Listener,
        serve: S,
        deadline: impl Fn() -> D,
    ) -> io::Error
    where
        S: FnOnce(Stream, RemoteAddress, Option<RemoteIdentity>) -> F + Clone + Send + 'static,
        F: Future<Output = ()> + Send,
        D: Future<Output = ()> + Send + 'static,
    {
        let throttle = Throttle::default();
        loop {
            if self.gate.places() == 0 && throttle.is_due(LIMIT_WARNING) {
                self.log_limit(listener);
            }
            let Ok(permit) = timeout(LIMIT_REMINDER, self.gate.enter()).await else { continue };
            let (accepted, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => return error,
            };
            let counted = match peer {
                RemoteAddress::Tcp(address) => Some(self.gate.count(address.ip())),
                RemoteAddress::Unix => None,
            };
            let (serve, endpoint, deadline) = (serve.clone(), self.endpoint, deadline());
            self.executors.next().spawn(async move {
                let opened = tokio::select! {
                    biased;
                    opened = accepted.open() => opened,
                    () = deadline => return,
                };
                match opened {
                    Ok((stream, identity)) => serve(stream, peer, identity).await,
                    Err(refused) => log_refused(endpoint, peer, &refused),
                }
                drop((counted, permit));
            });
        }
    }

    /// The waiting clients are not known before they are accepted, and are rarely the cause. So the
    /// line names the client that holds the most connections.
    fn log_limit(&self, listener: &Listener) {
        let mut line = logging::warn(LIMIT_WARNING).field("address", listener.address());
        if let Some((host, count)) = self.gate.busiest_host() {
            line = line.text("busiest-client", &host).field("its-connections", &count);
        }
        let remedy = "let that client reuse or close its connections, or raise the hard open-file \
                      limit";
        line.field("setting", "LimitNOFILE").field("remedy", remedy).emit();
    }
}
