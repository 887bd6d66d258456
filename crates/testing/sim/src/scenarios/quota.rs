//! Scenarios about space quotas and their alarms.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{MemberId, Revision, Rng};
use node::requests::reclaim::{INTERVAL, QuotaAlarm, Reclaimer, alarm_request};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest};

use super::{Scenario, each, ensure};
use crate::checkers::rights::Who;
use crate::clients::propose;
use crate::clients::steps::put;
use crate::history::{Call, Outcome};
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a deletion does not cost a full cluster its history",
        about: "Deleting the keys that filled it made a member compact the history of all keys. \
                The alarms must stay until an operator compacts, and then be cleared.",
        issue: None,
        run: history_retained,
    },
    Scenario {
        name: "members with different quotas store the same data",
        about: "Two of three members draw a quota after each restart, and the writes exceed it.",
        issue: None,
        run: unequal,
    },
];

const QUOTA_BYTES: u64 = 1 << 20;
/// The cluster is filled to this percentage of the quota, at which a member considers itself full.
const FILLED_PERCENT: u64 = 94;
const VALUE_BYTES: usize = 16 << 10;

/// How soon writes must be accepted once there is a way to make room, elections included.
const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// What happens between the client's step and the members' reaction.
#[derive(Debug, Clone, Copy)]
enum Disruption {
    None,
    AllRestart,
    LeaderIsolatedBriefly,
}

const DISRUPTIONS: [Disruption; 3] =
    [Disruption::None, Disruption::AllRestart, Disruption::LeaderIsolatedBriefly];

fn with_quota(seed: u64) -> Plan {
    let mut plan = Plan::quiet(seed, 3);
    plan.settings.iter_mut().for_each(|settings| settings.quota_bytes = Some(QUOTA_BYTES));
    plan
}

/// The space-reclaiming task that each server runs for its quota alarm.
#[derive(Default)]
struct Reclaimers {
    running: BTreeMap<MemberId, (QuotaAlarm, Reclaimer)>,
    /// The alarm revision that each server saves in a file for its next start.
    saved: BTreeMap<MemberId, Option<Revision>>,
}

impl Reclaimers {
    /// Runs the world and the tasks for a time.
    fn run_for(&mut self, world: &mut World, duration: Duration) -> Result<(), Failure> {
        let until = world.now() + duration;
        while world.now() < until {
            world.run_for(INTERVAL)?;
            for id in world.ids() {
                self.tick(world, id)?;
            }
        }
        Ok(())
    }

    fn tick(&mut self, world: &mut World, id: MemberId) -> Result<(), Failure> {
        let now = world.now();
        let Some(member) = world.member(id) else { return Ok(()) };
        let (store, saved) = (member.shared(), self.saved.entry(id).or_default());
        let start = || (QuotaAlarm::new(&store, id, *saved), Reclaimer::default());
        let (alarm, reclaimer) = self.running.entry(id).or_insert_with(start);
        let space = alarm.update(&store);
        *saved = alarm.raised_at();
        if let Some(step) = reclaimer.tick(now, space) {
            propose(member, step.request(id), Who::default());
        }
        world.after(id)
    }

    fn disrupt(&mut self, world: &mut World, disruption: Disruption) -> Result<(), Failure> {
        match disruption {
            Disruption::None => {}
            Disruption::AllRestart => {
                world.restart_all()?;
                // A server starts the task after it has replayed its log.
                world.settle()?;
                self.running.clear();
            }
            Disruption::LeaderIsolatedBriefly => {
                let leader = world.wait_for_leader()?;
                world.isolate(leader);
                self.run_for(world, Duration::from_secs(4))?;
                world.restore_links();
            }
        }
        Ok(())
    }

    /// The liveness check: a write is accepted within [`RECOVERY_MAX`].
    fn await_room(&mut self, world: &mut World) -> Result<(), Failure> {
        let until = world.now() + RECOVERY_MAX;
        while !accepts_write(world)? {
            if world.now() >= until {
                return Err(Failure::Liveness("writes are still refused".to_owned()));
            }
            self.run_for(world, INTERVAL)?;
        }
        Ok(())
    }
}

fn accepts_write(world: &mut World) -> Result<bool, Failure> {
    let leader = world.wait_for_leader()?;
    Ok(matches!(world.ask(leader, put("probe", "small"))?, Outcome::Answered(_)))
}

/// Writes keys until the quota is nearly reached, and then exceeds the quota on every member.
fn fill(world: &mut World) -> Result<Reclaimers, Failure> {
    let value = "v".repeat(VALUE_BYTES);
    let is_filled = |world: &World| {
        world.running().all(|it| it.shared().used_bytes() >= QUOTA_BYTES / 100 * FILLED_PERCENT)
    };
    world.settle()?;
    let mut number = 0;
    while !is_filled(world) {
        world.put(&format!("filler/{number}"), &value)?;
        world.settle()?;
        number += 1;
    }
    for id in world.ids() {
        world.ask(id, put("too large", &value.repeat(8)))?;
    }
    world.until("an alarm of every member", |world| {
        world.running().all(|member| member.shared().has_space_alarm(member.id))
    })?;
    let mut reclaimers = Reclaimers::default();
    reclaimers.run_for(world, 4 * INTERVAL)?;
    ensure(!accepts_write(world)?, || "a full cluster accepts a write".to_owned())?;
    Ok(reclaimers)
}

fn delete_prefix(world: &mut World, prefix: &str) -> Result<i64, Failure> {
    let (key, range_end) = (format!("{prefix}/").into(), format!("{prefix}0").into());
    let delete = Call::DeleteRange(DeleteRangeRequest { key, range_end, ..Default::default() });
    World::revision_of(&world.call_with_retries(&delete)?)
}

fn history_retained(seed: u64) -> Report {
    each(
        seed,
        DISRUPTIONS,
        |_| with_quota(seed),
        |world, disruption| {
            let mut reclaimers = fill(world)?;
            let revision = delete_prefix(world, "filler")?;
            reclaimers.disrupt(world, *disruption)?;
            reclaimers.run_for(world, RECOVERY_MAX)?;
            let is_retained = |view: &store::View| view.compact_revision() <= Revision(0);
            let has_history = world.running().all(|member| is_retained(&member.shared().view()));
            ensure(has_history, || "history was compacted unasked".to_owned())?;
            world.call_with_retries(&Call::Compact(CompactionRequest {
                revision,
                physical: false,
            }))?;
            reclaimers.disrupt(world, *disruption)?;
            reclaimers.await_room(world)?;
            world.finish()
        },
    )
}

fn unequal(seed: u64) -> Report {
    each(
        seed,
        [3],
        |members| Plan::quiet(seed, *members),
        |world, _| {
            let (mut rng, value) = (Rng::new(seed), "v".repeat(VALUE_BYTES));
            for unlimited in world.ids() {
                world.settle()?;
                for member in world.running().filter(|it| it.id != unlimited) {
                    let store = member.shared();
                    store.set_quota(Some(store.used_bytes() + rng.below(4 * VALUE_BYTES as u64)));
                }
                for _ in 0..8 {
                    world.ask(unlimited, put("key", &value))?;
                }
                world.until("an alarm", |world| {
                    world.running().any(|it| it.shared().has_space_alarm(it.id))
                })?;
                world.restart_all()?;
                world.settle()?;
                for id in world.ids() {
                    if let Some(member) = world.member(id) {
                        propose(member, alarm_request(AlarmAction::Deactivate, id), Who::default());
                    }
                    world.after(id)?;
                }
                world.run_for(INTERVAL)?;
                world.put("key", "small")?;
            }
            world.finish()
        },
    )
}
