//! Reads the body of a gateway request, which is an HTTP body or the messages of a websocket.

use bytes::Bytes;
use grpc::source::{Reset, Source};
use proto::json::{Values, read_base64};
use proto::method::Info;
use tokio::time::timeout;

use super::response::Failure;
use super::{BODY_TIME_MAX, JSON_BYTES_PER_BYTE};
use crate::access::auth::CallOrigin;
use crate::access::rejections;
use crate::requests::pipeline::Pipeline;

/// Reads the whole body and returns its first JSON value, or `None` if the body has no value.
pub(crate) async fn value(
    input: &mut Source,
    pipeline: &Pipeline,
    origin: &CallOrigin,
    method: &Info,
) -> Result<Option<Bytes>, Failure> {
    let reading = first(input, pipeline, origin, method);
    timeout(BODY_TIME_MAX, reading).await.unwrap_or(Err(Failure::REQUEST_TIMEOUT))
}

async fn first(
    input: &mut Source,
    pipeline: &Pipeline,
    origin: &CallOrigin,
    method: &Info,
) -> Result<Option<Bytes>, Failure> {
    let (mut start, mut length) = (None, 0);
    let bytes_max = bytes_max(pipeline);
    let (mut values, mut first, mut is_over) = (Values::new(), None, false);
    while let Some(bytes) = input.next().await.map_err(|Reset| Failure::GONE)? {
        start.get_or_insert_with(|| bytes.clone());
        length += bytes.len();
        if first.is_some() || is_over {
            // Keep reading, as etcd does, so that the client can finish writing.
            continue;
        }
        values.push(&bytes);
        first = values.next_value().transpose();
        if values.waiting() > bytes_max {
            is_over = true;
            values = Values::new();
        }
    }
    if is_over {
        log_too_long(pipeline, origin, method.path, length, &start.unwrap_or_default());
        return Err(too_long(pipeline));
    }
    let value = match first {
        Some(value) => value.map(Some),
        None => values.end(),
    };
    value.map_err(|error| Failure::invalid(error.to_string()))
}

/// The maximum size of one JSON value in a request.
pub(super) fn bytes_max(pipeline: &Pipeline) -> usize {
    pipeline.options().receive_bytes_max.saturating_mul(JSON_BYTES_PER_BYTE)
}

/// Logs a request to `path` that exceeds [`bytes_max`]. Its JSON begins with `start`, and has at
/// least `length` bytes.
pub(super) fn log_too_long(
    pipeline: &Pipeline,
    origin: &CallOrigin,
    path: &str,
    length: usize,
    start: &[u8],
) {
    origin.log(rejections::TOO_LARGE, "", |fields| {
        let fields = fields.text("method", path).number("request-bytes", length);
        fields
            .key(first_key(start).as_deref())
            .number("limit", pipeline.options().max_request_bytes)
    });
}

/// The first key in the start of a JSON request. Within a string, quotes would be escaped.
fn first_key(start: &[u8]) -> Option<Vec<u8>> {
    let text = String::from_utf8_lossy(start);
    let rest = text.split_once("\"key\"")?.1.trim_start().strip_prefix(':')?;
    read_base64(rest.trim_start().strip_prefix('"')?.split_once('"')?.0)
}

/// The error for a JSON value that exceeds [`bytes_max`].
pub(super) fn too_long(pipeline: &Pipeline) -> Failure {
    let (json, max) = (bytes_max(pipeline), pipeline.options().receive_bytes_max);
    Failure::exhausted(format!(
        "grpc: received message larger than max (more than {json} bytes of JSON vs. {max})"
    ))
}
