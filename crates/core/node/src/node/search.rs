//! Lets an exhaustive search compare two states of a node. No shipped binary has this module.
//!
//! A clone shares its [`crate::State`] and its generator of request IDs with the original, so the
//! search must restore both before it gives an input to the clone.
//!
//! *Invariants.* Two nodes with the same settings, the same `State` and the same hash produce the
//! same effects for every input, provided that all earlier effects were taken.

use std::hash::{Hash, Hasher};

use super::Node;

impl Hash for Node {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // The pattern names every field, so that a new field cannot be forgotten.
        let Self {
            config: _,
            raft,
            state: _,
            reads,
            rounds,
            commits,
            own_proposals,
            now,
            next_tick,
            next_purge,
            unpurged_bytes: _,
            log,
            applying,
            snapshots,
            changed_at,
            unapplied,
            proposed_bytes,
            pause,
            proposals,
            leases,
            leadership,
            repair,
            // The reports of a search always name the newest file.
            generation: _,
            repair_steps: _,
            leader,
            suspected_leader: _,
            leader_term,
            electing_until: _,
            removed,
            shutdown,
            completions: _,
            effects: _,
        } = self;
        (raft, reads, rounds, commits, own_proposals, now, next_tick, next_purge).hash(hasher);
        (log, applying, snapshots, changed_at, unapplied, proposed_bytes, pause).hash(hasher);
        (proposals, leases, leadership, repair, leader, leader_term).hash(hasher);
        (removed, shutdown).hash(hasher);
    }
}

impl Node {
    /// See [`raft::Raft::rewind_timers`].
    pub fn rewind_timers(&mut self) {
        self.raft.rewind_timers();
    }
}
