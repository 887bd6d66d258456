//! Converts responses to JSON.
//!
//! *Invariants.* Executor threads convert only short pieces, so that converting a long response
//! does not delay other requests.

use bytes::Bytes;
use proto::json::Writer;

use super::response::Failure;
use crate::resources::pool::Pool;

/// The longest piece that is converted on an executor thread instead of the pool.
const SHORT_BYTES: usize = grpc::blocks::BLOCK_BYTES;

/// Converts the next piece of a message and appends the JSON to `out`. If this future is dropped
/// while it waits, `writer` and `out` are lost.
pub(super) async fn push(
    pool: &Pool,
    mut writer: Writer,
    piece: Bytes,
    mut out: Vec<u8>,
) -> Result<(Writer, Vec<u8>), Failure> {
    let is_short = piece.len() <= SHORT_BYTES;
    if piece.len() == SHORT_BYTES {
        // A long response arrives in blocks of this size. Yield to other connections between
        // blocks.
        tokio::task::yield_now().await;
    }
    let convert = move || writer.push(&piece, &mut out).map(|()| (writer, out));
    let converted = if is_short { Ok(convert()) } else { pool.run(convert).await };
    converted.ok().and_then(Result::ok).ok_or(Failure::UNEXPECTED_EOF)
}
