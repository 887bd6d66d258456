//! Linearizable reads: batches them, gets a read index from raft, and releases them once that index
//! is applied.
//!
//! ```text
//!  ReadIndex ─► waiting ─► asked (one batch at a time) ─► found at index ─► applied? ─► ReadReady
//! ```
//!
//! Each request to the leader has a unique context. If no answer comes or the leader changes, the
//! batch is requested again with a new context. An answer to any of its contexts confirms the
//! batch.
//!
//! A batch fails if it is not confirmed within the request timeout. A confirmed batch waits for as
//! long as the member is catching up, and times out only if the member cannot apply entries.
//!
//! *Invariants.* A read never joins a batch that was already requested, so its read index is a
//! commit index that the leader had after the read arrived.
//!
//! *Contract.* `server/etcdserver/read` of etcd v3.7. When the leader changes, etcd fails the
//! batch, while this module asks the new leader.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{LogIndex, Moment, RequestIds, Term};
use bytes::Bytes;
use raft::{Raft, ReadState};

use crate::effect::Completion;
use crate::input::Ticket;
use crate::requests::Rejected;

/// The time without an answer after which a batch is requested again (etcd's `readIndexRetryTime`).
const RETRY: Duration = Duration::from_millis(500);

/// The maximum number of waiting reads. Further reads are rejected.
pub(crate) const WAITING_MAX: usize = 65_536;

/// The number of contexts remembered for one batch. Retries stay below this unless the leader
/// changes very often; answers to older contexts are then ignored.
pub(crate) const CONTEXTS_MAX: usize = 32;

/// The longest time that a leader lets new reads wait for the previous heartbeat round. This keeps
/// distant members from adding a second round trip to a read.
const ROUND_WAIT_MAX: Duration = Duration::from_millis(1);

/// Starts the leader's next heartbeat round for reads early when the current round is slow.
#[derive(Debug, Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Rounds {
    /// When reads began to wait for the current round to finish.
    waiting: Option<Moment>,
}

impl Rounds {
    /// When the next round begins at the latest.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.waiting.map(|since| since + ROUND_WAIT_MAX)
    }

    /// Starts the next round if reads have waited too long. Call this before taking raft's `Ready`.
    pub(crate) fn advance(&mut self, raft: &mut Raft, now: Moment) {
        if !raft.has_held_reads() {
            self.waiting = None;
            return;
        }
        let since = *self.waiting.get_or_insert(now);
        if now >= since + ROUND_WAIT_MAX {
            raft.release_held_reads();
            self.waiting = None;
        }
    }
}

#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Asked {
    pub(crate) contexts: VecDeque<u64>,
    pub(crate) tickets: Vec<Ticket>,
    /// When the leader was last asked; `None` if it must be asked now.
    at: Option<Moment>,
    /// When the batch times out.
    until: Moment,
}

/// A batch whose read index is known, but not applied yet.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Found {
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
    pub(crate) tickets: Vec<Ticket>,
    /// When the batch times out if the member cannot apply entries.
    until: Moment,
}

/// The linearizable reads in progress: waiting, requested from the leader, or confirmed.
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Reads {
    ids: Arc<RequestIds>,
    timeout: Duration,
    pub(crate) waiting: Vec<Ticket>,
    pub(crate) asked: Option<Asked>,
    pub(crate) found: VecDeque<Found>,
    /// The number of reads in `asked` and `found` together.
    pub(crate) requested_count: usize,
}

impl Reads {
    /// Creates an empty set of reads. A batch fails if it is not confirmed within `timeout`.
    pub(crate) fn new(ids: Arc<RequestIds>, timeout: Duration) -> Self {
        Self {
            ids,
            timeout,
            waiting: Vec::new(),
            asked: None,
            found: VecDeque::new(),
            requested_count: 0,
        }
    }

    /// Queues a read. Returns false if too many reads are waiting.
    pub(crate) fn push(&mut self, ticket: Ticket) -> bool {
        if self.waiting.len() + self.requested_count >= WAITING_MAX {
            return false;
        }
        self.next_batch().push(ticket);
        true
    }

    /// The batch that a new read joins. It must not be the batch already requested, whose read
    /// index may be older than a write that the new read has to see.
    fn next_batch(&mut self) -> &mut Vec<Ticket> {
        match &mut self.asked {
            Some(asked) if is_on(Mutant::ReadJoinsAsked) => {
                self.requested_count += 1;
                &mut asked.tickets
            }
            _ => &mut self.waiting,
        }
    }

