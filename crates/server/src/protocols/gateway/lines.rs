//! Writes the messages of a stream as lines of JSON.
//!
//! *Invariants.* Over HTTP/1.1, each line is exactly one chunk, because clients such as etcd3gw
//! parse each chunk on its own. A chunk begins with its length. So a message that may not fit in
//! memory arrives twice: the first copy is measured, and the second is sent.

use bytes::Bytes;
use grpc::{Item, Status};
use node::requests::Code;
use proto::json::{Form, Writer};
use proto::method::Info;
use tokio::sync::{mpsc, oneshot};

use super::PIECE_BYTES;
use super::response::{self, Failure, Messages, Part};
use crate::protocols::services::is_sent_twice;
use crate::resources::pool::Pool;

const CRLF: &[u8] = b"\r\n";

/// What happens to the JSON of a message during its conversion.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Collect,
    Measure,
    Send,
}

/// Sends a stream of responses to a client.
pub(super) struct Lines {
    pool: Pool,
    method: &'static Info,
    is_chunked: bool,
    /// Takes the first result, which determines the HTTP status. Unused if the call has no message.
    head: Option<oneshot::Sender<Result<(), Failure>>>,
    pieces: mpsc::Sender<Item>,
    /// The client has received the start of a line, but not its end.
    is_line_open: bool,
}

impl Lines {
    pub(super) fn new(
        pool: Pool,
        method: &'static Info,
        is_chunked: bool,
        head: oneshot::Sender<Result<(), Failure>>,
        pieces: mpsc::Sender<Item>,
    ) -> Self {
        Self { pool, method, is_chunked, head: Some(head), pieces, is_line_open: false }
    }

    /// Sends all messages, and returns the status of the call.
    pub(super) async fn send_all(&mut self, mut messages: Messages) -> Result<(), Failure> {
        let method = self.method.method;
        loop {
            let first = messages.next().await;
            if let Part::End(ended) = first {
                return ended;
            }
            let end = if !self.is_chunked {
                self.convert(&mut messages, first, Pass::Send).await?.1
            } else if is_sent_twice(method, messages.message_bytes()) {
                let (length, _) = self.convert(&mut messages, first, Pass::Measure).await?;
                let first = messages.next().await;
                self.send(chunk_header(length)).await?;
                let (_, rest) = self.convert(&mut messages, first, Pass::Send).await?;
                [&rest, CRLF].concat()
            } else {
                chunk(&self.convert(&mut messages, first, Pass::Collect).await?.1)
            };
            self.send(end).await?;
            self.is_line_open = false;
        }
    }

    /// Converts the message that begins with `part`. Returns the length of its line, and the end of
    /// the line that was neither sent nor discarded.
    async fn convert(
        &mut self,
        messages: &mut Messages,
        mut part: Part,
        pass: Pass,
    ) -> Result<(usize, Vec<u8>), Failure> {
        let (mut length, mut out) = (0, b"{\"result\":".to_vec());
        let mut writer = Writer::new(self.method.response, Form::Html, &mut out);
        while let Part::Piece(mut piece) = part {
            // Watchers share a long event, but each has its own JSON, so convert little at a time.
            let block = piece.split_to(piece.len().min(PIECE_BYTES));
            (writer, out) = response::convert(&self.pool, writer, block, out).await?;
            if pass != Pass::Collect && out.len() >= PIECE_BYTES {
                length += out.len();
                if pass == Pass::Send {
                    self.send(std::mem::take(&mut out)).await?;
                }
                out.clear();
            }
            part = if piece.is_empty() { messages.next().await } else { Part::Piece(piece) };
        }
        if let Part::End(ended) = part {
            return ended.and(Err(Failure::UNEXPECTED_EOF));
        }
        writer.end(&mut out).map_err(|_| Failure::UNEXPECTED_EOF)?;
        out.extend_from_slice(b"}\n");
        Ok((length + out.len(), out))
    }

    /// Decides the status line, unless that was done before.
    fn set_head(&mut self, head: Result<(), Failure>) {
        if let Some(sender) = self.head.take() {
            // Sending fails only if the client has disconnected.
            drop(sender.send(head));
        }
    }

    /// Sends a part of a line.
    async fn send(&mut self, piece: Vec<u8>) -> Result<(), Failure> {
        self.set_head(Ok(()));
        self.pieces.send(Item::Message(Bytes::from(piece))).await.map_err(|_| Failure::GONE)?;
        self.is_line_open = true;
        Ok(())
    }

    /// Ends the response with an error line. Within a chunk, closes the connection instead.
    pub(super) async fn fail(mut self, failure: Failure) {
        let mut line = Vec::from_iter(self.is_line_open.then_some(b'\n'));
        failure.write_line(&mut line);
        let last = match (self.is_chunked, self.is_line_open) {
            (true, true) => Item::Cut(Status::new(Code::Unavailable, failure.message.clone())),
            (true, false) => Item::Message(chunk(&line).into()),
            (false, _) => Item::Message(line.into()),
        };
        self.set_head(Err(failure));
        // Sending fails only if the client has disconnected.
        drop(self.pieces.send(last).await);
    }
}

fn chunk_header(length: usize) -> Vec<u8> {
    format!("{length:x}\r\n").into_bytes()
}

fn chunk(line: &[u8]) -> Vec<u8> {
    [&chunk_header(line.len()), line, CRLF].concat()
}
