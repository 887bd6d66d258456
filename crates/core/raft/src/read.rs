//! The read index protocol: finds the index that must be applied before a read is linearizable.
//!
//! ```text
//!   request ──► waiting ──────────────► unconfirmed ──────────────► answer: a ReadState, or
//!               (first commit of        (a quorum answers a          a message to the requester
//!                the term)               heartbeat sent since)
//! ```
//!
//! Requests are numbered in order of arrival. A heartbeat carries the number of the newest request,
//! and its response confirms that request and all earlier ones, so one round serves any number of
//! reads. With [`crate::Config::gather`], all requests that arrive during a round share the next
//! round, whichever member they come from. A follower that forms a quorum with the leader needs no
//! round at all.
//!
//! *Invariants.*
//! 1. A leader answers only after an entry of its own term is committed. Until then it does not
//!    know what earlier leaders committed.
//! 2. The index of a request is the commit index at the time it is queued, so indexes ascend.
//! 3. A read is served only after an entry of the answering leader's term is applied. Reads
//!    therefore do not rely on a leader of another product to keep invariant 1.
//!
//! *Contract.* `read_only.go`, `raft.go` of go.etcd.io/raft v3.7.0. That library lets a sole voter
//! answer before its first commit. Here a sole voter waits too, because after a restart its commit
//! index may be behind writes that it has acknowledged.

use std::collections::{BTreeMap, VecDeque};

use base::mutant;
use base::{LogIndex, MemberId, Term};
use bytes::Bytes;
use proto::raftpb::{Entry, Message, MessageType};

use crate::config::ReadMode;
use crate::core::{Raft, Role};
use crate::message;
use crate::quorum::{Joint, VoteResult};
use crate::ready::ReadState;

/// The maximum number of reads that wait for a new leader's first commit. Further reads are
/// dropped, as they are without a leader, and the caller retries.
pub(crate) const WAITING_MAX: usize = 1024;

/// The maximum number of reads that wait for a quorum. Further reads are dropped.
pub(crate) const UNCONFIRMED_MAX: usize = 64 * 1024;

/// A read request: the member that asked, and the context that identifies the answer.
#[derive(Debug, Clone)]
#[cfg_attr(feature = "search", derive(Hash))]
pub(crate) struct ReadRequest {
    from: MemberId,
    context: Bytes,
}

/// The read requests in progress, by stage.
#[derive(Debug, Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Reads {
    /// Requests that wait for the first commit of the term.
    pub(crate) waiting: Vec<ReadRequest>,
    /// Requests that wait for a quorum to confirm leadership. The first has number `confirmed + 1`.
    pub(crate) unconfirmed: VecDeque<(ReadRequest, LogIndex)>,
    /// How many requests of this term were confirmed.
    confirmed: u64,
    /// The number of the newest request covered by a sent heartbeat. A round is in progress while
    /// this is above `confirmed`.
    pub(crate) asked: u64,
    /// The highest request number that each member has confirmed.
    pub(crate) acknowledged: BTreeMap<MemberId, u64>,
    /// Answers for this member, to be returned in the next `Ready`.
    ready: Vec<ReadState>,
}

