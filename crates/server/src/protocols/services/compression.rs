//! Compresses responses that are complete in memory.

use std::collections::VecDeque;

use bytes::Bytes;
use grpc::wire::{self, Encoding};
use grpc::{Body, EncodedResponse, Status};

use crate::requests::pipeline::Pipeline;

/// The largest message that is compressed on the executor thread.
const ON_EXECUTOR_BYTES_MAX: usize = 32 * 1024;

/// The largest message that is compressed on the pool for short jobs.
const SHORT_JOB_BYTES_MAX: usize = 2 << 20;

/// Compresses a framed message.
pub(super) async fn compress(
    pipeline: &Pipeline,
    pieces: VecDeque<Bytes>,
) -> Result<VecDeque<Bytes>, Status> {
    let bytes: usize = pieces.iter().map(Bytes::len).sum();
    if bytes <= ON_EXECUTOR_BYTES_MAX {
        return Ok(wire::compress(pieces.iter()));
    }
    let pool = if bytes <= SHORT_JOB_BYTES_MAX { pipeline.pool() } else { pipeline.scans() };
    let reporting = pool.clone();
    pool.run(move || wire::compress(pieces.into_iter().inspect(|_| reporting.report_progress())))
        .await
}

/// Builds the body of a unary response in the encoding that the client requested.
pub(super) async fn body(
    pipeline: &Pipeline,
    response: EncodedResponse,
    encoding: Encoding,
) -> Result<Body, Status> {
    let pieces = match response {
        EncodedResponse::Single(framed) if encoding == Encoding::Gzip => [framed].into(),
        EncodedResponse::Pieces(pieces) if encoding == Encoding::Gzip => pieces,
        // A long response handles its own compression.
        response => return Ok(response.into_body()),
    };
    // Boxed, so that this future does not enlarge the future of every call.
    Box::pin(compress(pipeline, pieces)).await.map(Body::Chunks)
}
