//! Scenarios in which a damaged database is replaced by a copy from another member.

use std::time::Duration;

use base::MemberId;

use super::{End, Scenario, each, ends, ensure, once, some_of};
use crate::clients::steps::put;
use crate::coverage::Mark;
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a damaged database is lent by another member",
        about: "A member with a corrupt database exited and had to be replaced by an operator, \
                although the other members had all the data.",
        issue: None,
        run: lent,
    },
    Scenario {
        name: "a leader with a damaged database is repaired, too",
        about: "The leader must transfer leadership first, because a leader that cannot apply \
                entries cannot answer clients.",
        issue: None,
        run: lent_to_leader,
    },
    Scenario {
        name: "a repair may end anywhere",
        about: "A member that is killed or loses power while its damaged database is being \
                replaced must restart and complete the repair.",
        issue: None,
        run: interrupted,
    },
    Scenario {
        name: "a member that starts damaged brings its lender up to date",
        about: "Only the damaged member had the last writes. Without its database it did not know \
                the other members, could not be elected, and exited.",
        issue: None,
        run: lender_behind,
    },
    Scenario {
        name: "every kind of damage at the start is repaired",
        about: "A member exited when its rows could not be read, when its last commit was lost with \
                a meta page, or when the others came up more than a minute later.",
        issue: None,
        run: damaged_at_start,
    },
    Scenario {
        name: "a damaged database keeps its checksums until it is replaced",
        about: "The checksums were removed before the database was replaced. A member that was \
                killed in between restarted with the damaged values.",
        issue: None,
        run: interrupted_at_start,
    },
    Scenario {
        name: "a damaged log is refused, not cut off",
        about: "Only a database can be replaced. A member that took damage in its log for a torn \
                write would forget entries that it has acknowledged.",
        issue: None,
        run: damaged_log,
    },
];

/// Writes enough data that later writes leave most database pages untouched.
fn fill(world: &mut World) -> Result<(), Failure> {
    world.put_many(60, &"before".repeat(200))?;
    world.run_for(Duration::from_millis(300))
}

/// Damages a member's database, and runs until a replacement is installed, either by this process
/// or after a restart.
fn repair(world: &mut World, id: MemberId) -> Result<(), Failure> {
    world.damage_database(id);
    for _ in 0..20 {
        world.put_many(8, "meanwhile")?;
        // Wait for the next commit. Some commits are followed by a scrub of the pages.
        world.run_for(Duration::from_millis(150))?;
        if !world.is_corrupt(id) {
            break;
        }
    }
    world.until("a repair", |world| !world.is_corrupt(id))
}

fn lent(seed: u64) -> Report {
    once(seed, 3, |world| {
        world.wait_for_leader()?;
        fill(world)?;
        let damaged = world.follower()?;
        repair(world, damaged)?;
        world.put_many(5, "after")?;
        world.settle()?;
        ensure(world.coverage.count(Mark::StoppedByDisk) + world.crashes() == 0, || {
            "a member exited".to_owned()
        })?;
        world.finish()
    })
}

fn lent_to_leader(seed: u64) -> Report {
    once(seed, 3, |world| {
        let damaged = world.wait_for_leader()?;
        fill(world)?;
        repair(world, damaged)?;
        let leader = world.wait_for_leader()?;
        ensure(leader != damaged, || format!("{damaged} still leads"))?;
        world.settle()?;
        world.finish()
    })
}

/// Counts the disk operations of a damaged member until it is repaired.
fn operations_of_a_repair(seed: u64) -> u64 {
    let mut world = super::quiet(Plan::quiet(seed, 3));
    let mut measure = || -> Result<u64, Failure> {
        world.wait_for_leader()?;
        fill(&mut world)?;
        let damaged = world.follower()?;
        let first = world.operations(damaged);
        repair(&mut world, damaged)?;
        Ok(world.operations(damaged) - first)
    };
    measure().unwrap_or(0)
}

fn interrupted(seed: u64) -> Report {
    let operations = operations_of_a_repair(seed);
    // Run at least one variant, which fails if the operations could not be counted.
    let variants = ends(&some_of(operations.max(1), seed, 5));
    each(
        seed,
        variants,
        |_| Plan::quiet(seed, 3),
        |world, (at, end): &(u64, End)| {
            ensure(operations > 12, || format!("a repair takes {operations} operations"))?;
            world.wait_for_leader()?;
            fill(world)?;
            let damaged = world.follower()?;
            let before = world.crashes();
            world.ends_by(*end);
            world.crash(damaged, *at);
            repair(world, damaged)?;
            if world.until_ended(before)? {
                world.until_restarted(before)?;
            }
            world.settle()?;
            world.finish()
        },
    )
}

/// Text in the values that [`fill`] writes.
const VALUE: &[u8] = b"beforebefore";

/// A plan for three members that take a snapshot every `count` entries.
fn with_snapshots(seed: u64, count: u64) -> Plan {
    let mut plan = Plan::quiet(seed, 3);
    plan.settings.iter_mut().for_each(|settings| settings.snapshot_count = count);
    plan
}

