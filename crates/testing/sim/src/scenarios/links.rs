//! Scenarios in which a snapshot fills the leader's uplink.

use std::time::Duration;

use base::MemberId;

use super::{Scenario, ensure, once};
use crate::coverage::Mark;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a snapshot that fills the uplink does not depose its sender",
        about: "The leader took the queue that its snapshot caused for a slow link, and gave way. \
                The next leader began the snapshot again, and did the same.",
        issue: None,
        run: keeps_leader,
    },
    Scenario {
        name: "a deposed leader ends its snapshot transfer",
        about: "A former leader kept sending a snapshot that its recipient would ignore.",
        issue: None,
        run: ends_transfer,
    },
];

/// The time that a snapshot takes, in seconds. It exceeds the leadership policy's initial waits.
const TRANSFER_SECONDS: u64 = 40;

/// The wait in a full queue. It is short enough that heartbeats prevent elections.
const QUEUE: Duration = Duration::from_millis(100);

impl World {
    /// Lets the leader begin a slow snapshot transfer. Returns its sender and its recipient.
    fn fill_uplink(&mut self) -> Result<(MemberId, MemberId), Failure> {
        let lagging = self.lag()?;
        self.run_for(Duration::from_secs(1))?;
        let leader = self.wait_for_leader()?;
        self.plan.bandwidth =
            self.member(leader).map(|it| it.shared().db_size() / TRANSFER_SECONDS);
        self.plan.queue = QUEUE;
        self.restore_links();
        self.until("a snapshot", |world| world.coverage.count(Mark::SnapshotSent) > 0)?;
        self.run_for(Duration::from_secs(2))?;
        ensure(self.queue_time(leader) == QUEUE, || "the queue is not full".to_owned())?;
        Ok((leader, lagging))
    }

    /// Waits until a snapshot is installed, checks how many were sent, and ends the run.
    fn finish_after_snapshots(&mut self, expected: u64) -> Result<(), Failure> {
        self.until("an install", |world| world.coverage.count(Mark::SnapshotInstalled) > 0)?;
        let sent = self.coverage.count(Mark::SnapshotSent);
        ensure(sent == expected, || format!("{sent} snapshots were sent"))?;
        self.plan.bandwidth = None;
        self.finish()
    }
}

fn keeps_leader(seed: u64) -> Report {
    once(seed, 3, |world| {
        world.fill_uplink()?;
        world.finish_after_snapshots(1)
    })
}

fn ends_transfer(seed: u64) -> Report {
    once(seed, 3, |world| {
        let (leader, lagging) = world.fill_uplink()?;
        for next in world.ids().into_iter().filter(|id| ![leader, lagging].contains(id)) {
            world.transfer(next)?;
            world.until("the next leader", |world| world.leader() == Some(next))?;
        }
        world.run_for(Duration::from_secs(2))?;
        ensure(world.queue_time(leader).is_zero(), || format!("{leader} is still sending"))?;
        world.finish_after_snapshots(2)
    })
}
