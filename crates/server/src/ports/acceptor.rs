//! Accepts client connections and hands each connection to an executor.

use std::sync::Arc;

use net::Listener;
use process::ports::Port;
use tokio::sync::mpsc;

use crate::ports::connection::Service;
use crate::ports::stop::{self, ConnectionGuards};
use crate::state::core::Phase;

/// The state that the accept loops of all client ports share.
pub(crate) struct Acceptor {
    pub(crate) service: Arc<Service>,
    pub(crate) connections: process::Acceptor,
    pub(crate) guards: ConnectionGuards,
    pub(crate) failed: mpsc::Sender<String>,
}

impl Acceptor {
    /// Accepts connections on this port until the member stops.
    pub(crate) fn accept(&self, listener: Listener, port: Port) {
        let service = Arc::clone(&self.service);
        let connections =
            process::Acceptor { endpoint: port.endpoint(), ..self.connections.clone() };
        let (guards, failed) = (self.guards.clone(), self.failed.clone());
        let mut phase = service.pipeline.phase();
        let handshake_phase = phase.clone();
        let deadline = move || stop::opening_deadline(handshake_phase.clone());
        let serve = move |stream, peer, identity| async move {
            service.serve(stream, (peer, identity), port, guards).await;
        };
        net::spawn(async move {
            let error = tokio::select! {
                // Accept the waiting connections first, because closing the port resets them.
                biased;
                error = connections.run_with_deadline(&listener, serve, deadline) => error,
                () = Phase::Closing.reached(&mut phase) => return,
            };
            // The first failure stops the member, so later failures can be dropped.
            drop(failed.try_send(format!("accept on {}: {error}", listener.address())));
        });
    }
}
