//! Ticks, role changes and elections.
//!
//! *Contract.* `raft.go` of go.etcd.io/raft v3.7.0.

use base::{LogIndex, MemberId, Term};
use proto::raftpb::{Message, MessageType};

use crate::config::ReadMode;
use crate::core::{Raft, Role};
use crate::message;
use crate::quorum::VoteResult;

impl Raft {
    // ---- time ----

    /// Advances the logical clock by one tick.
    pub fn tick(&mut self) {
        self.election_elapsed += 1;
        self.leaderless_elapsed = self.leaderless_elapsed.saturating_add(1);
        if self.role == Role::Leader {
            self.leaderless_elapsed = 0;
            self.check_elapsed = self.check_elapsed.saturating_add(1);
            self.tick_leader(false);
        } else if self.is_promotable() && self.election_elapsed >= self.election_timeout {
            if self.is_campaign_delayed() {
                // Like a candidate, stop forwarding requests to a leader that is probably gone.
                self.leader = MemberId::NONE;
                return;
            }
            self.election_elapsed = 0;
            self.campaign();
        } else {
            self.probe_all();
        }
    }

    /// Replaces [`Self::tick`] if a log write was outstanding during the entire tick. etcd skips
    /// such a tick, so it brings neither an election nor a leader's step-down closer. A leader
    /// still sends heartbeats, for as long as it hears a quorum.
    pub fn tick_while_writing(&mut self) {
        if self.role == Role::Leader {
            self.election_elapsed += 1;
            self.tick_leader(true);
        } else {
            self.probe_all();
        }
    }

    /// Whether this leader has failed its quorum check, and has not stepped down only because slow
    /// log writes have delayed that decision. Another member may already have replaced it.
    pub fn is_quorum_in_doubt(&self) -> bool {
        self.is_quorum_in_doubt
    }

    /// Makes this member wait `ticks` longer than its election timeout, so that it campaigns only
    /// if the others fail to elect a leader. It must campaign eventually: if it alone has the
    /// newest entries, it votes for nobody else.
    pub fn delay_campaigns(&mut self, ticks: u32) {
        self.campaign_delay = ticks;
    }

    fn is_campaign_delayed(&self) -> bool {
        self.campaign_delay > 0
            && self.leaderless_elapsed < self.election_timeout.saturating_add(self.campaign_delay)
    }

    fn tick_leader(&mut self, is_writing: bool) {
        if self.config.check_quorum && self.step_down_without_quorum() {
            return;
        }
        self.heartbeat_elapsed += 1;
        if self.election_elapsed >= self.config.election_ticks || self.is_quorum_in_doubt {
            self.election_elapsed = 0;
            if self.config.check_quorum {
                self.check_quorum();
            }
        }
        self.tick_transfer();
        let is_silent = is_writing && self.is_quorum_in_doubt;
        if self.heartbeat_elapsed >= self.config.heartbeat_ticks && !is_silent {
            self.heartbeat_elapsed = 0;
            self.tracker.members_mut().for_each(|(_, it)| it.has_checked_for_loss = false);
            self.broadcast_heartbeat();
        }
    }

    /// Steps down and returns true if no quorum has responded during an entire period. As in etcd,
    /// a period lasts one election timeout, not counting the ticks during slow log writes.
    fn step_down_without_quorum(&mut self) -> bool {
        if let Some(own) = self.tracker.progress_mut(self.config.id) {
            own.mark_active();
        }
        if self.check_elapsed < self.config.election_ticks {
            return false;
        }
        if !self.tracker.quorum_active(|progress| progress.has_responded) {
            self.warn(format_args!("stepped down to follower since quorum is not active"));
            self.become_follower(self.term, MemberId::NONE);
            return true;
        }
        self.check_elapsed = 0;
        for (_, progress) in self.tracker.members_mut() {
            progress.has_responded = false;
        }
        false
    }

    /// Puts the quorum in doubt if none was active since the last successful check.
    fn check_quorum(&mut self) {
        self.is_quorum_in_doubt = !self.tracker.quorum_active(|progress| progress.recent_active);
        if !self.is_quorum_in_doubt {
            for (id, progress) in self.tracker.members_mut() {
                progress.recent_active = id == self.config.id;
            }
        }
    }

    /// Starts an election now, if [`Self::can_campaign`] allows it.
    pub fn campaign(&mut self) {
        if self.can_campaign() {
            let term = self.term;
            self.log_info(format_args!("is starting a new election at term {term}"));
            // After two timeouts, always hold a pre-vote. A member that cannot win would otherwise
            // keep raising its term, and reject all requests of a slower candidate as out of date.
            let is_repeated = self.leaderless_elapsed / 2 >= self.config.election_ticks;
            let kind = match self.config.pre_vote || is_repeated {
                true => MessageType::MsgPreVote,
                false => MessageType::MsgVote,
            };
            self.run_for_leader(kind, false);
        }
    }

    /// Overrides the randomized election timeout until the member's term or role next changes.
    pub fn set_election_timeout(&mut self, ticks: u32) {
        self.election_timeout = ticks;
    }

    /// Makes a follower forget its leader without changing the term, so that it can vote for
    /// another candidate at once. Has no effect with [`ReadMode::Lease`].
    pub fn forget_leader(&mut self) {
        if self.role == Role::Follower && self.config.read_mode != ReadMode::Lease {
            self.leader = MemberId::NONE;
        }
    }

