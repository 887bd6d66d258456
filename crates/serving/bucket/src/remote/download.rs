//! Downloads an object ahead of its reader, and resumes where a connection was cut.
//!
//! *Invariants.* The reader sees the end only after all bytes of one version of the object.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::{Buf, Bytes};
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectMeta, ObjectStore};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::explain;
use crate::failure::Failure;
use crate::http::{PROGRESS_BYTES_MIN, Policy, Retry};
use crate::runtime::{Runtime, Task};

/// The maximum number of bytes that wait for the reader.
const READ_AHEAD_BYTES: usize = 4 << 20;

/// A shorter chunk counts as this long, because it holds a receive buffer of at least this size.
const CHUNK_BYTES_MIN: usize = 8 << 10;

enum Message {
    /// The permit is the chunk's share of [`READ_AHEAD_BYTES`].
    Chunk(Bytes, OwnedSemaphorePermit),
    End(Result<(), Failure>),
}

/// The reading end of a download. Dropping it cancels the download.
pub(super) struct Download {
    messages: Receiver<Message>,
    chunk: Bytes,
    end: Option<Result<(), Failure>>,
    has_failed: Arc<AtomicBool>,
    task: Task,
}

impl Download {
    pub(super) fn start(
        runtime: &Runtime,
        store: Arc<dyn ObjectStore>,
        path: Path,
        policy: Policy,
    ) -> Self {
        let (sender, messages) = channel();
        let has_failed = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_failed);
        let task = runtime.spawn(async move {
            let result = transfer(&*store, &path, policy, &sender).await;
            flag.store(result.is_err(), Ordering::Relaxed);
            let _reader_is_gone = sender.send(Message::End(result));
        });
        Self { messages, chunk: Bytes::new(), end: None, has_failed, task }
    }

    /// Whether the reader will meet an error after the bytes that are waiting.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Waits until there are bytes to read, or the download has ended.
    pub(super) fn fill(&mut self) -> Result<(), Failure> {
        while self.chunk.is_empty() {
            if let Some(end) = &self.end {
                return end.clone();
            }
            match self.task.receive(&self.messages) {
                Ok(Message::Chunk(chunk, _permit)) => self.chunk = chunk,
                Ok(Message::End(result)) => self.end = Some(result),
                Err(failure) => self.end = Some(Err(failure)),
            }
        }
        Ok(())
    }

    pub(super) fn read(&mut self, buffer: &mut [u8]) -> Result<usize, Failure> {
        self.fill()?;
        let len = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..len]);
        Ok(len)
    }
}

async fn transfer(
    store: &dyn ObjectStore,
    path: &Path,
    policy: Policy,
    sender: &Sender<Message>,
) -> Result<(), Failure> {
    let window = Arc::new(Semaphore::new(READ_AHEAD_BYTES));
    let mut retry = Retry::new(policy);
    let mut response = store.get_opts(path, GetOptions::default()).await.map_err(explain)?;
    let (object, mut offset) = (response.meta.clone(), 0);
    loop {
        let (mut chunks, start) = (response.into_stream(), offset);
        let failure = loop {
            let chunk = match chunks.try_next().await {
                Ok(Some(chunk)) => chunk,
                _ if offset == object.size => return Ok(()),
                Ok(None) => break Failure::unavailable("the response has the wrong length"),
                Err(error) => break explain(error),
            };
            offset += chunk.len() as u64;
            let share = chunk.len().clamp(CHUNK_BYTES_MIN, READ_AHEAD_BYTES) as u32;
            let permit = Arc::clone(&window).acquire_many_owned(share).await;
            let permit = permit.expect("the semaphore is never closed");
            let _reader_is_gone = sender.send(Message::Chunk(chunk, permit));
        };
        // Only attempts without progress count, so a long download survives many cuts.
        if offset - start >= PROGRESS_BYTES_MIN as u64 {
            retry = Retry::new(policy);
        }
        retry.pause(failure).await?;
        let range = (offset > 0).then_some(GetRange::Offset(offset));
        let options = GetOptions { range, ..GetOptions::default() };
        response = store.get_opts(path, options).await.map_err(explain)?;
        if !is_same(&object, &response.meta) {
            return Err(
                Failure::unavailable("the object changed during the download").advise("try again")
            );
        }
    }
}

/// Compares the responses instead of sending `If-Match`, which some stores ignore or misread.
fn is_same(before: &ObjectMeta, now: &ObjectMeta) -> bool {
    let has_validator = before.e_tag.is_some() || before.last_modified.timestamp() != 0;
    // With an ETag, the time does not matter: a second uploader may have written the same bytes.
    let has_same_time = before.e_tag.is_some() || before.last_modified == now.last_modified;
    has_validator && has_same_time && before.e_tag == now.e_tag && before.size == now.size
}
