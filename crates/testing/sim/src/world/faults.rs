//! Schedules and injects faults.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base::{MemberId, Moment};
use node::Input;
use storage::datadir::DataDir;
use storage::disk::Disk as _;

use super::{Absence, Event, Failure, World, within};
use crate::coverage::Mark;
use crate::member::ROOT;
use crate::plan::Faults;

/// Kinds of faults, in the order of their declaration in [`Faults`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    Cut,
    Stop,
    Pause,
    Change,
    Transfer,
    Stall,
    Full,
    SyncError,
    WriteError,
    Corruption,
    Jump,
    SlowApply,
    Blackout,
    Split,
    /// The two groups of a split reach each other again.
    EndSplit,
    /// A full disk has free space again.
    RestoreDiskSpace(MemberId),
    /// A leader is isolated during a leadership transfer. Clients still reach both leaders.
    IsolateLeaderDuringTransfer(MemberId),
}

const KINDS: [Fault; 15] = [
    Fault::Crash,
    Fault::Cut,
    Fault::Stop,
    Fault::Pause,
    Fault::Change,
    Fault::Transfer,
    Fault::Stall,
    Fault::Full,
    Fault::SyncError,
    Fault::WriteError,
    Fault::Corruption,
    Fault::Jump,
    Fault::SlowApply,
    Fault::Blackout,
    Fault::Split,
];

/// The maximum duration of a pause, a disk stall, slow applying or a full disk.
const FAULT_DURATION_MAX: Duration = Duration::from_secs(4);

/// The furthest that a clock jumps.
const JUMP_MAX: Duration = Duration::from_secs(2);

/// The maximum delay between the start of a transfer and the isolation of the leader.
const ISOLATION_DELAY_MAX: Duration = Duration::from_millis(12);

/// The maximum number of disk operations before an injected crash.
const CRASH_OPERATIONS_MAX: u64 = 60;

impl Faults {
    fn mean(&self, fault: Fault) -> Option<Duration> {
        match fault {
            Fault::Crash => self.crash,
            Fault::Cut => self.cut,
            Fault::Stop => self.stop,
            Fault::Pause => self.pause,
            Fault::Change => self.change,
            Fault::Transfer => self.transfer,
            Fault::Stall => self.stall,
            Fault::Full => self.full,
            Fault::SyncError => self.sync_error,
            Fault::WriteError => self.write_error,
            Fault::Corruption => self.corruption,
            Fault::Jump => self.jump,
            Fault::SlowApply => self.slow_apply,
            Fault::Blackout => self.blackout,
            Fault::Split => self.split,
            Fault::EndSplit
            | Fault::RestoreDiskSpace(_)
            | Fault::IsolateLeaderDuringTransfer(_) => None,
        }
    }
}

impl World {
    /// Whether random faults are still injected.
    pub(crate) fn has_faults(&self) -> bool {
        self.fault_free_since == Moment::default()
    }

    /// Schedules the first fault of each kind.
    pub(super) fn plan_faults(&mut self) {
        for kind in KINDS {
            self.plan_fault(kind);
        }
    }

    fn plan_fault(&mut self, fault: Fault) {
        if let Some(mean) = self.faults.mean(fault) {
            let at = self.now() + within(&mut self.rng, 2 * mean);
            self.agenda.plan(at, Event::Fault(fault));
        }
    }

