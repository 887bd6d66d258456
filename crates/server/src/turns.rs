//! Long work beside requests: reads and conversions of long responses.
//!
//! ```text
//!  work ─► a turn (one a core, first in, first out) ─► a thread of the executor's pool
//!   ▲                                                       │ every PIECE_BYTES
//!   └───────────────────── the next turn ◄──────────────────┘
//! ```
//!
//! *Invariants.* Not more of these threads run than there are cores. They have a low priority, and
//! one that is stopped while it holds a lock (of the index, of the allocator) goes on as soon as a
//! request waits for that lock: with more threads it would first wait for all the others.
//!
//! What may take long before its first row, as sorting, would hold up the turns of all others. It
//! has a queue of its own, for [`SORTS_PER_CORE`] threads a core: each takes a megabyte or two that
//! no budget counts.
//!
//! *Absent.* Work that is rare, as hashes and files: that goes to the pool directly.

use std::sync::LazyLock;

use grpc::Status;
use net::cores;
use node::requests::Rejected;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};

/// What is read in one turn.
const PIECE_BYTES: usize = 256 * 1024;

/// More than one, so that a short sort seldom waits for the end of long ones.
const SORTS_PER_CORE: usize = 4;

static TURNS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(cores()));

static SORTS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(SORTS_PER_CORE * cores()));

/// The turn of work under way.
pub(crate) struct Turn {
    /// `None` for work that needs no turn.
    permit: Option<SemaphorePermit<'static>>,
    bytes: usize,
}

impl Turn {
    /// Counts what was read. After enough of it, others have their turns first. The caller holds no
    /// lock.
    pub(crate) fn read(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.permit.is_none() || self.bytes < PIECE_BYTES {
            return;
        }
        self.bytes = 0;
        self.permit = None;
        self.permit = Handle::current().block_on(TURNS.acquire()).ok();
    }
}

/// Waits for long work.
pub(crate) async fn work<T: Send + 'static>(
    work: impl FnOnce(&mut Turn) -> T + Send + 'static,
) -> Result<T, Status> {
    let permit = TURNS.acquire().await.map_err(|_| Rejected::Stopped)?;
    let mut turn = Turn { permit: Some(permit), bytes: 0 };
    grpc::blocking(move || work(&mut turn)).await
}

/// The same for work that may take long before it reads anything.
pub(crate) async fn sort<T: Send + 'static>(
    work: impl FnOnce(&mut Turn) -> T + Send + 'static,
) -> Result<T, Status> {
    let permit = SORTS.acquire().await.map_err(|_| Rejected::Stopped)?;
    // It is the thread's: that goes on when the client is gone.
    work_at_once(move |turn| {
        let _permit = permit;
        work(turn)
    })
    .await
}

/// The same without any queue, for work that holds next to nothing.
pub(crate) async fn work_at_once<T: Send + 'static>(
    work: impl FnOnce(&mut Turn) -> T + Send + 'static,
) -> Result<T, Status> {
    grpc::blocking(move || work(&mut Turn { permit: None, bytes: 0 })).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn not_more_work_runs_than_there_are_cores_and_all_of_it_ends() {
        let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let tasks: Vec<_> = (0..4 * cores())
            .map(|_| {
                let (running, most) = (Arc::clone(&running), Arc::clone(&most));
                tokio::spawn(work(move |turn| {
                    for _ in 0..4 {
                        most.fetch_max(
                            running.fetch_add(1, Ordering::SeqCst) + 1,
                            Ordering::SeqCst,
                        );
                        std::thread::sleep(Duration::from_millis(1));
                        running.fetch_sub(1, Ordering::SeqCst);
                        turn.read(PIECE_BYTES);
                    }
                }))
            })
            .collect();
        for task in tasks {
            task.await.expect("no panic").expect("done");
        }
        assert!(most.load(Ordering::SeqCst) <= cores());
    }
}