/// Kills a member. The power stays on, so that the checksums survive.
fn kill(world: &mut World, id: MemberId) -> Result<(), Failure> {
    world.ends_by(End::Killed);
    world.kill(id)
}

fn is_damaged(world: &World, id: MemberId) -> Option<bool> {
    let member = world.running().find(|member| member.id == id);
    member.map(|member| member.node().status().is_damaged)
}

/// Waits until a member has started damaged, and then until it is repaired without having exited.
fn until_repaired(world: &mut World, id: MemberId) -> Result<(), Failure> {
    world.until("a start with damage", |world| is_damaged(world, id) == Some(true))?;
    world.until("a repair", |world| is_damaged(world, id) == Some(false))?;
    ensure(world.coverage.count(Mark::StoppedByDisk) == 0, || format!("{id} has exited"))
}

fn lender_behind(seed: u64) -> Report {
    // Without a snapshot the membership is only in the log; otherwise it is in the snapshot file.
    let snapshot_counts = [10_000, 50];
    each(
        seed,
        snapshot_counts,
        |count| with_snapshots(seed, *count),
        |world, _| {
            let damaged = world.wait_for_leader()?;
            fill(world)?;
            let behind = world.follower()?;
            world.isolate(behind);
            for _ in 0..3 {
                world.ask(damaged, put("last", "acknowledged"))?;
            }
            world.run_for(Duration::from_millis(300))?;
            ensure(world.committed(behind) < world.committed(damaged), || "no member lags".into())?;
            kill(world, damaged)?;
            world.damage_text(damaged, VALUE);
            world.restore_links();
            for other in world.ids().into_iter().filter(|id| ![damaged, behind].contains(id)) {
                world.isolate(other);
            }
            until_repaired(world, damaged)?;
            world.wait_for_leader()?;
            let last = world.get(damaged, "last")?;
            ensure(last.is_some(), || "an acknowledged write is lost".to_owned())?;
            world.restore_links();
            world.settle()?;
            world.finish()
        },
    )
}

#[derive(Debug, Clone, Copy)]
enum Start {
    /// A row is malformed, and there are no page checksums, as in a directory from etcd.
    MalformedRow,
    /// The newest meta page is damaged, and the other one is older than the last snapshot.
    NewestMeta,
    /// The other members cannot be reached for a long time.
    NoQuorum,
}

fn damaged_at_start(seed: u64) -> Report {
    each(
        seed,
        [Start::MalformedRow, Start::NewestMeta, Start::NoQuorum],
        |_| with_snapshots(seed, 0),
        |world, start| {
            world.wait_for_leader()?;
            fill(world)?;
            let damaged = world.follower()?;
            kill(world, damaged)?;
            match start {
                Start::MalformedRow => {
                    world.remove_sums(damaged);
                    world.damage_text(damaged, br#"{"id":"#);
                }
                Start::NewestMeta => world.damage_newest_meta(damaged),
                Start::NoQuorum => {
                    world.damage_text(damaged, VALUE);
                    world.isolate(damaged);
                    world.run_for(Duration::from_secs(70))?;
                    world.restore_links();
                }
            }
            until_repaired(world, damaged)?;
            world.settle()?;
            world.finish()
        },
    )
}

/// The damage is in the last entries. If the database had them already, it would reveal their loss.
fn damaged_log(seed: u64) -> Report {
    /// Within the records of the two puts, and before the last record, which could be a torn write.
    const BYTES_BEFORE_END: u64 = 400;
    let plan = |_: &()| with_snapshots(seed, 10_000);
    each(seed, [()], plan, |world, ()| {
        world.wait_for_leader()?;
        world.settle()?;
        let damaged = world.wait_for_leader()?;
        for _ in 0..2 {
            world.ask(damaged, put("last", &"before".repeat(30)))?;
        }
        kill(world, damaged)?;
        world.damage_log(damaged, BYTES_BEFORE_END);
        world.until("a refusal", |world| world.coverage.count(Mark::DamageRefused) == 1)
    })
}

/// No writes happen meanwhile, so the replacement has the same last entry as the damaged database.
fn interrupted_at_start(seed: u64) -> Report {
    /// More operations of the disk than an installation takes.
    const OPERATIONS_MAX: u64 = 28;
    each(
        seed,
        0..OPERATIONS_MAX,
        |_| with_snapshots(seed, 10_000),
        |world, at| {
            world.wait_for_leader()?;
            world.put_many(4, &"before".repeat(200))?;
            // Wait until the members' own startup requests have been applied.
            world.run_for(Duration::from_secs(5))?;
            let damaged = world.follower()?;
            world.commit_database(damaged)?;
            world.run_for(Duration::from_millis(300))?;
            let last = world.committed(damaged);
            kill(world, damaged)?;
            world.damage_text(damaged, VALUE);
            world.until("a start with damage", |world| is_damaged(world, damaged) == Some(true))?;
            world.crash(damaged, *at);
            world.until("a repair", |world| is_damaged(world, damaged) == Some(false))?;
            ensure(world.committed(damaged) == last, || "the cluster is not idle".to_owned())?;
            world.settle()?;
            world.finish()
        },
    )
}
