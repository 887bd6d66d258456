//! Scenarios with `--leader-priority`: leadership follows the priorities, but never at the cost of
//! availability, of an operator's choice, or of repeated elections.

use std::time::Duration;

use base::{MemberId, Term};
use node::Priority::{self, Level, Never};

use super::{Scenario, each, ensure};
use crate::clients::steps::put;
use crate::plan::Plan;
use crate::run::{self, Report};
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "priority: the preferred member leads again after a restart",
        about: "A leader that stops must skip a member that is never to lead.",
        issue: None,
        run: preferred_returns,
    },
    Scenario {
        name: "priority: a member that is never to lead is elected if it has the newest entries",
        about: "In braft such a member voted for nobody and did not campaign, so a quorum was up \
                but had no leader.",
        issue: None,
        run: never_has_newest_entries,
    },
    Scenario {
        name: "priority: a member that is never to lead lets the others campaign first",
        about: "Each election that such a member wins costs a second one.",
        issue: None,
        run: never_waits,
    },
    Scenario {
        name: "priority: a cluster serves although no member is to lead",
        about: "A flag that was copied to all members must not cause an outage.",
        issue: None,
        run: all_never,
    },
    Scenario {
        name: "priority: a leader that an operator chose stays",
        about: "Leadership must not return to a member that an operator has just relieved.",
        issue: None,
        run: operator_wins,
    },
    Scenario {
        name: "priority: an unhealthy member does not get leadership",
        about: "A transfer to a member that flaps or lags stops all writes for a while.",
        issue: None,
        run: unhealthy_is_skipped,
    },
    Scenario {
        name: "priority: a stopping member does not get leadership",
        about: "It had to return leadership when it exited, which cost two needless elections.",
        issue: None,
        run: stopping_is_skipped,
    },
    Scenario {
        name: "priority: a stopping leader skips a member that has just fallen silent",
        about: "The member still counted as healthy, so writes waited for a transfer that failed.",
        issue: None,
        run: silent_is_skipped,
    },
    Scenario {
        name: "priority: transfers that do not help become rare",
        about: "A preferred member whose disk stalls whenever it leads would otherwise pass \
                leadership back and forth for ever.",
        issue: None,
        run: backs_off,
    },
    Scenario {
        name: "priority: the preferred member leads only while it reaches all voters",
        about: "A transfer for priority cut off a follower that had been serving.",
        issue: None,
        run: reach_outranks_priority,
    },
    Scenario {
        name: "priority: all properties hold under random faults",
        about: "Late campaigns and extra transfers must harm neither safety nor liveness.",
        issue: None,
        run: random_faults,
    },
];

/// The priorities of a cluster with a preferred member, an ordinary one and a small one.
const MIXED: [Priority; 3] = [Level(5), Level(0), Never];

/// Longer than the time for which a member must at first be healthy.
const OBSERVATION: Duration = Duration::from_secs(25);

fn plan(seed: u64, priorities: &[Priority]) -> Plan {
    Plan { priorities: priorities.to_vec(), ..Plan::quiet(seed, priorities.len() as u64) }
}

impl World {
    /// Waits until the preferred member of [`MIXED`] leads. Returns the members in that order.
    fn preferred_leads(&mut self) -> Result<[MemberId; 3], Failure> {
        let mut ids = self.ids();
        ids.sort_by_key(|id| self.priority(*id));
        self.until_leads(ids[2])?;
        self.settle()?;
        self.run_for(Duration::from_secs(1))?;
        Ok([ids[2], ids[1], ids[0]])
    }

    fn until_leads(&mut self, id: MemberId) -> Result<(), Failure> {
        self.until(&format!("{id} to lead"), |world| {
            world.running().any(|member| member.id == id && member.serves())
        })
    }

    /// Waits until a member other than `former` leads, and returns that member.
    fn successor_of(&mut self, former: MemberId) -> Result<MemberId, Failure> {
        let successor = |world: &World| {
            world.running().find(|member| member.id != former && member.leads()).map(|it| it.id)
        };
        self.until("another leader", |world| successor(world).is_some())?;
        Ok(successor(self).unwrap_or(former))
    }

    fn newest_term(&self) -> Term {
        self.running().map(|member| member.status().term).max().unwrap_or_default()
    }

    /// Calls `step` repeatedly for `duration`, and fails if an election takes place meanwhile.
    fn keeps_leader(
        &mut self,
        duration: Duration,
        step: impl Fn(&mut World) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (term, until) = (self.newest_term(), self.now() + duration);
        while self.now() < until {
            step(self)?;
        }
        let now = self.newest_term();
        ensure(now == term, || format!("the term went from {term} to {now}"))
    }
}

fn write_and_wait(world: &mut World) -> Result<(), Failure> {
    world.put("meanwhile", "")?;
    world.run_for(Duration::from_secs(1))
}

fn with_mixed(seed: u64, go: fn(&mut World, [MemberId; 3]) -> Result<(), Failure>) -> Report {
    each(
        seed,
        [MIXED],
        |priorities| plan(seed, priorities),
        |world, _| {
            let members = world.preferred_leads()?;
            go(world, members)?;
            world.heal();
            world.finish()
        },
    )
}

fn preferred_returns(seed: u64) -> Report {
    let variants = [MIXED, [Level(5), Never, Level(0)]];
    let plan = |priorities: &[Priority; 3]| plan(seed, priorities);
    each(seed, variants, plan, |world, _| {
        let [preferred, ordinary, _] = world.preferred_leads()?;
        world.stop(preferred)?;
        let next = world.successor_of(preferred)?;
        ensure(next == ordinary, || format!("{next} leads instead of {ordinary}"))?;
        world.until_leads(preferred)?;
        world.finish()
    })
}

