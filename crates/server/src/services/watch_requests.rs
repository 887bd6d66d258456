//! Receives the requests of a watch stream, also while its client is not reading responses.

use std::collections::VecDeque;
use std::convert::Infallible;

use base::Revision;
use bytes::Bytes;
use grpc::Status;
use grpc::wire::Messages;

use crate::api::Api;

/// Requests are received while the client is not reading, until this many or their bytes wait.
const EARLY_REQUESTS_MAX: usize = 128;
const EARLY_BYTES_MAX: usize = 64 * 1024;

/// A message of the client, or the end of them, and the store's revision when it arrived.
pub(super) type Received = (Result<Option<Bytes>, Status>, Revision);

/// The client's requests. A watcher starts at the revision at which its request arrived, even if
/// the stream was busy sending then.
pub(super) struct Requests {
    messages: Messages,
    early: VecDeque<Received>,
    is_open: bool,
}

impl Requests {
    pub(super) fn new(messages: Messages) -> Self {
        Self { messages, early: VecDeque::new(), is_open: true }
    }

    /// Whether a request that was received early is still waiting.
    pub(super) fn has_early(&self) -> bool {
        !self.early.is_empty()
    }

    async fn receive(&mut self, api: &Api) -> Received {
        if !self.is_open {
            return std::future::pending().await;
        }
        let message = self.messages.next().await;
        self.is_open = matches!(message, Ok(Some(_)));
        (message, api.store.revision())
    }

    /// The next request. Cancelling this loses none.
    pub(super) async fn next(&mut self, api: &Api) -> Received {
        match self.early.pop_front() {
            Some(received) => received,
            None => self.receive(api).await,
        }
    }

    /// Keeps receiving for as long as it is polled and has room.
    pub(super) async fn receive_early(&mut self, api: &Api) -> Infallible {
        let size =
            |(message, _): &Received| message.iter().flatten().map(Bytes::len).sum::<usize>();
        while self.early.len() < EARLY_REQUESTS_MAX
            && self.early.iter().map(size).sum::<usize>() < EARLY_BYTES_MAX
        {
            let received = self.receive(api).await;
            self.early.push_back(received);
        }
        std::future::pending().await
    }
}
