//! Scenarios about stopped leaders, stalled disks and leadership transfers.

use std::time::Duration;

use base::{MemberId, Term};
use raft::Role;

use super::failover::term;
use super::{Scenario, each, ensure, few_or, once};
use crate::clients::steps::put;
use crate::coverage::Mark;
use crate::history::Outcome;
use crate::plan::{Pace, Plan};
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a leader that is stopped leaves another one",
        about: "When an operator stops the leader, clients must not have to wait for an election.",
        issue: None,
        run: stopped_leader,
    },
    Scenario {
        name: "a leader that is about to stop waits for a successor with a slow disk",
        about: "The transfer was abandoned before any follower had the complete log, so the \
                leader exited without a successor.",
        issue: None,
        run: stop_with_slow_followers,
    },
    Scenario {
        name: "a leader whose disk stalls leaves another one",
        about: "A leader with a stalled disk still sends heartbeats, so no other member takes \
                over and all writes block.",
        issue: None,
        run: stalled_leader,
    },
    Scenario {
        name: "a leader stays when all disks are slow",
        about: "With slow shared storage each leader handed over to the next, and almost no \
                request was served.",
        issue: None,
        run: all_disks_slow,
    },
    Scenario {
        name: "a leader stays when its writes take less than an election timeout",
        about: "The tick during which a write began was counted in full, so a write of 950 ms \
                caused a transfer where etcd holds no election.",
        issue: None,
        run: leader_is_almost_too_slow,
    },
    Scenario {
        name: "an idle member that is cut off gives up its leader although its disk stalls",
        about: "The sync before a database commit stopped the member's clock, so watches that \
                require a leader stayed open. etcd makes no such sync.",
        issue: None,
        run: idle_member_stalls,
    },
    Scenario {
        name: "an election does not time out while the candidate waits for its own disk",
        about: "With slow disks every candidate gave up before the votes arrived, so the cluster \
                had no leader until the disks recovered.",
        issue: None,
        run: candidate_is_slow,
    },
    Scenario {
        name: "a short partition causes no election while all disks stall",
        about: "The election timers ran during the stall, so there was an election that etcd does \
                not hold.",
        issue: None,
        run: partition_during_stall,
    },
    Scenario {
        name: "a leader that neither writes nor receives is replaced",
        about: "Such a leader does not step down, so its messages could prevent an election \
                forever.",
        issue: None,
        run: stalled_leader_receives_nothing,
    },
    Scenario {
        name: "a member that hands leadership over or drains does not spin",
        about: "A member that was asked to stop while its disk was slow used a full core until it \
                exited, because an overdue timer was never cleared.",
        issue: None,
        run: ends_without_spinning,
    },
    Scenario {
        name: "writes through followers survive a leadership transfer",
        about: "The leader dropped what was forwarded to it during a transfer, and those clients \
                waited for the request timeout.",
        issue: None,
        run: forwarded_during_transfer,
    },
    Scenario {
        name: "a failed leadership transfer revives no write",
        about: "A write that a follower's client had given up took effect a second later.",
        issue: None,
        run: forwarded_during_failed_transfer,
    },
    Scenario {
        name: "a follower whose disk stalls forwards no write that it cannot answer",
        about: "Its client got a lock without learning of it, and blocked all other clients.",
        issue: None,
        run: stalled_follower,
    },
];

fn another_serves(world: &mut World, leader: MemberId) -> Result<(), Failure> {
    world.until("another leader", |world| {
        world.running().any(|member| member.id != leader && member.serves())
    })
}

fn stopped_leader(seed: u64) -> Report {
    each(
        seed,
        [3, 5],
        |founders| Plan::quiet(seed, *founders),
        |world, _| {
            let leader = world.wait_for_leader()?;
            world.load(60);
            world.run_for(Duration::from_millis(20))?;
            let begun = world.now();
            world.stop(leader)?;
            another_serves(world, leader)?;
            let took = world.took(begun);
            ensure(took < 500, || format!("the handover took {took} ms; the limit is 500 ms"))?;
            world.until_idle()?;
            world.finish()
        },
    )
}

fn stop_with_slow_followers(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        world.settle()?;
        let before = term(world, leader);
        for id in world.ids().into_iter().filter(|id| *id != leader) {
            world.stall(id, Duration::from_millis(2_500));
        }
        let waiting = world.send_call(leader, put("slow", ""));
        world.run_for(Duration::from_secs(1))?;
        world.announce_stop(leader)?;
        world.run_for(Duration::from_secs(2))?;
        let (successor, after) = (world.leader(), term(world, leader));
        let has_moved = successor.is_some_and(|id| id != leader) && after == before.map(Term::next);
        ensure(has_moved, || format!("term {before:?}, then {successor:?} leads in {after:?}"))?;
        World::revision_of(&world.outcome_of(waiting)?)?;
        world.stop(leader)?;
        world.until_idle()?;
        world.finish()
    })
}

