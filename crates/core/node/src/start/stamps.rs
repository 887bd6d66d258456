//! Keeps apart two clusters that have the same IDs, because they were founded with the same flags,
//! or because `--force-new-cluster` has split one off the other.
//!
//! Each founder's data directory gets a random [`Stamp`]. Every raft connection begins with the
//! stamps that its sender knows, and the receiver stores them before it reads a message. Two
//! foundings both need a quorum of the founders, so they differ in the stamp of at least one. A
//! forced member replaces all its stamps, and so differs from everyone that it leaves behind.
//!
//! *Invariants.*
//! 1. A member's raft state depends on at most one directory of each founder.
//! 2. A directory shows its own stamp from its first promise on. Before that it is *blank*, and can
//!    be replaced without a trace.
//! 3. A blank directory whose ID has made promises from another directory is a *successor*. It
//!    has forgotten those promises, so until it has caught up it votes only for a member that
//!    every quorum includes.
//! 4. A successor becomes a founder again only while it has received no entries, and it first
//!    drops all that it has learned.
//!
//! *Absent.* etcd shows no stamps, so nothing is checked with it.

use std::collections::{BTreeMap, BTreeSet};

use base::mutant;
use base::{MemberId, Term};
use proto::raftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};
use store::Member;
use store::identity::FIRST_TERM;

/// The number of evicted members that a record retains, unless one fork has evicted more.
const EVICTED_MAX: usize = 64;

/// A random number that identifies the data directory of one founder, or one fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp(pub u64);

/// What a member stores beside its log. The default stands for a missing file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StampRecord {
    /// The stamps of the founders, by member ID.
    pub stamps: BTreeMap<u64, Stamp>,
    /// See invariant 3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_successor: bool,
    /// Whether the member has stopped because [`super::History::is_superseded_by`] a caller.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_superseded: bool,
    /// The members that `--force-new-cluster` has removed in this history.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub evicted: BTreeSet<u64>,
}

impl StampRecord {
    /// Begins a new history, in which the member `own` continues without `others`. All of them get
    /// the stamp `fresh`, so that a cluster without stamps has something to differ in.
    pub fn fork(&mut self, own: MemberId, others: &BTreeSet<MemberId>, fresh: Stamp) {
        if self.evicted.len() + others.len() > EVICTED_MAX {
            let earlier = std::mem::take(&mut self.evicted);
            self.stamps.retain(|id, _| !earlier.contains(id));
        }
        self.evicted.extend(others.iter().map(|id| id.get()));
        self.stamps.values_mut().for_each(|stamp| *stamp = fresh);
        self.stamps.extend(others.iter().chain([&own]).map(|id| (id.get(), fresh)));
        self.is_successor = false;
    }
}

/// What a member shows of the founding of its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Founding {
    /// The ID of the member.
    pub member: u64,
    /// The stamps that it knows, by member ID.
    pub stamps: BTreeMap<u64, Stamp>,
    /// The members that have published their client URLs in its history.
    pub started: BTreeSet<u64>,
    /// See invariant 2.
    pub is_blank: bool,
    /// The members that `--force-new-cluster` has removed in this history.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub evicted: BTreeSet<u64>,
}

impl Founding {
    /// The founder that has had different directories in the two histories, if there is one.
    pub(super) fn conflict(&self, other: &Self) -> Option<MemberId> {
        let differs =
            |(id, stamp): &(&u64, &Stamp)| other.stamps.get(id).is_some_and(|it| it != *stamp);
        let founder = self.stamps.iter().find(differs).map(|(id, _)| *id);
        let unstamped = || self.unstamped_in(other).or_else(|| other.unstamped_in(self));
        mutant!(StampsIgnored, return None);
        founder.or_else(unstamped).map(MemberId)
    }

    /// Finds a founder with a stamp here that has started without one in `old`, a cluster that was
    /// founded without stamps.
    fn unstamped_in(&self, old: &Self) -> Option<u64> {
        // An etcd member passes no stamps on, so they can be missing within one history too. A
        // member that has started on both sides shows that, unless it has a new directory here.
        let is_shared = |id: &u64| {
            (old.started.contains(id) || *id == old.member)
                && self.stamps.get(id).is_none_or(|stamp| old.stamps.get(id) == Some(stamp))
        };
        let mut unknown = self.stamps.keys().filter(|id| !old.stamps.contains_key(id));
        let founder = unknown.find(|id| old.started.contains(id));
        founder.copied().filter(|_| !self.started.iter().any(is_shared))
    }
}

/// The stamps of a running member. After each change, the caller must store [`Self::record`], and
/// show [`Self::founding`] to a peer before it sends that peer another message.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Stamps {
    member: MemberId,
    record: StampRecord,
    /// The own stamp, for as long as the directory is blank.
    unshown: Option<Stamp>,
    /// The members that have shown their history to this blank directory, and may still have it.
    witnesses: BTreeSet<u64>,
    /// Whether a leader has sent entries to this blank directory.
    has_entries: bool,
    /// The member for which a successor may vote.
    candidate: Option<MemberId>,
}

impl Stamps {
    /// Whether the directory of `member` is blank. It is in `term`, its last entry has `log_term`,
    /// and it has `stored` these stamps.
    pub fn is_due(member: MemberId, term: Term, log_term: Term, stored: &StampRecord) -> bool {
        // A successor takes over the term of a leader without promising anything, and keeps that
        // term when it begins again. It has promised nothing until it knows another's stamp.
        let knows_only_itself = stored.stamps.keys().eq([&member.get()]);
        term == FIRST_TERM || (log_term == FIRST_TERM && (stored.is_successor || knows_only_itself))
    }

