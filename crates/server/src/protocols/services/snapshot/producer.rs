//! Reads a database image and frames it as messages, on a dedicated thread.
//!
//! *Invariants.* The thread holds the image only until it is fully read, and exits when the
//! receiver is dropped.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use grpc::{Status, wire};
use node::requests::Code;
use proto::etcdserverpb::SnapshotResponse;
use sha2::{Digest, Sha256};
use storage::bolt::Image;
use tokio::sync::{mpsc, oneshot};

use crate::state::damage::DamageReporter;

/// The number of image bytes per message, the same as in etcd.
pub(super) const BLOB_BYTES: usize = 32 * 1024;

/// The number of bytes that are read from the disk at a time.
pub(super) const READ_BYTES: usize = 32 * BLOB_BYTES;

/// Reads an image and sends its pieces.
pub(super) struct Producer {
    pub(super) image: Arc<Image>,
    pub(super) version: String,
    pub(super) damage: DamageReporter,
    pub(super) pieces: mpsc::Sender<Result<Piece, Status>>,
    /// This sender is dropped right after the image, to signal that the image's pages are released.
    pub(super) gone: oneshot::Sender<Infallible>,
}

impl Producer {
    pub(super) fn start(self) -> Result<(), Status> {
        let thread = std::thread::Builder::new().name("snapshot".to_owned());
        // The thread is not joined: it exits after the last piece or when the receiver is dropped.
        thread.spawn(move || self.run()).map(drop).map_err(|error| {
            Status::new(Code::ResourceExhausted, format!("snapshot: starting a thread: {error}"))
        })
    }

    fn run(self) {
        let Self { image, version, damage, pieces, gone } = self;
        let digest = send_pieces(&image, &version, &damage, &pieces);
        drop(image);
        // Signal the release now, because sending the digest may block.
        drop(gone);
        let Some(digest) = digest else { return };
        let blob = Bytes::copy_from_slice(&digest.finalize());
        let last = SnapshotResponse { blob, version, ..SnapshotResponse::default() };
        let last = Piece { bytes: 0, frames: vec![wire::frame(&last)] };
        // Sending fails only if the receiver was dropped.
        let _gone = pieces.blocking_send(Ok(last));
    }
}

/// Sends the pieces of an image and returns its digest. Returns `None` after a read error or if the
/// receiver was dropped.
fn send_pieces(
    image: &Image,
    version: &str,
    damage: &DamageReporter,
    pieces: &mpsc::Sender<Result<Piece, Status>>,
) -> Option<Sha256> {
    let (mut digest, mut left) = (Sha256::new(), image.len());
    while left > 0 {
        let piece = Piece::read(image, left, version, &mut digest, damage);
        let bytes = piece.as_ref().map(|piece| piece.bytes).ok();
        pieces.blocking_send(piece).ok()?;
        // A read error was just sent to the receiver, and ends the snapshot.
        left -= bytes?;
    }
    Some(digest)
}

/// A piece of an image, as framed messages.
pub(super) struct Piece {
    /// The number of image bytes in the piece.
    pub(super) bytes: u64,
    pub(super) frames: Vec<Bytes>,
}

impl Piece {
    /// Reads the piece that starts `left` bytes before the end of the image, and adds it to the
    /// digest.
    fn read(
        image: &Image,
        mut left: u64,
        version: &str,
        digest: &mut Sha256,
        damage: &DamageReporter,
    ) -> Result<Self, Status> {
        let total = image.len();
        let at = total - left;
        let bytes = image.read_at(at, READ_BYTES).map_err(|error| damage.unreadable(&error))?;
        if bytes.is_empty() {
            let text = format!("database snapshot ends at {at} of {total} bytes");
            return Err(Status::new(Code::DataLoss, text));
        }
        digest.update(&bytes);
        let mut frames = Vec::with_capacity(bytes.len().div_ceil(BLOB_BYTES));
        for from in (0..bytes.len()).step_by(BLOB_BYTES) {
            let blob = bytes.slice(from..bytes.len().min(from + BLOB_BYTES));
            left -= blob.len() as u64;
            let (version, remaining_bytes) = (version.to_owned(), left);
            let message =
                SnapshotResponse { remaining_bytes, blob, version, ..SnapshotResponse::default() };
            frames.push(wire::frame(&message));
        }
        Ok(Self { bytes: bytes.len() as u64, frames })
    }
}
