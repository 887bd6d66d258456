//! Answers health probes on the metrics ports while a member waits to found or join a cluster.
//!
//! `/livez` succeeds, because a restart would not end the wait. Every other request gets a 503.

use std::future::{poll_fn, ready};
use std::io;
use std::task::Poll;

use config::Config;
use grpc::connection::serve_plain;
use grpc::plain::response;
use grpc::{Body, Source};
use http::{Request, Response, StatusCode};
use net::Listener;
use process::Acceptor;
use process::ports::{self, Port};
use tokio::sync::watch;

/// Serves the metrics ports among `listeners`, and returns only if accepting fails. Dropping the
/// future closes the connections, so that their clients reconnect to the started member.
pub(super) async fn serve(
    config: &Config,
    listeners: &[(Listener, Port)],
    acceptor: &Acceptor,
) -> io::Error {
    let (_serving, mut ended) = watch::channel(());
    let limits = ports::connection_limits(config);
    let serve = move |stream, _, _| async move {
        let stopping = async move {
            let _closed = ended.changed().await;
        };
        serve_plain(stream, &limits, |request| ready(respond(&request)), stopping).await;
    };
    let metrics = listeners.iter().filter(|(_, port)| *port == Port::Metrics);
    let mut loops: Vec<_> =
        metrics.map(|(listener, _)| Box::pin(acceptor.run(listener, serve.clone()))).collect();
    poll_fn(|context| {
        let mut polled = loops.iter_mut().map(|accepting| accepting.as_mut().poll(context));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

fn respond(request: &Request<Source>) -> Response<Body> {
    match request.uri().path() {
        "/livez" => response::text(StatusCode::OK, "ok\n".to_owned()),
        _ => response::error(
            StatusCode::SERVICE_UNAVAILABLE,
            "the member is waiting to found or join its cluster",
        ),
    }
}
