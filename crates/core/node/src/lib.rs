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
//! Each worker executes its queue in order, independently of the other workers. When an effect
//! depends on another worker, the node withholds it until that worker's receipt has arrived. There
//! is no other ordering between workers.
//!
//! *Invariants.* See [`node`] for the order of writes to disk.
//!
//! *Absent.* Clocks, threads, files and sockets. The time and all receipts arrive as inputs.

mod bounds;
mod commits;
pub mod confirmation;
mod effect;
mod held;
mod in_flight;
mod input;
pub mod join;
mod leader;
mod leadership;
mod leases;
pub mod node;
pub mod origin;
mod pause;
pub mod peers;
mod publication;
mod reads;
mod recipients;
mod report;
pub mod requests;
pub mod start;
mod state;

pub use bounds::Bounds;
pub use commits::CommitPace;
pub use effect::{
    ApplyEffect, CommitEffect, Completion, Effects, LogEffect, LogRead, SendSnapshot,
};
pub use input::{
    ApplyReceipt, BOUND_PROPOSAL, CommitReceipt, Finder, HealthReport, Input, LeaseRequest,
    LogReceipt, Pending, Ticket, is_lent,
};
pub use leader::VERSIONS_INTERVAL;
pub use leadership::{Cause, Priority};
pub use node::{Node, NodeConfig, Started};
pub use report::{DroppedChange, Progress, RepairStep, Sent, Status};
pub use state::State;
