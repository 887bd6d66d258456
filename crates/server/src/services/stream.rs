//! A streaming call: its accounting and its output.

use bytes::Bytes;
use grpc::encoded::EncodedResponse;
use grpc::wire::{self, Encoding};
use grpc::{Item, Status};
use prost::Message;
use tokio::sync::mpsc;

use super::call::Call;
use super::output::Output;

/// A stream in progress. A handler that sends through `output` itself reports that to `call`.
pub(super) struct Stream {
    pub(super) call: Call,
    pub(super) output: Output,
}

impl Stream {
    pub(super) fn new(call: Call, encoding: Encoding) -> (Self, mpsc::Receiver<Item>) {
        let (output, receiver) =
            Output::new(call.pipeline().clone(), call.wants_leader(), encoding);
        (Self { call, output }, receiver)
    }

    /// Adds a message that is framed already; it is sent by the next [`Output::flush`].
    pub(super) async fn push(&mut self, framed: Bytes) -> Result<(), Status> {
        self.call.sent(framed.len() - wire::PREFIX);
        self.output.push(framed).await
    }

    /// Sends one message now.
    pub(super) async fn message(&mut self, message: &impl Message) -> Result<(), Status> {
        self.push(wire::frame(message)).await?;
        self.output.flush().await
    }

    /// Sends a response now.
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