fn stalled_leader(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        world.put("before", "")?;
        let begun = world.now();
        world.stall(leader, Duration::from_secs(60));
        // A stalled disk is noticed only when there is something to write.
        world.send_call(leader, put("stalled", ""));
        another_serves(world, leader)?;
        let took = world.took(begun);
        ensure(took < 3_000, || format!("the handover took {took} ms"))?;
        world.put_many(50, "others")?;
        let took = world.took(begun);
        ensure(took < 30_000, || format!("the handover and writes took {took} ms"))?;
        let given = world.coverage.count(Mark::HandedOver);
        ensure(given == 1, || format!("the leader handed over {given} times"))?;
        world.finish()
    })
}

/// Writes keys one at a time while the disks of `slow` stall for `delay`. Every write must succeed,
/// and `leader` must keep its leadership.
fn write_slowly(
    world: &mut World,
    leader: MemberId,
    slow: &[MemberId],
    delay: Duration,
) -> Result<(), Failure> {
    for round in 0..20 {
        slow.iter().for_each(|id| world.stall(*id, delay));
        let put = world.send_call(leader, put("slow", &round.to_string()));
        World::revision_of(&world.outcome_of(put)?)?;
    }
    let (given, leads) = (world.coverage.count(Mark::HandedOver), world.leader());
    ensure(given == 0 && leads == Some(leader), || format!("{given} transfers; {leads:?} leads"))?;
    world.finish()
}

fn all_disks_slow(seed: u64) -> Report {
    each(
        seed,
        [(3, 1_200), (3, 4_000), (5, 2_000)],
        |(founders, _)| Plan::quiet(seed, *founders),
        |world, (_, millis)| {
            let (leader, all) = (world.wait_for_leader()?, world.ids());
            world.settle()?;
            write_slowly(world, leader, &all, Duration::from_millis(*millis))
        },
    )
}

fn leader_is_almost_too_slow(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        for round in 0..10 {
            world.settle()?;
            // Begin each write at another point between two ticks.
            world.run_for(Duration::from_millis(500 + 17 * round))?;
            world.stall(leader, Duration::from_millis(970));
            let put = world.send_call(leader, put("slow", ""));
            World::revision_of(&world.outcome_of(put)?)?;
        }
        let given = world.coverage.count(Mark::HandedOver);
        ensure(given == 0, || format!("the leader handed over {given} times"))?;
        world.finish()
    })
}

fn idle_member_stalls(seed: u64) -> Report {
    each(
        seed,
        [Role::Leader, Role::Follower],
        |_| Plan::quiet(seed, 3),
        |world, role| {
            let leader = world.wait_for_leader()?;
            // The leader has no write of its own to make once the cluster version is set.
            world.run_for(Duration::from_secs(10))?;
            let id = if *role == Role::Leader { leader } else { world.follower()? };
            let put = world.send_call(id, put("last", ""));
            World::revision_of(&world.outcome_of(put)?)?;
            world.stall(id, Duration::from_secs(6));
            world.isolate(id);
            world.run_for(Duration::from_secs(4))?;
            let known = world.member(id).map(|member| member.status().leader);
            ensure(known == Some(MemberId::NONE), || format!("its leader is still {known:?}"))?;
            world.restore_links();
            world.finish()
        },
    )
}

fn candidate_is_slow(seed: u64) -> Report {
    once(seed, 3, |world| {
        let former = world.wait_for_leader()?;
        // Let the leader set the cluster version first, or the candidate would lack that entry.
        world.run_for(Duration::from_secs(1))?;
        let (candidate, before) = (world.follower()?, term(world, former));
        // This is longer than any election timeout.
        world.stall(candidate, Duration::from_secs(3));
        world.transfer(candidate)?;
        another_serves(world, former)?;
        let (leader, after) = (world.leader(), term(world, candidate));
        ensure(leader == Some(candidate) && after == before.map(Term::next), || {
            format!("term {before:?}, then {leader:?} leads in term {after:?}")
        })?;
        world.finish()
    })
}

fn partition_during_stall(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        world.settle()?;
        let before = term(world, leader);
        world.ids().into_iter().for_each(|id| world.stall(id, Duration::from_secs(6)));
        world.send_call(leader, put("stalled", ""));
        world.run_for(Duration::from_millis(200))?;
        world.isolate(leader);
        world.run_for(Duration::from_secs(4))?;
        world.restore_links();
        world.run_for(Duration::from_secs(6))?;
        world.put("after", "")?;
        let after = term(world, leader);
        ensure(after == before, || format!("term {before:?}, then {after:?}"))?;
        world.finish()
    })
}

