//! Saves a snapshot file, and measures how long that takes.

use std::time::Duration;

use base::Clock;
use proto::raftpb::Snapshot;
use storage::snap::{self, Snapshots};

/// The time that it took to save a snapshot file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Saved {
    /// The time spent encoding the snapshot.
    pub marshalled: Duration,
    /// The total time spent encoding, writing and syncing the file.
    pub took: Duration,
}

/// Writes the file and makes it durable. Calls `on_progress` after each sync.
pub(crate) fn save(
    snapshots: &Snapshots,
    snapshot: &Snapshot,
    clock: &dyn Clock,
    on_progress: &dyn Fn(),
) -> Result<Saved, snap::Error> {
    let begun = clock.now();
    let bytes = snap::marshal(snapshot);
    let marshalled = clock.now() - begun;
    snapshots.save_marshalled(&bytes, on_progress)?;
    Ok(Saved { marshalled, took: clock.now() - begun })
}
