//! Scenarios about the loss of a leader: the early election, and the proposals that were in flight.

use std::time::Duration;

use base::{MemberId, Term};

use super::{End, Scenario, each, ensure, once};
use crate::clients::OperationId;
use crate::clients::steps::put;
use crate::history::Outcome;
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a killed leader is replaced before the election timeout",
        about: "Nothing was written for a second, although every member knew that the leader's \
                process was gone.",
        issue: None,
        run: killed_leader,
    },
    Scenario {
        name: "a minority that cannot connect to the leader does not depose it",
        about: "An election on one member's word would interrupt a cluster that works.",
        issue: None,
        run: wrong_suspicion,
    },
    Scenario {
        name: "writes that die with the leader are repeated",
        about: "Their clients waited for the request timeout, and then got an error.",
        issue: None,
        run: lost_writes,
    },
    Scenario {
        name: "a write that arrives in a snapshot is not repeated",
        about: "A member that skips entries cannot tell whether its write is among them.",
        issue: None,
        run: write_in_snapshot,
    },
    Scenario {
        name: "a write that reaches a former leader late is applied once",
        about: "The former leader must not pass on a write that its sender has repeated.",
        issue: None,
        run: late_write,
    },
];

pub(super) fn term(world: &World, id: MemberId) -> Option<Term> {
    world.running().find(|member| member.id == id).map(|member| member.node().status().term)
}

pub(super) fn others(world: &World, member: MemberId) -> Vec<MemberId> {
    world.ids().into_iter().filter(|id| *id != member).collect()
}

/// Requires that all writes of the key `once` succeed, and that no write of it is applied twice.
fn ensure_applied_once(world: &mut World, writes: &[OperationId]) -> Result<(), Failure> {
    for write in writes {
        let outcome = world.outcome_of(*write)?;
        ensure(matches!(outcome, Outcome::Answered(_)), || format!("a write: {outcome:?}"))?;
    }
    ensure_version(world, writes.len())
}

fn ensure_version(world: &mut World, writes: usize) -> Result<(), Failure> {
    world.run_for(Duration::from_secs(1))?;
    let leader = world.wait_for_leader()?;
    let version = world.get(leader, "once")?.map_or(0, |found| found.version);
    ensure(usize::try_from(version) == Ok(writes), || format!("{version} of {writes} writes"))?;
    world.finish()
}

fn killed_leader(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        world.settle()?;
        world.load(60);
        world.run_for(Duration::from_millis(20))?;
        let (begun, before) = (world.now(), term(world, leader));
        world.ends_by(End::Killed);
        world.kill(leader)?;
        let next = world.wait_for_leader()?;
        let (took, after) = (world.took(begun), term(world, next));
        ensure(took < 200, || format!("the election took {took} ms; the limit is 200 ms"))?;
        ensure(after == before.map(Term::next), || format!("term {before:?}, then {after:?}"))?;
        world.until_idle()?;
        world.finish()
    })
}

fn wrong_suspicion(seed: u64) -> Report {
    each(
        seed,
        [(3, 1), (5, 2)],
        |(founders, _)| Plan::quiet(seed, *founders),
        |world, (_, minority)| {
            let leader = world.wait_for_leader()?;
            world.settle()?;
            let before = term(world, leader);
            for id in others(world, leader).into_iter().take(*minority) {
                world.cut_link(leader, id);
                world.cut_link(id, leader);
                world.refuse(leader, id);
            }
            // This is shorter than an election timeout, so that it also holds without pre-votes.
            world.run_for(Duration::from_millis(350))?;
            world.restore_links();
            world.put("after", "the fault")?;
            world.settle()?;
            let after = term(world, leader);
            ensure(after == before, || format!("term {before:?}, then {after:?}"))?;
            world.finish()
        },
    )
}

fn lost_writes(seed: u64) -> Report {
    each(
        seed,
        [(3, End::Killed), (3, End::Power), (5, End::Killed)],
        |(founders, _)| Plan::quiet(seed, *founders),
        |world, (_, end)| {
            let leader = world.wait_for_leader()?;
            world.settle()?;
            // The writes are at different stages when the leader dies.
            let mut writes = Vec::new();
            for id in others(world, leader).repeat(6) {
                world.run_for(Duration::from_micros(300))?;
                writes.push(world.send_call(id, put("once", &writes.len().to_string())));
            }
            world.ends_by(*end);
            world.kill(leader)?;
            ensure_applied_once(world, &writes)
        },
    )
}

fn write_in_snapshot(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        world.settle()?;
        let (sender, next) = (others(world, leader)[0], others(world, leader)[1]);
        world.silence(leader, sender);
        world.silence(next, sender);
        world.send_call(sender, put("once", "it"));
        world.run_for(Duration::from_millis(50))?;
        world.transfer(next)?;
        world.until("the next leader", |world| world.leader() == Some(next))?;
        let behind = world.applied(sender);
        while world.base(next) <= behind.next().next() {
            let writes: Vec<_> = (0..32).map(|_| world.send_call(next, put("more", ""))).collect();
            writes.into_iter().try_for_each(|write| world.outcome_of(write).map(drop))?;
        }
        world.restore_links();
        world.until("the snapshot", |world| world.base(sender) > behind)?;
        world.put("after", "the snapshot")?;
        ensure_version(world, 1)
    })
}

fn late_write(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        world.settle()?;
        let (sender, next) = (others(world, leader)[0], others(world, leader)[1]);
        world.slow_link(sender, leader, Duration::from_millis(400));
        let write = world.send_call(sender, put("once", "it"));
        world.run_for(Duration::from_millis(50))?;
        world.transfer(next)?;
        ensure_applied_once(world, &[write])
    })
}
