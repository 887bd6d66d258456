//! Leadership transfers: on request, when the member stops, or when its database is damaged.
//!
//! *Invariants.* One transfer at a time; each is bounded by an election timeout, after which raft
//! gives it up.
//!
//! *Contract.* `MoveLeader`, `TryTransferLeadershipOnShutdown` of `server/etcdserver/server.go` of
//! etcd v3.7.

use std::time::Duration;

use base::{MemberId, Moment};
use raft::{Raft, Role};

use crate::effect::Completion;
use crate::input::Ticket;
use crate::requests::Rejected;

/// Callers that may wait for a transfer.
const TRANSFERS_MAX: usize = 64;

struct Transfer {
    ticket: Ticket,
    to: MemberId,
    until: Moment,
}

/// A caller that waits for another leader.
pub(crate) struct Transfers {
    waiting: Vec<Transfer>,
    /// How long raft tries.
    election: Duration,
}

impl Transfers {
    pub(crate) const fn new(election: Duration) -> Self {
        Self { waiting: Vec::new(), election }
    }

    /// Hands leadership to `to`, or returns why not.
    pub(crate) fn begin(
        &mut self,
        raft: &mut Raft,
        (to, ticket): (MemberId, Ticket),
        now: Moment,
    ) -> Option<Completion> {
        let is_voter = raft.tracker().configuration().voters.contains(to);
        let refused = if raft.status().role != Role::Leader {
            Rejected::NotLeader
        } else if !is_voter {
            Rejected::BadLeaderTransferee
        } else if to == raft.id() {
            return Some(Completion::Transferred(ticket));
        } else if self.waiting.len() >= TRANSFERS_MAX {
            Rejected::TooManyRequests
        } else {
            raft.transfer_leader(to);
            self.waiting.push(Transfer { ticket, to, until: now + self.election });
            return None;
        };
        Some(Completion::TicketRefused(ticket, refused))
    }

    /// Answers the callers whose leader leads, and those that have waited for too long.
    pub(crate) fn answer(
        &mut self,
        leader: MemberId,
        now: Moment,
        completions: &mut Vec<Completion>,
    ) {
        for Transfer { ticket, .. } in self.waiting.extract_if(.., |wait| wait.to == leader) {
            completions.push(Completion::Transferred(ticket));
        }
        for Transfer { ticket, .. } in self.waiting.extract_if(.., |wait| wait.until <= now) {
            completions.push(Completion::TicketRefused(ticket, Rejected::LeaderTransferTimeout));
        }
    }

    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.waiting.iter().map(|wait| wait.until).min()
    }
}

/// Begins to hand over to the first of `connected` that may lead. False when there is none.
pub(crate) fn hand_over(raft: &mut Raft, connected: &[MemberId]) -> bool {
    if raft.status().role != Role::Leader || raft.is_sole_voter() {
        return false;
    }
    let voters = &raft.tracker().configuration().voters;
    let mut others = connected.iter().filter(|id| **id != raft.id() && voters.contains(**id));
    let Some(to) = others.next().copied() else { return false };
    raft.transfer_leader(to);
    true
}

/// Begins to hand over to the member that has most of the log, of those that respond. False when
/// there is none.
pub(crate) fn hand_over_to_best(raft: &mut Raft) -> bool {
    let own = raft.id();
    let mut others: Vec<_> = raft
        .tracker()
        .members()
        .filter(|(id, progress)| *id != own && progress.recent_active)
        .map(|(id, progress)| (progress.matched, id))
        .collect();
    others.sort_unstable_by(|one, two| two.cmp(one));
    let others: Vec<MemberId> = others.into_iter().map(|(_, id)| id).collect();
    hand_over(raft, &others)
}
