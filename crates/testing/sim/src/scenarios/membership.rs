//! Scenarios that add, update and remove members.

use std::time::Duration;

use base::MemberId;
use node::requests::membership;

use super::{Scenario, each, ensure};
use crate::clients::steps::put;
use crate::coverage::Mark;
use crate::history::Outcome;
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a learner whose addresses change stays a learner",
        about: "After its addresses were updated, a learner was listed as a voter. It could not \
                be promoted, and a second learner could be added.",
        issue: Some(21694),
        run: learner_updated,
    },
    Scenario {
        name: "a removed member does not come back",
        about: "After restarts and joins, members that had been removed long ago reappeared, and \
                no leader could be elected without them.",
        issue: Some(20967),
        run: removed_for_good,
    },
    Scenario {
        name: "a member alone is not any more when another is added",
        about: "After a second member has joined, the first must not acknowledge writes or answer \
                linearizable reads on its own.",
        issue: None,
        run: alone_no_more,
    },
    Scenario {
        name: "a member left alone has what the removed one answered",
        about: "A member that was being removed acknowledged a write, and the remaining member \
                then answered a read without that write.",
        issue: None,
        run: left_alone,
    },
    Scenario {
        name: "a removed member is told after the others",
        about: "A leader that removes itself and exits at once may leave members that have not \
                learned of the removal and still need its vote.",
        issue: None,
        run: notified_after_the_others,
    },
];

fn is_learner(world: &World, at: MemberId, id: MemberId) -> Option<bool> {
    world.members_of(at).iter().find(|member| member.id == id).map(|member| member.is_learner)
}

/// Waits until `count` members are running and have applied the same entries.
fn all_run(world: &mut World, count: usize) -> Result<(), Failure> {
    world.until("all members", |world| world.running().count() == count)?;
    world.settle()
}

fn learner_updated(seed: u64) -> Report {
    each(
        seed,
        [false, true],
        |_| Plan::quiet(seed, 3),
        |world, restarts| {
            let leader = world.wait_for_leader()?;
            let learner = world.add_member(leader, true)?;
            all_run(world, 4)?;
            let urls = vec!["http://elsewhere:2380".to_owned()];
            let leader = world.wait_for_leader()?;
            world.propose_change(leader, membership::update(learner, urls.clone()))?;
            world.settle()?;
            if *restarts {
                world.restart_all()?;
                world.settle()?;
            }
            for id in world.ids() {
                let role = is_learner(world, id, learner);
                ensure(role == Some(true), || format!("{id} has is_learner: {role:?}"))?;
                let all = world.members_of(id);
                let listed = all.into_iter().find(|one| one.id == learner).map(|one| one.peer_urls);
                ensure(listed.as_ref() == Some(&urls), || {
                    format!("{id} has the addresses {listed:?}")
                })?;
            }
            let refused = world.coverage.count(Mark::ChangeRefused);
            let leader = world.wait_for_leader()?;
            world.add_member(leader, true)?;
            world
                .until("a refusal", |world| world.coverage.count(Mark::ChangeRefused) > refused)?;
            world.settle()?;
            let leader = world.wait_for_leader()?;
            world.ask_change(leader, membership::promote(learner))?;
            world.settle()?;
            for id in world.ids() {
                let role = is_learner(world, id, learner);
                ensure(role == Some(false), || format!("{id} still has is_learner: {role:?}"))?;
                let counts = world.member(id).map(|member| {
                    member.node().raft().tracker().configuration().voters.contains(learner)
                });
                ensure(counts == Some(true), || format!("{id} does not count its vote"))?;
            }
            world.finish()
        },
    )
}

/// Adds and removes members, adds another (optionally through a snapshot), and restarts the
/// cluster. No removed member may reappear.
fn removed_for_good(seed: u64) -> Report {
    each(
        seed,
        [false, true],
        |_| Plan::quiet(seed, 3),
        |world, by_snapshot| {
            let mut gone = Vec::new();
            for _ in 0..2 {
                let leader = world.wait_for_leader()?;
                let added = world.add_member(leader, true)?;
                all_run(world, 4)?;
                let leader = world.wait_for_leader()?;
                world.propose_change(leader, membership::remove(added))?;
                world.until("the member's exit", |world| world.running().count() == 3)?;
                gone.push(added);
                world.settle()?;
            }
            if *by_snapshot {
                world.put_many(300, "more")?;
            }
            let leader = world.wait_for_leader()?;
            world.add_member(leader, true)?;
            all_run(world, 4)?;
            for _ in 0..2 {
                world.restart_all()?;
                world.settle()?;
                for id in world.ids() {
                    let back = world.members_of(id).into_iter().find(|one| gone.contains(&one.id));
                    ensure(back.is_none(), || format!("{id} has {back:?} again"))?;
                    let member = world.member(id);
                    let known = member.map(|member| member.shared().removed_members());
                    let knows = known.is_some_and(|known| gone.iter().all(|id| known.contains(id)));
                    ensure(knows, || format!("{id} forgot the removed members"))?;
                }
            }
            world.finish()
        },
    )
}

