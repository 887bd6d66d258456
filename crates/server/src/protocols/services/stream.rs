//! A streaming call, which combines the call's metrics with its output.

use bytes::Bytes;
use grpc::encoded::EncodedResponse;
use grpc::wire::{self, Encoding};
use grpc::{Item, Status};
use prost::Message;
use tokio::sync::mpsc;

use super::call::Call;
use super::output::Output;

/// A stream in progress. A handler that sends through `output` directly must count the messages in
/// `call`.
pub(super) struct Stream {
    pub(super) call: Call,
    pub(super) output: Output,
}

impl Stream {
    pub(super) fn new(call: Call, encoding: Encoding) -> (Self, mpsc::Receiver<Item>) {
        let (output, receiver) = Output::new(&call, encoding);
        (Self { call, output }, receiver)
    }

    /// Adds an already framed message. The next [`Output::flush`] sends it at the latest.
    pub(super) async fn push(&mut self, framed: Bytes) -> Result<(), Status> {
        self.call.sent(framed.len() - wire::PREFIX);
        self.output.push(framed).await
    }

    /// Encodes and sends one message without batching.
    pub(super) async fn message(&mut self, message: &impl Message) -> Result<(), Status> {
        self.push(wire::frame(message)).await?;
        self.output.flush().await
    }

    /// Sends an encoded response without batching.
    pub(super) async fn respond(&mut self, response: EncodedResponse) -> Result<(), Status> {
        self.call.sent(response.message_bytes());
        self.output.respond(response).await
    }

    /// Ends the stream with a status.
    pub(super) async fn end(mut self, ended: Result<(), Status>) {
        let code = ended.as_ref().map_or_else(Status::number, |()| 0);
        self.output.end(ended).await;
        self.call.finish(code);
    }
}