    /// Stamps such a directory with `fresh`, unless it has `stored` a stamp of its own. What it has
    /// learned of others is void. The only voter needs no promises, and so is never blank.
    pub fn begin(member: MemberId, stored: &StampRecord, fresh: Stamp, is_alone: bool) -> Self {
        if !stored.evicted.is_empty() && !stored.is_successor {
            // The member was forced, and has not elected itself yet.
            return Self::resume(member, stored.clone());
        }
        let own = stored.stamps.get(&member.get()).filter(|_| !stored.is_successor);
        let own = own.copied().unwrap_or(fresh);
        let record = StampRecord { stamps: [(member.get(), own)].into(), ..StampRecord::default() };
        Self { unshown: (!is_alone).then_some(own), ..Self::resume(member, record) }
    }

    /// Continues with the record of any other directory.
    pub fn resume(member: MemberId, record: StampRecord) -> Self {
        let (witnesses, has_entries) = (BTreeSet::new(), false);
        Self { member, record, unshown: None, witnesses, has_entries, candidate: None }
    }

    /// What must be durable.
    pub const fn record(&self) -> &StampRecord {
        &self.record
    }

    /// See invariant 2.
    pub const fn is_blank(&self) -> bool {
        self.unshown.is_some()
    }

    /// Whether no message can change the stamps, or be stopped by them.
    pub const fn is_settled(&self) -> bool {
        !self.is_blank() && !self.record.is_successor
    }

    /// What this member shows, if its state lists `members`.
    pub fn founding(&self, members: &[Member]) -> Founding {
        let (member, mut stamps) = (self.member.get(), self.record.stamps.clone());
        if self.is_blank() && !self.record.is_successor {
            stamps.remove(&member);
        }
        let started = members.iter().filter(|it| !it.client_urls.is_empty());
        let started = started.map(|it| it.id.get()).collect();
        let evicted = self.record.evicted.clone();
        Founding { member, stamps, started, is_blank: self.is_blank(), evicted }
    }

    /// Takes over the stamps of a peer whose history has passed the comparison.
    pub fn meet(&mut self, peer: &Founding) {
        if peer.is_blank {
            return self.lose_witnesses(|id| id.get() == peer.member);
        }
        let id = self.member.get();
        let has_run = peer.stamps.contains_key(&id) || peer.started.contains(&id);
        if self.is_blank() && !self.record.is_successor && has_run {
            self.record.stamps.remove(&id);
            // The peer knows this very stamp if the member has crashed after asking for a vote.
            self.record.is_successor = self.unshown.as_ref() != peer.stamps.get(&id);
            self.unshown.take_if(|_| !self.record.is_successor);
        }
        self.record.stamps.extend(&peer.stamps);
        self.record.evicted.extend(&peer.evicted);
        if self.is_blank() {
            self.witnesses.insert(peer.member);
        }
    }

    /// Notes that `peer` has `shown` another history. A restored witness has not gone, because the
    /// operator is about to restore the others, which must not serve an empty store meanwhile.
    pub fn refuse(&mut self, peer: MemberId, shown: &super::History) {
        self.lose_witnesses(|id| id == peer && shown.origin.is_none());
    }

    /// Notes the witnesses that have gone: they have a blank directory now or another founding, or
    /// they are not listed and have stopped calling. Once all have gone, a blank directory begins
    /// again, because nobody is left to give it their data.
    pub fn lose_witnesses(&mut self, has_gone: impl Fn(MemberId) -> bool) {
        let had_witnesses = !self.witnesses.is_empty();
        self.witnesses.retain(|id| !has_gone(MemberId(*id)));
        mutant!(WitnessNeverLeaves, return);
        if let Some(own) = self.unshown
            && had_witnesses
            && self.witnesses.is_empty()
            && !self.has_entries
        {
            *self = Self::begin(self.member, &StampRecord::default(), own, false);
        }
    }

    /// Notes a message before raft reads it. Entries bind a directory to their history.
    pub fn receive(&mut self, message: &Message) {
        self.has_entries |= matches!(message.r#type(), MessageType::MsgApp | MessageType::MsgSnap);
        if matches!(message.r#type(), MessageType::MsgPreVote | MessageType::MsgVote) {
            // The log of an empty founder lists the first voters, whatever has happened since.
            let is_complete =
                raft::is_from_only_partner(message) && Term(message.log_term()) > FIRST_TERM;
            self.candidate = is_complete.then(|| MemberId(message.from()));
        }
    }

    /// Notes that this member has applied a request that it has proposed since its start. It then
    /// has every entry that an earlier directory has helped to commit.
    pub fn caught_up(&mut self) {
        *self =
            Self::resume(self.member, StampRecord { is_successor: false, ..self.record.clone() });
    }

    /// Sets [`StampRecord::was_superseded`].
    pub const fn set_superseded(&mut self, was_superseded: bool) {
        self.record.was_superseded = was_superseded;
    }

    /// Notes a message that raft wants to send `to` a member, and returns whether it may be sent.
    pub fn send(&mut self, kind: MessageType, to: MemberId) -> bool {
        use MessageType::{MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp};
        let is_poll = matches!(kind, MsgPreVote | MsgPreVoteResp);
        let is_election = is_poll || matches!(kind, MsgVote | MsgVoteResp);
        if self.record.is_successor {
            self.unshown.take_if(|_| self.has_entries);
            let is_vote = matches!(kind, MsgPreVoteResp | MsgVoteResp);
            mutant!(SuccessorVotes, return true);
            return !is_election || (is_vote && self.candidate == Some(to));
        }
        self.unshown.take_if(|_| !is_poll);
        true
    }
}
