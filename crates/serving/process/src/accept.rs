//! The loop that accepts connections, for the ports of members and proxies.

use std::io;
use std::sync::Arc;

use logging::Throttle;
use net::{Executors, Gate, Listener, RemoteAddress, RemoteIdentity, Stream};

use crate::handshake::log_refused;
use crate::tls::Endpoint;

const LIMIT_WARNING: &str = "connection limit reached; new connections must wait";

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
                logging::warn(LIMIT_WARNING)
                    .field("address", listener.address())
                    .field("remedy", "open fewer connections, or raise the hard open-file limit")
                    .emit();
            }
            let permit = self.gate.enter().await;
            let (accepted, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => return error,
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
                drop(permit);
            });
        }
    }
}
