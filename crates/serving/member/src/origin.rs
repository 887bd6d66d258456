//! Holds the origin of a running member, and stores which founders have shown it.

use std::sync::Arc;

use base::MemberId;
use node::origin::{Claim, Record};
use parking_lot::Mutex;
use store::Shared;
use worker::DataFiles;
use worker::bootstrap::StartError;

/// This member's record of a restore, if its cluster began with one.
pub(super) struct OwnOrigin {
    pub(super) record: Mutex<Option<Record>>,
    pub(super) store: Arc<Shared>,
    pub(super) files: DataFiles,
}

impl OwnOrigin {
    pub(super) fn claim(&self, peer: MemberId) -> Claim {
        Claim::new(self.record.lock().as_ref(), &self.store, peer)
    }

    /// Notes an accepted claim. This blocks on the disk once for each founder.
    pub(super) fn note(&self, peer: MemberId, claim: Claim) -> Result<(), StartError> {
        if let Some(record) = &mut *self.record.lock()
            && record.note(peer, claim)
        {
            worker::origin::write(&*self.files.disk, &self.files.dir, record)?;
        }
        Ok(())
    }
}
