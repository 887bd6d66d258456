//! Detects the protocol of a connection from its first bytes.
//!
//! *Invariants.* A client that does not send enough bytes to identify its protocol in time is
//! disconnected.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http2::PREFACE;
use net::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use super::HEAD_TIMEOUT;

/// The size of the buffer for the bytes that are read before the protocol is known.
const FIRST_BYTES: usize = 1_024;

/// The maximum size of one HTTP/1 read. Without this cap, hyper doubles a connection's buffer
/// whenever a read fills it, up to the 1 MiB limit for request headers.
const READ_BYTES_MAX: usize = 32 * 1_024;

/// A connection whose protocol is known.
pub enum Opened {
    /// The connection did not start with the HTTP/2 preface.
    Http1(Rewound),
    /// The connection started with the HTTP/2 preface, or TLS negotiated HTTP/2. The bytes already
    /// read are included.
    Http2(Stream, Bytes),
}

/// Reads from a connection until its protocol is known.
pub async fn open(stream: Stream) -> io::Result<Opened> {
    open_within(stream, HEAD_TIMEOUT).await
}

async fn open_within(mut stream: Stream, limit: Duration) -> io::Result<Opened> {
    let is_settled = stream.is_http2();
    let mut first = BytesMut::with_capacity(FIRST_BYTES);
    let reading = async {
        loop {
            if stream.read_buf(&mut first).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            let length = first.len().min(PREFACE.len());
            if first[..length] != PREFACE[..length] {
                return Ok(is_settled);
            }
            if length == PREFACE.len() {
                return Ok(true);
            }
        }
    };
    let is_http2 = tokio::time::timeout(limit, reading).await??;
    let first = first.freeze();
    Ok(match is_http2 {
        true => Opened::Http2(stream, first),
        false => Opened::Http1(Rewound { first, stream }),
    })
}

/// A stream that first replays the bytes that protocol detection has read.
pub struct Rewound {
    first: Bytes,
    stream: Stream,
}

impl From<Stream> for Rewound {
    fn from(stream: Stream) -> Self {
        Self { first: Bytes::new(), stream }
    }
}

impl AsyncRead for Rewound {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            let length = buffer.remaining().min(READ_BYTES_MAX);
            let mut part = ReadBuf::new(buffer.initialize_unfilled_to(length));
            std::task::ready!(Pin::new(&mut self.stream).poll_read(context, &mut part))?;
            let count = part.filled().len();
            buffer.advance(count);
            return Poll::Ready(Ok(()));
        }
        let count = self.first.len().min(buffer.remaining());
        buffer.put_slice(&self.first[..count]);
        self.first.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Rewound {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::UnixStream;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn the_first_bytes_name_the_protocol() {
        for (sent, expected) in [
            (&b""[..], None),
            (b"PRI * HTTP", None),
            (&PREFACE[..23], None),
            (PREFACE, Some(true)),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", Some(true)),
            (b"PUT /", Some(false)),
            (b"x", Some(false)),
        ] {
            let (near, mut far) = UnixStream::pair().expect("a pair");
            let send = async {
                // Send byte by byte, so that the protocol must be detected across several reads.
                for byte in sent {
                    far.write_all(&[*byte]).await.expect("sent");
                    tokio::task::yield_now().await;
                }
            };
            let (_, opened) = tokio::join!(send, open_within(Stream::Unix(near), LIMIT));
            let is_http2 = match opened {
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
                    None
                }
                Ok(Opened::Http2(..)) => Some(true),
                Ok(Opened::Http1(mut rewound)) => {
                    let mut received = vec![0; sent.len()];
                    rewound.read_exact(&mut received).await.expect("what was sent");
                    assert_eq!(received, sent);
                    Some(false)
                }
            };
            assert_eq!(is_http2, expected, "{}", sent.escape_ascii());
        }
    }
}
