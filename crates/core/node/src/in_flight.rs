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
}

/// The submitted proposals, by request ID.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(crate) struct InFlight {
    pub(crate) submitted: BTreeMap<RequestId, Submitted>,
    pub(crate) bytes: usize,
    /// The term of the last call to [`Self::take_lost`].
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
            let replaced = self.submitted.insert(id, Submitted { proposal, term, until });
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
        self.take(|submitted| submitted.until <= now);
    }

    /// Removes and returns the proposals of the terms before `term`, in the order of their IDs.
    pub(crate) fn take_lost(&mut self, term: Term) -> Vec<(RequestId, Proposal)> {
        if std::mem::replace(&mut self.checked, term) == term {
            return Vec::new();
        }
        self.take(|submitted| submitted.term < term)
    }

    fn take(&mut self, is_taken: impl Fn(&Submitted) -> bool) -> Vec<(RequestId, Proposal)> {
        let taken = self.submitted.extract_if(.., |_, submitted| is_taken(submitted));
        let taken: Vec<_> = taken.map(|(id, submitted)| (id, submitted.proposal)).collect();
        self.bytes -= taken.iter().map(|(_, proposal)| proposal.bytes()).sum::<usize>();
        taken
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
                assert_eq!(in_flight.take_lost(Term(term + 1)).len(), count);
            }
        }
    }
}
