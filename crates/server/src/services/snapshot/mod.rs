//! `Maintenance.Snapshot`: the database file of one moment, and its digest.
//!
//! ```text
//!  image ─ read, digest, frame (a thread of its own) ─► one piece waits ─► the connection
//! ```
//!
//! *Invariants.*
//! 1. Three pieces of the image are in memory, beside what waits for the connection.
//! 2. A snapshot pins the pages of its state until the last of them is read. It is aborted when its
//!    receiver does not accept a piece within [`Bounds::stall`], and when the pages that are pinned
//!    for it, and for no earlier state, are more than [`Bounds::pinned_bytes`].
//! 3. At most [`base::limits::SNAPSHOTS_SERVED_MAX`] run at once; others wait for their turn, and
//!    pin nothing. While one waits, a receiver that has stopped reading is aborted early.

mod producer;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use base::limits::SNAPSHOT_PINNED_BYTES_MAX;
use bytes::Bytes;
use grpc::{Status, wire};
use node::requests::Code;
use proto::etcdserverpb::SnapshotRequest;
use storage::bolt::Image;
use telemetry::log;
use tokio::sync::{mpsc, oneshot};

use super::stream::Stream;
use crate::damage::DamageReporter;
use crate::memory::Purpose;
use producer::{Piece, Producer};

/// Pieces that wait for the connection.
const PIECES_MAX: usize = 1;

/// The memory that one takes: three pieces of 1 MiB, and what waits for the connection.
const MEMORY_BYTES: usize = 4 << 20;

/// Bounds on the cost of a snapshot for others.
#[derive(Clone, Copy)]
struct Bounds {
    /// How long the receiver may take to accept a piece.
    stall: Duration,
    /// How often the pinned pages are checked meanwhile.
    check: Duration,
    /// The most bytes of pinned pages.
    pinned_bytes: u64,
}

const BOUNDS: Bounds = Bounds {
    stall: Duration::from_secs(120),
    check: Duration::from_secs(1),
    pinned_bytes: SNAPSHOT_PINNED_BYTES_MAX,
};

/// The receiver of the messages.
trait FrameSink: Send {
    /// Waits until a framed message can be sent.
    fn push(&mut self, framed: Bytes) -> impl Future<Output = Result<(), Status>> + Send;
}

