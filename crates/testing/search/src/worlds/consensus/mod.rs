//! Worlds of members that run the real [`raft::Raft`], with the product's settings.
//!
//! A search begins in a prepared state ([`starts`]), and takes every order of the events that its
//! [`bounds`] allow ([`table`]). The checks are in [`member`], [`history`] and [`recovery`].
//!
//! *Reductions.* These merge or skip orders of events without losing a behaviour.
//! 1. Time has no length. A timer may run out at any moment, as one step.
//! 2. A crash and the restart are one step. A member that is down is one that takes no step.
//! 3. A lost message is one that stays in flight. Its loss is a step only together with the
//!    delivery of a later message on the same link.
//! 4. The order of messages on different links is not part of the state.
//! 5. An event that changes nothing and sends nothing is skipped.
//!
//! *Bounds.* Besides the numbers of events, there are two. Links deliver in order, except for a
//! number of message faults. A member completes its writes and applies its entries before its next
//! input, except for a number of stalls. A crash loses no messages, unless the bounds say so.
//!
//! *Absent.* Joint changes, which the product never proposes; entries that are sent from the WAL;
//! a full window of appends; a database that is ahead of the snapshot at a restart; and what needs
//! time to pass in parts: a leader in doubt of its quorum, a follower that ignores a candidate,
//! and the detection of a log that has lost entries.

mod bounds;
mod cache;
mod cluster;
mod disk;
mod history;
mod item;
mod member;
mod recovery;
#[cfg(test)]
mod replays;
mod starts;
mod step;
mod table;
mod world;

pub(super) use table::SEARCHES;

/// The situations that the checks are about.
mod situation {
    pub(super) const ELECTED: &str = "a leader is elected";
    pub(super) const COMMITTED: &str = "an entry is committed";
    pub(super) const REPLACED: &str = "an entry is replaced";
    pub(super) const TORN: &str = "a write is torn";
    pub(super) const TORN_COMMIT_INDEX: &str = "the write of a commit index alone is torn";
    pub(super) const LOST_WRITE: &str = "a write is lost";
    pub(super) const SNAPSHOT: &str = "a snapshot replaces a log";
    pub(super) const LEADER_READ: &str = "a leader serves a read";
    pub(super) const FOLLOWER_READ: &str = "a follower serves a read";
    pub(super) const LEARNER_READ: &str = "a learner serves a read";
    pub(super) const ACKNOWLEDGED: &str = "a change is acknowledged";
    pub(super) const RECOVERED: &str = "a quorum recovers alone";
}
