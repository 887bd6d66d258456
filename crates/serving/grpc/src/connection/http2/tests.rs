//! Tests the HTTP/2 server against hyper's client and against a manually driven socket.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use http2::PREFACE;
use http2::frame::{self, Kind, flag, setting};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use super::socket::Socket;
use super::*;

const LIMITS: Limits = Limits {
    // As in grpc-go, 0 means no limit.
    streams_max: 0,
    keepalive: (Duration::ZERO, Duration::ZERO),
    dialect: Dialect::NetHttp,
};

type Client = SendRequest<Full<Bytes>>;

async fn tcp_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let (near, far) = tokio::join!(listener.accept(), TcpStream::connect(address));
    let (near, far) = (near.expect("a connection").0, far.expect("a connection"));
    for stream in [&near, &far] {
        // Disable Nagle's algorithm, as the product does. Otherwise each small request waits for an
        // ACK.
        stream.set_nodelay(true).expect("a socket");
    }
    (near, far)
}

/// Starts a server task and connects a client to it.
async fn connect<F>(
    service: impl Fn(Request) -> F + Send + 'static,
    stopping: impl Future<Output = ()> + Send + 'static,
) -> (Client, JoinHandle<()>)
where
    F: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    let (near, far) = tcp_pair().await;
    let server = tokio::spawn(async move {
        serve(near, &[], &LIMITS, service, stopping, &drop).await;
    });
    let (client, connection) =
        handshake(TokioExecutor::new(), TokioIo::new(far)).await.expect("a handshake");
    tokio::spawn(connection);
    (client, server)
}

async fn ask(client: &Client, path: &str, body: Vec<u8>) -> hyper::Result<Response<Incoming>> {
    let mut client = client.clone();
    client.ready().await?;
    let request = http::Request::post(path).body(Full::new(body.into())).expect("a request");
    client.send_request(request).await
}

async fn read(response: Response<Incoming>) -> Bytes {
    response.into_body().collect().await.expect("a body").to_bytes()
}

/// A handler that yields as many times as the path says, and then returns the request body twice.
async fn double(request: Request) -> Response<Full<Bytes>> {
    let mut body = request.body;
    let turns: usize = request.head.path[1..].parse().expect("a number");
    for _ in 0..turns {
        tokio::task::yield_now().await;
    }
    let mut received = Vec::new();
    while let Some(data) = body.next().await.expect("a body") {
        received.extend_from_slice(&data);
    }
    Response::new(Full::new(received.repeat(2).into()))
}

#[tokio::test]
async fn many_requests_of_any_size_at_once() {
    let (client, _server) = connect(double, std::future::pending()).await;
    let asked = (0..100_usize).map(|number| {
        let client = client.clone();
        // The sizes range from zero to more than a flow-control window.
        let body = vec![number as u8; number * number * 110];
        async move {
            let path = format!("/{}", number % 5);
            let response = ask(&client, &path, body.clone()).await.expect("a response");
            assert!(read(response).await == body.repeat(2), "request {number}");
        }
    });
    let asked: Vec<_> = asked.map(tokio::spawn).collect();
    for one in asked {
        one.await.expect("no panic");
    }
}

/// Encodes a `POST /` request without a body.
fn bare_request(stream: u32) -> Vec<u8> {
    let flags = flag::END_STREAM | flag::END_HEADERS;
    let mut request = Vec::new();
    frame::Head { length: 3, kind: Kind::Headers, flags, stream }.write(&mut request);
    request.extend_from_slice(&[0x83, 0x86, 0x84]);
    request
}

/// Serves a manually driven socket that holds `capacity` bytes. Every response has `size` bytes.
fn serve_socket(capacity: usize, size: usize, limits: Limits) -> (Socket, JoinHandle<()>) {
    let socket = Socket::with_capacity(capacity);
    let stream = socket.clone();
    let body = Bytes::from(vec![1; size]);
    let service = move |_| std::future::ready(Response::new(Full::new(body.clone())));
    let server = tokio::spawn(async move {
        serve(stream, PREFACE, &limits, service, std::future::pending::<()>(), &drop).await;
    });
    socket.send(|out| {
        frame::write_settings(out, &[(setting::INITIAL_WINDOW_SIZE, 1 << 30)]);
        frame::write_window_update(out, 0, 1 << 30);
    });
    (socket, server)
}

/// Lets the server's task run until it has to wait.
async fn settle() {
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
}

/// Sends requests until the server stops reading, and returns how many were sent.
async fn congest(socket: &Socket) -> usize {
    let mut streams = (1..).step_by(2);
    for count in 1..=2 * STALLED_REQUESTS_MAX {
        socket.send(|out| out.extend(bare_request(streams.next().expect("an id"))));
        settle().await;
        if socket.unread() > 0 {
            return count;
        }
    }
    panic!("the server reads requests without bound");
}

#[tokio::test]
async fn a_request_that_comes_while_nothing_is_read_is_served() {
    const SIZE: usize = 64 * 1_024;
    let (socket, _server) = serve_socket(SIZE, SIZE, LIMITS);
    let requests = congest(&socket).await;
    let mut received = 0;
    while let count @ 1.. = socket.receive(usize::MAX).len() {
        received += count;
        settle().await;
    }
    assert!(received > requests * SIZE, "{received} bytes of responses");
}