    /// Makes a member that cannot campaign forget its leader at the time at which a voter would
    /// campaign. In etcd, a learner keeps naming a leader that is gone.
    pub fn forget_silent_leader(&mut self) {
        if !self.is_promotable() && self.election_elapsed >= self.election_timeout {
            self.forget_leader();
        }
    }

    // ---- roles ----

    fn reset(&mut self, term: Term) {
        self.old_entries.clear();
        // Keep the vote within a term. A candidate that becomes a follower could otherwise vote a
        // second time.
        if self.term != term {
            self.term = term;
            self.vote = MemberId::NONE;
        }
        self.leader = MemberId::NONE;
        self.suspicion = None;
        self.election_elapsed = 0;
        self.heartbeat_elapsed = 0;
        (self.check_elapsed, self.is_quorum_in_doubt) = (0, false);
        self.draw_election_timeout();
        self.transferee = None;
        self.conf_change_until = LogIndex(0);
        (self.append_due, self.heartbeat_due) = (false, false);
        self.reads.forget();
        // Otherwise the grants of a pre-vote or of an earlier election would count as votes.
        self.tracker.forget_votes();
        let (own, last) = (self.config.id, self.log.last().index);
        for (id, progress) in self.tracker.members_mut() {
            progress.reset(last.next());
            if id == own {
                progress.matched = last;
            }
        }
    }

    fn draw_election_timeout(&mut self) {
        let ticks = self.config.election_ticks;
        // With equal timeouts, the members could keep campaigning together and splitting the vote.
        let extra = self.rng.below(u64::from(ticks));
        self.election_timeout = ticks + u32::try_from(extra).unwrap_or(0);
    }

    pub(crate) fn become_follower(&mut self, term: Term, leader: MemberId) {
        self.reset(term);
        self.role = Role::Follower;
        self.leader = leader;
        self.heartbeats_past_log_end = 0;
        self.log_info(format_args!("became follower at term {term}"));
    }

    fn become_pre_candidate(&mut self) {
        assert_ne!(self.role, Role::Leader, "a leader must not start an election");
        // A pre-vote changes neither the term nor the vote.
        self.tracker.forget_votes();
        self.leader = MemberId::NONE;
        self.suspicion = None;
        self.role = Role::PreCandidate;
        let term = self.term;
        self.log_info(format_args!("became pre-candidate at term {term}"));
    }

    fn become_candidate(&mut self) {
        assert_ne!(self.role, Role::Leader, "a leader must not start an election");
        self.reset(self.term.next());
        self.vote = self.config.id;
        self.role = Role::Candidate;
        let term = self.term;
        self.log_info(format_args!("became candidate at term {term}"));
    }

    fn become_leader(&mut self) {
        assert_ne!(self.role, Role::Follower, "only a candidate can become leader");
        self.reset(self.term);
        self.leader = self.config.id;
        self.role = Role::Leader;
        let (own, term) = (self.config.id, self.term);
        self.log_info(format_args!("became leader at term {term}"));
        if let Some(progress) = self.tracker.progress_mut(own) {
            progress.replicate();
            progress.mark_active();
        }
        // The uncommitted entries may include a configuration change, so allow no new change until
        // they are applied.
        self.conf_change_until = self.log.last().index;
        self.term_start = self.log.last().index.next();
        // Earlier entries are committed only together with an entry of this term. Without this one,
        // they and all reads would wait for the next proposal.
        self.append_empty();
    }

    // ---- votes ----

    /// Requests votes or pre-votes from all voters. This member's own vote counts once it is
    /// durable.
    pub(crate) fn run_for_leader(&mut self, kind: MessageType, transfer: bool) {
        let term = if kind == MessageType::MsgPreVote {
            self.become_pre_candidate();
            self.term.next()
        } else {
            self.become_candidate();
            self.term
        };
        let last = self.log.last();
        for id in self.tracker.configuration().voters.ids() {
            if id == self.config.id {
                let own = message::to(id, message::vote_response(kind));
                self.send(Message { term: Some(term.0), ..own });
                continue;
            }
            let (at, now) = (last, self.term);
            self.log_info(format_args!(
                "[logterm: {}, index: {}] sent {kind:?} request to {:x} at term {now}",
                at.term, at.index, id.0
            ));
            let context = transfer.then(|| message::TRANSFER.into());
            self.send(Message { context, ..self.vote_request(id, kind, term) });
        }
    }

    /// A request for a vote or pre-vote in `term`.
    pub(crate) fn vote_request(&self, to: MemberId, kind: MessageType, term: Term) -> Message {
        let last = self.log.last();
        Message {
            term: Some(term.0),
            index: Some(last.index.0),
            log_term: Some(last.term.0),
            ..message::to(to, kind)
        }
    }

    /// Counts a voter's response, and changes the role if the election is decided.
    pub(crate) fn count_vote(&mut self, from: MemberId, granted: bool) {
        let result = self.tracker.record_vote(from, granted);
        let is_pre_vote = self.role == Role::PreCandidate;
        let kind = if is_pre_vote { MessageType::MsgPreVote } else { MessageType::MsgVote };
        self.log_votes(message::vote_response(kind), from, granted);
        match result {
            VoteResult::Pending => {}
            // Keep the current term: a pre-vote was held for the next term without entering it.
            VoteResult::Lost => self.become_follower(self.term, MemberId::NONE),
            VoteResult::Won if self.role == Role::PreCandidate => {
                self.run_for_leader(MessageType::MsgVote, false);
            }
            VoteResult::Won => {
                self.become_leader();
                self.broadcast_append();
            }
        }
    }
}
