//! Scenarios with slow links: leadership must move if, and only if, another member is faster.

use std::time::Duration;

use base::MemberId;

use super::{Scenario, each, ensure, few_or};
use crate::coverage::Mark;
use crate::plan::Plan;
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a leader behind slow links leaves a well placed one",
        about: "A leader whose messages are delayed in one direction still sends heartbeats in \
                time, so no member campaigns and every write is slow.",
        issue: None,
        run: slow_leader,
    },
    Scenario {
        name: "slow links that no other leader would avoid move nothing",
        about: "Leadership that moves without a gain costs an election each time.",
        issue: None,
        run: no_better_place,
    },
];

/// The added delay of a slow link. It is short enough that heartbeats prevent elections.
const DELAY: Duration = Duration::from_millis(200);

/// Long enough for a leader to detect slow links several times over.
const OBSERVATION: Duration = Duration::from_secs(60);

/// The directions in which the leader's links are slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    FromLeader,
    ToLeader,
    Both,
}

impl World {
    fn slow_links(&mut self, id: MemberId, direction: Direction) {
        for other in self.ids().into_iter().filter(|other| *other != id) {
            if direction != Direction::ToLeader {
                self.slow_link(id, other, DELAY);
            }
            if direction != Direction::FromLeader {
                self.slow_link(other, id, DELAY);
            }
        }
    }

    /// Writes a key every two seconds for `duration`.
    fn write_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let until = self.now() + duration;
        while self.now() < until {
            self.put("meanwhile", "")?;
            self.run_for(Duration::from_secs(2))?;
        }
        Ok(())
    }
}

fn slow_leader(seed: u64) -> Report {
    let all = [(3, Direction::FromLeader), (3, Direction::ToLeader), (5, Direction::Both)];
    // Five members exchange three times as many messages as three.
    let variants = all.into_iter().take(few_or(2, 3));
    let plan = |(founders, _): &(u64, Direction)| Plan::quiet(seed, *founders);
    each(seed, variants, plan, |world, (_, direction)| {
        let leader = world.wait_for_leader()?;
        world.put("before", "")?;
        // One follower has fast links but a slow disk, so it must not be chosen.
        let slow = world.follower()?;
        world.slow_disk(slow, DELAY);
        world.slow_links(leader, *direction);
        world.write_for(OBSERVATION)?;
        let next = world.wait_for_leader()?;
        ensure(next != leader, || "the slow leader still leads".to_owned())?;
        ensure(next != slow, || format!("{slow} leads, whose disk is slow"))?;
        let moved = world.coverage.count(Mark::Relocated);
        ensure(moved == 1, || format!("leadership moved {moved} times"))?;
        world.heal();
        world.finish()
    })
}

/// Cases of slowness in which moving leadership would not help.
#[derive(Debug, Clone, Copy)]
enum Slow {
    OneFollower,
    /// The link between the leader and one follower.
    OneLink,
    All,
    /// The leader's links are slow, but too little to justify an election.
    LeaderALittle,
}

fn no_better_place(seed: u64) -> Report {
    let variants = [Slow::OneFollower, Slow::OneLink, Slow::All, Slow::LeaderALittle];
    let plan = |_: &Slow| Plan::quiet(seed, 3);
    each(seed, variants, plan, |world, slow| {
        let leader = world.wait_for_leader()?;
        let follower = world.follower()?;
        match slow {
            Slow::OneFollower => world.slow_links(follower, Direction::Both),
            Slow::OneLink => world.slow_link(leader, follower, DELAY),
            Slow::All => {
                for id in world.ids() {
                    world.slow_links(id, Direction::FromLeader);
                }
            }
            Slow::LeaderALittle => {
                for other in world.ids().into_iter().filter(|other| *other != leader) {
                    world.slow_link(leader, other, DELAY / 10);
                }
            }
        }
        world.write_for(OBSERVATION)?;
        let moved = world.coverage.count(Mark::Relocated);
        ensure(moved == 0, || format!("leadership moved {moved} times"))?;
        let next = world.wait_for_leader()?;
        ensure(next == leader, || format!("{next} leads"))?;
        world.heal();
        world.finish()
    })
}
