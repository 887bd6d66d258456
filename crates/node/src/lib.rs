//! Decides what a member does next: takes an [`Input`], yields [`Effects`].
//!
//! ```text
//!   proposals, reads, ticks ──► Node::handle ──► Raft          receipts ◄──────────┐
//!                                    │                                             │
//!                         Node::take_effects ──► log ────► LogWorker    ───────────┤
//!                                           ├──► apply ──► ApplyWorker  ───────────┤
//!                                           ├──► commit ─► CommitWorker ───────────┘
//!                                           ├──► send ───► peers
//!                                           └──► completions ─► callers
//! ```
//!
//! The queue of a worker is first in, first out; workers run independently. A dependency between
//! them is an effect that is withheld here until the receipt of another has come, and nothing else.
//!
//! *Invariants.* See [`node`] for the order on disk.
//!
//! *Absent.* Clocks, threads, files, sockets: time is an argument, receipts come when they come.

mod commits;
mod effect;
mod handover;
mod held;
mod input;
mod leader;
pub mod node;
mod placement;
mod reads;
pub mod requests;
mod stall;
mod state;

pub use commits::CommitPace;
pub use effect::{ApplyEffect, CommitEffect, Completion, Effects, LogEffect, SendSnapshot};
pub use input::{ApplyReceipt, CommitReceipt, Finder, Input, LogReceipt, Pending, Ticket};
pub use leader::VERSIONS_INTERVAL;
pub use node::{
    DroppedChange, Node, NodeConfig, Progress, RepairStep, Sent, Started, Status, is_lent,
};
pub use placement::{Relocation, RoundTrips};
pub use state::State;
