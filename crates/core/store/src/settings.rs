//! Keeps a member's own settings from changing what an entry does.
//!
//! *Invariant.* The member that proposes a request applies its settings to it, and the entry
//! carries the result. The settings of the applying member count only for entries that carry
//! none, such as etcd's.
//!
//! *Contract.* None; see decision 087. etcd ignores what is added here.

use base::mutant;
use proto::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest};
use proto::raftpb::{ConfChange, ConfChangeType};

use crate::backend::Memtable;
use crate::error::ConfChangeError;
use crate::shared::Shared;
use crate::store::Store;

impl Shared {
    /// Applies this member's settings to a request that has its header and is about to be proposed.
    pub fn prepare_request(&self, request: &mut InternalRaftRequest) {
        if let (Some(grant), Some(header)) = (&mut request.lease_grant, &request.header) {
            grant.ttl = grant.ttl.max(self.min_lease_ttl);
            // The repeated ID marks the TTL as final. etcd reads either field, but sets only one.
            request.id = header.id;
        }
    }

    /// Applies this member's limit on learners to a change that is about to be proposed.
    pub fn prepare_change(&self, change: &mut ConfChange) -> Result<(), ConfChangeError> {
        let adds_learner = change.r#type() == ConfChangeType::ConfChangeAddLearnerNode;
        let Some(fields) = change.context().strip_suffix(b"}").filter(|_| adds_learner) else {
            return Ok(());
        };
        // Refuse it here, because an etcd member with a higher limit would accept the entry.
        let mut members = self.membership.read().clone();
        let tried = members.change(change, self.max_learners, &Memtable::default());
        if let Ok(Err(error @ ConfChangeError::TooManyLearners)) = tried {
            return Err(error);
        }
        // Another learner may be added first, so the entry needs the limit too.
        let limit = format!(r#","maxLearners":{}}}"#, self.max_learners);
        change.context = Some([fields, limit.as_bytes()].concat().into());
        Ok(())
    }
}

impl Store {
    /// Sets the limit on learners for the following entries that carry none.
    pub fn assume_max_learners(&mut self, max_learners: usize) {
        self.options.max_learners = max_learners;
    }

    /// Returns the `grant` in `request` with the TTL that its lease gets.
    pub(crate) fn with_final_ttl(
        &self,
        request: &InternalRaftRequest,
        grant: LeaseGrantRequest,
    ) -> LeaseGrantRequest {
        let is_final = request.id != 0 && request.header.is_some();
        mutant!(OwnMinimumTtl, let is_final = false);
        let minimum = if is_final { 1 } else { self.options.min_lease_ttl };
        LeaseGrantRequest { ttl: grant.ttl.max(minimum), ..grant }
    }
}
