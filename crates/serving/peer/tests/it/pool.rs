//! Tests how the client uses connections that are slow to open, slow to respond, or dead.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::{Dialled, Gate, Lender, Stream, Url};
use peer::client::{Client, ClientError};
use peer::{BoxFuture, Dial, limits};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// A timeout that only a failing test reaches.
const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(20);

type PendingDial = oneshot::Sender<UnixStream>;
type Request = JoinHandle<Result<bool, ClientError>>;

/// A dialer whose attempts complete when the test accepts them.
struct ManualDial(mpsc::Sender<PendingDial>, Option<Lender>);

impl Dial for ManualDial {
    fn dial<'a>(&'a self, _: &'a Url, _: Duration) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(async move {
            let (sender, accepted) = oneshot::channel();
            self.0.send(sender).await.map_err(io::Error::other)?;
            let stream = Stream::Unix(accepted.await.map_err(io::Error::other)?);
            Ok(Dialled { stream, forwarder: None })
        })
    }

    fn lender(&self) -> Option<Lender> {
        self.1.clone()
    }
}

struct Fixture {
    client: Client,
    dials: mpsc::Receiver<PendingDial>,
}

impl Fixture {
    fn new(dial_timeout: Duration) -> Self {
        Self::with_lender(dial_timeout, None)
    }

    fn with_lender(dial_timeout: Duration, lender: Option<Lender>) -> Self {
        let (sender, dials) = mpsc::channel(1_024);
        Self { client: Client::new(Arc::new(ManualDial(sender, lender)), dial_timeout), dials }
    }

    fn request(&self) -> Request {
        let (client, url) = (self.client.clone(), Url::parse("http://peer:1").expect("valid"));
        tokio::spawn(async move { client.downgrade_enabled(&url, LONG).await })
    }

    async fn next_dial(&mut self) -> PendingDial {
        timeout(LONG, self.dials.recv()).await.expect("a dial").expect("the client exists")
    }

    /// Fills the pool with `count` connections, and returns the server's ends.
    async fn fill(&mut self, count: usize) -> Vec<UnixStream> {
        let requests: Vec<Request> = (0..count).map(|_| self.request()).collect();
        let mut servers = Vec::new();
        for _ in 0..count {
            servers.push(accept(self.next_dial().await));
        }
        for server in &mut servers {
            read_request(server).await;
        }
        for server in &mut servers {
            respond(server).await;
        }
        for request in requests {
            assert_succeeds(request).await;
        }
        servers
    }
}

fn accept(dial: PendingDial) -> UnixStream {
    let (client, server) = UnixStream::pair().expect("a socket pair");
    dial.send(client).expect("the dial is still in progress");
    server
}

async fn read_request(server: &mut UnixStream) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let read = timeout(LONG, server.read_buf(&mut head)).await.expect("a request");
        assert_ne!(read.expect("no error"), 0, "the connection was closed");
    }
}

async fn respond(server: &mut UnixStream) {
    let response = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue";
    server.write_all(response).await.expect("the connection is open");
}

async fn assert_succeeds(request: Request) {
    assert!(request.await.expect("no panic").expect("a response"));
}

async fn serve(server: &mut UnixStream, request: Request) {
    read_request(server).await;
    respond(server).await;
    assert_succeeds(request).await;
}

#[tokio::test]
async fn the_dial_of_a_cancelled_request_serves_the_next_request() {
    let mut fixture = Fixture::new(LONG);
    let cancelled = fixture.request();
    let first_dial = fixture.next_dial().await;
    cancelled.abort();
    cancelled.await.expect_err("cancelled");
    let request = fixture.request();
    let _second_dial = fixture.next_dial().await;
    serve(&mut accept(first_dial), request).await;
}

#[tokio::test]
async fn a_slow_response_counts_while_the_retry_is_dialing() {
    let mut fixture = Fixture::new(SHORT);
    let mut servers = fixture.fill(1).await;
    let request = fixture.request();
    let _retry = fixture.next_dial().await;
    serve(&mut servers[0], request).await;
}

#[tokio::test]
async fn a_dead_connection_is_replaced_even_in_a_full_pool() {
    for count in [1, net::descriptors::connections_per_peer()] {
        let mut fixture = Fixture::new(SHORT);
        let _silent = fixture.fill(count).await;
        let request = fixture.request();
        serve(&mut accept(fixture.next_dial().await), request).await;
    }
}

#[tokio::test]
async fn a_request_is_repeated_if_its_pooled_connection_closes() {
    let mut fixture = Fixture::new(LONG);
    let mut servers = fixture.fill(1).await;
    let request = fixture.request();
    read_request(&mut servers[0]).await;
    drop(servers);
    serve(&mut accept(fixture.next_dial().await), request).await;
}

#[tokio::test]
async fn slow_dials_do_not_block_others_and_connections_are_bounded() {
    let connections_max = net::descriptors::connections_per_peer() + 50;
    let mut fixture = Fixture::with_lender(LONG, Some(Gate::of(100).lend(50)));
    let start = Instant::now();
    let _requests: Vec<Request> = (0..2 * connections_max).map(|_| fixture.request()).collect();
    let mut dials = Vec::new();
    while dials.len() < connections_max {
        dials.push(fixture.next_dial().await);
        // A slow machine only raises the allowance, so it cannot fail this check.
        let batches = 1 + start.elapsed().as_millis() / limits::DIAL_PACING.as_millis();
        let allowed = usize::try_from(batches).expect("small") * limits::DIALS_PER_ADDRESS_MAX;
        assert!(dials.len() <= allowed, "too many dials at once");
    }
    let extra = timeout(2 * limits::DIAL_PACING, fixture.dials.recv()).await;
    assert!(extra.is_err(), "too many connections");
}

#[tokio::test]
async fn a_waiting_client_gets_the_borrowed_descriptor_of_an_idle_connection() {
    let clients = Gate::of(1);
    let mut fixture = Fixture::with_lender(LONG, Some(clients.lend(1)));
    let _servers = fixture.fill(net::descriptors::connections_per_peer() + 1).await;
    timeout(LONG, clients.enter()).await.expect("the descriptor is returned");
    let _request = fixture.request();
    let dial = timeout(SHORT, fixture.dials.recv()).await;
    assert!(dial.is_err(), "the client waited until all idle connections had expired");
}

#[tokio::test]
async fn an_idle_connection_is_closed_without_further_requests() {
    let mut fixture = Fixture::new(LONG);
    let mut servers = fixture.fill(1).await;
    let read = timeout(LONG, servers[0].read(&mut [0])).await.expect("the connection is closed");
    assert_eq!(read.expect("no error"), 0);
}