    pub(super) fn inject(&mut self, fault: Fault) -> Result<(), Failure> {
        if fault == Fault::EndSplit {
            self.end_split();
            return Ok(());
        }
        if let Fault::RestoreDiskSpace(id) = fault {
            self.restore_disk_space(id);
            return Ok(());
        }
        if let Fault::IsolateLeaderDuringTransfer(id) = fault {
            if self.faults.cut.is_some() && !self.is_calm {
                self.coverage.add(Mark::LeaderIsolatedDuringTransfer);
                self.isolate(id);
            }
            return Ok(());
        }
        // Random faults were turned off after this one was scheduled.
        if self.faults.mean(fault).is_none() {
            return Ok(());
        }
        self.plan_fault(fault);
        let ids = self.ids();
        if ids.is_empty() || self.is_calm {
            return Ok(());
        }
        let id = *self.rng.pick(&ids);
        self.digest.add(id.get() ^ 0xfa);
        self.trace(|| format!("{fault:?} {id}"));
        match fault {
            Fault::Crash if self.member(id).is_some() => {
                let operations = self.rng.below(CRASH_OPERATIONS_MAX);
                self.crash(id, operations);
            }
            Fault::Cut => self.cut_some(),
            Fault::Stop => self.stop(id)?,
            Fault::Pause => {
                self.inject_delay(id, Mark::Paused, |slot, until| slot.paused_until = until)
            }
            Fault::Stall => {
                self.inject_delay(id, Mark::DiskStalled, |slot, until| slot.stalled_until = until);
            }
            Fault::SlowApply => {
                self.inject_delay(id, Mark::SlowApply, |slot, until| slot.slow_until = until);
            }
            Fault::Change => self.change_members(id)?,
            Fault::Transfer => {
                self.isolate_leader_soon();
                self.transfer(id)?;
            }
            Fault::Full => self.fill(id),
            Fault::SyncError => self.fail_sync(id),
            Fault::WriteError => self.fail_write(id),
            Fault::Corruption => self.corrupt_disk(),
            Fault::Blackout => self.lose_all_power()?,
            Fault::Jump => self.jump(id),
            Fault::Split => self.begin_split(),
            Fault::Crash
            | Fault::EndSplit
            | Fault::RestoreDiskSpace(_)
            | Fault::IsolateLeaderDuringTransfer(_) => {}
        }
        Ok(())
    }

    /// Cuts off a leader that is about to transfer leadership, so that it does not learn the
    /// result.
    fn isolate_leader_soon(&mut self) {
        let Some(leader) = self.leader() else { return };
        if self.rng.one_in(2) {
            let at = self.now() + within(&mut self.rng, ISOLATION_DELAY_MAX);
            self.agenda.plan(at, Event::Fault(Fault::IsolateLeaderDuringTransfer(leader)));
        }
    }