    /// When the requested batch must be retried or times out.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        let asked = self.asked.as_ref()?;
        Some(asked.until.min(asked.at.map_or(asked.until, |at| at + RETRY)))
    }

    /// Returns the context for a new read index request, if one is due.
    pub(crate) fn ask(&mut self, now: Moment, has_leader: bool) -> Option<Bytes> {
        if self.asked.is_none() && !self.waiting.is_empty() {
            let tickets = std::mem::take(&mut self.waiting);
            self.requested_count += tickets.len();
            let (contexts, until) = (VecDeque::new(), now + self.timeout);
            self.asked = Some(Asked { contexts, tickets, at: None, until });
        }
        let asked = self.asked.as_mut()?;
        if !has_leader || asked.at.is_some_and(|at| now.since(at) < RETRY) {
            return None;
        }
        let context = self.ids.next().0;
        asked.at = Some(now);
        if asked.contexts.len() == CONTEXTS_MAX {
            asked.contexts.pop_front();
        }
        asked.contexts.push_back(context);
        Some(Bytes::copy_from_slice(&context.to_be_bytes()))
    }

    /// Schedules an immediate retry, because requests to the previous leader are lost.
    pub(crate) fn leader_changed(&mut self) {
        if let Some(asked) = &mut self.asked {
            asked.at = None;
        }
    }

    /// Records the read index that raft returned for the batch with that context.
    pub(crate) fn found(&mut self, &ReadState { index, term, ref context }: &ReadState) {
        let Ok(context) = context[..].try_into().map(u64::from_be_bytes) else { return };
        // Ignore a late answer for an earlier batch. Its index may be older than a write that these
        // reads have to see.
        if let Some(asked) = self.asked.take_if(|asked| asked.contexts.contains(&context)) {
            self.found.push_back(Found { index, term, tickets: asked.tickets, until: asked.until });
        }
    }

    /// Completes the reads that may be served; see [`Raft::is_readable`].
    pub(crate) fn release(
        &mut self,
        is_readable: impl Fn(LogIndex, Term) -> bool,
        completions: &mut Vec<Completion>,
    ) {
        let is_due = |found: &mut Found| is_readable(found.index, found.term);
        while let Some(Found { tickets, .. }) = self.found.pop_front_if(is_due) {
            self.requested_count -= tickets.len();
            completions.extend(tickets.into_iter().map(Completion::ReadReady));
        }
    }

    /// Fails the requested batch if it was not confirmed in time.
    pub(crate) fn expire(&mut self, now: Moment, completions: &mut Vec<Completion>) {
        if let Some(asked) = self.asked.take_if(|asked| asked.until <= now) {
            self.time_out(asked.tickets, completions);
        }
    }

    /// Fails the confirmed batches that are overdue, so that their clients can try another member.
    /// Call this while the member cannot apply entries.
    ///
    /// etcd gets no read index while its disk stalls, and times one batch after the other. To give
    /// each read as much time as etcd does, the timeout of the remaining batches starts again.
    pub(crate) fn expire_confirmed(&mut self, now: Moment, completions: &mut Vec<Completion>) {
        let Some(due) = self.found.front().map(|found| found.until).filter(|due| *due <= now)
        else {
            return;
        };
        while let Some(found) = self.found.pop_front_if(|found| found.until <= due) {
            self.time_out(found.tickets, completions);
        }
        for found in &mut self.found {
            found.until = now + self.timeout;
        }
    }

    fn time_out(&mut self, tickets: Vec<Ticket>, completions: &mut Vec<Completion>) {
        self.requested_count -= tickets.len();
        let refused = |ticket| Completion::TicketRefused(ticket, Rejected::Timeout);
        completions.extend(tickets.into_iter().map(refused));
    }

    /// Whether no read is in progress.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.requested_count == 0
    }

    /// Rejects all reads in progress.
    pub(crate) fn refuse(&mut self, reason: &Rejected, completions: &mut Vec<Completion>) {
        let asked = self.asked.take().into_iter().flat_map(|asked| asked.tickets);
        let found = self.found.drain(..).flat_map(|found| found.tickets);
        let all = self.waiting.drain(..).chain(asked).chain(found);
        completions.extend(all.map(|ticket| Completion::TicketRefused(ticket, reason.clone())));
        self.requested_count = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_many_retries_only_recent_answers_confirm_a_read() {
        let mut reads = Reads::new(Arc::new(RequestIds::new(base::MemberId(1), 0)), RETRY);
        reads.push(Ticket(1));
        let retry = |_| {
            reads.leader_changed();
            reads.ask(Moment::default(), true).unwrap()
        };
        let contexts: Vec<_> = (0..=CONTEXTS_MAX).map(retry).collect();
        for (context, is_confirmed) in contexts.iter().zip([false, true]) {
            reads.found(&ReadState { index: LogIndex(1), term: Term(1), context: context.clone() });
            reads.release(|_, _| true, &mut Vec::new());
            assert_eq!(reads.is_empty(), is_confirmed);
        }
    }
}
