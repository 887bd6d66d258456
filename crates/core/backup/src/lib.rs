//! Continuous backup: its format, and the logic that writes, prunes and restores it.
//!
//! A backup is a *base* (a snapshot in etcd's format) and the committed log after it, in immutable
//! *segments*. All objects of one history are in one *timeline*.
//!
//! ```text
//!  apply ─► marks ─┐                                    ┌─► Archive::restore ─► a database
//!  WAL ────────────┴─► Uploader ─► segments ─┐          │
//!  database ─────────► Upkeep ───► bases, ───┼─► Bucket ┤
//!                      hashes, merged ones ──┘          └─► Archive::verify ◄── Verifier
//! ```
//!
//! *Invariants.*
//! 1. An object is never changed, and its name has everything that a member must know about it. So
//!    members need to read no object, and need no key to decrypt.
//! 2. Every name has a [`Position`]. A restore joins only objects whose positions agree, so it
//!    never mixes two histories, whoever has written to the timeline.
//! 3. No write waits for the backup, and the backup keeps no log entry from being removed.
//! 4. Only log indexes are ordered. Any time may come from a wrong clock.
//!
//! *Absent.* Threads, sockets and clocks: the server and the simulator call the workers.
//!
//! *Contract.* `docs/internals/formats.md`.

mod bucket;
pub mod choice;
mod memory;
mod name;
mod read;
pub mod record;
mod segment;
mod timeline;
mod write;

pub use bucket::{Bucket, BucketError, Cause, Object};
pub use memory::MemoryBucket;
pub use name::{Base, Hash, Position, Segment, Setback, TimelineId, Verification, WRITERS};
pub use node::start::archive as history;
pub use read::{
    Archive, Candidates, OnProgress, Progress, RestoreError, Restored, Scratch, Target, Verified,
    copy_snapshot, packed_reason,
};
pub use timeline::{Descriptor, Gap, Listed, Parent, Range, Timeline};
pub use write::{
    Activity, Backup, Destination, Event, LogReader, Mark, Report, Restorable, Settings, Setup,
    Source, Status, Surveyor, Upkeep, Uploader, Verifier,
};

/// The version of the backup format that this release writes, and the newest that it reads.
pub const FORMAT: u32 = 1;

/// Two times that differ by no more than this do not contradict each other.
const TOLERANCE_MS: u64 = 1500;

#[cfg(test)]
mod tests;