    fn inject_delay(
        &mut self,
        id: MemberId,
        mark: Mark,
        how: impl FnOnce(&mut super::Slot, Moment),
    ) {
        let until = self.now() + within(&mut self.rng, FAULT_DURATION_MAX);
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.member.is_some()) else {
            return;
        };
        how(slot, until);
        self.coverage.add(mark);
    }

    /// Suspends a member's process.
    pub fn pause(&mut self, id: MemberId, duration: Duration) {
        let until = self.now() + duration;
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.paused_until = until;
        }
    }

    /// Stalls a disk for a while.
    pub fn stall(&mut self, id: MemberId, duration: Duration) {
        let until = self.now() + duration;
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.stalled_until = until;
        }
    }

    /// Makes a member apply entries slowly for a while.
    pub fn slow_apply(&mut self, id: MemberId, duration: Duration) {
        let until = self.now() + duration;
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.slow_until = until;
        }
    }

    /// Moves leadership to a member.
    pub fn transfer(&mut self, to: MemberId) -> Result<(), Failure> {
        let Some(leader) = self.leader() else { return Ok(()) };
        let Some(member) = self.member(leader) else { return Ok(()) };
        let ticket = member.ticket();
        self.coverage.add(Mark::TransferAsked);
        self.input(leader, Input::TransferLeader { to, ticket })
    }

    fn fill(&mut self, id: MemberId) {
        let until = self.now() + within(&mut self.rng, FAULT_DURATION_MAX);
        let room = self.rng.below(200_000);
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.member.is_some()) else {
            return;
        };
        slot.disk.set_capacity(Some(slot.disk.used() + room));
        self.coverage.add(Mark::DiskFull);
        self.agenda.plan(until, Event::Fault(Fault::RestoreDiskSpace(id)));
    }

    fn restore_disk_space(&mut self, id: MemberId) {
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.disk.set_capacity(None);
        }
    }

    fn fail_sync(&mut self, id: MemberId) {
        let successes = self.rng.below(20);
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.member.is_some()) else {
            return;
        };
        slot.disk.fail_sync_after(successes);
        self.coverage.add(Mark::SyncFailed);
    }

    fn fail_write(&mut self, id: MemberId) {
        let successes = self.rng.below(40);
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.member.is_some()) else {
            return;
        };
        slot.disk.fail_write_after(successes);
        self.coverage.add(Mark::WriteFailed);
    }

    fn jump(&mut self, id: MemberId) {
        let ahead = within(&mut self.rng, JUMP_MAX);
        let Some(slot) = self.slots.get(&id) else { return };
        slot.setup.clock.jump(ahead);
        if let Some(leader) = slot.member.as_ref().filter(|it| it.shared().lessor().is_primary()) {
            let raft = leader.node().raft();
            let (at, term, last) = (self.time.now(), raft.status().term, raft.log().last().index);
            self.history.clocks.jumps.push(crate::history::Jump { at, ahead, term, last });
        }
        self.coverage.add(Mark::ClockJumped);
    }

    /// Corrupts the database of a running member, or the log of a stopped member. The log is
    /// corrupted only if the cluster can spare the member, because its entries may be lost.
    fn corrupt_disk(&mut self) {
        if self.rng.one_in(2) {
            self.corrupt_database();
            return;
        }
        let mut voters = self.voters();
        voters.retain(|id| self.slots.get(id).is_some_and(|slot| !slot.is_removal_proposed));
        let is_spare = voters.len() >= 3
            && !self.slots.values().any(|slot| {
                slot.absence == Absence::Lost || slot.is_damaged && slot.absence != Absence::Gone
            });
        let is_down = |slot: &super::Slot| {
            slot.member.is_none() && slot.absence == Absence::Down && slot.life >= 2
        };
        let down = self.slots.iter().filter(|(_, slot)| is_down(slot));
        let down: Vec<MemberId> = down.map(|(id, _)| *id).collect();
        if !is_spare || down.is_empty() {
            return;
        }
        let id = *self.rng.pick(&down);
        let files = self.log_files(id);
        if files.is_empty() {
            return;
        }
        let path = self.rng.pick(&files).clone();
        let (bit, files) = (self.rng.below(8), self.rng.next_u64());
        self.flip_in_log(id, &path, 1 << bit, |written| files % written);
    }

    /// Flips a bit in a member's last log file, this many bytes before the end of its records.
    pub fn damage_log(&mut self, id: MemberId, before_end: u64) {
        if let Some(path) = self.log_files(id).iter().max() {
            self.flip_in_log(id, path, 1, |written| written.saturating_sub(before_end));
        }
    }

    /// Flips bits at the offset that `at` chooses below the number of written bytes.
    fn flip_in_log(&mut self, id: MemberId, path: &Path, mask: u8, at: impl Fn(u64) -> u64) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let Ok(bytes) = slot.disk.read(path) else { return };
        // Corrupt only the written part, because the trailing zeros do not matter.
        let Some(end) = bytes.iter().rposition(|byte| *byte != 0) else { return };
        if slot.disk.corrupt(path, at(end as u64 + 1), mask).is_ok() {
            slot.is_damaged = true;
            self.coverage.add(Mark::Damaged);
        }
    }

    fn log_files(&self, id: MemberId) -> Vec<PathBuf> {
        let Some(slot) = self.slots.get(&id) else { return Vec::new() };
        let dir = DataDir::new(ROOT);
        let names = slot.disk.list(dir.wal()).unwrap_or_default();
        let is_log = |name: &PathBuf| name.extension().is_some_and(|extension| extension == "wal");
        let paths = names.into_iter().map(|name| dir.wal().join(name));
        paths.filter(is_log).collect()
    }
}
