//! Serves `Maintenance.Snapshot`: a consistent image of the database file, followed by its SHA-256
//! digest.
//!
//! ```text
//!  image ─ read, digest, frame (a thread of its own) ─► one piece waits ─► the connection
//! ```
//!
//! *Invariants.*
//! 1. At most three pieces of the image are in memory, plus the data queued for the connection.
//! 2. A snapshot pins its database pages until the last page is read. The snapshot is aborted if
//!    the client does not accept a piece within [`STALL_MAX`].
//! 3. At most [`base::limits::SNAPSHOTS_SERVED_MAX`] snapshots run at once. Other requests wait and
//!    pin nothing. While a request waits, a snapshot whose client has stopped reading is aborted
//!    early.

mod producer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use grpc::{Status, wire};
use node::requests::Code;
use proto::etcdserverpb::SnapshotRequest;
use storage::bolt::Image;
use tokio::sync::{mpsc, oneshot};

use super::stream::Stream;
use crate::requests::api::Api;
use crate::resources::memory::Purpose;
use crate::state::damage::DamageReporter;
use producer::{Piece, Producer};

/// The number of pieces that may be queued for the connection.
const PIECES_MAX: usize = 1;

/// The memory that one snapshot uses: three pieces of 1 MiB, plus the data queued for the
/// connection.
const MEMORY_BYTES: usize = 4 << 20;

/// How long the client may take to accept a piece.
const STALL_MAX: Duration = Duration::from_secs(120);

/// The destination of a snapshot's messages. Tests use their own implementation.
trait FrameSink: Send {
    /// Sends a framed message, and waits if the destination is full.
    fn push(&mut self, framed: Bytes) -> impl Future<Output = Result<(), Status>> + Send;
}

/// Sends the messages of a snapshot to a client's stream.
struct Receiver<'a> {
    api: &'a Api,
    stream: &'a mut Stream,
}

impl FrameSink for Receiver<'_> {
    async fn push(&mut self, framed: Bytes) -> Result<(), Status> {
        let api = self.api;
        let stall_max = api.options.capacities.contended_stall_max;
        let mut pushing = std::pin::pin!(self.stream.push(framed));
        loop {
            if let Ok(pushed) = tokio::time::timeout(stall_max, &mut pushing).await {
                return pushed;
            }
            if api.waiting_snapshots.get() > 0 {
                let text = "snapshot aborted: its receiver is not reading, and others are waiting";
                return Err(Status::new(Code::ResourceExhausted, text));
            }
        }
    }
}

pub(super) async fn send(stream: &mut Stream, message: Bytes) -> Result<(), Status> {
    let request: SnapshotRequest = wire::decode_streamed(&message)?;
    let permit = stream.call.operation.admit(&request, &message).await?.for_long_call();
    permit.stream(&request, |api| send_image(api, stream)).await
}

async fn send_image(api: &Api, stream: &mut Stream) -> Result<(), Status> {
    let waiting = api.waiting_snapshots.enter();
    let _turn = tokio::select! {
        biased;
        turn = api.snapshots.acquire() => turn,
        status = stream.output.interrupted() => return Err(status),
    };
    let _memory = tokio::select! {
        biased;
        memory = api.memory.reserve(Purpose::Snapshot, MEMORY_BYTES) => memory?,
        status = stream.output.interrupted() => return Err(status),
    };
    drop(waiting);
    let began = Instant::now();
    let view = api.member.commit_now().await?;
    let version = api.store.storage_version().unwrap_or_default();
    let image = view.image();
    drop(view);
    let total = image.len();
    logging::info("sending database snapshot to client").field("total-bytes", &total).emit();
    copy(Arc::new(image), version, STALL_MAX, api.damage.clone(), &mut Receiver { api, stream })
        .await?;
    unless_stalled(STALL_MAX, stream.output.flush()).await?;
    api.metrics.snapshot_seconds.observe(began.elapsed());
    logging::info("successfully sent database snapshot to client")
        .field("total-bytes", &total)
        .duration("took", began.elapsed())
        .emit();
    Ok(())
}

/// Sends an image and its digest. The image is released as soon as it is fully read or sending
/// fails.
async fn copy(
    image: Arc<Image>,
    version: String,
    stall_max: Duration,
    damage: DamageReporter,
    sink: &mut impl FrameSink,
) -> Result<(), Status> {
    let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
    let (gone, image_gone) = oneshot::channel();
    Producer { image, version, damage, pieces: sender, gone }.start()?;
    let sent = forward(&mut pieces, stall_max, sink).await;
    // Dropping the receiver makes the producer thread exit.
    drop(pieces);
    let Err(_) = image_gone.await;
    sent
}

async fn forward(
    pieces: &mut mpsc::Receiver<Result<Piece, Status>>,
    stall_max: Duration,
    sink: &mut impl FrameSink,
) -> Result<(), Status> {
    while let Some(piece) = pieces.recv().await {
        let piece = piece?;
        let pushing = async {
            for frame in piece {
                sink.push(frame).await?;
            }
            Ok(())
        };
        unless_stalled(stall_max, pushing).await?;
    }
    Ok(())
}