impl Reads {
    /// Drops the unanswered requests when the term or the role changes.
    pub(crate) fn forget(&mut self) {
        self.waiting.clear();
        self.unconfirmed.clear();
        self.confirmed = 0;
        self.asked = 0;
        mutant!(KeepReadConfirmations, return);
        // The numbering starts again, so old confirmations would count for new reads, even if
        // another leader has been elected since.
        self.acknowledged.clear();
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(crate) fn push_ready(&mut self, state: ReadState) {
        self.ready.push(state);
    }

    pub(crate) fn take_ready(&mut self) -> Vec<ReadState> {
        std::mem::take(&mut self.ready)
    }

    pub(crate) fn newest(&self) -> u64 {
        self.confirmed + self.unconfirmed.len() as u64
    }

    /// Starts a round: returns the heartbeat context whose responses confirm all queued requests.
    pub(crate) fn heartbeat_context(&mut self) -> Option<Bytes> {
        let number = self.newest();
        self.asked = number;
        (!self.unconfirmed.is_empty()).then(|| Bytes::copy_from_slice(&number.to_le_bytes()))
    }

    /// Whether a heartbeat round for reads is waiting for responses.
    pub(crate) fn is_round_in_progress(&self) -> bool {
        self.asked > self.confirmed
    }

    fn acknowledge(&mut self, from: MemberId, number: u64) {
        // Clamp the number, so that a bogus response cannot confirm future requests.
        let number = number.min(self.newest());
        let known = self.acknowledged.entry(from).or_default();
        *known = number.max(*known);
    }

    /// Removes and returns the requests that a quorum has confirmed.
    fn take_confirmed(&mut self, voters: &Joint) -> Vec<(ReadRequest, LogIndex)> {
        let by_quorum =
            voters.committed(|id| self.acknowledged.get(&id).map(|&number| LogIndex(number)));
        // Without voters the quorum's number is `u64::MAX`, so clamp it.
        let upto = by_quorum.0.min(self.newest());
        let count = usize::try_from(upto.saturating_sub(self.confirmed)).unwrap_or(0);
        self.confirmed = self.confirmed.max(upto);
        self.unconfirmed.drain(..count).collect()
    }
}

impl Raft {
    /// Requests the index that must be applied before a read is linearizable. The answer is a
    /// [`ReadState`] with the same `context`. Without a leader there is no answer.
    pub fn read_index(&mut self, context: Bytes) {
        self.step_read_request(MemberId::NONE, context);
    }

    /// Whether the applied state may serve a read with the `index` and `term` of a [`ReadState`].
    pub fn is_readable(&self, index: LogIndex, term: Term) -> bool {
        let applied = self.log.applied();
        let has_index = index <= applied;
        mutant!(ReadBeforeApplied, let has_index = true);
        // A restarted etcd that is the only voter answers with its old commit index, which may lack
        // acknowledged writes. An entry of its new term comes after all of them.
        let has_term = self.log.term(applied) >= Some(term);
        mutant!(TrustEarlyReadIndex, let has_term = true);
        mutant!(ReadBeforeFirstCommit, let has_term = true);
        has_index && has_term
    }

    /// Handles a read request: a leader answers it, and a follower forwards it to the leader.
    pub(crate) fn step_read_request(&mut self, from: MemberId, context: Bytes) {
        match self.role {
            Role::Leader => self.read_as_leader(ReadRequest { from, context }),
            Role::Follower if self.leader != MemberId::NONE => {
                let ask = message::to(self.leader, MessageType::MsgReadIndex);
                let entries = request_entries(context);
                self.send(Message { from: Some(from.0), entries, ..ask });
            }
            _ => {}
        }
    }

    fn read_as_leader(&mut self, request: ReadRequest) {
        let committed = self.log.committed();
        if !self.has_committed_in_term() {
            if self.reads.waiting.len() < WAITING_MAX {
                self.reads.waiting.push(request);
            }
        } else if self.can_read_without_quorum() || self.is_quorum_with(request.from) {
            self.answer_read(request, committed);
        } else if self.reads.unconfirmed.len() < UNCONFIRMED_MAX {
            self.reads.unconfirmed.push_back((request, committed));
            let newest = self.reads.newest();
            self.reads.acknowledge(self.config.id, newest);
            if self.config.gather {
                self.heartbeat_due = true;
            } else {
                self.broadcast_heartbeat();
            }
        }
    }

    /// Whether new reads are waiting for the current heartbeat round to finish.
    pub fn has_held_reads(&self) -> bool {
        self.heartbeat_due && self.reads.is_round_in_progress()
    }

    /// Lets the waiting reads start their heartbeat round before the current round has finished.
    pub fn release_held_reads(&mut self) {
        self.reads.asked = self.reads.confirmed;
    }

    /// Whether the leader may answer reads without confirming its leadership with a quorum.
    fn can_read_without_quorum(&self) -> bool {
        mutant!(SkipReadRound, return true);
        self.is_sole_voter() || self.config.read_mode == ReadMode::Lease
    }

