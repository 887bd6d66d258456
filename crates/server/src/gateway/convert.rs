//! Converts responses to JSON.
//!
//! *Invariants.* An executor's thread converts short pieces only, so that no request waits for the
//! conversion of another's long response.

use bytes::Bytes;
use proto::json::Writer;

use super::response::Failure;
use crate::pool::Pool;

/// The longest piece that an executor's thread converts.
const SHORT_BYTES: usize = grpc::blocks::BLOCK_BYTES;

/// Writes the next piece of a message behind `out`. Whoever drops this while it waits has lost
/// both.
pub(super) async fn push(
    pool: &Pool,
    mut writer: Writer,
    piece: Bytes,
    mut out: Vec<u8>,
) -> Result<(Writer, Vec<u8>), Failure> {
    let is_short = piece.len() <= SHORT_BYTES;
    if piece.len() == SHORT_BYTES {
        // A long response comes in blocks of this size. Other connections get a turn between them.
        tokio::task::yield_now().await;
    }
    let convert = move || writer.push(&piece, &mut out).map(|()| (writer, out));
    let converted = if is_short { Ok(convert()) } else { pool.run(convert).await };
    converted.ok().and_then(Result::ok).ok_or(Failure::UNEXPECTED_EOF)
}