impl FrameSink for Stream {
    async fn push(&mut self, framed: Bytes) -> Result<(), Status> {
        let api = Arc::clone(&self.call.api);
        let stall_max = api.options.capacities.contended_stall_max;
        let mut pushing = std::pin::pin!(Stream::push(self, framed));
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
    let api = Arc::clone(&stream.call.api);
    stream.call.enter(&request, &message).await?;
    api.authorize(&stream.call.caller, &request).await?;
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
    log::info("sending database snapshot to client").field("total-bytes", &total).emit();
    copy(Arc::new(image), version, BOUNDS, api.damage.clone(), stream).await?;
    watched(&Weak::new(), &BOUNDS, stream.output.flush()).await?;
    api.metrics.snapshot_seconds.observe(began.elapsed());
    log::info("successfully sent database snapshot to client")
        .field("total-bytes", &total)
        .duration("took", began.elapsed())
        .emit();
    Ok(())
}

/// Sends an image, which is released as soon as it is read or cannot be sent, and its digest.
async fn copy(
    image: Arc<Image>,
    version: String,
    bounds: Bounds,
    damage: DamageReporter,
    sink: &mut impl FrameSink,
) -> Result<(), Status> {
    let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
    let (gone, image_gone) = oneshot::channel();
    let watch = Arc::downgrade(&image);
    Producer { image, version, damage, pieces: sender, gone }.start()?;
    let sent = forward(&mut pieces, &watch, &bounds, sink).await;
    // Without a receiver the producer ends.
    drop(pieces);
    let Err(_) = image_gone.await;
    sent
}

async fn forward(
    pieces: &mut mpsc::Receiver<Result<Piece, Status>>,
    image: &Weak<Image>,
    bounds: &Bounds,
    sink: &mut impl FrameSink,
) -> Result<(), Status> {
    while let Some(piece) = pieces.recv().await {
        let piece = piece?;
        let pushing = async {
            for frame in piece.frames {
                sink.push(frame).await?;
            }
            Ok(())
        };
        watched(image, bounds, pushing).await?;
    }
    Ok(())
}

/// Waits for the receiver, and checks meanwhile how many pages the image pins.
async fn watched(
    image: &Weak<Image>,
    bounds: &Bounds,
    sending: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    let most = bounds.pinned_bytes;
    let is_costly = || image.upgrade().is_some_and(|image| image.pinned_bytes() > most);
    let mut sending = std::pin::pin!(sending);
    let mut waited = Duration::ZERO;
    while waited < bounds.stall {
        if is_costly() {
            let text = format!(
                "snapshot aborted: more than {most} bytes of the database changed while it was sent"
            );
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        match tokio::time::timeout(bounds.check, &mut sending).await {
            Ok(sent) => return sent,
            Err(_) => waited += bounds.check,
        }
    }
    let text = format!(
        "snapshot aborted: its receiver took less than 1 MiB in {} s",
        bounds.stall.as_secs()
    );
    Err(Status::new(Code::DeadlineExceeded, text))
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

    /// Accepts so many messages, and no more.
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
        bounds: Bounds,
        receiver: &mut Receiver,
    ) -> Result<(), Status> {
        copy(image, "3.7.0".to_owned(), bounds, DamageReporter::new().0, receiver).await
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

    fn bounds() -> Bounds {
        let check = Duration::from_millis(1);
        let stall = Duration::from_millis(5);
        Bounds { stall, check, pinned_bytes: 1 << 40 }
    }

    #[tokio::test]
    async fn a_snapshot_is_the_file_and_its_digest() {
        let database = database();
        let image = Arc::new(database.view().image());
        let mut receiver = Receiver { takes: usize::MAX, taken: Vec::new() };
        copied(Arc::clone(&image), bounds(), &mut receiver).await.unwrap();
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
        let ended = copied(Arc::clone(&image), bounds(), &mut receiver).await.unwrap_err();
        assert_eq!(ended.code, Code::DeadlineExceeded);
        assert!(
            ended.message.starts_with("snapshot aborted: its receiver took less than 1 MiB in")
        );
        drop(image);
        // Each commit frees the pages of the one before the last.
        for value in 2..8 {
            database.commit(batch(value)).unwrap();
        }
        let view = database.view();
        assert!(view.size_bytes() < 3 * live, "{} of {live} bytes", view.size_bytes());
        assert_eq!(view.pinned_bytes(), 0);
    }

    /// Two states that share all pages but a few, and the bytes that are pinned for the first.
    fn two_images(database: &mut Database) -> ([Arc<Image>; 2], u64) {
        let first = Arc::new(database.view().image());
        let mut little = Batch::default();
        little.put(b"rows", Bytes::from_static(b"\0\0\0\0"), Bytes::from_static(b"new"));
        database.commit(little).unwrap();
        let second = Arc::new(database.view().image());
        database.commit(batch(1)).unwrap();
        database.commit(batch(2)).unwrap();
        let pinned = first.pinned_bytes();
        assert!(pinned > 1 << 20, "{pinned}");
        assert!(second.pinned_bytes() < pinned / 10, "what both pin is counted once");
        ([first, second], pinned)
    }

    #[tokio::test]
    async fn a_snapshot_that_is_aborted_ends_no_other() {
        let mut database = database();
        let ([first, second], pinned) = two_images(&mut database);
        let bounds = Bounds { pinned_bytes: pinned * 3 / 4, stall: Duration::MAX, ..bounds() };
        let mut receiver = Receiver { takes: 40, taken: Vec::new() };
        let ended = copied(first, bounds, &mut receiver).await.unwrap_err();
        assert_eq!(ended.code, Code::ResourceExhausted);
        let text = format!(
            "snapshot aborted: more than {} bytes of the database changed while it was sent",
            bounds.pinned_bytes
        );
        assert_eq!(ended.message, text);
        let mut receiver = Receiver { takes: usize::MAX, taken: Vec::new() };
        copied(Arc::clone(&second), bounds, &mut receiver).await.unwrap();
        // Nothing was written since.
        let again = Arc::new(database.view().image());
        let mut receiver = Receiver { takes: usize::MAX, taken: Vec::new() };
        copied(again, bounds, &mut receiver).await.unwrap();
        // With the next commit the pages are pinned for the one that is left.
        database.commit(batch(3)).unwrap();
        let mut receiver = Receiver { takes: 40, taken: Vec::new() };
        let ended = copied(second, bounds, &mut receiver).await.unwrap_err();
        assert_eq!(ended.code, Code::ResourceExhausted);
        assert_eq!(database.view().pinned_bytes(), 0);
    }

    #[tokio::test]
    async fn no_pages_are_pinned_for_the_digest() {
        let mut database = database();
        let image = Arc::new(database.view().image());
        database.commit(batch(1)).unwrap();
        let frames = image.len().div_ceil(BLOB_BYTES as u64) as usize;
        let bounds = Bounds { stall: Duration::MAX, ..bounds() };
        let mut receiver = Receiver { takes: frames, taken: Vec::new() };
        let mut copied = std::pin::pin!(copied(image, bounds, &mut receiver));
        // The digest is not taken.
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
