//! Operations that scenarios use to script a run.

use std::time::Duration;

use base::{LogIndex, MemberId, Moment};

use node::Input;

use super::{Failure, World, clients};
use crate::coverage::Mark;
use crate::history::ClientId;
use crate::member::{Member, Task};

/// The client ID of a scenario's synchronous calls.
pub const CLIENT: ClientId = ClientId(u32::MAX);

/// The maximum rounds of writes before the logs must have been compacted.
const LAG_ROUNDS_MAX: usize = 40;

/// The timeout of every wait in a scenario.
const WAIT_MAX: Duration = Duration::from_secs(120);

impl World {
    /// Runs the world until a condition holds.
    pub fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        let until = self.now() + WAIT_MAX;
        while !condition(self) {
            if self.now() >= until || !self.step()? {
                return Err(Failure::Liveness(format!("timed out waiting for {what}")));
            }
        }
        Ok(())
    }

    /// Runs the world until a leader can serve reads, and returns that leader.
    pub fn wait_for_leader(&mut self) -> Result<MemberId, Failure> {
        self.until("a leader", |world| world.running().any(|member| member.serves()))?;
        let serving = self.running().filter(|member| member.serves());
        let newest = serving.max_by_key(|member| member.node().status().term);
        newest.map(|member| member.id).ok_or_else(|| Failure::Liveness("no leader".into()))
    }

    /// Returns a running member that is not the leader.
    pub fn follower(&self) -> Result<MemberId, Failure> {
        let leader = self.leader();
        let mut ids = self.running().map(|member| member.id);
        ids.find(|id| Some(*id) != leader)
            .ok_or_else(|| Failure::Liveness("there is no follower".to_owned()))
    }

    /// The index up to which a member has applied.
    pub fn applied(&self, id: MemberId) -> LogIndex {
        self.member_ref(id).map_or(LogIndex(0), |member| member.node().status().applied)
    }

    /// The commit index of a member.
    pub fn committed(&self, id: MemberId) -> LogIndex {
        self.member_ref(id).map_or(LogIndex(0), |member| member.node().status().committed)
    }

    /// The index of the last entry that is durable in a member's log.
    pub fn stable(&self, id: MemberId) -> LogIndex {
        self.member_ref(id).map_or(LogIndex(0), |member| member.node().raft().log().stable())
    }

    /// The index up to which a member's log was compacted.
    pub fn base(&self, id: MemberId) -> LogIndex {
        self.member_ref(id).map_or(LogIndex(0), |member| member.node().raft().log().base().index)
    }

    /// The number of operations on a member's disk so far.
    pub fn operations(&self, id: MemberId) -> u64 {
        self.slots.get(&id).map_or(0, |slot| slot.disk.operations())
    }

    /// The end of a member's pause, if its process is suspended.
    pub(crate) fn paused_until(&self, id: MemberId) -> Option<Moment> {
        let until = self.slots.get(&id)?.paused_until;
        (until > self.now()).then_some(until)
    }

    /// Whether two members can exchange messages, both ways.
    pub(crate) fn can_talk(&self, one: MemberId, other: MemberId) -> bool {
        !self.cut.contains(&(one, other)) && !self.cut.contains(&(other, one))
    }

    /// Drops the messages from one member to another without breaking the connection.
    pub fn silence(&mut self, from: MemberId, to: MemberId) {
        self.cut.insert((from, to));
    }

    /// Stops a member from applying entries for `duration`. A zero duration releases it.
    pub fn hold_apply(&mut self, id: MemberId, duration: Duration) -> Result<(), Failure> {
        let until = self.now() + duration;
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        slot.held_until = until;
        // Reschedule any work that is waiting for the end of an earlier hold.
        slot.planned[Task::Apply as usize] = false;
        self.follow(id)
    }

    /// Makes a member apply one batch now, before it processes its inputs.
    pub fn apply_first(&mut self, id: MemberId) -> Result<(), Failure> {
        if let Some(member) = self.slots.get_mut(&id).and_then(|slot| slot.member.as_mut()) {
            let worked = member.work(Task::Apply, &mut self.rng);
            worked.map_err(|error| Failure::Crash(format!("member {id}: {error}")))?;
        }
        self.follow(id)
    }

    /// Commits the database of a member, as a defragmentation does.
    pub fn commit_database(&mut self, id: MemberId) -> Result<(), Failure> {
        let Some(member) = self.member(id) else { return Ok(()) };
        member.shared().view().database().ask_to_shrink();
        let ticket = member.ticket();
        self.input(id, Input::CommitDatabase { ticket })
    }

    /// How many processes were killed or lost their power.
    pub fn crashes(&self) -> u64 {
        self.coverage.count(Mark::Killed) + self.coverage.count(Mark::PowerLost)
    }

    /// The voters and learners, in a member's view.
    pub fn members_of(&self, id: MemberId) -> Vec<store::Member> {
        self.member_ref(id).map(|member| member.shared().members()).unwrap_or_default()
    }

    /// Isolates a follower until the others have compacted the entries that it lacks, and returns
    /// it. The follower stays isolated.
    pub fn lag(&mut self) -> Result<MemberId, Failure> {
        self.wait_for_leader()?;
        let lagging = self.follower()?;
        self.isolate(lagging);
        self.leave_behind(lagging)?;
        Ok(lagging)
    }

    /// Writes until all other members have compacted the log entries that `lagging` lacks.
    pub fn leave_behind(&mut self, lagging: MemberId) -> Result<(), Failure> {
        let behind = self.member_ref(lagging).map(|member| member.node().raft().log().last().index);
        let behind = behind.unwrap_or(LogIndex(0));
        for _ in 0..LAG_ROUNDS_MAX {
            let is_cut = |member: &Member| member.node().raft().log().base().index > behind;
            if self.running().filter(|member| member.id != lagging).all(is_cut) {
                return Ok(());
            }
            self.put_many(32, "more")?;
        }
        Err(Failure::Liveness("the log was never compacted".to_owned()))
    }

    /// Schedules a client event.
    pub(crate) fn plan_client(&mut self, at: Moment, event: clients::Event) {
        self.agenda.plan(at, super::Event::Client(event));
    }

    /// Handles a member's outputs and schedules its tasks after an input was queued.
    pub(crate) fn after(&mut self, id: MemberId) -> Result<(), Failure> {
        self.follow(id)
    }
}
