//! Listens on a port and accepts client connections, for all three proxies.

use std::sync::Arc;

use net::{Executors, Gate, Listener, Scheme, Url};
use process::Acceptor;
use process::tls::Endpoint;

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

/// Creates the acceptor of client connections, with one executor per core.
pub(crate) fn acceptor(connections_max: usize) -> Result<Acceptor, String> {
    let gate = Gate::of(connections_max.clamp(1, tokio::sync::Semaphore::MAX_PERMITS));
    let executors =
        Executors::start(net::descriptors::executors()).map_err(|error| error.to_string())?;
    Ok(Acceptor { gate, executors: Arc::new(executors), endpoint: Endpoint::Client })
}
