//! Listens on a port and accepts client connections, for all three proxies.

use std::io;
use std::sync::Arc;

use net::{Executors, Gate, Listener, RemoteAddress, Scheme, Stream, Url};
use process::tls::{Endpoint, log_refused};

/// Listens on `host:port`. The error messages match those of Go's `net.Listen`.
pub(crate) fn listen(address: &str) -> Result<Listener, String> {
    let Some((_, port)) = address.rsplit_once(':') else {
        return Err(format!("listen tcp: address {address}: missing port in address"));
    };
    if port.parse::<u16>().is_err() {
        return Err(format!("listen tcp: address {port}: invalid port"));
    }
    let url = Url::of_address(Scheme::Http, address);
    let url = url.ok_or_else(|| format!("listen tcp: address {address}: invalid address"))?;
    Listener::bind(&url).map_err(|error| error.to_string())
}

/// Limits the number of client connections, and distributes them over one executor per core.
#[derive(Clone)]
pub(crate) struct Acceptor {
    gate: Gate,
    executors: Arc<Executors>,
}

impl Acceptor {
    pub(crate) fn start(connections_max: usize) -> Result<Self, String> {
        let gate = Gate::of(connections_max.clamp(1, tokio::sync::Semaphore::MAX_PERMITS));
        let executors =
            Executors::start(net::descriptors::executors()).map_err(|error| error.to_string())?;
        Ok(Self { gate, executors: Arc::new(executors) })
    }

    /// Accepts connections until that fails, and returns the error. `serve` gets each connection
    /// after its TLS handshake, with the client's address and whether the connection uses TLS.
    pub(crate) async fn run<F: Future<Output = ()> + Send>(
        &self,
        listener: &Listener,
        serve: impl FnOnce(Stream, RemoteAddress, bool) -> F + Clone + Send + 'static,
    ) -> io::Error {
        loop {
            let permit = self.gate.enter().await;
            let (accepted, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => return error,
            };
            let serve = serve.clone();
            self.executors.next().spawn(async move {
                match accepted.open().await {
                    Ok((stream, identity)) => serve(stream, peer, identity.is_some()).await,
                    Err(refused) => log_refused(Endpoint::Client, peer, &refused),
                }
                drop(permit);
            });
        }
    }
}
