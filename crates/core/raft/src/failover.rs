//! Elects a new leader before the election timeout, when a quorum finds that the leader's process
//! is gone.
//!
//! ```text
//!  suspect ─► probe (a pre-vote) on every tick ─► a quorum grants it ─► election
//!     └─ any message from the leader ends the suspicion
//! ```
//!
//! *Invariants.*
//! 1. A suspecting member remains a follower of its leader, in the same term. A member that still
//!    hears the leader ignores its probes, so a wrong suspicion changes nothing.
//! 2. The election timer keeps running. If the probes fail, the election is held when it would have
//!    been held without them.
//! 3. All members suspect a dead leader at the same moment, so they would split the vote. A member
//!    therefore rejects the probe of a rival with the same log and a higher ID, and stops probing
//!    once it has granted a pre-vote.
//!
//! *Contract.* None; see decision 075.

use std::collections::BTreeSet;

use base::{MemberId, mutant};
use proto::raftpb::{Message, MessageType};

use crate::core::{Raft, Role};
use crate::quorum::VoteResult;

/// The context that distinguishes a probe from an ordinary pre-vote. etcd ignores it.
const PROBE: &[u8] = b"leader gone";

/// The state of a follower that believes that its leader's process is gone.
#[derive(Debug)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Suspicion {
    /// Whether this member wants to become leader itself.
    is_contender: bool,
    /// The members that have granted a probe since the last tick.
    witnesses: BTreeSet<MemberId>,
}

impl Raft {
    /// Reports that the process of `member` seems to be gone. If that member is the leader, this
    /// member becomes free to vote, and with `may_lead` it asks whether the others agree.
    /// Returns whether a suspicion has begun.
    pub fn suspect(&mut self, member: MemberId, may_lead: bool) -> bool {
        if self.role != Role::Follower || self.leader != member || self.suspects_leader() {
            return false;
        }
        let is_contender = may_lead && self.campaign_delay == 0;
        self.suspicion = Some(Suspicion { is_contender, witnesses: BTreeSet::new() });
        self.probe_all();
        true
    }

    /// Whether this follower believes that its leader's process is gone.
    pub fn suspects_leader(&self) -> bool {
        self.suspicion.is_some()
    }

    fn is_contender(&self) -> bool {
        self.suspicion.as_ref().is_some_and(|it| it.is_contender) && self.can_campaign()
    }

    /// Starts a new round of probes. Earlier grants expire, as the leader may be back.
    pub(crate) fn probe_all(&mut self) {
        if !self.is_contender() {
            return;
        }
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.witnesses.clear();
        }
        for id in self.tracker.configuration().voters.ids() {
            if id != self.config.id {
                self.probe(id);
            }
        }
        self.count_witness(self.config.id);
    }

    fn probe(&mut self, to: MemberId) {
        let request = self.vote_request(to, MessageType::MsgPreVote, self.term.next());
        self.send(Message { context: Some(PROBE.into()), ..request });
    }

    /// Whether `request` is the probe of a rival that has the same log as this member and a higher
    /// ID. The ordinary rules already reject a rival with an older log.
    pub(crate) fn wins_tie(&self, request: &Message) -> bool {
        let last = self.log.last();
        request.context() == PROBE
            && self.is_contender()
            && (request.log_term(), request.index()) == (last.term.0, last.index.0)
            && self.config.id.0 < request.from()
    }

    /// Reacts to a pre-vote that this member has just answered.
    pub(crate) fn note_rival(&mut self, rival: MemberId, is_granted: bool) {
        if is_granted {
            if let Some(suspicion) = &mut self.suspicion {
                suspicion.is_contender = false;
            }
        } else if self.is_contender() {
            // The rival may have ignored the last probe, because it still trusted the leader.
            self.probe(rival);
        }
    }

    /// Counts a member that has granted a probe, and starts the election once a quorum has.
    pub(crate) fn count_witness(&mut self, witness: MemberId) {
        let is_contender = self.is_contender();
        let Some(suspicion) = self.suspicion.as_mut().filter(|_| is_contender) else { return };
        suspicion.witnesses.insert(witness);
        let agrees = |id| suspicion.witnesses.contains(&id).then_some(true);
        let has_quorum = self.tracker.configuration().voters.vote(agrees) == VoteResult::Won;
        mutant!(ElectOnSuspicion, let has_quorum = true);
        if has_quorum {
            let term = self.term;
            self.log_info(format_args!("is starting a new election at term {term}"));
            self.run_for_leader(MessageType::MsgVote, false);
        }
    }
}
