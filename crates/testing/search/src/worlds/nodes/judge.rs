//! Compares what the members apply and answer with guarantees 3, 6 and 7.
//!
//! An entry takes effect when the first member applies it, because a client can see it from then
//! on.

use std::time::Duration;

use base::{Moment, RequestId};
use node::{Completion, LeaseRequest, Ticket};
use proto::raftpb::Entry;

use super::command::{Command, TTL_SECONDS, is_of_client};
use crate::{Reached, Violation, require};

const TTL: Duration = Duration::from_secs(TTL_SECONDS.unsigned_abs());

/// The index of the first entry after the founding of the cluster.
const FIRST_INDEX: u64 = 2;

pub(super) const REPEATED: &str = "a repeated write is applied";
pub(super) const RENEWED: &str = "a renewal is confirmed";
pub(super) const MISSING: &str = "the lease is reported as missing";
pub(super) const EXPIRED: &str = "the lease expires";
pub(super) const CHECKPOINTED: &str = "a checkpoint is applied";

/// An entry that a member has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Applied {
    index: u64,
    term: u64,
    command: Command,
    id: Option<RequestId>,
}

impl Applied {
    pub(super) fn of(entry: &Entry) -> Self {
        let (command, id) = Command::of(entry);
        Self { index: entry.index(), term: entry.term(), command, id }
    }
}

/// A renewal or a TTL query that has no answer yet.
#[derive(Clone, Copy, Hash)]
struct Request {
    ticket: Ticket,
    kind: LeaseRequest,
    sent: Moment,
    /// Whether the lease has existed at some time since `sent`.
    was_live: bool,
    /// Whether it has been missing at some time since `sent`.
    was_missing: bool,
}

/// The true history of the cluster, and the promises that its clients hold.
#[derive(Clone, Default, Hash)]
pub(super) struct Judge {
    history: Vec<Applied>,
    /// The writes that were refused, and so must never be applied.
    refused: Vec<RequestId>,
    /// The writes that a member has sent to a leader, each with the first term it was bound to.
    bound: Vec<(RequestId, u64)>,
    requests: Vec<Request>,
    /// When the last grant was sent. A world has one unapplied grant at most.
    grant_sent: Moment,
    /// Set while the lease exists: the end of its confirmed TTL.
    promised: Option<Moment>,
    /// When the lease expired, unless it has been granted again.
    expired: Option<Moment>,
}

impl Judge {
    pub(super) fn note_grant(&mut self, now: Moment) {
        self.grant_sent = now;
    }

    pub(super) fn note_bound(&mut self, entry: &Entry, term: u64) {
        let id = Command::of(entry).1.filter(|id| self.bound.iter().all(|it| it.0 != *id));
        self.bound.extend(id.map(|id| (id, term)));
        self.bound.sort_unstable();
    }

    pub(super) fn note_request(&mut self, ticket: Ticket, kind: LeaseRequest, sent: Moment) {
        let was_live = self.promised.is_some();
        self.requests.push(Request { ticket, kind, sent, was_live, was_missing: !was_live });
        self.requests.sort_unstable_by_key(|request| request.ticket);
    }

    pub(super) fn check_applied(
        &mut self,
        entry: Applied,
        now: Moment,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        if let Some(first) = self.history.get((entry.index - FIRST_INDEX) as usize) {
            require!(*first == entry, "one member applies {first:?}, and another {entry:?}");
            return Ok(());
        }
        if let Some(id) = entry.id.filter(|id| is_of_client(*id)) {
            let is_first = self.history.iter().all(|it| it.id != entry.id);
            require!(is_first, "request {} is applied twice", id.0);
            require!(!self.refused.contains(&id), "the refused request {} is applied", id.0);
            if self.bound.iter().any(|it| it.0 == id && it.1 < entry.term) {
                reached.note(REPEATED);
            }
        }
        self.history.push(entry);
        match (entry.command, self.promised) {
            (Command::Grant, None) => {
                (self.promised, self.expired) = (Some(self.grant_sent + TTL), None);
            }
            (Command::Revoke, _) => self.promised = None,
            (Command::Expire, Some(promised)) => {
                require!(now >= promised, "the lease expires {:?} early", promised - now);
                (self.promised, self.expired) = (None, Some(now));
                reached.note(EXPIRED);
            }
            (Command::Checkpoint(_), _) => reached.note(CHECKPOINTED),
            _ => {}
        }
        for request in &mut self.requests {
            request.was_live |= self.promised.is_some();
            request.was_missing |= self.promised.is_none();
        }
        Ok(())
    }

    pub(super) fn check_completion(
        &mut self,
        completion: &Completion,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        match completion {
            Completion::Refused { id, .. } => {
                let is_applied = self.history.iter().any(|it| it.id == Some(*id));
                require!(!is_applied, "the applied request {} is refused", id.0);
                self.refused.push(*id);
                self.refused.sort_unstable();
            }
            Completion::Lease(ticket, answer) => {
                let Some(at) = self.requests.iter().position(|it| it.ticket == *ticket) else {
                    return Err(Violation(format!("request {} is answered twice", ticket.0)));
                };
                let request = self.requests.remove(at);
                if let Ok(found) = answer {
                    self.check_answer(request, found.is_some(), reached)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_answer(
        &mut self,
        request: Request,
        is_live: bool,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        if !is_live {
            require!(request.was_missing, "a live lease is reported as missing");
            reached.note(MISSING);
            return Ok(());
        }
        require!(request.was_live, "a revoked lease is reported as live");
        if request.kind == LeaseRequest::Renew {
            let until = request.sent + TTL;
            let has_lasted = self.expired.is_none_or(|expired| expired >= until);
            require!(has_lasted, "a renewal is confirmed for a lease that has expired meanwhile");
            self.promised = self.promised.map(|promised| promised.max(until));
            reached.note(RENEWED);
        }
        Ok(())
    }
}
