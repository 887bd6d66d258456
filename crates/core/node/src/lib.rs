//! Decides what a member does next: takes an [`Input`], yields [`Effects`].
//!
//! A member writes to its log, applies entries, and commits its database, all at the same time. Yet
//! a crash at any moment must leave files from which the member can recover; see
//! `docs/how-it-works/crashes.md`. The node decides the order of these steps, but performs none of
//! them, so it never waits for a disk, and the simulator can run it unchanged.
//!
//! The loop that drives the node is `worker::pump`. Each turn passes the time and the waiting
//! inputs to [`Node::handle`], and then calls [`Node::take_effects`]. An *effect* is an action that
//! the node requests, such as a write to the log. When a worker has finished an effect, its
//! *receipt* arrives as an input of a later turn.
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
//! For example, a put takes these turns on a cluster of one member, where it becomes entry 3:
//!
//! ```text
//!    input                    effects
//! 1  Propose                  log: append entry 3, and sync
//! 2  receipt of the append    apply: entry 3; log: commit index 3, without a sync
//! 3  receipt of the entry     none; the apply worker has responded to the client
//! 4  Tick, 100 ms later       apply: freeze the changes so far
//! 5  receipt of the freeze    log: sync
//! 6  receipt of the sync      commit: write the frozen changes to the database
//! 7  receipt of the commit    apply: let readers use the new database state
//! ```
//!
//! The client waits only for the first sync. In turn 5, the node withholds the database commit,
//! because the commit index of turn 2 is not durable yet. A crash could otherwise leave entry 3 in
//! the database, although the log does not know that it is committed. With more members, turn 1
//! also sends the entry to the followers, and applying it waits for a quorum; see
//! `docs/how-it-works/writes-and-reads.md`.
//!
//! To read the code, start with `handle` and `take_effects` in `node.rs`. `node/ready.rs` turns
//! raft's output into effects, `node/receipts.rs` handles the receipts of the log and apply
//! workers, and `commits.rs` decides turns 4 to 7.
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
mod leadership;
mod leases;
pub mod node;
pub mod origin;
mod own_proposals;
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
pub use leadership::{Cause, Priority};
pub use node::{Node, NodeConfig, Started};
pub use own_proposals::VERSIONS_INTERVAL;
pub use report::{DroppedChange, Progress, RepairStep, Sent, Status};
pub use state::State;
