//! A proxy in front of a scripted member, for unit tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{Proxy, Settings};

/// An HTTP/2 frame that allows one stream for each connection.
const SETTINGS: [u8; 15] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 1];
/// A frame that excludes all calls of the connection.
pub(super) const GOAWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const HEADERS: u8 = 1;

/// Returns a proxy, and the number of calls that its member has received. The member answers the
/// first `failures` calls by sending `farewell` and closing the connection.
pub(super) async fn proxy(
    failures: usize,
    farewell: &'static [u8],
) -> (Arc<Proxy>, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoints = vec![format!("http://{}", listener.local_addr().unwrap())];
    let calls = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&calls);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, Arc::clone(&counted), failures, farewell));
        }
    });
    let settings = Settings { endpoints, ..Settings::default() };
    (Arc::new(super::connect(&settings, None).await.unwrap()), calls)
}

async fn serve(
    mut socket: TcpStream,
    calls: Arc<AtomicUsize>,
    failures: usize,
    farewell: &[u8],
) -> std::io::Result<()> {
    let (mut preface, mut head) = ([0; 24], [0; 9]);
    socket.write_all(&SETTINGS).await?;
    socket.read_exact(&mut preface).await?;
    loop {
        socket.read_exact(&mut head).await?;
        let [_, high, low, kind, _, a, b, c, d] = head;
        socket.read_exact(&mut vec![0; u16::from_be_bytes([high, low]).into()]).await?;
        if kind == HEADERS && calls.fetch_add(1, Ordering::Relaxed) < failures {
            socket.write_all(farewell).await?;
            socket.shutdown().await?;
        } else if kind == HEADERS {
            // An empty response with status 200.
            socket.write_all(&[0, 0, 1, HEADERS, 5, a, b, c, d, 0x88]).await?;
        }
    }
}
