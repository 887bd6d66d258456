//! A connection over TCP, a Unix socket or TLS, behind one type.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll};

use rustix::net::{RecvFlags, recv};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsStream;

use crate::read_ahead::ReadAhead;

/// The limit of [`Stream::limit_unsent`]. A blocked write continues when half of it is left, which
/// takes about a second at 1 Mbit/s.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// An accepted or dialled connection.
#[derive(Debug)]
pub enum Stream {
    /// A TCP connection.
    Tcp(TcpStream),
    /// A Unix socket connection.
    Unix(UnixStream),
    /// TLS on top of another stream.
    Tls(Box<TlsStream<ReadAhead>>),
}

impl Stream {
    /// Whether the TLS handshake negotiated HTTP/2.
    pub fn is_http2(&self) -> bool {
        matches!(self, Self::Tls(stream) if stream.get_ref().1.alpn_protocol() == Some(b"h2"))
    }

    /// Lets a write timeout tell a slow link from a dead one. By default, Linux blocks a write
    /// until a third of the send buffer is free, which can take ten seconds at 1 Mbit/s.
    pub fn limit_unsent(&self) {
        match self {
            // Without the option, a slow connection is merely replaced more often.
            Self::Tcp(stream) => drop(platform::limit_unsent(stream.as_fd(), UNSENT_BYTES_MAX)),
            Self::Unix(_) => {}
            Self::Tls(stream) => stream.get_ref().0.stream.limit_unsent(),
        }
    }

    /// Closes the connection with a TCP reset, which discards the data that is not delivered yet.
    /// After a normal close, the kernel would continue to retransmit that data.
    pub fn reset(self) {
        self.set_zero_linger();
    }

    fn set_zero_linger(&self) {
        match self {
            // This fails only if the connection has already ended.
            Self::Tcp(stream) => drop(stream.set_zero_linger()),
            Self::Unix(_) => {}
            Self::Tls(stream) => stream.get_ref().0.stream.set_zero_linger(),
        }
    }

    /// Waits for the first bytes, and guesses their protocol without consuming them.
    pub async fn peek_protocol(&self) -> io::Result<Protocol> {
        const HANDSHAKE: u8 = 22;
        let mut first = [0; 4];
        let count = match self {
            Self::Tcp(stream) => stream.peek(&mut first).await?,
            Self::Unix(stream) => loop {
                stream.readable().await?;
                let looked = stream.try_io(Interest::READABLE, || {
                    Ok(recv(stream, &mut first, RecvFlags::PEEK)?.0)
                });
                match looked {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    looked => break looked?,
                }
            },
            // The TLS handshake has already consumed the first byte.
            Self::Tls(_) => 0,
        };
        Ok(match &first[..count] {
            [HANDSHAKE, ..] => Protocol::Tls,
            b"PRI " => Protocol::Http2,
            _ => Protocol::Other,
        })
    }
}

/// What the first bytes of a connection look like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// A TLS handshake.
    Tls,
    /// The preface of HTTP/2.
    Http2,
    /// Anything else, or the end of the stream.
    Other,
}

/// Go's error for a timeout.
pub(crate) fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")
}

/// The address of the remote end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteAddress {
    /// A TCP address.
    Tcp(SocketAddr),
    /// A Unix socket.
    Unix,
}

impl fmt::Display for RemoteAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix => f.write_str("@"),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Unix(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Unix(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Self::Unix(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(context),
            Self::Unix(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_shutdown(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reset_is_not_a_normal_end_of_the_stream() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        Stream::Tcp(listener.accept().await.unwrap().0).reset();
        let error = client.peek(&mut [0]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
}
