//! An in-memory socket for tests, whose client side the test drives manually.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// An in-memory socket. The server uses it as its stream, and the test acts as the client.
#[derive(Clone)]
pub(super) struct Socket(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    to_server: Vec<u8>,
    to_client: Vec<u8>,
    /// The maximum number of bytes that `to_client` holds.
    capacity: usize,
    /// The maximum number of bytes that the server gets in one read.
    read_max: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Socket {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self(Arc::new(Mutex::new(State { capacity, read_max: usize::MAX, ..State::default() })))
    }

    /// Sends the bytes that `write` appends to the server.
    pub(super) fn send(&self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.0.lock();
        write(&mut state.to_server);
        state.reader.take().into_iter().for_each(Waker::wake);
    }

    /// Takes at most `bytes_max` of the bytes that the server has written.
    pub(super) fn receive(&self, bytes_max: usize) -> Vec<u8> {
        let mut state = self.0.lock();
        let count = bytes_max.min(state.to_client.len());
        if count > 0 {
            state.writer.take().into_iter().for_each(Waker::wake);
        }
        let rest = state.to_client.split_off(count);
        std::mem::replace(&mut state.to_client, rest)
    }

    pub(super) fn limit_reads(&self, bytes_max: usize) {
        self.0.lock().read_max = bytes_max;
    }

    /// The number of bytes that the server has not read yet.
    pub(super) fn unread(&self) -> usize {
        self.0.lock().to_server.len()
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        let count = state.to_server.len().min(state.read_max).min(buffer.remaining());
        if count == 0 {
            state.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        buffer.put_slice(state.to_server.drain(..count).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        let count = bytes.len().min(state.capacity - state.to_client.len());
        if count == 0 {
            state.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        state.to_client.extend_from_slice(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
