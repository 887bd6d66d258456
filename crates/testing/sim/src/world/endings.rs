//! The steps with which some [cases](crate::plan::Cases) end, after all members are healed.

use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest};

use super::{Failure, World};
use crate::checkers::locks;
use crate::clients::steps::put;
use crate::coverage::Mark;
use crate::history::{Call, Outcome};

/// How soon writes must be accepted once there is room. A member clears its alarm at most once a
/// minute.
const RECOVERY_MAX: Duration = Duration::from_secs(90);

/// How soon every client that competes for a lock must have held it.
const LOCKS_TIME_MAX: Duration = Duration::from_secs(90);

/// The interval between two checks.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

impl World {
    /// Deletes a range of keys, and compacts all history.
    fn clear(&mut self, key: &'static [u8], end: &'static [u8]) -> Result<(), Failure> {
        let (key, range_end) = (Bytes::from_static(key), Bytes::from_static(end));
        let delete = Call::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false });
        let revision = Self::revision_of(&self.call_with_retries(&delete)?)?;
        let compact = Call::Compact(CompactionRequest { revision, physical: false });
        self.call_with_retries(&compact).map(drop)
    }

    /// Leaves a store without keys and without history.
    pub(super) fn empty_store(&mut self) -> Result<(), Failure> {
        self.clear(b"\0", b"\0")
    }

    /// Makes room as the manual advises. The members must then clear their alarms by themselves.
    pub(super) fn recover_space(&mut self) -> Result<(), Failure> {
        self.clear(b"key/", b"key0")?;
        let until = self.now() + RECOVERY_MAX;
        loop {
            let leader = self.wait_for_leader()?;
            if matches!(self.ask(leader, put("room", "again"))?, Outcome::Answered(_)) {
                return Ok(());
            }
            if self.now() >= until {
                let space = self.running().map(|it| (it.id, it.shared())).map(|(id, store)| {
                    let alarm = (store.has_space_alarm(id), store.quota_alarm(id));
                    format!("{id}: {} of {:?}, {alarm:?}", store.used_bytes(), store.quota())
                });
                let what = format!("writes are still refused: {:?}", Vec::from_iter(space));
                return Err(Failure::Liveness(what));
            }
            self.replace_lost()?;
            self.run_for(LOOK_INTERVAL)?;
        }
    }

    /// Requires that every client that competes for a lock gets it.
    pub(super) fn await_locks(&mut self) -> Result<(), Failure> {
        let (since, lockers) = (self.now(), self.clients.lockers.ids());
        while let Some(waiter) = locks::still_waiting(&self.history.holds, &lockers, since) {
            if self.now() >= since + LOCKS_TIME_MAX {
                let what = format!("client {} never gets its lock: {}", waiter.0, self.describe());
                return Err(Failure::Liveness(what));
            }
            self.run_for(LOOK_INTERVAL)?;
        }
        self.coverage.add_if(!lockers.is_empty(), Mark::AllLocked);
        Ok(())
    }
}
