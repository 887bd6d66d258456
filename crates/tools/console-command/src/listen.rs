//! Binds the loopback port and serves its connections.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cli::failure::{Outcome, bad_args, fail};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::site::Site;

/// The most connections. A browser opens six; further ones wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 128;

/// How long a connection may stay without a complete request head.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// The pause after a failed accept, for example when no descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Binds the address of `--listen`, and returns the listener with its actual address.
pub(crate) async fn bind(text: &str) -> Outcome<(TcpListener, SocketAddr)> {
    let address = parse(text)?;
    let failed = |error| fail(format!("cannot listen on {address}: {error}; change --listen"));
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

/// Parses `ADDRESS:PORT`, `localhost:PORT`, `:PORT` or `PORT`.
fn parse(text: &str) -> Outcome<SocketAddr> {
    let port = text.strip_prefix("localhost:").or(text.strip_prefix(':')).unwrap_or(text);
    let address = port.parse::<u16>().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    match address.or_else(|_| text.parse()) {
        Ok(address) if address.ip().is_loopback() => Ok(address),
        Ok(_) => Err(bad_args(format!(
            "--listen {text} is not a loopback address; to use the console from another machine, \
             forward the port with ssh -L, or start a member with --enable-console"
        ))),
        Err(_) => Err(bad_args(format!(
            "invalid --listen {text:?}; expected a port, or an address such as 127.0.0.1:8080"
        ))),
    }
}

/// Serves connections until the process ends.
pub(crate) async fn serve(listener: TcpListener, site: Arc<Site>) -> Infallible {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_ended) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => {
                    connections.spawn_local(connection(stream, Arc::clone(&site)));
                }
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            },
        }
    }
}

/// Serves one connection. When the browser closes it, the request in progress is dropped.
async fn connection(stream: TcpStream, site: Arc<Site>) {
    let _is_optional = stream.set_nodelay(true);
    let service = service_fn(move |request| {
        let site = Arc::clone(&site);
        async move { Ok::<_, Infallible>(site.serve(request).await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIME_MAX);
    let _browser_left = builder.serve_connection(TokioIo::new(stream), service).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_are_accepted() {
        let parsed = |text| parse(text).ok().map(|address| address.to_string());
        for text in ["8080", ":8080", "localhost:8080", "127.0.0.1:8080"] {
            assert_eq!(parsed(text).as_deref(), Some("127.0.0.1:8080"), "{text}");
        }
        assert_eq!(parsed("[::1]:1").as_deref(), Some("[::1]:1"));
        for text in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1", "a.example:1", "127.0.0.1", "", "70000"]
        {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
