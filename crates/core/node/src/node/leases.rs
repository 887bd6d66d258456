//! Connects the lease requests and the lessor to this member's role.

use base::LeaseId;

use super::{Node, request_timeout};
use crate::effect::Completion;
use crate::input::{LeaseRequest, Ticket};
use crate::requests::Rejected;

impl Node {
    pub(super) fn request_lease(&mut self, id: LeaseId, request: LeaseRequest, ticket: Ticket) {
        let until = self.now + request_timeout(self.election());
        if request == LeaseRequest::Renew {
            // Extend the lease now, so that it does not expire during a slow confirmation.
            let _answered_later = self.state.lessor().renew(id, self.now);
        }
        if !self.leases.push(ticket, id, request, until) {
            self.completions.push(Completion::Lease(ticket, Err(Rejected::TooManyRequests)));
        }
    }

    pub(super) fn manages_leases(&self) -> bool {
        self.leads() && !self.is_damaged()
    }

    /// Promotes or demotes the lessor, and asks a quorum on behalf of new requests.
    pub(super) fn advance_leases(&mut self) {
        // etcd adds one election timeout. But if the former leader is etcd, it may go on confirming
        // renewals for two, and these must hold.
        let grace = self.election() * if self.raft.is_sole_voter() { 1 } else { 2 };
        let manages = self.manages_leases();
        self.own_proposals.follow_leadership(self.now, manages, grace, &*self.state);
        if manages {
            self.leases.ask(&mut self.raft);
        } else if !self.raft.is_leader() {
            self.leases.refuse(&mut self.completions);
        }
    }
}
