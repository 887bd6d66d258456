//! The workers that execute the node's effects on the log, the state and the database, and the pump
//! that fills their queues. Each worker is a plain synchronous object.
//!
//! ```text
//!            ┌─ log ────► LogWorker     Wal, received snapshots ─► PurgeWorker  old files
//!  pump::Pump┼─ apply ──► ApplyWorker   Store            ─┐ Exchange: frozen changes,
//!   (Node)   └─ commit ─► CommitWorker  bolt::Database   ─┘          committed views,
//!                                                                    views for snapshots,
//!                                                                    a received database
//! ```
//!
//! The server gives each worker a thread and a bounded channel. The simulator calls the same
//! objects, with delays and crashes between any two disk operations. For both, [`pump`] decides the
//! order of effects, and [`ApplyWorker`] the order of what follows an applied entry.
//!
//! *Invariants.* A member must start after a crash at any moment, with all that it has promised.
//! `invariants.rs` checks the first three; the crash tests check the next two on disk images.
//! 1. A receipt calls a write durable only after a sync, which covers all earlier writes too.
//! 2. `commit index <= last entry of the log`, and `index of the database <= last entry of the
//!    log`. A start refuses a directory that breaks either.
//! 3. Only released segments are removed, oldest first, so the rest of the log has no gap.
//! 4. A snapshot file is durable before its record enters the log, and that record before older
//!    segments are released.
//! 5. A database gets its final name only after the log has recorded its snapshot durably.
//! 6. Every error is fatal: the worker must not be used again, and the process logs the error and
//!    exits. A damaged database is not an error while the node can still replace it.
//!
//! *Absent.* Deciding on effects (crate `node`), threads and channels. The size of a worker's
//! batch: the server passes all waiting effects, and the simulator a random number of them.

mod alarm;
mod apply;
pub mod bootstrap;
mod commit;
pub mod contradiction;
mod damaged;
mod exchange;
mod inspect;
mod install;
#[cfg(not(feature = "no-invariants"))]
mod invariants;
mod job;
pub mod join_record;
mod log;
mod old_entries;
mod old_members;
pub mod origin;
pub mod pump;
mod purge;
mod record;
pub mod recorded;
pub mod removal;
pub mod restored;
mod seal;
mod snapshot_file;
pub mod staging;
pub mod stamps;
mod sweep_pace;
pub mod token_file;
mod v2_migration;

use node::{Finder, Input};
use thiserror::Error;

pub use apply::{ApplyOptions, ApplyWorker, ConfChanged, Listener};
pub use commit::{CommitWorker, Committed};
pub use exchange::Exchange;
pub use install::{DataFiles, ReceivedError, Reception, verify_received};
pub use job::ApplyJob;
pub use log::{LogWorker, Logged};
pub use purge::PurgeWorker;
pub use snapshot_file::Saved;
pub use sweep_pace::SweepBounds;
pub use v2_migration::{FIRST_WITHOUT_V2, V2Fate};

/// A disk failure or corrupt data: the process must log the error and exit. Each message is a
/// single line.
#[derive(Debug, Error)]
pub enum Fatal {
    /// The log cannot be written.
    #[error("write-ahead log: {0}")]
    Log(#[from] storage::wal::Error),
    /// A snapshot file cannot be written.
    #[error("snapshot: {0}")]
    Snapshot(#[from] storage::snap::Error),
    /// An old file cannot be removed.
    #[error("{}: cannot remove: {source}", path.display())]
    Purge {
        /// The file.
        path: std::path::PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The database cannot be written.
    #[error("database: {0}")]
    Database(#[from] storage::bolt::Error),
    /// An entry cannot be applied.
    #[error(transparent)]
    Apply(#[from] store::Fatal),
    /// This member's log lacks entries that it has acknowledged.
    #[error("{0}")]
    LogLost(raft::Lost),
    /// The leader's log contradicts this member's, which is committed up to this index. The
    /// caller marks the directory with [`contradiction::mark`].
    #[error("the leader's log contradicts the entries that this member has committed up to {0}")]
    Contradicted(base::LogIndex),
    /// A snapshot from the leader cannot be installed.
    #[error(transparent)]
    Install(#[from] ReceivedError),
    /// The database is damaged, and no other member has sent a copy.
    #[error("{0}")]
    Damaged(String),
}

impl Fatal {
    /// Converts database damage into an input that starts a repair. Other errors stay fatal.
    fn into_input(self, by: Finder) -> Result<Input, Self> {
        let is_damage = match &self {
            Self::Database(error) => error.is_corrupt(),
            Self::Apply(error) => error.is_damage(),
            _ => false,
        };
        if is_damage { Ok(Input::Damaged { by, what: self.to_string() }) } else { Err(self) }
    }
}
