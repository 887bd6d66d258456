//! Raw HTTP over sockets, so that tests can send arbitrary requests and responses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The identity headers of member 2 of the default test cluster.
pub(crate) const IDENTITY_HEADERS: &str = "X-Server-From: 2\r\nX-Server-Version: 3.7.1\r\n\
     X-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: c1\r\n";

/// Builds an HTTP request with a `Content-Length` header.
pub(crate) fn request(line: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!("{line} HTTP/1.1\r\nHost: x\r\n{headers}Content-Length: {length}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

/// Sends a request, and returns everything received until the connection closes.
pub(crate) async fn send(address: SocketAddr, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.expect("a listener");
    stream.write_all(request).await.expect("written");
    stream.shutdown().await.expect("half closed");
    let mut response = Vec::new();
    // The connection may be reset after the response.
    let _ = stream.read_to_end(&mut response).await;
    String::from_utf8_lossy(&response).into_owned()
}

/// A server that answers any request with the same bytes, and then waits for the client to close.
pub(crate) struct Canned {
    pub(crate) address: SocketAddr,
    count: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Canned {
    pub(crate) async fn start(response: impl Into<Vec<u8>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let count = Arc::new(AtomicUsize::new(0));
        let (counter, response) = (Arc::clone(&count), response.into());
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::Relaxed);
                let response = response.clone();
                connections.spawn(async move {
                    let mut buffer = [0; 4_096];
                    let _ = stream.read(&mut buffer).await;
                    let _ = stream.write_all(&response).await;
                    while stream.read(&mut buffer).await.is_ok_and(|count| count > 0) {}
                });
            }
        });
        Self { address, count, _task: task }
    }

    /// The number of connections accepted so far.
    pub(crate) fn connections(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

/// Builds an HTTP response with a `Content-Length` header.
pub(crate) fn response(status: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

/// Builds the headers and the first chunk of a stream's response.
pub(crate) fn stream(version: &str, piece: &[u8]) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 200 OK\r\nX-Server-Version: {version}\r\nX-Etcd-Cluster-Id: c1\r\n\
         Transfer-Encoding: chunked\r\n\r\n{:x}\r\n",
        piece.len()
    );
    [head.as_bytes(), piece, b"\r\n"].concat()
}