/// Waits for `sending`, and aborts the snapshot if that takes longer than `stall_max`.
async fn unless_stalled(
    stall_max: Duration,
    sending: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    tokio::time::timeout(stall_max, sending).await.unwrap_or_else(|_| {
        let seconds = stall_max.as_secs();
        let text = format!("snapshot aborted: its receiver took less than 1 MiB in {seconds} s");
        Err(Status::new(Code::DeadlineExceeded, text))
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use prost::Message as _;
    use proto::etcdserverpb::SnapshotResponse;
    use sha2::{Digest, Sha256};
    use storage::bolt::{Batch, Database, Options};
    use storage::disk::SimDisk;

    use super::producer::{BLOB_BYTES, READ_BYTES};
    use super::*;

    const ROWS: u32 = 20_000;

    /// A sink that accepts `takes` messages and then blocks forever.
    struct Receiver {
        takes: usize,
        taken: Vec<Bytes>,
    }

    impl FrameSink for Receiver {
        async fn push(&mut self, framed: Bytes) -> Result<(), Status> {
            if self.taken.len() == self.takes {
                std::future::pending::<()>().await;
            }
            self.taken.push(framed);
            Ok(())
        }
    }

    /// Copies an image to a receiver.
    async fn copied(
        image: Arc<Image>,
        stall_max: Duration,
        receiver: &mut Receiver,
    ) -> Result<(), Status> {
        copy(image, "3.7.0".to_owned(), stall_max, DamageReporter::new().0, receiver).await
    }

    fn batch(value: u8) -> Batch {
        let mut batch = Batch::default();
        batch.create_bucket(b"rows");
        for row in 0..ROWS {
            let key = Bytes::copy_from_slice(&row.to_be_bytes());
            batch.put(b"rows", key, Bytes::from(vec![value; 150]));
        }
        batch
    }

    fn database() -> Database {
        let mut database =
            Database::open(&SimDisk::new(0), Path::new("/db"), Options::default()).unwrap();
        database.commit(batch(0)).unwrap();
        database
    }

    #[tokio::test]
    async fn a_snapshot_is_the_file_and_its_digest() {
        let database = database();
        let image = Arc::new(database.view().image());
        let mut receiver = Receiver { takes: usize::MAX, taken: Vec::new() };
        copied(Arc::clone(&image), STALL_MAX, &mut receiver).await.unwrap();
        let mut all = Vec::new();
        let messages = receiver.taken.len();
        for (at, framed) in receiver.taken.iter().enumerate() {
            let message = SnapshotResponse::decode(&framed[wire::PREFIX..]).unwrap();
            assert_eq!(message.version, "3.7.0");
            let left = image.len().saturating_sub(all.len() as u64 + message.blob.len() as u64);
            assert_eq!(message.remaining_bytes, left);
            assert_eq!(message.blob.len() == 32, at + 1 == messages);
            all.extend_from_slice(&message.blob);
        }
        let file = all.split_off(image.len() as usize);
        assert_eq!(Sha256::digest(&all)[..], file[..]);
        assert!(image.read_at(0, all.len()).unwrap() == all);
        assert!(all.len() > 3 * READ_BYTES);
    }

    #[tokio::test]
    async fn a_stalled_receiver_is_aborted_and_its_pages_are_reused() {
        let mut database = database();
        let image = Arc::new(database.view().image());
        database.commit(batch(1)).unwrap();
        let view = database.commit(Batch::default()).unwrap();
        let live = view.in_use_bytes();
        drop(view);
        let mut receiver = Receiver { takes: 40, taken: Vec::new() };
        let stall_max = Duration::from_millis(5);
        let ended = copied(Arc::clone(&image), stall_max, &mut receiver).await.unwrap_err();
        assert_eq!(ended.code, Code::DeadlineExceeded);
        assert!(
            ended.message.starts_with("snapshot aborted: its receiver took less than 1 MiB in")
        );
        drop(image);
        // Each commit frees the pages that the second-to-last commit replaced.
        for value in 2..8 {
            database.commit(batch(value)).unwrap();
        }
        let view = database.view();
        assert!(view.size_bytes() < 3 * live, "{} of {live} bytes", view.size_bytes());
        assert_eq!(view.pinned_bytes(), 0);
    }

    #[tokio::test]
    async fn no_pages_are_pinned_for_the_digest() {
        let mut database = database();
        let image = Arc::new(database.view().image());
        database.commit(batch(1)).unwrap();
        let frames = image.len().div_ceil(BLOB_BYTES as u64) as usize;
        let mut receiver = Receiver { takes: frames, taken: Vec::new() };
        let mut copied = std::pin::pin!(copied(image, STALL_MAX, &mut receiver));
        // The receiver blocks before the digest message.
        for _ in 0..10_000 {
            let step = tokio::time::timeout(Duration::from_millis(1), &mut copied);
            assert!(step.await.is_err());
            if database.view().open_views() == 1 {
                return;
            }
        }
        panic!("the image is still open");
    }
}
