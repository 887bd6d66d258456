//! A run with `--backlog`: clients write without a pause, over links with limited bandwidth.
//!
//! ```text
//!  random faults ─► all members recover ─► a member lags or joins ─► it catches up ─► steady state
//!                                          └────────── every backlog is checked ────────────────┘
//! ```
//!
//! *Invariants checked.* Every member catches up while the writes continue. Without further faults,
//! it needs at most one snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::{LeaseId, LogIndex, MemberId};
use proto::etcdserverpb::{CompactionRequest, LeaseGrantRequest};

use super::{Failure, World};
use crate::checkers::Violation;
use crate::checkers::backlogs::{self, KEYS, LEASE_TTL, LEASES_PER_SECOND};
use crate::clients::steps::put;
use crate::history::Call;
use crate::member::Member;
use crate::plan::Writes;

/// The length of the phase with random faults, in rounds.
const FAULT_ROUNDS: u64 = 6 * Writes::ROUNDS;

/// The rounds within which every member must have caught up.
const CATCH_UP_ROUNDS_MAX: u64 = 120 * Writes::ROUNDS;

/// For how many rounds a recovered cluster must stay so. That includes a purge of old files, and
/// the 4.5 s within which a new leader must expire these leases (guarantee 8).
const STEADY_ROUNDS: u64 = 5 * Writes::ROUNDS;

/// A member has caught up if it has applied what was committed this many rounds ago.
const LAG_ROUNDS_MAX: usize = 4;

/// New writes no longer queue behind older ones if the newest lease was requested at most this many
/// rounds ago.
const GRANT_AGE_ROUNDS_MAX: u64 = 3 * Writes::ROUNDS / LEASES_PER_SECOND;

/// A world with its writer.
struct Run<'a> {
    world: &'a mut World,
    writes: Writes,
    round: u64,
    /// The commit index after each of the last rounds.
    committed: VecDeque<LogIndex>,
    /// The snapshots that each member had received when the cluster had recovered.
    received: BTreeMap<MemberId, u64>,
}

impl World {
    /// Executes and checks a run with `--backlog`.
    pub(crate) fn run_backlogs(&mut self, writes: Writes) -> Result<(), Failure> {
        let (committed, received) = Default::default();
        let mut run = Run { world: self, writes, round: 0, committed, received };
        for _ in 0..FAULT_ROUNDS {
            run.write()?;
        }
        run.world.heal();
        run.recover()?;
        let lagging = run.leave_one_behind()?;
        run.catch_up(lagging)?;
        run.check_backlogs(false)?;
        self.until("the last lease to expire", |world| {
            world.running().all(|member| member.shared().lessor().leases().is_empty())
        })?;
        self.settle()?;
        self.check()
    }
}

impl Run<'_> {
    /// Sends the writes of one round, without waiting for their responses.
    fn write(&mut self) -> Result<(), Failure> {
        let (world, Writes { puts, value_bytes, .. }) = (&mut *self.world, self.writes);
        self.round += 1;
        if let Some(leader) = world.leader() {
            for number in self.round * puts..(self.round + 1) * puts {
                let (key, value) =
                    (format!("k{}", number % KEYS), format!("{number:value_bytes$}"));
                world.send_call(leader, put(&key, &value));
            }
            if self.round.is_multiple_of(Writes::ROUNDS / LEASES_PER_SECOND) {
                let grant = LeaseGrantRequest { ttl: LEASE_TTL, id: self.round.cast_signed() };
                world.send_call(leader, Call::LeaseGrant(grant));
            }
            if self.round.is_multiple_of(Writes::ROUNDS) {
                let revision = world.revision(leader).get();
                world.send_call(
                    leader,
                    Call::Compact(CompactionRequest { revision, physical: false }),
                );
            }
        }
        world.run_for(Duration::from_millis(1_000 / Writes::ROUNDS))?;
        self.committed.extend(world.running().map(|member| member.status().committed).max());
        if self.committed.len() > LAG_ROUNDS_MAX {
            self.committed.pop_front();
        }
        Ok(())
    }

    /// Whether writes are committed without queuing, and every member keeps up with them.
    fn all_keep_up(&self) -> bool {
        let earlier = self.committed.front();
        // The ID of a lease is the round in which it was requested.
        let recent = LeaseId(self.round.saturating_sub(GRANT_AGE_ROUNDS_MAX).cast_signed());
        let has_recent = |it: &Member| it.shared().lessor().leases().iter().any(|id| *id >= recent);
        earlier < self.committed.back()
            && self.world.running().any(has_recent)
            && self.world.ids().into_iter().all(|id| Some(&self.world.applied(id)) >= earlier)
    }

    fn check_backlogs(&self, has_lagging: bool) -> Result<(), Violation> {
        self.world.running().try_for_each(|member| {
            let settings = &self.world.slots[&member.id].setup.settings;
            backlogs::check(member, settings, &self.writes, has_lagging && member.leads())
        })
    }

    /// Writes for one round, in which no backlog may exceed its limit.
    fn write_and_check(&mut self) -> Result<(), Failure> {
        self.write()?;
        let has_two = |it: &&Member| it.received > self.received.get(&it.id).unwrap_or(&0) + 1;
        if let Some(member) = self.world.running().find(has_two) {
            return Err(Failure::Liveness(format!("{} needs a second snapshot", member.id)));
        }
        Ok(self.check_backlogs(true)?)
    }

    /// Repeats `round` until all members have kept up for [`STEADY_ROUNDS`].
    fn until_steady(
        &mut self,
        mut round: impl FnMut(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut steady = 0;
        for _ in 0..CATCH_UP_ROUNDS_MAX {
            round(self)?;
            steady = if self.all_keep_up() { steady + 1 } else { 0 };
            if steady == STEADY_ROUNDS {
                return Ok(());
            }
        }
        Err(Failure::Liveness(format!("a member never catches up: {}", self.world.describe())))
    }

    /// Waits until the members have made up for the random faults.
    fn recover(&mut self) -> Result<(), Failure> {
        self.until_steady(Self::write)?;
        self.received = self.world.running().map(|it| (it.id, it.received)).collect();
        Ok(())
    }

    /// Adds a learner, or isolates a follower for a while. Returns that member.
    fn leave_one_behind(&mut self) -> Result<MemberId, Failure> {
        let leader = self.world.wait_for_leader()?;
        if self.world.rng.one_in(3) {
            return self.world.add_member(leader, true);
        }
        let lagging = self.world.follower()?;
        self.world.isolate(lagging);
        for _ in 0..self.world.rng.below(4 * Writes::ROUNDS) {
            self.write_and_check()?;
        }
        self.world.restore_links();
        Ok(lagging)
    }

    /// Lets `lagging` catch up. It stops applying for a while as soon as it has received anything.
    fn catch_up(&mut self, lagging: MemberId) -> Result<(), Failure> {
        self.world.trace(|| format!("{lagging} begins to catch up"));
        let (behind, mut hold) = (self.world.committed(lagging), Some(self.writes.hold));
        self.until_steady(|run| {
            if let Some(hold) = hold.take_if(|_| run.world.committed(lagging) > behind) {
                run.world.hold_apply(lagging, hold)?;
            }
            run.write_and_check()
        })
    }
}