    /// Whether this leader and the member that asks for a read are a quorum, so that no heartbeat
    /// is needed. The answer carries this leader's term, and the member drops it if its own term is
    /// later. If it accepts the answer, neither of the two had voted in a later term when the read
    /// began, so no later leader existed.
    fn is_quorum_with(&self, from: MemberId) -> bool {
        mutant!(ReadWithAnyMember if from != MemberId::NONE, return true);
        let voters = &self.tracker.configuration().voters;
        let agrees = |id| Some(id == self.config.id || id == from);
        self.config.gather && voters.vote(agrees) == VoteResult::Won
    }

    /// Resumes the reads that waited for the first commit of the term.
    pub(crate) fn release_reads(&mut self) {
        for request in std::mem::take(&mut self.reads.waiting) {
            self.read_as_leader(request);
        }
    }

    /// Handles a heartbeat response from `from`, and answers the reads that now have a quorum.
    pub(crate) fn confirm_reads(&mut self, from: MemberId, context: &[u8]) {
        let Ok(number) = context.try_into().map(u64::from_le_bytes) else { return };
        self.reads.acknowledge(from, number);
        for (request, index) in self.reads.take_confirmed(&self.tracker.configuration().voters) {
            self.answer_read(request, index);
        }
    }

    fn answer_read(&mut self, request: ReadRequest, index: LogIndex) {
        let ReadRequest { from, context } = request;
        if from == MemberId::NONE || from == self.config.id {
            self.reads.push_ready(ReadState { index, term: self.term, context });
            return;
        }
        let answer = message::to(from, MessageType::MsgReadIndexResp);
        let entries = request_entries(context);
        self.send(Message { index: Some(index.0), entries, ..answer });
    }
}

fn request_entries(context: Bytes) -> Vec<Entry> {
    vec![Entry { data: Some(context), ..Entry::default() }]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::quorum::Majority;

    fn reads_with(count: u64) -> (Reads, Joint) {
        let mut reads = Reads::default();
        for number in 1..=count {
            let request = ReadRequest { from: MemberId::NONE, context: number.to_string().into() };
            reads.unconfirmed.push_back((request, LogIndex(number)));
        }
        reads.acknowledge(MemberId(1), count);
        let incoming = Majority(BTreeSet::from([1, 2, 3].map(MemberId)));
        (reads, Joint { incoming, outgoing: Majority::default() })
    }

    fn take(reads: &mut Reads, voters: &Joint) -> Vec<u64> {
        reads.take_confirmed(voters).iter().map(|(_, index)| index.0).collect()
    }

    #[test]
    fn an_answer_confirms_all_reads_up_to_its_number_once() {
        let (mut reads, voters) = reads_with(5);
        assert_eq!(reads.heartbeat_context().as_deref(), Some(&5_u64.to_le_bytes()[..]));
        assert!(take(&mut reads, &voters).is_empty(), "one of three is no quorum");
        reads.acknowledge(MemberId(2), 3);
        assert_eq!(take(&mut reads, &voters), [1, 2, 3]);
        reads.acknowledge(MemberId(3), 2);
        reads.acknowledge(MemberId(2), 1);
        assert!(take(&mut reads, &voters).is_empty(), "an old answer takes nothing back");
        assert_eq!(reads.heartbeat_context().as_deref(), Some(&5_u64.to_le_bytes()[..]));
        reads.acknowledge(MemberId(3), 5);
        assert_eq!(take(&mut reads, &voters), [4, 5]);
        assert_eq!(reads.heartbeat_context(), None);
    }

    #[test]
    fn unknown_members_and_future_numbers_confirm_no_reads() {
        let (mut reads, voters) = reads_with(2);
        reads.acknowledge(MemberId(9), 2);
        assert!(take(&mut reads, &voters).is_empty());
        reads.acknowledge(MemberId(1), u64::MAX);
        reads.acknowledge(MemberId(2), u64::MAX);
        assert_eq!(take(&mut reads, &voters), [1, 2]);
        let request = ReadRequest { from: MemberId::NONE, context: Bytes::new() };
        reads.unconfirmed.push_back((request, LogIndex(3)));
        assert!(take(&mut reads, &voters).is_empty());
    }
}