fn stalled_leader_receives_nothing(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        world.settle()?;
        world.stall(leader, Duration::from_secs(60));
        for other in world.ids().into_iter().filter(|id| *id != leader) {
            world.cut_link(other, leader);
        }
        // Each write makes the leader send entries.
        for _ in 0..40 {
            world.send_call(leader, put("stalled", ""));
            world.run_for(Duration::from_millis(200))?;
        }
        let is_replaced = world.running().any(|member| member.id != leader && member.serves());
        ensure(is_replaced, || "no other member leads after 8 s".to_owned())?;
        world.finish()
    })
}

/// The situation of the member that is stopped.
#[derive(Debug, Clone, Copy)]
enum Ends {
    /// The member leads, and can transfer leadership.
    Leading,
    /// The member leads, but cannot reach any other member.
    CutOff,
    /// The member is a follower.
    Following,
    /// The member is the only one in the cluster.
    Alone,
}

fn ends_without_spinning(seed: u64) -> Report {
    let all = [Ends::Leading, Ends::CutOff, Ends::Following, Ends::Alone];
    // The busy loop needed a slow disk, so the short run tests only that case.
    let variants =
        all.into_iter().flat_map(|how| [(how, true), (how, false)].into_iter().take(few_or(1, 2)));
    let plan = |(how, _): &(Ends, bool)| {
        let founders = if matches!(how, Ends::Alone) { 1 } else { 3 };
        let mut plan = Plan::quiet(seed, founders);
        plan.paces = vec![
            Pace {
                log: Duration::from_millis(2),
                apply: Duration::from_millis(2),
                commit: Duration::from_millis(200),
            };
            8
        ];
        plan
    };
    each(seed, variants, plan, |world, (how, is_stalled)| {
        let leader = world.wait_for_leader()?;
        world.load(200);
        world.run_for(Duration::from_millis(150))?;
        let ending = match how {
            Ends::Following => world.follower()?,
            _ => leader,
        };
        if *is_stalled {
            world.stall(ending, Duration::from_secs(3));
        }
        match how {
            Ends::Leading => {}
            Ends::CutOff => world.isolate(ending),
            Ends::Following | Ends::Alone => {}
        }
        // Delay applying, so that the leader's periodic tasks become due during the shutdown.
        world.hold_apply(ending, Duration::from_millis(700))?;
        let events = world.events();
        world.stop(ending)?;
        world.until("the member's exit", |world| {
            world.coverage.count(Mark::StoppedGracefully) == 1
        })?;
        let events = world.events() - events;
        ensure(events < 40_000, || format!("the shutdown took {events} events"))?;
        world.restore_links();
        world.until_idle()?;
        world.finish()
    })
}

fn forwarded_during_transfer(seed: u64) -> Report {
    once(seed, 3, |world| {
        world.settle()?;
        let (leader, next) = (world.wait_for_leader()?, world.follower()?);
        // The transfer has to wait until the next leader has stored this write.
        world.stall(next, Duration::from_millis(400));
        world.put("before", "the transfer")?;
        world.transfer(next)?;
        let ids = world.ids().into_iter();
        let sent: Vec<_> = ids.map(|id| world.send_call(id, put("during", "it"))).collect();
        for operation in sent {
            let outcome = world.outcome_of(operation)?;
            ensure(matches!(outcome, Outcome::Answered(_)), || format!("a write: {outcome:?}"))?;
        }
        let new_leader = world.wait_for_leader()?;
        ensure(new_leader == next, || format!("{leader} has left {new_leader} as the leader"))?;
        world.finish()
    })
}

fn forwarded_during_failed_transfer(seed: u64) -> Report {
    once(seed, 3, |world| {
        world.settle()?;
        let (leader, target) = (world.wait_for_leader()?, world.follower()?);
        world.stall(target, Duration::from_secs(3));
        world.put("before", "the transfer")?;
        world.transfer(target)?;
        for id in world.ids().into_iter().filter(|id| ![leader, target].contains(id)) {
            world.send_call(id, put("during", "it"));
        }
        world.run_for(Duration::from_secs(4))?;
        let late = world.get(leader, "during")?;
        ensure(late.is_none(), || "the write took effect after the transfer".to_owned())?;
        world.finish()
    })
}

fn stalled_follower(seed: u64) -> Report {
    once(seed, 3, |world| {
        world.settle()?;
        let (leader, stalled) = (world.wait_for_leader()?, world.follower()?);
        world.stall(stalled, Duration::from_secs(3));
        world.put("before", "it occupies the disk")?;
        world.run_for(Duration::from_millis(300))?;
        let waiting = world.send_call(stalled, put("lock", "taken"));
        world.run_for(Duration::from_secs(2))?;
        let early = world.get(leader, "lock")?;
        ensure(early.is_none(), || "the write took effect during the stall".to_owned())?;
        let outcome = world.outcome_of(waiting)?;
        ensure(matches!(outcome, Outcome::Answered(_)), || format!("afterwards: {outcome:?}"))?;
        world.finish()
    })
}
