//! The raft core, without I/O. It takes ticks, messages, proposals and storage receipts, and
//! returns the work to do as a [`Ready`].
//!
//! Raft makes the members of a cluster agree on one log. `docs/how-it-works/writes-and-reads.md`
//! introduces leaders, terms, quorums and reads. The code relies on two further rules.
//!
//! **Logs that share a position are equal up to that position.** The [`Position`] of an entry is
//! its index and the term of the leader that appended it. Each append names the position just
//! before its entries, and a follower accepts the append only if it has that position. In this
//! example, each cell shows the term of an entry:
//!
//! ```text
//!  index      1  2  3  4
//!  member a   1  1  1  3    led term 1, and now leads term 3
//!  member b   1  1  2       led term 2, but sent its entry to no other member
//!  member c   1  1  1       has just received entry 3 from a
//! ```
//!
//! `a` sends entry 4 to `b`, to follow entry 3 of term 1. `b` has another entry there, so it
//! rejects the append, and hints that the logs may match at index 2. `a` then sends entries 3 and
//! 4, which replace entry 3 of `b`.
//!
//! **A leader commits an older entry only together with an entry of its own term.** In the picture,
//! entry 3 of term 1 is on a quorum, but can still be lost. Suppose that `a` fails before it sends
//! anything more. The last entry of `b` has a later term than that of `c`, so `c` votes for `b`,
//! and `b` replaces entry 3. Once `c` has entry 4, `b` can no longer win. To commit older
//! entries soon, every new leader begins by appending an empty entry.
//!
//! To read the code, start with `step.rs`, which dispatches messages, and `election.rs`. An entry
//! then passes through `propose.rs` and `replicate.rs` on the leader, and `follow.rs` on a
//! follower. `log.rs` holds the entries, and `core.rs` hands the resulting work to the caller:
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
//!    refers to entries that this member lacks, the loss is reported as [`Lost`]. If it has
//!    committed other entries than this member, [`Raft::contradicted`] says so.
//!
//! *Absent.* Clocks, disks, sockets, threads.
//!
//! *Contract.* go.etcd.io/raft v3.7.0, whose own test scripts are run against this crate. This
//! crate differs where that library is unsafe or gets stuck: a sole voter answers reads only after
//! its first commit, a leader that steps down drops its waiting reads, a configuration change
//! that could not be applied is replaced by an empty entry, and an applied change survives crashes
//! (`membership.rs`).

mod confchange;
mod config;
mod contradiction;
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
mod old_entries;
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
