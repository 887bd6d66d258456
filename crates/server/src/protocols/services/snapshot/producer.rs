//! Reads a database image and frames it as messages, on a dedicated thread.
//!
//! *Invariants.* The thread holds the image only until it is fully read, and exits when the
//! receiver is dropped.

use std::convert::Infallible;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use grpc::{Status, wire};
use node::requests::Code;
use proto::etcdserverpb::SnapshotResponse;
use storage::bolt::Image;
use tokio::sync::{mpsc, oneshot};

use crate::state::damage::DamageReporter;

/// The number of image bytes per message, the same as in etcd.
pub(super) const BLOB_BYTES: usize = 32 * 1024;

/// The number of bytes that are read from the disk at a time.
pub(super) const READ_BYTES: usize = 32 * BLOB_BYTES;

/// A piece of an image, as framed messages.
pub(super) type Piece = Vec<Bytes>;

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
        let digest = self.send_pieces();
        let Self { image, version, pieces, gone, .. } = self;
        drop(image);
        // Signal the release now, because sending the digest may block.
        drop(gone);
        let Some(digest) = digest else { return };
        let blob = Bytes::copy_from_slice(digest.finish().as_ref());
        let last = SnapshotResponse { blob, version, ..SnapshotResponse::default() };
        // Sending fails only if the receiver was dropped.
        let _gone = pieces.blocking_send(Ok(vec![wire::frame(&last)]));
    }

    /// Sends the pieces of the image and returns its digest. Returns `None` after a read error or
    /// if the receiver was dropped.
    fn send_pieces(&self) -> Option<Context> {
        let (mut digest, mut left) = (Context::new(&SHA256), self.image.len());
        while left > 0 {
            let piece = self.read(&mut left, &mut digest);
            // A read error is sent to the receiver, and ends the snapshot.
            let has_failed = piece.is_err();
            if self.pieces.blocking_send(piece).is_err() || has_failed {
                return None;
            }
        }
        Some(digest)
    }

    /// Reads the piece that starts `left` bytes before the end of the image, subtracts it from
    /// `left`, and adds it to the digest.
    fn read(&self, left: &mut u64, digest: &mut Context) -> Result<Piece, Status> {
        let Self { image, version, damage, .. } = self;
        let total = image.len();
        let at = total - *left;
        let bytes = image.read_at(at, READ_BYTES).map_err(|error| damage.unreadable(&error))?;
        if bytes.is_empty() {
            let text = format!("database snapshot ends at {at} of {total} bytes");
            return Err(Status::new(Code::DataLoss, text));
        }
        digest.update(&bytes);
        let mut frames = Vec::with_capacity(bytes.len().div_ceil(BLOB_BYTES));
        for from in (0..bytes.len()).step_by(BLOB_BYTES) {
            let blob = bytes.slice(from..bytes.len().min(from + BLOB_BYTES));
            *left -= blob.len() as u64;
            let (version, remaining_bytes) = (version.clone(), *left);
            let message =
                SnapshotResponse { remaining_bytes, blob, version, ..SnapshotResponse::default() };
            frames.push(wire::frame(&message));
        }
        Ok(frames)
    }
}
