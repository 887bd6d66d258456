//! Leadership transfers: on request, when the member stops, or when its database is damaged.
//!
//! *Invariants.* Only one transfer runs at a time, and raft aborts it after an election timeout.
//! A transfer on request or before a stop gets more time if entries are acknowledged slowly.
//!
//! *Contract.* `MoveLeader`, `TryTransferLeadershipOnShutdown` of `server/etcdserver/server.go` of
//! etcd v3.7.

use std::time::Duration;

use base::{MemberId, Moment};
use raft::{Progress, Raft, Role};

use crate::effect::Completion;
use crate::input::Ticket;
use crate::priority::Priorities;
use crate::requests::Rejected;

/// The maximum number of callers that wait for a leadership transfer.
const TRANSFERS_MAX: usize = 64;

/// The duration of a transfer, as a multiple of the time to acknowledge an append: two until the
/// successor has the complete log, one for its own vote, and one for the other votes.
pub(crate) const TRANSFER_ACKS: u32 = 4;

/// The maximum number of election timeouts by which a transfer is extended. Writes wait meanwhile.
const EXTENSIONS_MAX: u32 = 4;

/// For how many election timeouts an operator's request waits for the election of its target. On
/// slow disks that election can take several terms.
const ELECTION_WAIT_TIMEOUTS: u32 = 30;

struct Transfer {
    ticket: Ticket,
    to: MemberId,
    until: Moment,
}

/// The callers that wait for a leadership transfer.
pub(crate) struct Transfers {
    waiting: Vec<Transfer>,
    /// The election timeout, after which raft aborts a transfer.
    election: Duration,
    /// The target that an operator has chosen, and until when it counts as responsive. A stop has
    /// no such target, because it has no leader to fall back on.
    requested: Option<(MemberId, Moment)>,
}

impl Transfers {
    pub(crate) const fn new(election: Duration) -> Self {
        Self { waiting: Vec::new(), election, requested: None }
    }

    /// Starts a transfer to `to`. Returns a completion if the request is answered at once.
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
            self.requested = None;
            self.waiting.push(Transfer { ticket, to, until: now + self.election });
            return None;
        };
        Some(Completion::TicketRefused(ticket, refused))
    }

    /// Gives the transfer in progress enough time for members that take `ack_time` to acknowledge
    /// an append.
    pub(crate) fn extend(&mut self, raft: &mut Raft, ack_time: Duration, now: Moment) {
        let Some(to) = raft.transferee() else { return };
        let needed = ack_time * TRANSFER_ACKS;
        let is_enough = |extensions: &u32| self.election * (extensions + 1) >= needed;
        let extensions = (0..EXTENSIONS_MAX).find(is_enough).unwrap_or(EXTENSIONS_MAX);
        raft.extend_transfer(extensions);
        self.keep_waiting(to, now + self.election * (extensions + 1));
    }

    /// Notes that an operator has requested the transfer that has just begun.
    pub(crate) fn note_request(&mut self, to: MemberId, now: Moment) {
        self.requested = Some((to, now));
    }

    /// Lets a repeated request wait as long as the earlier requests for the same target.
    pub(crate) fn join_earlier(&mut self, to: MemberId) {
        let waits = self.waiting.iter().filter(|wait| wait.to == to);
        if let Some(until) = waits.map(|wait| wait.until).max() {
            self.keep_waiting(to, until);
        }
    }

    /// Lets a member count as responsive until the given time.
    pub(crate) fn note_responsive(&mut self, member: MemberId, until: Moment) {
        if let Some((_, at)) = self.requested.as_mut().filter(|(to, _)| *to == member) {
            *at = until.max(*at);
        }
    }

    /// Cancels the extension of a requested transfer whose target is silent or about to stop, so
    /// that writes resume. Call it before each tick of raft.
    pub(crate) fn check_target(&mut self, raft: &mut Raft, heartbeat: Duration, now: Moment) {
        self.requested.take_if(|(to, _)| raft.transferee() != Some(*to));
        // One tick of slack lets the transfer end with its first election timeout.
        if self.requested.is_some_and(|(_, at)| now + heartbeat >= at + self.election) {
            raft.cancel_transfer_extension();
        }
    }

    /// Lets the requests that wait for `to` wait for the result of its election.
    pub(crate) fn await_election(&mut self, to: MemberId, now: Moment) {
        self.keep_waiting(to, now + self.election * ELECTION_WAIT_TIMEOUTS);
    }

    fn keep_waiting(&mut self, to: MemberId, until: Moment) {
        for wait in self.waiting.iter_mut().filter(|wait| wait.to == to) {
            wait.until = wait.until.max(until);
        }
    }

    /// Lets the requests that wait for `former` wait for `next` instead.
    pub(crate) fn redirect(&mut self, former: MemberId, next: MemberId) {
        self.waiting.iter_mut().filter(|wait| wait.to == former).for_each(|wait| wait.to = next);
    }

    /// Completes the requests whose target is now the leader, and fails those that have timed out.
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

/// Starts a transfer to the first voter in `connected`. Returns false if no transfer was started.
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

/// Starts a transfer to the recently active voter with the best rank, and then the longest log.
/// Returns false if no transfer was started.
pub(crate) fn hand_over_to_best(raft: &mut Raft, priorities: &Priorities) -> bool {
    let candidates = priorities.rank(active_by_log_length(raft, |_, _| true));
    hand_over(raft, &candidates)
}

/// The recently active members that `filter` accepts, longest log first.
pub(crate) fn active_by_log_length(
    raft: &Raft,
    filter: impl Fn(MemberId, &Progress) -> bool,
) -> Vec<MemberId> {
    let members = raft.tracker().members();
    let active = members.filter(|(id, progress)| progress.recent_active && filter(*id, progress));
    let mut sorted: Vec<_> = active.map(|(id, progress)| (progress.matched, id)).collect();
    sorted.sort_unstable();
    sorted.into_iter().rev().map(|(_, id)| id).collect()
}
