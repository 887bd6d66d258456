//! Scenarios about installing a snapshot from the leader.

use std::time::Duration;

use base::MemberId;
use node::Input;
use node::requests::membership;

use super::{End, Scenario, each, ends, ensure, once, some_of};
use crate::coverage::Mark;
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a newer snapshot may come while an older one is being installed",
        about: "A member that received two snapshots in quick succession crashed, because the \
                second removed the database file that the first was about to install.",
        issue: Some(18055),
        run: two_snapshots,
    },
    Scenario {
        name: "an install may end anywhere",
        about: "A member that is killed or loses power while it receives, records or installs a \
                snapshot must restart with the old or the new state, and catch up.",
        issue: None,
        run: interrupted_install,
    },
    Scenario {
        name: "a snapshot's members count, not older changes",
        about: "A membership change was applied just after a newer snapshot had arrived, so the \
                member kept counting a peer that had been removed.",
        issue: None,
        run: change_overtaken,
    },
    Scenario {
        name: "one snapshot is enough while clients write",
        about: "The leader dropped the entries that were written while a member received its \
                snapshot, and so sent one snapshot after another.",
        issue: None,
        run: written_meanwhile,
    },
];

/// The snapshot travels for longer than the leader keeps entries in memory and files on disk.
fn written_meanwhile(seed: u64) -> Report {
    once(seed, 3, |world| {
        let slow = world.lag()?;
        let leader = world.wait_for_leader()?;
        world.restore_links();
        world.delay_snapshots(Duration::from_secs(35));
        world.until("a snapshot", |world| world.coverage.count(Mark::SnapshotSent) > 0)?;
        let mut revision = 0;
        for _ in 0..10 {
            revision = world.put_many(40, &"x".repeat(1_000))?;
            world.run_for(Duration::from_secs(3))?;
        }
        let base = world.base(leader);
        world.until("an install", |world| world.coverage.count(Mark::SnapshotInstalled) > 0)?;
        ensure(world.base(slow) < base, || "the entries were still in memory".to_owned())?;
        world.until("catching up", |world| {
            world.running().all(|it| it.shared().revision().get() >= revision)
        })?;
        let sent = world.coverage.count(Mark::SnapshotSent);
        ensure(sent == 1, || format!("{sent} snapshots were sent"))?;
        world.delay_snapshots(Duration::ZERO);
        world.finish()
    })
}

/// Delays the installation of a first snapshot, while a new leader advances and sends a second.
fn two_snapshots(seed: u64) -> Report {
    once(seed, 3, |world| {
        let slow = world.lag()?;
        world.hold_apply(slow, Duration::from_secs(100))?;
        let base = world.base(slow);
        world.restore_links();
        world.until("the first snapshot", |world| world.base(slow) > base)?;
        // The first snapshot is now recorded in the log, but not yet installed.
        world.run_for(Duration::from_millis(300))?;
        let first = world.base(slow);
        world.isolate(slow);
        let old = world.wait_for_leader()?;
        let mut others = world.ids().into_iter().filter(|id| *id != old && *id != slow);
        let next = others.next_back().unwrap_or(old);
        while world.wait_for_leader()? != next {
            world.transfer(next)?;
            world.run_for(Duration::from_millis(300))?;
        }
        world.kill(old)?;
        world.until("all members", |world| world.running().count() == 3)?;
        world.isolate(slow);
        world.leave_behind(slow)?;
        world.restore_links();
        world.until("the second snapshot", |world| world.base(slow) > first)?;
        world.run_for(Duration::from_millis(300))?;
        let installed = world.coverage.count(Mark::SnapshotInstalled);
        ensure(installed == 0, || format!("{installed} were installed already"))?;
        world.hold_apply(slow, Duration::ZERO)?;
        world.until("both installs", |world| world.coverage.count(Mark::SnapshotInstalled) >= 2)?;
        world.finish()
    })
}

/// Counts the receiver's disk operations from the start of a snapshot transfer until the next
/// database commit.
fn operations_of_an_install(seed: u64) -> u64 {
    let mut world = super::quiet(Plan::quiet(seed, 3));
    let mut measure = || -> Result<u64, Failure> {
        let lagging = world.lag()?;
        let first = world.operations(lagging);
        world.restore_links();
        let installed = |world: &World| world.coverage.count(Mark::SnapshotInstalled) > 0;
        world.until("an install", installed)?;
        world.put_many(5, "after")?;
        world.settle()?;
        Ok(world.operations(lagging) - first)
    };
    measure().unwrap_or(0)
}

fn interrupted_install(seed: u64) -> Report {
    let operations = operations_of_an_install(seed);
    let variants = ends(&some_of(operations, seed, 5));
    each(
        seed,
        variants,
        |_| Plan::quiet(seed, 3),
        |world, (at, end): &(u64, End)| {
            ensure(operations > 12, || format!("an install takes {operations} operations"))?;
            let lagging = world.lag()?;
            let before = world.crashes();
            world.ends_by(*end);
            world.crash(lagging, *at);
            world.restore_links();
            world.put_many(5, "after")?;
            // The last counted operations belong to later commits, which this run may batch.
            if world.until_ended(before)? {
                world.until_restarted(before)?;
            } else {
                ensure(at + 10 > operations, || format!("no crash after {at} operations"))?;
            }
            world.settle()?;
            world.finish()
        },
    )
}

/// A learner is added, and removed before the slow member has applied the addition. The member then
/// sees the applied addition in the same turn as a snapshot that has both changes.
fn change_overtaken(seed: u64) -> Report {
    once(seed, 3, |world| {
        let leader = world.wait_for_leader()?;
        let slow = world.follower()?;
        world.settle()?;
        world.hold_apply(slow, Duration::from_secs(100))?;
        let guest = world.add_member(leader, true)?;
        world.until("the guest", |world| world.running().any(|one| one.id == guest))?;
        let added = world.applied(leader);
        world.until("the guest's log", |world| world.applied(guest) >= added)?;
        world.until("the commit of the addition", |world| world.committed(slow) >= added)?;
        world.isolate(slow);
        let leader = world.wait_for_leader()?;
        world.propose_change(leader, membership::remove(guest))?;
        world.until("the guest's exit", |world| !world.running().any(|one| one.id == guest))?;
        world.leave_behind(slow)?;
        world.restore_links();
        let has_come = |input: &Input| matches!(input, Input::SnapshotReceived { .. });
        world.until("a snapshot", |world| {
            world.running().any(|one| one.id == slow && one.inbox.iter().any(has_come))
        })?;
        world.apply_first(slow)?;
        world.hold_apply(slow, Duration::ZERO)?;
        world.settle()?;
        let counted = world.member(slow).map(|member| {
            let members = member.node().raft().tracker().members();
            members.map(|(id, _)| id).collect::<Vec<MemberId>>()
        });
        let counted = counted.unwrap_or_default();
        ensure(counted.len() == 3, || format!("{slow} counts {counted:?}"))?;
        world.finish()
    })
}
