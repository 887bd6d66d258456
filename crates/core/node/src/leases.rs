//! Answers lease renewals and TTL queries on the leader, once a quorum has confirmed it.
//!
//! *Invariants.*
//! 1. A request is answered only after a read index that this member requested after the request
//!    arrived, and only in that term. No other leader had been elected when the client sent the
//!    request, so every later leader restarts the TTL after that moment.
//! 2. Until that index is applied, only a lease that exists and has no revocation in the log is
//!    answered. Renewals therefore do not wait for a slow disk or for unrelated entries.
//!
//! *Contract.* None; see decision 103.

use std::collections::{BTreeMap, VecDeque};

use base::mutant;
use base::{LeaseId, LogIndex, Moment};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::LeaseRevokeRequest;
use proto::raftpb::{Entry, EntryType};
use raft::Raft;
use store::lease::{Lessor, RenewError, TimeToLive};

use crate::effect::Completion;
use crate::input::{LeaseRequest, Ticket};
use crate::reads::WAITING_MAX;
use crate::requests::Rejected;

/// The field of `InternalRaftRequest` that revokes a lease. Decoding skips the others.
#[derive(Message)]
struct Revocation {
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<LeaseRevokeRequest>,
}

/// The lease that an entry revokes.
pub(crate) fn revoked_by(entry: &Entry) -> Option<LeaseId> {
    let data = (entry.r#type() == EntryType::EntryNormal).then(|| entry.data())?;
    Some(LeaseId(Revocation::decode(data).ok()?.lease_revoke?.id))
}

#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Waiting {
    ticket: Ticket,
    id: LeaseId,
    request: LeaseRequest,
    until: Moment,
    /// The first round that begins after the request has arrived.
    pub(crate) round: u128,
}

/// The lease requests that wait at the leader.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Leases {
    pub(crate) unconfirmed: VecDeque<Waiting>,
    /// The confirmed requests, each with its read index.
    pub(crate) confirmed: Vec<(Waiting, LogIndex)>,
    /// The applied index at which all confirmed requests were last tried.
    tried_at: Option<LogIndex>,
    /// The number of the next round, which is sent as the context of its read index. Ordinary reads
    /// use shorter contexts, so the two cannot be confused.
    pub(crate) round: u128,
    /// The leases with an unapplied revocation in the log up to `examined`, and its index.
    pub(crate) revocations: BTreeMap<LeaseId, LogIndex>,
    pub(crate) examined: LogIndex,
}

impl Leases {
    /// Queues a request until `until` at most. Returns false if too many are waiting.
    pub(crate) fn push(
        &mut self,
        ticket: Ticket,
        id: LeaseId,
        request: LeaseRequest,
        until: Moment,
    ) -> bool {
        let has_room = self.unconfirmed.len() + self.confirmed.len() < WAITING_MAX;
        if has_room {
            self.unconfirmed.push_back(Waiting { ticket, id, request, until, round: self.round });
        }
        has_room
    }

    /// Requests one read index for all new requests. Raft repeats it with each heartbeat.
    pub(crate) fn ask(&mut self, raft: &mut Raft) {
        if self.unconfirmed.back().is_some_and(|last| last.round == self.round) {
            let context = self.round.to_be_bytes();
            self.round += 1;
            raft.read_index(Bytes::copy_from_slice(&context));
            mutant!(RenewWithoutQuorum, self.confirm(&context, raft.log().committed()));
        }
    }

    /// Notes a read index, which confirms the requests of its round and of earlier rounds.
    pub(crate) fn confirm(&mut self, context: &[u8], index: LogIndex) {
        let Ok(round) = context.try_into().map(u128::from_be_bytes) else { return };
        while let Some(waiting) = self.unconfirmed.pop_front_if(|it| it.round <= round) {
            self.confirmed.push((waiting, index));
            self.tried_at = None;
        }
    }

    /// Answers the confirmed requests that wait for no entry.
    pub(crate) fn answer(
        &mut self,
        raft: &Raft,
        lessor: &Lessor,
        now: Moment,
        completions: &mut Vec<Completion>,
    ) {
        let applied = raft.log().applied();
        if self.tried_at.replace(applied) == Some(applied) {
            return;
        }
        let mut confirmed = std::mem::take(&mut self.confirmed);
        confirmed.retain(|&(Waiting { ticket, id, request, .. }, index)| {
            let is_behind = applied < index;
            // The unapplied entries may change the keys, or revoke the lease. An answer now could
            // list outdated keys, or promise a TTL for a lease that is about to end.
            if is_behind && (request == LeaseRequest::Keys || self.is_revoked(raft, id)) {
                return true;
            }
            let found = match request {
                LeaseRequest::Renew => match lessor.renew(id, now) {
                    Ok(granted) => Some(TimeToLive { granted, remaining: granted }),
                    Err(RenewError::NotFound) => None,
                    // The lease is being revoked, or its checkpoint is being cleared.
                    Err(_) => return true,
                },
                LeaseRequest::TimeToLive | LeaseRequest::Keys => lessor.time_to_live(id, now),
            };
            // The grant may be among the unapplied entries. "Not found" would then make the client
            // give up a valid lease.
            let may_be_granted = is_behind && found.is_none();
            if !may_be_granted {
                completions.push(Completion::Lease(ticket, Ok(found)));
            }
            may_be_granted
        });
        self.confirmed = confirmed;
    }

    /// Whether this leader's log has an unapplied revocation of the lease.
    pub(crate) fn is_revoked(&mut self, raft: &Raft, id: LeaseId) -> bool {
        let (log, applied) = (raft.log(), raft.log().applied());
        let unexamined = self.examined.max(applied).0 + 1..=log.last().index.0;
        if !unexamined.is_empty() {
            self.revocations.retain(|_, index| *index > applied);
        }
        for index in unexamined.map(LogIndex) {
            self.revocations.extend(log.entry(index).and_then(revoked_by).map(|id| (id, index)));
        }
        self.examined = log.last().index;
        mutant!(RenewBeforeSync, return false);
        self.revocations.get(&id).is_some_and(|index| *index > applied)
    }

    /// Fails the requests that have timed out.
    pub(crate) fn expire(&mut self, now: Moment, completions: &mut Vec<Completion>) {
        let confirmed = self.confirmed.extract_if(.., |(it, _)| it.until <= now).map(|(it, _)| it);
        let others = std::iter::from_fn(|| self.unconfirmed.pop_front_if(|it| it.until <= now));
        let timeout = |it: Waiting| Completion::Lease(it.ticket, Err(Rejected::Timeout));
        completions.extend(confirmed.chain(others).map(timeout));
    }

    /// Fails all requests and forgets the log, because this member does not lead.
    pub(crate) fn refuse(&mut self, completions: &mut Vec<Completion>) {
        let old = std::mem::replace(self, Self { round: self.round, ..Self::default() });
        let all = old.confirmed.into_iter().map(|(it, _)| it).chain(old.unconfirmed);
        let refusal = |it: Waiting| Completion::Lease(it.ticket, Err(Rejected::NotPrimaryLessor));
        completions.extend(all.map(refusal));
    }
}
