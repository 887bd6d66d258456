//! Checks the invariants that the modules of the lease table state. Only tests call it
//! (decision 113).

use base::invariant::{Broken, Checked};
use base::{LeaseId, invariant};

use super::state::{Lease, State};
use super::{Checkpoints, Lessor};
use crate::mvcc::index::{End, visit};
use crate::mvcc::{Parts, View};

impl Lessor {
    /// Checks the leases against their queues and against the table of attached keys.
    pub fn check_invariants(&self) -> Checked {
        let state = self.state.lock();
        let (mut keys, mut revoking) = (0, 0);
        for (id, lease) in &state.leases {
            state.check_times(*id, lease)?;
            for key in state.attached.keys(*id) {
                invariant!(state.attached.lease_of(&key) == Some(*id), id, key);
                keys += 1;
            }
            revoking += usize::from(state.is_revoking(*id, lease));
        }
        // Each lease has been found in the collections, so equal sizes leave room for nothing else.
        let queued = if state.is_primary { state.leases.len() } else { 0 };
        let checkpointed = if state.checkpoints == Checkpoints::Off { 0 } else { queued };
        invariant!(state.attached.len() == keys, state.attached, keys);
        invariant!(state.queue.len() == queued, state.queue, queued);
        invariant!(state.checkpoint_queue.len() == checkpointed, state.checkpoint_queue);
        invariant!(state.revoking.len() == revoking, state.revoking, revoking);
        for id in &state.to_clear {
            invariant!(
                state.is_primary && state.leases.get(id).is_some_and(Lease::has_checkpoint),
                id
            );
        }
        Ok(())
    }

    /// Checks that every attached key exists in the index of the newest view, with the mark of a
    /// lease. Reads no row.
    pub fn check_against_index(&self, view: &View) -> Checked {
        let index = view.core().index.read();
        let attached = &self.state.lock().attached;
        for id in attached.leases().filter(|_| !index.is_released()) {
            for key in attached.keys(id) {
                let found = index.get(&key, view.revision());
                invariant!(found.is_some_and(|found| found.is_leased), key, id, found);
            }
        }
        Ok(())
    }

    /// Checks that every key of the newest view is attached to the lease in its row. Reads all of
    /// those rows.
    pub fn check_against_rows(&self, view: &View) -> Checked {
        let mut keys = Vec::new();
        let visited =
            visit(&view.core().index, b"", End::Unbounded, view.revision(), |_, found| {
                keys.push(found.modified);
                true
            });
        invariant!(visited.is_ok(), visited);
        for at in keys {
            let row = view.existing_row(at).map_err(Broken::of)?;
            let Parts { key, lease, .. } = Parts::read(&row).unwrap_or_default();
            invariant!(self.lease_of(key).unwrap_or_default() == lease, key, lease);
        }
        Ok(())
    }
}

impl State {
    fn is_revoking(&self, id: LeaseId, lease: &Lease) -> bool {
        lease.expiry.is_some_and(|expiry| self.revoking.contains(&(expiry, id)))
    }

    fn check_times(&self, id: LeaseId, lease: &Lease) -> Checked {
        invariant!(lease.remaining >= 0, id, lease);
        if !self.is_primary {
            invariant!([lease.expiry, lease.due, lease.checkpoint_due] == [None; 3], id, lease);
            invariant!(!lease.is_checkpoint_proposed, id, lease);
            return Ok(());
        }
        invariant!(lease.due.is_some_and(|due| self.queue.contains(&(due, id))), id, lease);
        invariant!(lease.due <= lease.expiry || self.is_revoking(id, lease), id, lease);
        let renewed_until = lease.renewed.map(|renewed| renewed + lease.granted());
        invariant!(renewed_until <= lease.expiry, id, lease);
        let is_queued = lease.checkpoint_due.map(|due| self.checkpoint_queue.contains(&(due, id)));
        invariant!(is_queued == (self.checkpoints != Checkpoints::Off).then_some(true), id, lease);
        Ok(())
    }
}
