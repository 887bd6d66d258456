//! Lets an exhaustive search compare two states of a member. No shipped binary has this module.
//!
//! *Invariants.* Two members with the same settings and the same hash react to every input in the
//! same way, except for their log lines and the election timeouts that they draw.

use std::hash::{Hash, Hasher};

use prost::Message as _;

use crate::core::Raft;

impl Hash for Raft {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // The pattern names every field, so that a new field cannot be forgotten.
        let Self {
            config,
            term,
            vote,
            role,
            leader,
            log,
            tracker,
            reads,
            snapshot,
            transferee,
            transfer_ticks_left,
            conf_change_until,
            configured,
            election_elapsed,
            heartbeat_elapsed,
            election_timeout,
            leaderless_elapsed,
            check_elapsed,
            is_quorum_in_doubt,
            campaign_delay,
            suspicion,
            rng: _,
            outbox,
            old_entries,
            after_append,
            append_due,
            heartbeat_due,
            log_lines: _,
            lost,
            heartbeats_past_log_end,
            has_left_reused_term,
            // Only a member whose committed entries differ from the leader's reacts to it.
            term_start: _,
            is_contradicted,
            prev_hard_state,
            prev_soft_state,
        } = self;
        (config.id, term, vote, role, leader, log, tracker, reads, snapshot).hash(hasher);
        (transferee, transfer_ticks_left, conf_change_until, configured).hash(hasher);
        (election_elapsed, heartbeat_elapsed, election_timeout, leaderless_elapsed).hash(hasher);
        (check_elapsed, is_quorum_in_doubt, campaign_delay, suspicion, old_entries).hash(hasher);
        (append_due, heartbeat_due, lost, heartbeats_past_log_end).hash(hasher);
        (has_left_reused_term, is_contradicted, prev_hard_state, prev_soft_state).hash(hasher);
        for messages in [outbox, after_append] {
            messages.len().hash(hasher);
            messages.iter().for_each(|message| message.encode_to_vec().hash(hasher));
        }
    }
}

impl Raft {
    /// Forgets how much time has passed: every timer starts again, and every member counts as
    /// active. A search calls this after each step, and lets a timer run out as a step of its own.
    pub fn rewind_timers(&mut self) {
        (self.election_elapsed, self.heartbeat_elapsed) = (0, 0);
        (self.leaderless_elapsed, self.check_elapsed) = (0, 0);
        (self.election_timeout, self.transfer_ticks_left) = (u32::MAX, u32::MAX);
        self.is_quorum_in_doubt = false;
        self.heartbeats_past_log_end = 0;
        for (_, progress) in self.tracker.members_mut() {
            progress.mark_active();
            (progress.loss_reports, progress.has_answered_heartbeat) = (0, false);
        }
    }
}
