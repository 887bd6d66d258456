//! The proposals of this member's clients that have been submitted but not applied yet. Finds the
//! ones that a change of leader has lost.
//!
//! Each proposal here can enter the log only in one known term. Terms never decrease along the log,
//! so once an entry of a later term is applied, the proposal was either applied before it, or can
//! never commit.
//!
//! *Invariants.* `count <= IN_FLIGHT_MAX` and `bytes <= IN_FLIGHT_BYTES_MAX`. Forgetting a proposal
//! is always safe: if it is lost, its request times out, as in etcd.
//!
//! *Contract.* None; see decision 074.

use std::collections::BTreeMap;

use base::{Moment, RequestId, Term};

use crate::held::Proposal;

/// The maximum number of proposals that are tracked.
pub(crate) const IN_FLIGHT_MAX: usize = 65_536;

/// The maximum total size of the proposals that are tracked.
pub(crate) const IN_FLIGHT_BYTES_MAX: usize = 256 << 20;

#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct Submitted {
    pub(crate) proposal: Proposal,
    pub(crate) term: Term,
    until: Moment,
    pub(crate) is_lost: bool,
}

/// The submitted proposals, by request ID.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct InFlight {
    pub(crate) submitted: BTreeMap<RequestId, Submitted>,
    pub(crate) bytes: usize,
    /// The term of the last call to [`Self::mark_lost`].
    pub(crate) checked: Term,
}

impl InFlight {
    /// Whether another proposal of this size can be tracked.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.submitted.len() < IN_FLIGHT_MAX && self.bytes + bytes <= IN_FLIGHT_BYTES_MAX
    }

    /// Tracks a proposal that can enter the log only in `term`, until its request times out.
    pub(crate) fn insert(&mut self, id: RequestId, proposal: Proposal, term: Term, until: Moment) {
        if self.has_room(proposal.bytes()) {
            self.bytes += proposal.bytes();
            let submitted = Submitted { proposal, term, until, is_lost: false };
            let replaced = self.submitted.insert(id, submitted);
            self.bytes -= replaced.map_or(0, |replaced| replaced.proposal.bytes());
        }
    }

    /// Forgets a proposal. Returns whether it was tracked.
    pub(crate) fn remove(&mut self, id: RequestId) -> bool {
        let Some(removed) = self.submitted.remove(&id) else { return false };
        self.bytes -= removed.proposal.bytes();
        true
    }

    /// Forgets the proposals whose requests have timed out.
    pub(crate) fn expire(&mut self, now: Moment) {
        let expired = self.submitted.extract_if(.., |_, submitted| submitted.until <= now);
        self.bytes -= expired.map(|(_, submitted)| submitted.proposal.bytes()).sum::<usize>();
    }

    /// Marks the proposals of the terms before `term` as lost, and returns their IDs, each once.
    pub(crate) fn mark_lost(&mut self, term: Term) -> Vec<RequestId> {
        if std::mem::replace(&mut self.checked, term) == term {
            return Vec::new();
        }
        let older = self.submitted.iter_mut().filter(|(_, submitted)| submitted.term < term);
        let marked = older.map(|(id, it)| (*id, std::mem::replace(&mut it.is_lost, true)));
        marked.filter(|(_, was_lost)| !was_lost).map(|(id, _)| id).collect()
    }

    /// Removes and returns a proposal, if it is marked as lost.
    pub(crate) fn take_lost(&mut self, id: RequestId) -> Option<Proposal> {
        let proposal = self.submitted.get(&id).filter(|it| it.is_lost)?.proposal.clone();
        self.remove(id);
        Some(proposal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposals_beyond_the_bounds_are_not_repeated() {
        for (bytes, count) in [(1, IN_FLIGHT_MAX), (IN_FLIGHT_BYTES_MAX / 256, 256)] {
            let proposal = Proposal::Request(vec![0; bytes].into());
            let mut in_flight = InFlight::default();
            for term in 1..=2 {
                for id in (0..=count as u64).map(RequestId) {
                    in_flight.insert(id, proposal.clone(), Term(term), Moment::default());
                }
                let lost = in_flight.mark_lost(Term(term + 1));
                assert_eq!(
                    lost.into_iter().filter_map(|id| in_flight.take_lost(id)).count(),
                    count
                );
            }
        }
    }
}
