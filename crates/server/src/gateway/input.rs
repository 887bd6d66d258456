//! The body of a request: of HTTP, or the messages of a websocket.

use bytes::Bytes;
use grpc::Source;
use proto::json::Values;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::response::Failure;
use super::{BODY_TIME_MAX, JSON_BYTES_PER_BYTE};
use crate::pipeline::Pipeline;

/// Where a body comes from.
pub(super) enum Input {
    Connection(Source),
    Socket(mpsc::Receiver<Bytes>),
}

/// The client is gone before its body has ended.
#[derive(Debug)]
pub(super) struct Broken;

impl Input {
    /// The next bytes; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Broken> {
        match self {
            Self::Socket(messages) => Ok(messages.recv().await),
            Self::Connection(body) => body.next().await.map_err(|_| Broken),
        }
    }

    /// Reads to the end, for [`BODY_TIME_MAX`] at most, and discards it.
    pub(super) async fn drain(&mut self) {
        let reading = async { while let Ok(Some(_)) = self.next().await {} };
        let _late = timeout(BODY_TIME_MAX, reading).await;
    }

    /// The first JSON value of a body, after all of it was received; `None` when there is none.
    pub(super) async fn value(&mut self, pipeline: &Pipeline) -> Result<Option<Bytes>, Failure> {
        match timeout(BODY_TIME_MAX, self.first(pipeline)).await {
            Ok(value) => value,
            Err(_) => Err(Failure::REQUEST_TIMEOUT),
        }
    }

    async fn first(&mut self, pipeline: &Pipeline) -> Result<Option<Bytes>, Failure> {
        let bytes_max = bytes_max(pipeline);
        let (mut values, mut first, mut is_over) = (Values::new(), None, false);
        while let Some(bytes) = self.next().await.map_err(|Broken| Failure::GONE)? {
            if first.is_some() || is_over {
                // etcd reads the rest, too, so that its client can finish writing.
                continue;
            }
            values.push(&bytes);
            first = match values.next_value() {
                Ok(value) => value.map(Ok),
                Err(error) => Some(Err(error)),
            };
            if values.waiting() > bytes_max {
                is_over = true;
                values = Values::new();
            }
        }
        if is_over {
            return Err(too_long(pipeline));
        }
        let value = match first {
            Some(value) => value.map(Some),
            None => values.end(),
        };
        value.map_err(|error| Failure::invalid(error.to_string()))
    }
}

/// Bytes that one JSON value may have.
pub(super) fn bytes_max(pipeline: &Pipeline) -> usize {
    pipeline.options().receive_bytes_max.saturating_mul(JSON_BYTES_PER_BYTE)
}

/// The refusal of a value that is longer.
pub(super) fn too_long(pipeline: &Pipeline) -> Failure {
    let (json, max) = (bytes_max(pipeline), pipeline.options().receive_bytes_max);
    Failure::exhausted(format!(
        "grpc: received message larger than max (more than {json} bytes of JSON vs. {max})"
    ))
}
