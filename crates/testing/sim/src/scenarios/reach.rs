//! Scenarios in which the leader keeps its quorum, but some members cannot reach it.

use std::time::Duration;

use base::MemberId;

use super::failover::{others, term};
use super::{Scenario, each, ensure, once};
use crate::clients::steps::put;
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "leadership moves to a voter that reaches all members",
        about: "A follower served nothing for as long as its link to the leader was down.",
        issue: None,
        run: broken_link,
    },
    Scenario {
        name: "a flapping link moves leadership at most once",
        about: "Each transfer pauses writes and restarts the TTLs of all leases.",
        issue: None,
        run: flapping_link,
    },
    Scenario {
        name: "every broken link is bridged in time, also with slow syncs",
        about: "Each slow sync restarted the wait, and transfers that had helped doubled it.",
        issue: None,
        run: repeated_breaks,
    },
];

#[derive(Debug, Clone, Copy)]
enum Broken {
    BothWays,
    FromLeader,
    ToLeader,
    /// The leader refuses new connections, so followers cannot forward renewals.
    Port,
}

/// Runs `fault` with the leader and a follower. Afterwards every member must serve, and there must
/// have been this many elections.
fn ensure_all_serve(
    world: &mut World,
    elections: u64,
    fault: impl FnOnce(&mut World, MemberId, MemberId) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let leader = world.wait_for_leader()?;
    world.settle()?;
    let (follower, before) = (world.follower()?, term(world, leader));
    fault(world, leader, follower)?;
    for id in world.ids() {
        let write = world.send_call(id, put("served", ""));
        World::revision_of(&world.outcome_of(write)?)?;
        ensure(world.keep_alive(id, 7)? == Some(0), || format!("{id} answers no renewal"))?;
    }
    world.run_for(Duration::from_secs(20))?;
    let held = term(world, leader).zip(before).map(|(after, before)| after.0 - before.0);
    ensure(held == Some(elections), || format!("there were {held:?} elections"))?;
    world.finish()
}

fn broken_link(seed: u64) -> Report {
    use Broken::{BothWays, FromLeader, Port, ToLeader};
    let variants = [(3, BothWays), (3, FromLeader), (3, ToLeader), (3, Port), (5, BothWays)];
    let plan = |&(founders, _): &_| Plan::quiet(seed, founders);
    each(seed, variants, plan, |world, (_, how)| {
        ensure_all_serve(world, 1, |world, leader, follower| {
            match how {
                BothWays => world.cut_both_ways(leader, follower),
                FromLeader => world.cut_link(leader, follower),
                ToLeader => world.cut_link(follower, leader),
                Port => world.close_port(leader),
            }
            world.run_for(Duration::from_secs(7))
        })
    })
}

fn flapping_link(seed: u64) -> Report {
    let plan = |_: &_| Plan::quiet(seed, 3);
    each(seed, [(2, 0), (8, 1)], plan, |world, &(seconds, elections)| {
        ensure_all_serve(world, elections, |world, leader, follower| {
            (0..5).try_for_each(|_| {
                world.cut_both_ways(leader, follower);
                world.run_for(Duration::from_secs(seconds))?;
                world.restore_links();
                world.run_for(Duration::from_secs(seconds))
            })
        })
    })
}

fn repeated_breaks(seed: u64) -> Report {
    once(seed, 3, |world| {
        for round in 0..7 {
            world.settle()?;
            let leader = world.wait_for_leader()?;
            let (far, bridge) = (others(world, leader)[0], others(world, leader)[1]);
            world.cut_both_ways(leader, far);
            for _ in 0..4 {
                world.stall(bridge, Duration::from_millis(700));
                world.send_call(leader, put("slow", ""));
                world.run_for(Duration::from_secs(2))?;
            }
            ensure(world.leader() == Some(bridge), || format!("no transfer in round {round}"))?;
            world.restore_links();
            // Let the members report that the link works again.
            world.run_for(Duration::from_secs(1))?;
        }
        world.finish()
    })
}