fn alone_no_more(seed: u64) -> Report {
    super::once(seed, 1, |world| {
        world.until("a sole voter", |world| {
            world.running().any(|one| one.node().status().is_alone)
        })?;
        let first = world.wait_for_leader()?;
        let second = world.add_member(first, false)?;
        all_run(world, 2)?;
        let is_alone = world.running().any(|member| member.node().status().is_alone);
        ensure(!is_alone, || "a member still acts as the only voter".to_owned())?;
        // Writes and reads now need both members.
        world.put_many(20, "both")?;
        world.isolate(second);
        world.run_for(Duration::from_millis(10))?;
        let mut calls = Vec::new();
        for number in 0..20 {
            calls.push(world.send_call(first, put(&format!("alone/{number}"), "")));
            calls.push(world.send_call(first, crate::clients::steps::get("many/00")));
            world.run_for(Duration::from_millis(150))?;
        }
        for call in calls {
            let outcome = world.outcome_of(call)?;
            let is_answered = matches!(outcome, Outcome::Answered(_) | Outcome::Failed(_));
            ensure(!is_answered, || format!("no quorum, but the call returned {outcome:?}"))?;
        }
        world.finish()
    })
}

/// A removal and a write are committed in that order. The remaining member is read when it has
/// applied the removal but not yet the write.
fn left_alone(seed: u64) -> Report {
    let mut plan = Plan::quiet(seed, 2);
    for pace in &mut plan.paces {
        // Apply slowly, so that the read falls between the removal and the write.
        pace.apply = Duration::from_millis(20);
    }
    each(
        seed,
        [()],
        |()| plan.clone(),
        |world, ()| {
            let stays = world.wait_for_leader()?;
            let goes = world.follower()?;
            world.put("key", "old")?;
            world.settle()?;
            for id in [stays, goes] {
                world.hold_apply(id, Duration::from_secs(100))?;
            }
            let before = world.committed(stays);
            world.propose_change(stays, membership::remove(goes))?;
            world.until("the removal", |world| world.committed(stays) > before)?;
            let removal = world.committed(stays);
            let write = world.send_call(goes, put("key", "new"));
            world.until("the write", |world| world.committed(stays) > removal)?;
            world.hold_apply(goes, Duration::ZERO)?;
            let outcome = world.outcome_of(write)?;
            ensure(matches!(outcome, Outcome::Answered(_)), || format!("the write: {outcome:?}"))?;
            world.hold_apply(stays, Duration::ZERO)?;
            world.until("a sole voter", |world| {
                world.running().any(|one| one.id == stays && one.status().is_alone)
            })?;
            world.hold_apply(stays, Duration::from_secs(1))?;
            let read = world.get(stays, "key")?.map(|kv| kv.value);
            ensure(read.as_deref() == Some(b"new"), || format!("the survivor reads {read:?}"))?;
            world.finish()
        },
    )
}

fn notified_after_the_others(seed: u64) -> Report {
    each(
        seed,
        [true, false],
        |_| Plan::quiet(seed, 3),
        |world, removed_leads| {
            let leader = world.wait_for_leader()?;
            let victim = if *removed_leads { leader } else { world.follower()? };
            world.propose_change(leader, membership::remove(victim))?;
            if *removed_leads {
                world
                    .until("the member's exit", |world| world.coverage.count(Mark::Removed) == 1)?;
            }
            world.settle()?;
            let left = world.wait_for_leader()?;
            ensure(left != victim, || "the removed member leads".to_owned())?;
            for id in world.ids().into_iter().filter(|id| *id != victim) {
                let is_listed = world.members_of(id).iter().any(|member| member.id == victim);
                ensure(!is_listed, || format!("{id} lists the removed member"))?;
            }
            world.put("two", "go on")?;
            world.finish()
        },
    )
}
