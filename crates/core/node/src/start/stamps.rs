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
//!    takes no part in elections until it has caught up, because it has forgotten those promises.
//!
//! *Absent.* etcd and Quorate before 1.2 show no stamps, so nothing is checked with them.

use std::collections::{BTreeMap, BTreeSet};

use base::mutant::{self, Mutant};
use base::{MemberId, Term};
use proto::raftpb::MessageType;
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
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
        founder.or_else(unstamped).filter(|_| !mutant::is_on(Mutant::StampsIgnored)).map(MemberId)
    }

    /// Finds a founder with a stamp here that has started without one in `old`, which etcd or an
    /// earlier release has founded. A member that has run etcd in this cluster may lack stamps
    /// too, but this history has seen it start, and knows no other directory of it.
    fn unstamped_in(&self, old: &Self) -> Option<u64> {
        let is_same = |stamp| old.stamps.get(&old.member) == Some(stamp);
        let has_run_here =
            self.started.contains(&old.member) && self.stamps.get(&old.member).is_none_or(is_same);
        let mut unknown = self.stamps.keys().filter(|id| !old.stamps.contains_key(id));
        let founder = unknown.find(|id| old.started.contains(id));
        founder.copied().filter(|_| !has_run_here)
    }

    /// Whether the member `id` has made promises in this history.
    pub(super) fn has_met(&self, id: MemberId) -> bool {
        !self.is_blank && (self.stamps.contains_key(&id.get()) || self.started.contains(&id.get()))
    }
}

/// The stamps of a running member. After each change, the caller must store [`Self::record`], and
/// show [`Self::founding`] to a peer before it sends that peer another message.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Stamps {
    member: MemberId,
    record: StampRecord,
    is_blank: bool,
}

impl Stamps {
    /// Whether a directory with a log in `term` was founded or restored, and has promised nothing.
    pub fn is_due(term: Term) -> bool {
        term == FIRST_TERM
    }

    /// Stamps such a directory with `fresh`, unless it has `stored` a stamp of its own. What it has
    /// learned of others is void. The only voter needs no promises, and so is never blank.
    pub fn begin(member: MemberId, stored: &StampRecord, fresh: Stamp, is_alone: bool) -> Self {
        if !stored.evicted.is_empty() && !stored.is_successor {
            // The member was forced, and has not elected itself yet.
            return Self::resume(member, stored.clone());
        }
        let own = stored.stamps.get(&member.get()).filter(|_| !stored.is_successor);
        let stamps = BTreeMap::from([(member.get(), own.copied().unwrap_or(fresh))]);
        Self {
            member,
            record: StampRecord { stamps, ..StampRecord::default() },
            is_blank: !is_alone,
        }
    }

    /// Continues with the record of any other directory.
    pub const fn resume(member: MemberId, record: StampRecord) -> Self {
        Self { member, record, is_blank: false }
    }

    /// What must be durable.
    pub const fn record(&self) -> &StampRecord {
        &self.record
    }

    /// Whether no message that this member sends can change or be stopped by its stamps.
    pub const fn is_settled(&self) -> bool {
        !self.is_blank && !self.record.is_successor
    }

    /// What this member shows, if its state lists `members`.
    pub fn founding(&self, members: &[Member]) -> Founding {
        let (member, mut stamps) = (self.member.get(), self.record.stamps.clone());
        if self.is_blank && !self.record.is_successor {
            stamps.remove(&member);
        }
        let started = members.iter().filter(|it| !it.client_urls.is_empty());
        let started = started.map(|it| it.id.get()).collect();
        let evicted = self.record.evicted.clone();
        Founding { member, stamps, started, is_blank: self.is_blank, evicted }
    }

    /// Takes over the stamps of a peer whose history has passed the comparison.
    pub fn meet(&mut self, peer: &Founding) {
        if peer.is_blank {
            return;
        }
        if self.is_blank && !self.record.is_successor && peer.has_met(self.member) {
            // The peer knows this very stamp if the member has crashed after asking for a vote.
            let own = self.record.stamps.remove(&self.member.get());
            self.record.is_successor = own.as_ref() != peer.stamps.get(&self.member.get());
            self.is_blank = self.record.is_successor;
        }
        self.record.stamps.extend(&peer.stamps);
        self.record.evicted.extend(&peer.evicted);
    }

    /// Notes that this member has applied a request that it has proposed since its start. It then
    /// has every entry that an earlier directory has helped to commit.
    pub const fn caught_up(&mut self) {
        (self.record.is_successor, self.is_blank) = (false, false);
    }

    /// Notes a message that raft wants to send, and returns whether it may be sent.
    pub fn send(&mut self, kind: MessageType) -> bool {
        use MessageType::{MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp};
        let is_poll = matches!(kind, MsgPreVote | MsgPreVoteResp);
        if self.record.is_successor && (is_poll || matches!(kind, MsgVote | MsgVoteResp)) {
            return mutant::is_on(Mutant::SuccessorVotes);
        }
        self.is_blank &= is_poll;
        true
    }
}
