//! The threads that read the rows of appended entries into the cache, in parallel, before the apply
//! and watch threads read them one by one.
//!
//! *Invariants.* Nothing waits for a prefetch or uses its result, so it may be late or skipped.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use base::Revision;
use node::LogEffect;
use parking_lot::Mutex;
use proto::raftpb::Entry;
use store::Shared;

/// The number of reads that may wait for the disk at once.
const THREADS: usize = 16;

/// Further entries are not prefetched while this many are queued.
const QUEUED_MAX: usize = 1024;

/// Larger entries are not prefetched, which bounds the memory of the queue.
const ENTRY_BYTES_MAX: usize = 64 << 10;

/// An entry, and the store's revision when it was appended.
type Job = (Entry, Revision);

/// Starts the threads when they are first needed, and stops them when it is dropped.
pub(super) struct Prefetcher {
    store: Arc<Shared>,
    queue: Option<SyncSender<Job>>,
    threads: Vec<JoinHandle<()>>,
}

impl Prefetcher {
    pub(super) fn new(store: Arc<Shared>) -> Self {
        Self { store, queue: None, threads: Vec::new() }
    }

    /// Queues the entries that `effect` appends.
    pub(super) fn offer(&mut self, effect: &LogEffect) {
        let LogEffect::Append { entries, .. } = effect else { return };
        let queue = self.queue.get_or_insert_with(|| {
            let (queue, jobs) = sync_channel(QUEUED_MAX);
            let jobs = Arc::new(Mutex::new(jobs));
            self.threads.extend((0..THREADS).flat_map(|_| {
                let (store, jobs) = (Arc::clone(&self.store), Arc::clone(&jobs));
                thread::Builder::new().name("prefetch".into()).spawn(move || run(&store, &jobs))
            }));
            queue
        });
        let revision = self.store.revision();
        for entry in entries.iter().filter(|it| it.data().len() <= ENTRY_BYTES_MAX) {
            let _skipped = queue.try_send((entry.clone(), revision));
        }
    }
}

impl Drop for Prefetcher {
    /// Waits for the threads, because their store keeps the database locked.
    fn drop(&mut self) {
        self.queue = None;
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

fn run(store: &Shared, jobs: &Mutex<Receiver<Job>>) {
    for (entry, revision) in std::iter::from_fn(|| jobs.lock().recv().ok()) {
        for row in store.rows_needed(&entry, revision) {
            // The thread that needs the row reports any damage.
            drop(store.view().row(row));
        }
    }
}
