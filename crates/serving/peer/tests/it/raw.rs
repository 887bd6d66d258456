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

/// The header that marks a response as a member's.
pub(crate) const CLUSTER_HEADER: &str = "X-Etcd-Cluster-Id: c1\r\n";

/// A member's response to a post that it has accepted.
pub(crate) const ACCEPTED: &[u8] = b"HTTP/1.1 204 No Content\r\nX-Etcd-Cluster-Id: c1\r\n\r\n";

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

/// A server that answers a request with prepared bytes, and then waits for the client to close.
pub(crate) struct Canned {
    pub(crate) address: SocketAddr,
    count: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Canned {
    pub(crate) async fn start(response: impl Into<Vec<u8>>) -> Self {
        let response = response.into();
        Self::choosing(move |_| response.clone()).await
    }

    /// Starts a server whose response depends on the beginning of the request.
    pub(crate) async fn choosing(
        respond: impl Fn(&[u8]) -> Vec<u8> + Clone + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let count = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&count);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::Relaxed);
                let respond = respond.clone();
                connections.spawn(async move {
                    let mut buffer = [0; 4_096];
                    let _ = stream.read(&mut buffer).await;
                    let response = respond(&buffer);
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

/// The response of a member that answers probes, but whose streams stay silent.
pub(crate) fn silent_member(request: &[u8]) -> Vec<u8> {
    if request.starts_with(b"GET /raft/probing") {
        return response("200 OK", "", r#"{"OK":true,"Now":"2026-01-01T00:00:00Z"}"#).into();
    }
    stream("3.7.1", &[0])
}
