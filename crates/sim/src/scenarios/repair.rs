//! Damaged databases.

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
        about: "A member whose database has rotted ended, and an operator had to replace it, \
                although the others have everything.",
        issue: None,
        run: lent,
    },
    Scenario {
        name: "a leader with a damaged database is repaired, too",
        about: "It hands over leadership first, since a leader that applies nothing answers nobody.",
        issue: None,
        run: lent_to_leader,
    },
    Scenario {
        name: "a repair may end anywhere",
        about: "A process that is killed, or loses its power, while its damaged database is being \
                replaced starts again, and is repaired then.",
        issue: None,
        run: interrupted,
    },
    Scenario {
        name: "a member that starts damaged brings its lender up to date",
        about: "Only the damaged member has the last writes. It did not know the members without its \
                database, could not be elected, and exited.",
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
        about: "They were removed first. A process that was killed then started again on the \
                damaged values.",
        issue: None,
        run: interrupted_at_start,
    },
];

/// Writes so much that most pages of the database are not written again by what follows.
fn fill(world: &mut World) -> Result<(), Failure> {
    world.put_many(60, &"before".repeat(200))?;
    world.run_for(Duration::from_millis(300))
}

/// Damages a database, and goes on until another one is installed: by this process, or by the next
/// one at its start.
fn repair(world: &mut World, id: MemberId) -> Result<(), Failure> {
    world.damage_database(id);
    for _ in 0..20 {
        world.put_many(8, "meanwhile")?;
        // The next commit: some of them are followed by a look at all pages.
        world.run_for(Duration::from_millis(150))?;
        if !world.has_rot(id) {
            break;
        }
    }
    world.until("a repair", |world| !world.has_rot(id))
}

fn lent(seed: u64) -> Report {
    once(seed, 3, |world| {
        world.until_led()?;
        fill(world)?;
        let damaged = world.follower()?;
        repair(world, damaged)?;
        world.put_many(5, "after")?;
        world.rest()?;
        ensure(world.coverage.count(Mark::StoppedByDisk) + world.crashes() == 0, || {
            "a process ended".to_owned()
        })?;
        world.finish()
    })
}

fn lent_to_leader(seed: u64) -> Report {
    once(seed, 3, |world| {
        let damaged = world.until_led()?;
        fill(world)?;
        repair(world, damaged)?;
        let leader = world.until_led()?;
        ensure(leader != damaged, || format!("{damaged} still leads"))?;
        world.rest()?;
        world.finish()
    })
}

/// Operations of a damaged disk until it is repaired.
fn operations_of_a_repair(seed: u64) -> u64 {
    let mut world = super::quiet(Plan::quiet(seed, 3));
    let mut measure = || -> Result<u64, Failure> {
        world.until_led()?;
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
    // At least one, which fails when it could not be measured.
    let variants = ends(&some_of(operations.max(1), seed, 5));
    each(
        seed,
        variants,
        |_| Plan::quiet(seed, 3),
        |world, (at, end): &(u64, End)| {
            ensure(operations > 12, || format!("a repair takes {operations} operations"))?;
            world.until_led()?;
            fill(world)?;
            let damaged = world.follower()?;
            let before = world.crashes();
            world.ends_by(*end);
            world.crash(damaged, *at);
            repair(world, damaged)?;
            if world.until_ended(before)? {
                world.until_restarted(before)?;
            }
            world.rest()?;
            world.finish()
        },
    )
}

/// Text in the values that [`fill`] writes.
const VALUE: &[u8] = b"beforebefore";

/// Three members that take a snapshot after so many entries.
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
    // Without a snapshot the members are in the log alone. With one they are in its file.
    let snapshot_counts = [10_000, 50];
    each(
        seed,
        snapshot_counts,
        |count| with_snapshots(seed, *count),
        |world, _| {
            let damaged = world.until_led()?;
            fill(world)?;
            let behind = world.follower()?;
            world.isolate(behind);
            for _ in 0..3 {
                world.ask(damaged, put("last", "acknowledged"))?;
            }
            world.run_for(Duration::from_millis(300))?;
            ensure(world.committed(behind) < world.committed(damaged), || "none is behind".into())?;
            kill(world, damaged)?;
            world.damage_text(damaged, VALUE);
            world.mend();
            for other in world.ids().into_iter().filter(|id| ![damaged, behind].contains(id)) {
                world.isolate(other);
            }
            until_repaired(world, damaged)?;
            world.until_led()?;
            let last = world.get(damaged, "last")?;
            ensure(last.is_some(), || "an acknowledged write is lost".to_owned())?;
            world.mend();
            world.rest()?;
            world.finish()
        },
    )
}

#[derive(Debug, Clone, Copy)]
enum Start {
    /// A row is malformed, and there are no checksums, as after etcd.
    MalformedRow,
    /// The state on the other meta page is older than the last snapshot.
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
            world.until_led()?;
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
                    world.mend();
                }
            }
            until_repaired(world, damaged)?;
            world.rest()?;
            world.finish()
        },
    )
}

/// Nothing is written meanwhile, so the lent database has the same last entry as the damaged one.
fn interrupted_at_start(seed: u64) -> Report {
    /// More operations of the disk than an installation takes.
    const OPERATIONS_MAX: u64 = 28;
    each(
        seed,
        0..OPERATIONS_MAX,
        |_| with_snapshots(seed, 10_000),
        |world, at| {
            world.until_led()?;
            world.put_many(4, &"before".repeat(200))?;
            // The members' own first requests are over by then.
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
            world.rest()?;
            world.finish()
        },
    )
}