#[tokio::test]
async fn keepalive_spares_a_congested_client_that_takes_output() {
    let pause = Duration::from_millis(2);
    let (socket, server) = serve_socket(1, 0, Limits { keepalive: (pause, pause), ..LIMITS });
    // Unread ping acknowledgements congest the connection. The client reads one byte between any
    // two polls of the server.
    socket.send(|out| (0..200_000).for_each(|_| frame::write_ping(out, 0, &[0; 8])));
    let began = Instant::now();
    let mut congested_polls = 0;
    while congested_polls < 100 || began.elapsed() < Duration::from_millis(600) {
        congested_polls += socket.receive(1).len();
        tokio::task::yield_now().await;
        assert!(!server.is_finished());
    }
    assert!(socket.unread() > 0, "the server has not stopped reading");
    server.await.expect("a client that takes nothing is dropped");
}

#[tokio::test]
async fn reading_resumes_after_a_flood() {
    let (socket, server) = serve_socket(1 << 20, 1_000, LIMITS);
    socket.send(|out| {
        (0..30_000).for_each(|_| frame::write_reset(out, 1, frame::Reason::CANCEL));
        out.extend(bare_request(3));
    });
    let mut received = 0;
    while received < 1_000 {
        assert!(!server.is_finished());
        tokio::time::sleep(Duration::from_millis(5)).await;
        received += socket.receive(usize::MAX).len();
    }
}

#[tokio::test]
async fn plain_responses_have_a_date_and_a_length_and_head_has_no_body() {
    let service = |_| async { Response::new(Full::new(Bytes::from("hello"))) };
    let (mut client, _server) = connect(service, std::future::pending::<()>()).await;
    for (method, expected) in [(http::Method::GET, "hello"), (http::Method::HEAD, "")] {
        let request = http::Request::builder().method(method).uri("/").body(Full::default());
        let response = client.send_request(request.expect("a request")).await.expect("a response");
        assert_eq!(response.headers()["content-length"], "5");
        assert!(response.headers()["date"].as_bytes().ends_with(b" GMT"));
        assert_eq!(read(response).await, expected);
    }
}

#[tokio::test]
async fn an_unread_response_does_not_block_other_responses() {
    let (client, _server) = connect(double, std::future::pending()).await;
    let mut unread = Vec::new();
    // Two unread responses fill their stream windows, but not the client's connection window.
    for _ in 0..2 {
        unread.push(ask(&client, "/0", vec![1; 3 << 20]).await.expect("a response"));
    }
    for _ in 0..100 {
        let response = ask(&client, "/1", b"x".to_vec()).await.expect("a response");
        assert_eq!(read(response).await, "xx");
    }
    for response in unread {
        assert_eq!(read(response).await.len(), 6 << 20);
    }
}

#[tokio::test]
async fn a_request_ends_with_its_client() {
    static OPEN: AtomicUsize = AtomicUsize::new(0);
    struct Guard(Arc<Notify>);
    impl Drop for Guard {
        fn drop(&mut self) {
            OPEN.fetch_sub(1, Ordering::SeqCst);
            self.0.notify_one();
        }
    }
    let changed = Arc::new(Notify::new());
    let notify = Arc::clone(&changed);
    let service = move |_: Request| {
        OPEN.fetch_add(1, Ordering::SeqCst);
        notify.notify_one();
        let guard = Guard(Arc::clone(&notify));
        async move {
            let _guard = guard;
            std::future::pending().await
        }
    };
    let (client, server) = connect(service, std::future::pending::<()>()).await;
    let wait_for = async |count| {
        while OPEN.load(Ordering::SeqCst) != count {
            changed.notified().await;
        }
    };
    let tasks = [(); 3].map(|()| {
        let client = client.clone();
        tokio::spawn(async move { drop(ask(&client, "/", Vec::new()).await) })
    });
    wait_for(3).await;
    tasks[1].abort();
    wait_for(2).await;
    drop(client);
    tasks.iter().for_each(JoinHandle::abort);
    wait_for(0).await;
    server.await.expect("the connection has ended");
}

#[tokio::test]
async fn a_shutdown_finishes_requests_that_have_arrived() {
    let (stop, stopping) = oneshot::channel::<()>();
    let go_on = Arc::new(Notify::new());
    let waiting = Arc::clone(&go_on);
    let service = move |request: Request| {
        let waiting = Arc::clone(&waiting);
        async move {
            waiting.notified().await;
            double(request).await
        }
    };
    let stopping = async { drop(stopping.await) };
    let (client, server) = connect(service, stopping).await;
    let asked = ask(&client, "/0", b"x".to_vec());
    let stopped = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        stop.send(()).expect("a server");
        tokio::time::sleep(Duration::from_millis(20)).await;
        go_on.notify_one();
    };
    let (response, ()) = tokio::join!(asked, stopped);
    assert_eq!(read(response.expect("a response")).await, "xx");
    server.await.expect("the connection has ended");
    assert!(ask(&client, "/0", Vec::new()).await.is_err());
}
