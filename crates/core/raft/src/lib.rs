//! The raft core, without I/O. It takes ticks, messages, proposals and storage receipts, and
//! returns the work to do as a [`Ready`].
//!
//! ```text
//!            tick, step, propose, read_index            appended(receipt), applied(receipt)
//!                       │                                          ▲
//!                       ▼                                          │
//!                     Raft ── ready() ──► messages ──► peers       │
//!                       │                  append ────► own log ───┤ (asynchronous)
//!                       └ take_committed() ──────────► state ──────┘
//! ```
//!
//! Storage is asynchronous. An [`Append`] is written some time later, and it carries the messages
//! that may be sent only once it is durable. The leader counts its own log towards a quorum only
//! after the receipt for the write, just as it waits for a follower's acknowledgement.
//!
//! A follower that needs compacted entries is sent a `MsgSnap` with the position of the newest
//! snapshot. The caller attaches the state, or substitutes a newer snapshot, and reports whether
//! the transfer succeeded. On the follower the snapshot appears as [`Append::snapshot`]. After the
//! receipt the caller installs the state and calls [`Raft::applied`].
//!
//! *Invariants.*
//! 1. first - 1 = base <= applied <= applying <= committed <= last, and applying <= stable <=
//!    taken <= last. A snapshot from the leader first raises base, committed and stable; applying
//!    follows when the snapshot is on disk, and applied when its state is installed.
//! 2. An entry is handed out to be applied only when it is stable in the member's own log.
//! 3. The same inputs and the same seed produce the same output.
//! 4. No message can crash a member: an inconsistent message is rejected. If the leader repeatedly
//!    refers to entries that this member lacks, the loss is reported as [`Lost`].
//!
//! *Absent.* Clocks, disks, sockets, threads.
//!
//! *Contract.* go.etcd.io/raft v3.7.0, whose own test scripts are run against this crate. This
//! crate differs where that library is unsafe or gets stuck: a sole voter answers reads only after
//! its first commit, a leader that steps down drops its waiting reads, a configuration change
//! that could not be applied is replaced by an empty entry, and an applied change survives crashes
//! (`membership.rs`).

mod archive;
mod confchange;
mod config;
mod core;
mod election;
mod failover;
mod follow;
mod inflights;
#[cfg(not(feature = "no-invariants"))]
mod invariants;
mod log;
mod log_lines;
mod membership;
mod message;
mod progress;
mod propose;
pub mod quorum;
mod read;
mod ready;
mod replicate;
#[cfg(feature = "search")]
mod search;
mod step;
mod tracker;
mod transfer;

pub use confchange::ConfChangeError;
pub use config::{Config, ConfigError, ReadMode, Restored};
pub use core::{Raft, Role, Status};
pub use inflights::{Inflights, queued_bytes};
pub use log::{Log, Position, snapshot_position};
pub use log_lines::{LogLine, Lost};
pub use membership::{ChangeQuorum, is_from_only_partner, proven_commit};
pub use progress::{Progress, ProgressState};
pub use propose::{ProposeError, conf_change_entry, normal_entry};
pub use ready::{Append, AppendReceipt, ReadState, Ready, SoftState};
pub use step::StepError;
pub use tracker::{Configuration, Tracker};
