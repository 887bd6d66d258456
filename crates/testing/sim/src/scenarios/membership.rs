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
    Scenario {
        name: "a removed leader stays until the last member knows",
        about: "The leader of two members removed itself and was cut off. It exited after a \
                second, and the other member waited for its vote for ever.",
        issue: None,
        run: last_member_learns_of_removal,
    },
    Scenario {
        name: "a torn catch-up does not let a minority elect a leader",
        about: "A member died in the write that gave it two promotions, before their commit index. \
                It then won an election with two of five votes.",
        issue: Some(7625),
        run: torn_catch_up,
    },
    Scenario {
        name: "the member with the newest log learns of a removal from a candidate",
        about: "Two of three voters had no leader. One knew that the fourth voter was removed, but \
                only the other had the log to win an election.",
        issue: None,
        run: learns_from_candidate,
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

/// The follower never hears that the removal is committed. The link returns before the removed
/// member gives up, or after that, when only its next start can tell the follower.
fn last_member_learns_of_removal(seed: u64) -> Report {
    each(
        seed,
        [(4, 0), (12, 1)],
        |_| Plan::quiet(seed, 2),
        |world, (seconds, gave_up)| {
            world.put("key", "value")?;
            world.settle()?;
            let (goes, stays) = (world.wait_for_leader()?, world.follower()?);
            // A member that is about to stop accepts no transfer, so the leader removes itself.
            world.announce_stop(stays)?;
            world.run_for(Duration::from_millis(300))?;
            let before = world.committed(goes);
            world.propose_change(goes, membership::remove(goes))?;
            world.until("the removal", |world| world.committed(goes) > before)?;
            world.isolate(goes);
            world.run_for(Duration::from_secs(*seconds))?;
            let listed = world.members_of(stays).len();
            ensure(listed == 2, || "the follower has learned of the removal".to_owned())?;
            let exits = world.coverage.count(Mark::RemovedUnconfirmed);
            ensure(exits == *gave_up, || format!("the removed member has exited {exits} times"))?;
            world.restore_links();
            world.until("the member's exit", |world| world.coverage.count(Mark::Removed) == 1)?;
            world.progress("the last member")?;
            world.finish()
        },
    )
}

/// One follower misses two promotions, and is killed at each step of the write that catches it up.
/// The other follower lacks the last entry. Those two are no quorum of the five voters. If the
/// other follower sent its commit index with its vote, that alone would end the election.
fn torn_catch_up(seed: u64) -> Report {
    let mut plan = Plan::quiet(seed, 3);
    for settings in &mut plan.settings {
        (settings.max_learners, settings.snapshot_count) = (2, 1_000);
    }
    each(
        seed,
        [0, 1, 2, 3],
        |_| plan.clone(),
        |world, operations| {
            let leader = world.wait_for_leader()?;
            let followers = Vec::from_iter(world.ids().into_iter().filter(|id| *id != leader));
            let (torn, other) = (followers[0], followers[1]);
            let mut learners = Vec::new();
            for count in [4, 5] {
                learners.push(world.add_member(leader, true)?);
                all_run(world, count)?;
            }
            world.isolate(torn);
            for learner in learners {
                world.propose_change(leader, membership::promote(learner))?;
                world.until("a promotion", |world| {
                    is_learner(world, other, learner) == Some(false)
                })?;
            }
            world.isolate(other);
            // The log is written in pieces of 128 KiB, and the hard state comes last.
            let write = world.send_call(leader, put("key", &"x".repeat(200_000)));
            let outcome = world.outcome_of(write)?;
            ensure(matches!(outcome, Outcome::Answered(_)), || format!("the write: {outcome:?}"))?;
            world.restore_links();
            world.isolate(other);
            (world.killed, world.votes_like_etcd) = (Some(true), true);
            world.crash(torn, *operations);
            world.until("the crash", |world| world.crashes() > 0)?;
            world.restore_links();
            for id in world.ids().into_iter().filter(|id| ![torn, other].contains(id)) {
                world.isolate(id);
            }
            let term = |world: &World| world.running().map(|it| it.status().term).max();
            let before = term(world);
            world.run_for(Duration::from_secs(10))?;
            ensure(term(world) == before, || "two of five voters held an election".to_owned())?;
            world.finish()
        },
    )
}

fn learns_from_candidate(seed: u64) -> Report {
    super::once(seed, 4, |world| {
        world.put("key", "old")?;
        world.settle()?;
        let leader = world.wait_for_leader()?;
        let followers = Vec::from_iter(world.ids().into_iter().filter(|id| *id != leader));
        let (longest, knowing, removed) = (followers[0], followers[1], followers[2]);
        let keep_only = |world: &mut World, open: &[(MemberId, MemberId)]| {
            world.restore_links();
            let links = followers.iter().flat_map(|id| [(leader, *id), (*id, leader)]);
            links
                .filter(|link| !open.contains(link))
                .for_each(|(from, to)| world.silence(from, to));
        };
        let removal = world.committed(leader).next();
        keep_only(world, &[(leader, longest), (leader, knowing), (knowing, leader)]);
        world.propose_change(leader, membership::remove(removed))?;
        world.until("the removal", |world| world.stable(knowing) == removal)?;
        keep_only(world, &[(leader, longest), (knowing, leader)]);
        world.send_call(leader, put("key", "new"));
        world.until("the write", |world| world.stable(longest) > removal)?;
        keep_only(world, &[(leader, removed), (removed, leader)]);
        world.until("the commit", |world| world.committed(leader) == removal)?;
        // A heartbeat tells the commit index, but carries no entry.
        keep_only(world, &[]);
        world.run_for(Duration::from_millis(20))?;
        keep_only(world, &[(leader, knowing)]);
        world.until("a heartbeat", |world| world.applied(knowing) == removal)?;
        let is_prepared = world.stable(knowing) == removal && world.committed(longest) < removal;
        ensure(is_prepared, || "the followers know too much".to_owned())?;
        world.isolate(leader);
        world.isolate(removed);
        world.until("a new leader", |world| world.leader() == Some(longest))?;
        world.finish()
    })
}