fn never_has_newest_entries(seed: u64) -> Report {
    let plan = |pre_vote: &bool| Plan { pre_vote: *pre_vote, ..plan(seed, &MIXED) };
    each(seed, [true, false], plan, |world, _| {
        let [preferred, ordinary, small] = world.preferred_leads()?;
        world.isolate(ordinary);
        let written = world.send_call(preferred, put("newest", "entry"));
        World::revision_of(&world.outcome_of(written)?)?;
        world.restore_links();
        world.isolate(preferred);
        let first = world.successor_of(preferred)?;
        ensure(first == small, || format!("{first} leads without the newest entry"))?;
        let elected = world.now();
        world.until_leads(ordinary)?;
        let took = world.took(elected);
        ensure(took < 2_000, || format!("{small} led for {took} ms"))?;
        world.heal();
        world.finish()
    })
}

fn never_waits(seed: u64) -> Report {
    with_mixed(seed, |world, [preferred, ordinary, _]| {
        for _ in 0..3 {
            world.isolate(preferred);
            let next = world.successor_of(preferred)?;
            ensure(next == ordinary, || format!("{next} was elected"))?;
            world.restore_links();
            world.run_for(Duration::from_secs(2))?;
            world.transfer(preferred)?;
            world.preferred_leads()?;
        }
        Ok(())
    })
}

fn all_never(seed: u64) -> Report {
    each(
        seed,
        [1, 3],
        |count| plan(seed, &vec![Never; *count]),
        |world, _| {
            world.wait_for_leader()?;
            world.settle()?;
            world.keeps_leader(OBSERVATION, write_and_wait)?;
            world.finish()
        },
    )
}

fn operator_wins(seed: u64) -> Report {
    with_mixed(seed, |world, [preferred, ordinary, small]| {
        for chosen in [ordinary, small] {
            world.transfer(chosen)?;
            world.until_leads(chosen)?;
            world.keeps_leader(OBSERVATION, write_and_wait)?;
        }
        // The choice ends with the term.
        world.stop(small)?;
        world.until_leads(preferred)
    })
}

fn stopping_is_skipped(seed: u64) -> Report {
    with_mixed(seed, |world, [preferred, ordinary, never]| {
        world.announce_stop(ordinary)?;
        world.announce_stop(preferred)?;
        world.until_leads(never)?;
        world.keeps_leader(Duration::from_secs(6), write_and_wait)
    })
}

fn silent_is_skipped(seed: u64) -> Report {
    with_mixed(seed, |world, [preferred, ordinary, never]| {
        world.pause(ordinary, Duration::from_secs(3));
        world.run_for(Duration::from_millis(450))?;
        world.announce_stop(preferred)?;
        world.run_for(Duration::from_millis(300))?;
        let leader = world.leader();
        ensure(leader == Some(never), || format!("{leader:?} leads instead of {never}"))
    })
}

fn unhealthy_is_skipped(seed: u64) -> Report {
    with_mixed(seed, |world, [preferred, ordinary, _]| {
        world.isolate(preferred);
        world.until_leads(ordinary)?;
        world.keeps_leader(OBSERVATION, |world| {
            world.restore_links();
            world.run_for(Duration::from_secs(6))?;
            world.isolate(preferred);
            world.run_for(Duration::from_secs(2))
        })?;
        world.restore_links();
        world.keeps_leader(OBSERVATION, |world| {
            world.stall(preferred, Duration::from_millis(1_500));
            let written = world.send_call(ordinary, put("meanwhile", ""));
            World::revision_of(&world.outcome_of(written)?)?;
            world.run_for(Duration::from_secs(3))
        })?;
        world.until_leads(preferred)
    })
}

fn backs_off(seed: u64) -> Report {
    with_mixed(seed, |world, [preferred, ordinary, _]| {
        let mut waits = Vec::new();
        for _ in 0..3 {
            world.stall(preferred, Duration::from_secs(10));
            let healthy_from = world.now() + Duration::from_secs(10);
            world.send_call(preferred, put("stalled", ""));
            let next = world.successor_of(preferred)?;
            ensure(next == ordinary, || format!("{next} leads instead of {ordinary}"))?;
            world.until_leads(preferred)?;
            waits.push(world.took(healthy_from));
            world.run_for(Duration::from_secs(1))?;
        }
        let grows = waits[0] >= 9_000 && waits.windows(2).all(|two| two[1] > two[0] * 3 / 2);
        ensure(grows, || format!("leadership returned after {waits:?} ms"))
    })
}

fn reach_outranks_priority(seed: u64) -> Report {
    with_mixed(seed, |world, [preferred, ordinary, small]| {
        world.cut_both_ways(preferred, ordinary);
        world.until_leads(small)?;
        world.keeps_leader(OBSERVATION, write_and_wait)?;
        // If the link flaps, the back-off soon leaves leadership where all voters are reached.
        let flap = |world: &mut World| {
            world.restore_links();
            world.run_for(Duration::from_secs(15))?;
            world.cut_both_ways(preferred, ordinary);
            world.run_for(Duration::from_secs(15))
        };
        flap(world)?;
        world.until_leads(small)?;
        world.keeps_leader(2 * OBSERVATION, flap)
    })
}

fn random_faults(seed: u64) -> Report {
    let priorities = vec![Never, Level(5), Level(0), Never, Level(-1)];
    let world = World::new(Plan { priorities, ..Plan::draw(seed) });
    run::judge(seed, world, |world| {
        world.run_for(Duration::from_secs(20))?;
        world.finish()
    })
}
