//! An operator takes any few steps on four machines, and `node::start` decides how members start.
//!
//! ```text
//!  step ─► start-up checks ─► connections ─► decisions ─► elections, writes ─► joiners ─► checks
//!                                  ▲                                              │
//!                                  └──────────── until nothing changes ───────────┘
//! ```
//!
//! The product's code is `Data`, `Joiner`, `Stamps`, `History`, `Archive` and the record of a
//! restore. Raft, the directories and the backup location are models, which know the true writes.
//!
//! *Checks.*
//! 1. Two members whose writes or first data differ never accept each other, also if they are
//!    stopped. No leader overwrites an acknowledged write, and no rescue mixes two histories.
//! 2. A member reports each listed peer and each caller with another history. With a quorum, it
//!    reports a backup with writes that it lacks, unless its own restore has left them behind.
//! 3. A member with its data and its quorum serves, except a voter with `--replica`. It stops if,
//!    and only if, another cluster with its cluster ID serves and knows it from another directory.
//! 4. An empty member founds nothing beside a listed, running member with the same token, and a
//!    removed member with `--auto-join` founds no empty cluster with its old token.
//! 5. Once the witnesses have gone, founders that have waited serve. So does a cluster of two
//!    in which one voter has lost its data.
//!
//! *The exception* to 1: an empty member takes its old ID with `--initial-cluster-state=existing`,
//! and votes. Guarantee 17 assumes that this does not happen.
//!
//! *Reductions.*
//! - Random numbers derive from the machine and the number of its lost directories.
//! - An edit comes directly before the step that reads it.
//! - Of machines that differ only in their names, a step names the first.
//! - The last step is no edit, which does nothing, and no wipe, which does what a stop does.
//! - Clients write only if that sets their cluster apart from a directory or from the backup.
//!
//! *Absent.* Partitions, and a step while the members still react to the previous one. The
//! simulator has both. A founder without `--auto-join` forgets a witness that stops, as if it
//! were restarted.

mod backup;
mod checks;
mod consensus;
mod joining;
mod log;
mod machine;
mod scene;
mod situation;
mod step;
mod table;
mod world;

pub(super) use table::SEARCHES;
