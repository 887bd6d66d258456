//! Scenarios about leadership transfers while disks are slow or several members stop.

use std::time::Duration;

use base::{MemberId, Term};

use super::failover::{others, term};
use super::{Scenario, each, ensure, once};
use crate::clients::steps::put;
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a requested transfer waits for the vote of a target with a slow disk",
        about: "The leader appended new entries while the target synced its vote, so the target \
                lost the election and the cluster had no leader.",
        issue: None,
        run: |seed| once(seed, 3, |world| slow_election(world, Duration::ZERO)),
    },
    Scenario {
        name: "the target of a requested transfer waits for slow votes",
        about: "The votes were queued behind the sync before a database commit, so the election \
                timed out and took a second term.",
        issue: None,
        run: |seed| once(seed, 3, |world| slow_election(world, Duration::from_millis(1_900))),
    },
    Scenario {
        name: "a requested transfer to a stalled member does not hold up writes",
        about: "A target with a stalled disk still answers heartbeats. If the other disks were \
                slow, the leader waited for it for several election timeouts.",
        issue: None,
        run: stalled_target,
    },
    Scenario {
        name: "members that stop together pass leadership to one that keeps running",
        about: "The leader had not heard of the other stop yet. Leadership went back and forth \
                between the two members, and one of them exited as the leader.",
        issue: None,
        run: simultaneous_stops,
    },
];

/// The time that every member needs to store a slow write.
const SYNC_TIME: Duration = Duration::from_millis(1_300);

fn delay_next_syncs(world: &mut World) {
    world.ids().into_iter().for_each(|id| world.stall(id, SYNC_TIME));
}

/// Lets the leader measure that all disks are slow. Returns the leader and a follower.
fn start_with_slow_disks(world: &mut World) -> Result<(MemberId, MemberId), Failure> {
    let leader = world.wait_for_leader()?;
    world.settle()?;
    delay_next_syncs(world);
    let call = world.send_call(leader, put("first", ""));
    World::revision_of(&world.outcome_of(call)?)?;
    world.settle()?;
    Ok((leader, world.follower()?))
}

/// The target syncs its vote slowly, and the other members then need `vote_time` for theirs.
fn slow_election(world: &mut World, vote_time: Duration) -> Result<(), Failure> {
    let (leader, target) = start_with_slow_disks(world)?;
    let before = term(world, leader);
    delay_next_syncs(world);
    world.send_call(leader, put("unsynced", ""));
    world.run_for(Duration::from_millis(100))?;
    world.transfer(target)?;
    let held = world.send_call(leader, put("held", ""));
    world.until("the target starts its election", |world| {
        world.running().any(|member| Some(member.node().status().term) > before)
    })?;
    world.stall(target, SYNC_TIME);
    world.run_for(SYNC_TIME)?;
    for id in others(world, target) {
        world.stall(id, vote_time);
    }
    World::revision_of(&world.outcome_of(held)?)?;
    let (successor, after) = (world.leader(), term(world, leader));
    let has_moved = successor == Some(target) && after == before.map(Term::next);
    ensure(has_moved, || format!("term {before:?}, then {successor:?} leads in {after:?}"))?;
    world.finish()
}

fn stalled_target(seed: u64) -> Report {
    once(seed, 3, |world| {
        let (leader, target) = start_with_slow_disks(world)?;
        world.stall(target, Duration::from_secs(10));
        world.send_call(leader, put("unsynced", ""));
        world.run_for(Duration::from_millis(10))?;
        world.transfer(target)?;
        let began = world.now();
        let held = world.send_call(leader, put("held", ""));
        World::revision_of(&world.outcome_of(held)?)?;
        let took = world.now().since(began).as_millis();
        ensure(took < 1_500, || format!("the write took {took} ms; the limit is 1,500 ms"))?;
        world.finish()
    })
}

/// Stops the leader together with each follower in turn, because any may be its first choice.
fn simultaneous_stops(seed: u64) -> Report {
    each(
        seed,
        [0, 1, 2, 3],
        |_| Plan::quiet(seed, 5),
        |world, position| {
            let leader = world.wait_for_leader()?;
            world.settle()?;
            let before = term(world, leader);
            let mut remaining = others(world, leader);
            let stopping = [leader, remaining.remove(*position)];
            stopping.into_iter().try_for_each(|id| world.announce_stop(id))?;
            let write = world.send_call(remaining[0], put("during", "the stops"));
            world.until("a successor", |world| world.leader().is_some_and(|id| id != leader))?;
            stopping.into_iter().try_for_each(|id| world.stop(id))?;
            World::revision_of(&world.outcome_of(write)?)?;
            world.run_for(Duration::from_millis(500))?;
            let after = term(world, remaining[0]);
            ensure(after == before.map(Term::next), || format!("term {before:?}, then {after:?}"))?;
            world.finish()
        },
    )
}
