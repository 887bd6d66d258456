//! Detects the protocol of a connection from its first bytes.
//!
//! *Invariants.* A client that does not send enough bytes to identify its protocol in time is
//! disconnected.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http2::PREFACE;
use net::Stream;
use tokio::io::AsyncReadExt as _;

use super::HEAD_TIMEOUT;

/// The size of the buffer for the bytes that are read before the protocol is known.
const FIRST_BYTES: usize = 1_024;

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

/// An HTTP/1 stream, with the bytes that protocol detection has already read from it.
pub struct Rewound {
    pub(super) first: Bytes,
    pub(super) stream: Stream,
}

impl From<Stream> for Rewound {
    fn from(stream: Stream) -> Self {
        Self { first: Bytes::new(), stream }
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
                Ok(Opened::Http1(Rewound { first, stream })) => {
                    let mut rewound = (&first[..]).chain(stream);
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
