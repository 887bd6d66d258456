//! Accepts client connections and hands each connection to an executor.

use std::sync::Arc;

use net::{Executors, Gate, Listener};
use process::ports::Port;
use process::tls::{self, Endpoint};
use tokio::sync::mpsc;

use crate::connection::Service;
use crate::core::Phase;

/// The state that the accept loops of all client ports share.
pub(crate) struct Acceptor {
    pub(crate) service: Arc<Service>,
    pub(crate) executors: Arc<Executors>,
    pub(crate) gate: Gate,
    pub(crate) open: mpsc::Sender<()>,
    pub(crate) failed: mpsc::Sender<String>,
}

impl Acceptor {
    /// Accepts connections on this port until the member stops.
    pub(crate) fn accept(&self, listener: Listener, port: Port) {
        let (service, executors) = (Arc::clone(&self.service), Arc::clone(&self.executors));
        let (gate, open, failed) = (self.gate.clone(), self.open.clone(), self.failed.clone());
        let mut phase = service.pipeline.phase();
        tokio::spawn(async move {
            loop {
                let permit = gate.enter().await;
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    _ = phase.wait_for(|phase| *phase == Phase::Stopping) => return,
                };
                let (accepted, peer) = match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        let address = listener.address();
                        // The first failure stops the member, so later failures can be dropped.
                        drop(failed.try_send(format!("accept on {address}: {error}")));
                        return;
                    }
                };
                let (service, open) = (Arc::clone(&service), open.clone());
                executors.next().spawn(async move {
                    match accepted.open().await {
                        Ok((stream, identity)) => {
                            service.serve(stream, (peer, identity), port).await;
                        }
                        Err(refused) => tls::log_refused(Endpoint::Client, peer, &refused),
                    }
                    drop((permit, open));
                });
            }
        });
    }
}
