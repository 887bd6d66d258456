//! Executes effects on log, state and database: plain synchronous objects, one for each queue, and
//! the pump that fills the queues.
//!
//! ```text
//!            ┌─ log ────► LogWorker     Wal, snapshot files
//!  pump::Pump┼─ apply ──► ApplyWorker   Store            ─┐ Exchange: frozen changes there,
//!   (Node)   └─ commit ─► CommitWorker  bolt::Database   ─┘          the new view back
//!                                                                    views for snapshots to send
//!                                                                    a received database
//! ```
//!
//! A server gives each a thread and a bounded channel; a simulator calls the same objects with
//! delays and crashes between any two operations of the disk. The order is decided here for both:
//! by [`pump`] for effects, by [`ApplyWorker`] for what follows an applied one.
//!
//! *Invariants.* An error is fatal: the worker's object must not be used after it, and the process
//! logs its line and stops. A damaged database is none as long as the node can have it replaced.
//!
//! *Absent.* Which effects there are (crate `node`), threads, channels. How many effects a worker
//! is given at once: a server takes all that wait, a simulator draws a number to crash in between.

mod alarm;
mod apply;
pub mod bootstrap;
mod commit;
mod damaged;
mod exchange;
mod found;
mod install;
mod log;
mod old;
mod old_members;
pub mod pump;
mod sweep;

use node::{Finder, Input};
use thiserror::Error;

pub use apply::{ApplyOptions, ApplyWorker, ConfChanged, Listener};
pub use commit::CommitWorker;
pub use exchange::Exchange;
pub use install::{DataFiles, ReceivedError, verify_received};
pub use log::{LogWorker, Logged, Saved};
pub use old_members::check_snapshot;

/// The disk or the data is broken: log the error and stop the process. One line.
#[derive(Debug, Error)]
pub enum Fatal {
    /// The log cannot be written.
    #[error("write-ahead log: {0}")]
    Log(#[from] storage::wal::Error),
    /// A snapshot file cannot be written.
    #[error("snapshot: {0}")]
    Snapshot(#[from] storage::snap::Error),
    /// The database cannot be written.
    #[error("database: {0}")]
    Database(#[from] storage::bolt::Error),
    /// An entry cannot be applied.
    #[error(transparent)]
    Apply(#[from] store::Fatal),
    /// The log lacks entries that others count on.
    #[error("{0}")]
    LogLost(raft::Lost),
    /// A snapshot from the leader cannot be installed.
    #[error(transparent)]
    Install(#[from] ReceivedError),
    /// The database is damaged, and no other member lends its own.
    #[error("{0}")]
    Damaged(String),
}

impl Fatal {
    /// The input for the node when another database may take the place of the damaged one.
    fn into_input(self, by: Finder) -> Result<Input, Self> {
        let is_damage = match &self {
            Self::Database(error) => error.is_corrupt(),
            Self::Apply(error) => error.is_damage(),
            _ => false,
        };
        if is_damage { Ok(Input::Damaged { by, what: self.to_string() }) } else { Err(self) }
    }
}
