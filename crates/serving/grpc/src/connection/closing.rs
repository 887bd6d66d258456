//! Closes a connection without losing what the server has sent last.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// How long the server waits for the client to close the connection after the server has closed its
/// side.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Closes the sending side, and discards what the client still sends. Closing with unread bytes
/// would reset the connection before the client has read the last response or GOAWAY.
pub(super) async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let drain = async {
        stream.shutdown().await?;
        let mut bytes = vec![0; 4_096];
        while stream.read(&mut bytes).await? > 0 {}
        io::Result::Ok(())
    };
    // The client may be gone already.
    let _ended = tokio::time::timeout(DRAIN_TIMEOUT, drain).await;
}
