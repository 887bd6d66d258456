//! Scenarios with watchers on a lagging member that catches up through a snapshot.

use std::time::Duration;

use base::MemberId;
use proto::etcdserverpb::WatchCreateRequest;

use super::{Scenario, each, ensure};
use crate::clients::steps::{Watching, watch_all};
use crate::coverage::Mark;
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a watch does not go back in time when its member gets a snapshot",
        about: "After a partition, a watcher received events a second time when its member caught \
                up through a snapshot.",
        issue: Some(15271),
        run: snapshot_under_a_watch,
    },
    Scenario {
        name: "a watch from a future revision gets nothing older",
        about: "A watch from a future revision received progress and events of older revisions \
                when its member installed a snapshot.",
        issue: Some(20221),
        run: future_revision,
    },
];

/// Isolates a follower until it needs a snapshot, and then reconnects it. `looks` selects whether
/// its watch streams are read in the meantime.
fn caught_up_by_snapshot(
    world: &mut World,
    lagging: MemberId,
    watches: &mut [Watching],
    looks: bool,
) -> Result<(), Failure> {
    let installed = world.coverage.count(Mark::SnapshotInstalled);
    world.isolate(lagging);
    world.leave_behind(lagging)?;
    for watching in watches.iter_mut().filter(|_| looks) {
        world.ask_progress(watching)?;
        world.tick_watch(watching)?;
        world.read_all(watching)?;
    }
    world.restore_links();
    while world.coverage.count(Mark::SnapshotInstalled) == installed {
        if !world.step()? {
            break;
        }
        for watching in watches.iter_mut().filter(|_| looks) {
            world.ask_progress(watching)?;
        }
    }
    for watching in watches.iter_mut() {
        world.ask_progress(watching)?;
        world.tick_watch(watching)?;
        world.read_some(watching)?;
        world.ask_progress(watching)?;
    }
    world.put_many(40, "after")?;
    world.settle()
}

fn is_complete(watching: &Watching, from: i64, last: i64) -> Result<(), Failure> {
    if let Some(what) = watching.first_out_of_order() {
        return ensure(false, || what);
    }
    let (seen, expected) = (watching.revisions(0), (from..=last).collect::<Vec<i64>>());
    ensure(seen == expected, || format!("from {from} to {last} the watch sees {seen:?}"))?;
    ensure(!seen.is_empty(), || format!("there are no events from revision {from}"))
}

fn snapshot_under_a_watch(seed: u64) -> Report {
    let variants = [1, 2].into_iter().flat_map(|rounds| [(rounds, true), (rounds, false)]);
    each(
        seed,
        variants,
        |_| Plan::quiet(seed, 3),
        |world, (rounds, looks)| {
            world.put_many(20, "before")?;
            world.settle()?;
            let lagging = world.follower()?;
            let newest = world.revision(lagging).get();
            // Watch from the start, from now, and from a recent revision. Only the first is read
            // now.
            let mut watches = vec![
                world.watch(lagging, watch_all(2))?,
                world.watch(lagging, watch_all(0))?,
                world.watch(lagging, watch_all(newest - 3))?,
            ];
            world.read_all(&mut watches[0])?;
            for _ in 0..*rounds {
                // After sending a snapshot, a leader does not compact its log for this long.
                world.run_for(Duration::from_secs(31))?;
                caught_up_by_snapshot(world, lagging, &mut watches, *looks)?;
            }
            let last = world.revision(lagging).get();
            for (watching, from) in watches.iter_mut().zip([2, newest + 1, newest - 3]) {
                world.complete(watching)?;
                is_complete(watching, from, last)?;
            }
            world.finish()
        },
    )
}

fn future_revision(seed: u64) -> Report {
    let variants = [1, 40, 90].into_iter().flat_map(|ahead| [(ahead, true), (ahead, false)]);
    each(
        seed,
        variants,
        |_| Plan::quiet(seed, 3),
        |world, (ahead, looks)| {
            world.put_many(20, "before")?;
            world.settle()?;
            let lagging = world.follower()?;
            let from = world.revision(lagging).get() + 1 + ahead;
            let create = WatchCreateRequest { progress_notify: true, ..watch_all(from) };
            let mut watches = vec![world.watch(lagging, create)?];
            caught_up_by_snapshot(world, lagging, &mut watches, *looks)?;
            let last = world.revision(lagging).get();
            ensure(last > from, || format!("{last} is not after {from}"))?;
            for watching in &mut watches {
                world.complete(watching)?;
                is_complete(watching, from, last)?;
                let early = watching.progress().into_iter().find(|at| *at < from);
                ensure(early.is_none(), || format!("a watch from {from} got progress {early:?}"))?;
            }
            world.finish()
        },
    )
}
