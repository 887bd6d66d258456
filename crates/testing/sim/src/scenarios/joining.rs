//! Races of `--auto-join` that random runs reach too rarely.

use std::time::Duration;

use base::MemberId;
use node::requests::membership;

use super::{Scenario, each, ensure};
use crate::coverage::Mark;
use crate::plan::{Joining, Plan};
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a slow survey does not count a new disk as a founder",
        about: "While one question of a survey is under way, the others found the cluster and one \
                of them loses its disk. All answers say empty, but were never true together.",
        issue: None,
        run: |seed| with_machines(seed, 3, 3, slow_survey),
    },
    Scenario {
        name: "a founder that has removed its own ID does not take it later",
        about: "A late founder first reaches only a member that does not know the founders, and \
                then only a founder that has missed the removal.",
        issue: None,
        run: |seed| with_machines(seed, 5, 5, late_founder),
    },
    Scenario {
        name: "a disk that is lost during the founding splits no cluster",
        about: "A slow survey still shows the nonce of the lost disk, from which another cluster \
                ID follows.",
        issue: None,
        run: |seed| with_machines(seed, 3, 3, outdated_nonce),
    },
    Scenario {
        name: "a voter that an operator has added joins as a learner",
        about: "An empty member cannot know whether the voter with its URL has ever voted.",
        issue: None,
        run: |seed| with_machines(seed, 3, 4, added_by_operator),
    },
];

/// Runs a scenario on empty machines that start only when it says so.
fn with_machines(
    seed: u64,
    founders: u64,
    machines: usize,
    go: fn(&mut World) -> Result<(), Failure>,
) -> Report {
    let joining = Some(Joining { machines, ..Joining::default() });
    let plan = |_: &()| Plan { joining, ..Plan::quiet(seed, founders) };
    each(seed, [()], plan, |world, ()| {
        go(world)?;
        world.finish_joining()
    })
}

fn id_on(world: &World, machine: usize) -> Result<MemberId, Failure> {
    let id = world.member_on(machine).map(|member| member.id);
    id.ok_or_else(|| Failure::Liveness(format!("m{machine} has no running member")))
}

fn slow_survey(world: &mut World) -> Result<(), Failure> {
    world.delay_requests(2, 1, Duration::from_millis(2_800));
    world.start_machine(0, Duration::ZERO);
    world.start_machine(1, Duration::ZERO);
    world.start_machine(2, Duration::from_millis(100));
    world.until("two founders", |world| (0..2).all(|at| world.member_on(at).is_some()))?;
    world.lose_disk(1, Duration::ZERO);
    world.run_for(Duration::from_secs(5))
}

fn outdated_nonce(world: &mut World) -> Result<(), Failure> {
    world.delay_requests(0, 0, Duration::from_millis(2_800));
    for machine in 0..3 {
        world.block_requests(machine, 0, machine != 0);
        world.start_machine(machine, Duration::ZERO);
    }
    world.until("the first survey", |world| world.has_seen_founders(0))?;
    world.run_for(Duration::from_millis(1_200))?;
    world.lose_disk(2, Duration::ZERO);
    (1..3).for_each(|machine| world.block_requests(machine, 0, false));
    world.run_for(Duration::from_secs(5))
}

fn late_founder(world: &mut World) -> Result<(), Failure> {
    let (replaced, lagging, late) = (0, 1, 4);
    for machine in 0..5 {
        world.start_machine(machine, Duration::ZERO);
    }
    world.until("the first survey", |world| world.has_seen_founders(late))?;
    (0..late).for_each(|machine| world.block_requests(late, machine, true));
    world.put("founded", "without the late machine")?;
    world.until("four founders", |world| (0..late).all(|at| world.votes_on(at)))?;
    world.lose_disk(replaced, Duration::ZERO);
    world.until("the replacement", |world| (0..late).all(|at| world.votes_on(at)))?;
    world.until("the promotion", |world| world.coverage.count(Mark::Promoted) == 1)?;
    world.isolate(id_on(world, lagging)?);
    world.block_requests(late, replaced, false);
    world.until("the removal", |world| world.coverage.count(Mark::FormerSelfRemoved) == 2)?;
    world.crash_machine(late)?;
    world.block_requests(late, replaced, true);
    world.block_requests(late, lagging, false);
    world.run_for(Duration::from_secs(3))
}

fn added_by_operator(world: &mut World) -> Result<(), Failure> {
    (0..3).for_each(|machine| world.start_machine(machine, Duration::ZERO));
    world.put("before", "the fourth member")?;
    let (leader, added) = (world.wait_for_leader()?, MemberId(4));
    let peer_urls = vec!["http://m3:2380".to_owned()];
    let voter = store::Member { id: added, peer_urls, ..store::Member::default() };
    world.propose_change(leader, membership::add(&voter))?;
    world.until("the added voter", |world| world.members_of(leader).len() == 4)?;
    world.start_machine(3, Duration::ZERO);
    world.until("full strength", World::is_at_full_strength)?;
    ensure(id_on(world, 3)? != added, || "m3 has taken the ID that was added".to_owned())
}
