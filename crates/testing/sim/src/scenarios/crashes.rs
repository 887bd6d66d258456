//! Scenarios that kill members or cut their power under load.

use std::time::Duration;

use base::Moment;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};

use super::{End, Scenario, each, ends, ensure, few_or, some_of};
use crate::clients::steps::put;
use crate::coverage::Mark;
use crate::history::{Call, Outcome};
use crate::plan::{Pace, Plan};
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "every entry has its effect once whenever a member is killed",
        about: "Members that were killed under high load restarted with different revisions and \
                keys than the others, because the applied index could reach the disk without the \
                entries' changes.",
        issue: Some(13766),
        run: killed_under_load,
    },
    Scenario {
        name: "a member alone does not forget what it has acknowledged",
        about: "A single-member cluster acknowledged writes that were not yet on disk, and lost \
                them in a power loss.",
        issue: Some(14370),
        run: alone_without_power,
    },
    Scenario {
        name: "every entry has its effect once whenever a defragmentation is interrupted",
        about: "A member that crashed during a defragmentation reapplied entries that its \
                database already contained, so its revision stayed ahead of the other members.",
        issue: Some(14685),
        run: killed_while_defragmented,
    },
    Scenario {
        name: "a member alone ends at once when it is told to",
        about: "A member was killed under load, restarted, and asked to stop before it became \
                leader. It waited forever for entries that only a leader could commit.",
        issue: None,
        run: stopped_at_once,
    },
];

/// Crashes are injected within this many disk operations.
const WINDOW: u64 = 120;

/// A plan with slow database commits, so that many changes exist only in memory.
fn busy(seed: u64, founders: u64, at: u64) -> Plan {
    let mut plan = Plan::quiet(seed, founders);
    let pace = Pace {
        log: Duration::from_micros(300),
        apply: Duration::from_micros(100),
        commit: Duration::from_millis(8),
    };
    plan.paces = vec![pace; 8];
    for settings in &mut plan.settings {
        // Test with snapshots, and without one that would reveal what the database must contain.
        settings.snapshot_count = if at % 4 < 2 { 20 } else { 100_000 };
    }
    plan.load.think = Duration::from_millis(1);
    plan
}

/// A transaction that reveals if it is applied twice: it increments the counter if the version
/// matches, and writes another key otherwise.
fn increment(version: i64) -> Call {
    let put = |key: &str| {
        let put = PutRequest { key: key.to_owned().into(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Version.into(),
        key: "counter".into(),
        target_union: Some(TargetUnion::Version(version)),
        ..Compare::default()
    };
    Call::Txn(TxnRequest {
        compare: vec![compare],
        success: vec![put("counter")],
        failure: vec![put("missed")],
    })
}

/// Checks that the next write gets the revision after the highest that any member has reached.
fn revisions_are_complete(world: &mut World) -> Result<(), Failure> {
    let outcomes = world.history.log.outcomes.values().cloned();
    let answered = outcomes.filter_map(Result::ok).map(Outcome::Answered);
    let last = answered.filter_map(|outcome| World::revision_of(&outcome).ok()).max().unwrap_or(0);
    let next = world.put("next", "")?;
    ensure(next == last + 1, || format!("the write after revision {last} has revision {next}"))
}

/// Runs a random load with increments in between, and crashes one member meanwhile.
fn under_load(world: &mut World, at: u64, end: End, defragments: bool) -> Result<(), Failure> {
    let leader = world.wait_for_leader()?;
    world.load(120);
    world.run_for(Duration::from_millis(30))?;
    let victim = if at.is_multiple_of(2) { leader } else { world.follower().unwrap_or(leader) };
    let before = world.crashes();
    world.ends_by(end);
    world.crash(victim, at);
    let mut until = Moment::default();
    for version in 0.. {
        if world.crashes() > before && world.clients.is_idle() {
            break;
        }
        if defragments && world.now() >= until {
            until = world.now() + Duration::from_millis(3);
            world.commit_database(victim)?;
        }
        let asked = if world.leader().is_some() { leader } else { victim };
        world.ask(asked, increment(version))?;
        world.run_for(Duration::from_micros(500))?;
    }
    world.until_restarted(before)?;
    revisions_are_complete(world)?;
    world.finish()
}

fn killed_under_load(seed: u64) -> Report {
    let variants = ends(&some_of(WINDOW, seed, few_or(8, 12)));
    let variants = variants.into_iter().map(|(at, end)| (if at % 3 == 0 { 1 } else { 3 }, at, end));
    let plan = |(founders, at, _): &(u64, u64, End)| busy(seed, *founders, *at);
    each(seed, variants, plan, |world, (_, at, end)| under_load(world, *at, *end, false))
}

fn killed_while_defragmented(seed: u64) -> Report {
    let variants = ends(&some_of(WINDOW, seed, few_or(8, 12)));
    let variants = variants.into_iter().map(|(at, end)| (if at % 3 == 0 { 3 } else { 1 }, at, end));
    let plan = |(founders, at, _): &(u64, u64, End)| busy(seed, *founders, *at);
    each(seed, variants, plan, |world, (_, at, end)| under_load(world, *at, *end, true))
}

fn alone_without_power(seed: u64) -> Report {
    let points = some_of(60, seed, few_or(8, 12));
    each(
        seed,
        points,
        |_| Plan::quiet(seed, 1),
        |world, at| {
            let one = world.wait_for_leader()?;
            let before = world.crashes();
            world.ends_by(End::Power);
            world.crash(one, *at);
            let mut acknowledged = Vec::new();
            for number in 0.. {
                let key = format!("key/{number}");
                match world.ask(one, put(&key, "kept"))? {
                    Outcome::Answered(_) => acknowledged.push(key),
                    _ => break,
                }
            }
            world.until_restarted(before)?;
            for key in &acknowledged {
                let found = world.get(one, key)?;
                ensure(found.is_some(), || format!("{key} was acknowledged, and is gone"))?;
            }
            ensure(!acknowledged.is_empty() || *at < 20, || {
                format!("nothing is written in {at} operations")
            })?;
            world.finish()
        },
    )
}

fn stopped_at_once(seed: u64) -> Report {
    each(
        seed,
        some_of(60, seed, few_or(8, 12)),
        |at| busy(seed, 1, *at),
        |world, at| {
            let one = world.wait_for_leader()?;
            world.load(300);
            world.run_for(Duration::from_millis(20) + Duration::from_micros(100 * at))?;
            world.ends_by(End::Killed);
            world.kill(one)?;
            world.until("a start", |world| world.running().count() == 1)?;
            world.stop(one)?;
            world.until("a stop", |world| world.coverage.count(Mark::StoppedGracefully) > 0)?;
            world.finish()
        },
    )
}
