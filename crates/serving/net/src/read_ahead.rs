//! Reads ahead below TLS, because rustls asks for only 4 KiB with each system call.
//!
//! *Invariants.* A connection holds a buffer only while the buffer has unread bytes, so an idle
//! connection needs no memory for it.

use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::stream::Stream;

/// The most bytes that are read from the socket at once.
const AHEAD_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// The buffer that a connection of this thread has emptied last.
    static SPARE: Cell<Option<Vec<u8>>> = const { Cell::new(None) };
}

/// A stream whose reads are buffered. Writes pass through.
#[derive(Debug)]
pub struct ReadAhead {
    pub(crate) stream: Stream,
    buffer: Option<Vec<u8>>,
    unread: Range<usize>,
}

impl ReadAhead {
    pub(crate) fn new(stream: Stream) -> Self {
        Self { stream, buffer: None, unread: 0..0 }
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        target: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let buffer = self.buffer.take().or_else(|| SPARE.take());
        let mut buffer = buffer.unwrap_or_else(|| vec![0; AHEAD_BYTES_MAX]);
        let mut polled = Poll::Ready(Ok(()));
        if self.unread.is_empty() {
            let mut space = ReadBuf::new(&mut buffer);
            polled = Pin::new(&mut self.stream).poll_read(context, &mut space);
            self.unread = 0..space.filled().len();
        }
        let count = self.unread.len().min(target.remaining());
        target.put_slice(&buffer[self.unread.start..][..count]);
        self.unread.start += count;
        if self.unread.is_empty() {
            SPARE.set(Some(buffer));
        } else {
            self.buffer = Some(buffer);
        }
        polled
    }
}

impl AsyncWrite for ReadAhead {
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
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn connections_that_take_turns_get_only_their_own_bytes() {
        let mut connections = [251, 241].map(|period| {
            let (near, mut far) = UnixStream::pair().unwrap();
            let sent = Vec::from_iter((0..period).cycle().take(3 * AHEAD_BYTES_MAX));
            let expected = sent.clone();
            tokio::spawn(async move { far.write_all(&sent).await.unwrap() });
            (ReadAhead::new(Stream::Unix(near)), expected)
        });
        let mut piece = [0; 3 << 10];
        for at in (0..3 * AHEAD_BYTES_MAX).step_by(piece.len()) {
            for (reader, expected) in &mut connections {
                reader.read_exact(&mut piece).await.unwrap();
                assert_eq!(piece, expected[at..at + piece.len()]);
                assert!(at > 0 || reader.buffer.is_some(), "the first read takes more");
            }
        }
        for (reader, _) in &mut connections {
            assert!(reader.buffer.is_none());
            assert_eq!(reader.read(&mut piece).await.unwrap(), 0);
        }
    }
}
