//! Scenarios that check that leases live while they are renewed, and end when they are revoked.

use std::time::Duration;

use base::{LeaseId, MemberId};
use node::requests::lease::minimum_ttl;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, PutRequest};

use super::failover::others;
use super::{Scenario, each, ensure, few_or, quick_or};
use crate::history::Call;
use crate::plan::{HEARTBEAT, Plan};
use crate::run::Report;
use crate::world::{Failure, World};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "a deposed leader answers no lease request",
        about: "It confirmed renewals that its successor knew nothing of, so two clients held one \
                lock. It also denied the leases that its successor had granted.",
        issue: None,
        run: deposed_leader,
    },
    Scenario {
        name: "an expiry does not hit the next lease with the same ID",
        about: "A revocation names only the ID. A leader that was behind with applying proposed \
                one for a lease that a client had already revoked and granted again.",
        issue: None,
        run: reused_id,
    },
    Scenario {
        name: "a lease that is kept is not revoked by a leader that was stuck",
        about: "A leader that was stuck on its disk or suspended revoked leases when it resumed, \
                although another leader had renewed them meanwhile.",
        issue: Some(15247),
        run: stuck_leader,
    },
    Scenario {
        name: "a lease that is revoked is not renewed",
        about: "A keepalive that raced with a revocation was answered as if the lease still \
                existed.",
        issue: Some(20615),
        run: renewed_while_revoked,
    },
    Scenario {
        name: "a leader with a stalled disk renews every lease that is not revoked",
        about: "Forwarded renewals waited for entries that the others had committed without the \
                leader's disk, so the clients of healthy members lost their leases.",
        issue: None,
        run: stalled_leader_renews,
    },
    Scenario {
        name: "with checkpoints, leases keep their time when the leader changes",
        about: "Each new leader restarted all leases, so the keys of dead clients never expired \
                if the leader changed often.",
        issue: None,
        run: changing_leaders,
    },
    Scenario {
        name: "a lease outlives a long loss of the quorum",
        about: "Time without a leader counted against leases, although clients could not renew \
                them.",
        issue: None,
        run: lost_quorum,
    },
];

/// Grants a lease with a key, and waits until all members have it.
fn grant(world: &mut World, id: i64, ttl: i64) -> Result<(), Failure> {
    let outcome = world.call_with_retries(&Call::LeaseGrant(LeaseGrantRequest { ttl, id }))?;
    World::revision_of(&outcome)?;
    let put = PutRequest { key: "kept".into(), lease: id, ..PutRequest::default() };
    world.call_with_retries(&Call::Put(put))?;
    world.settle()
}

/// Varies the size of the cluster, the election timeout, and the milliseconds between the moments
/// at which the followers lose the leader. The lease checker judges the answers.
fn deposed_leader(seed: u64) -> Report {
    let variants = [(3, 10, 0), (3, 50, 0), (3, 10, 1_500), (5, 10, 400), (3, 5, 200)];
    let plan =
        |&(founders, election_ticks, _): &_| Plan { election_ticks, ..Plan::quiet(seed, founders) };
    each(seed, variants, plan, |world, (_, ticks, apart)| {
        grant(world, 7, TTL)?;
        let old = world.wait_for_leader()?;
        for id in others(world, old) {
            world.run_for(Duration::from_millis(*apart))?;
            world.cut_both_ways(old, id);
            world.refuse(old, id);
        }
        world.until("a successor", |world| world.leader().is_some_and(|id| id != old))?;
        let new = world.leader().unwrap_or(old);
        let call = world.send_call(new, Call::LeaseGrant(LeaseGrantRequest { ttl: TTL, id: 8 }));
        World::revision_of(&world.outcome_of(call)?)?;
        let granted = TTL.max(minimum_ttl(HEARTBEAT, *ticks));
        ensure(world.keep_alive(new, 7)? == Some(granted), || "the renewal failed".to_owned())?;
        for lease in [7, 8].repeat(20) {
            world.send_keep_alive(old, lease);
            world.run_for(Duration::from_millis(100))?;
        }
        world.run_for(STUCK)?;
        world.finish()
    })
}

fn reused_id(seed: u64) -> Report {
    let plan = |has_checkpoints: &bool| with_checkpoints(seed, *has_checkpoints);
    each(seed, [false, true], plan, |world, _| {
        grant(world, 7, TTL)?;
        let (leader, follower) = (world.wait_for_leader()?, world.follower()?);
        world.hold_apply(leader, STUCK)?;
        let again = Call::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 7 });
        for call in [Call::LeaseRevoke(LeaseRevokeRequest { id: 7 }), again] {
            let operation = world.send_call(follower, call);
            World::revision_of(&world.outcome_of(operation)?)?;
        }
        world.run_for(STUCK)?;
        // A checkpoint of the first lease would take effect under the next leader.
        world.transfer(follower)?;
        world.run_for(STUCK)?;
        let ttl = world.keep_alive(follower, 7)?;
        ensure(ttl == Some(60), || format!("the second lease has the TTL {ttl:?}"))?;
        world.finish()
    })
}

/// How the leader gets stuck.
#[derive(Debug, Clone, Copy)]
enum Stuck {
    Suspended,
    OnItsDisk,
    CutOff,
    /// The leader receives messages, but the messages that it sends are lost.
    Mute,
}

/// How long the leader is stuck. It is longer than the lease's TTL.
const STUCK: Duration = Duration::from_secs(9);

const TTL: i64 = 5;

fn get_stuck(world: &mut World, leader: MemberId, how: Stuck) {
    match how {
        Stuck::Suspended => world.pause(leader, STUCK),
        Stuck::OnItsDisk => world.stall(leader, STUCK),
        Stuck::CutOff => world.isolate(leader),
        Stuck::Mute => {
            for other in world.ids().into_iter().filter(|other| *other != leader) {
                world.cut_link(leader, other);
            }
        }
    }
}

fn stuck_leader(seed: u64) -> Report {
    let all = [Stuck::Suspended, Stuck::OnItsDisk, Stuck::CutOff, Stuck::Mute];
    each(
        seed,
        all,
        |_| Plan::quiet(seed, 3),
        |world, how| {
            grant(world, 7, TTL)?;
            let stuck = world.wait_for_leader()?;
            get_stuck(world, stuck, *how);
            let begun = world.now();
            while world.now() < begun + STUCK + Duration::from_secs(6) {
                if world.now() >= begun + STUCK {
                    world.restore_links();
                }
                let mut others = world.ids();
                others.retain(|id| *id != stuck);
                let asked = *world.rng.pick(&others);
                world.send_keep_alive(asked, 7);
                world.run_for(Duration::from_millis(500))?;
            }
            let answers = &world.history.keep_alives;
            let bad = answers.iter().find(|answer| answer.ttl != TTL);
            ensure(bad.is_none(), || format!("a renewed lease has expired: {bad:?}"))?;
            let count = answers.len();
            ensure(count >= 15, || format!("the lease was renewed only {count} times"))?;
            for id in world.ids() {
                let is_there = world.get(id, "kept")?.is_some();
                ensure(is_there, || format!("the key of the lease is gone at {id}"))?;
            }
            // Without further renewals, the lease must expire.
            world.run_for(Duration::from_secs(10))?;
            let leader = world.wait_for_leader()?;
            let is_gone = world.get(leader, "kept")?.is_none();
            ensure(is_gone, || "the lease did not expire".to_owned())?;
            world.finish()
        },
    )
}

/// Varies the delay between the revocation and the keepalive, in tenths of a millisecond, and
/// whether the leader applies late.
fn renewed_while_revoked(seed: u64) -> Report {
    let offsets = (0..80).step_by(few_or(18, quick_or(10, 2)));
    let variants = offsets.flat_map(|after| [(after, false), (after, true)]);
    each(
        seed,
        variants,
        |_| Plan::quiet(seed, 3),
        |world, (after, is_late)| {
            grant(world, 7, 60)?;
            let leader = world.wait_for_leader()?;
            let follower = world.follower()?;
            if *is_late {
                world.hold_apply(leader, Duration::from_millis(300))?;
            }
            let revoke = Call::LeaseRevoke(LeaseRevokeRequest { id: 7 });
            let revocation = world.send_call(follower, revoke);
            world.run_for(Duration::from_micros(after * 100))?;
            let asked = if after % 4 < 2 { leader } else { follower };
            world.keep_alive(asked, 7)?;
            let outcome = world.outcome_of(revocation)?;
            World::revision_of(&outcome)?;
            for id in world.ids() {
                let ttl = world.keep_alive(id, 7)?;
                ensure(ttl == Some(0), || format!("{id} renews a revoked lease: {ttl:?}"))?;
            }
            let revoked = world.history.operations[revocation].returned;
            let late =
                world.history.keep_alives.iter().find(|one| one.invoked > revoked && one.ttl > 0);
            ensure(late.is_none(), || format!("{late:?} after the revocation"))?;
            ensure(world.get(leader, "kept")?.is_none(), || "the key still exists".to_owned())?;
            world.finish()
        },
    )
}

/// Stalls the leader's disk, and lets the followers commit a put and then either a revocation of
/// lease 7 or a grant of lease 8. The renewal of that lease waits for a new leader, which must come
/// soon even after many earlier transfers.
fn stalled_leader_renews(seed: u64) -> Report {
    /// How long `etcdctl lock` waits for the first renewal of its lease.
    const FIRST_RENEWAL_MAX: Duration = Duration::from_secs(3);
    each(
        seed,
        [(7, 0), (8, 0), (7, 9), (8, 9)],
        |_| Plan::quiet(seed, 3),
        |world, (undecided, transfers)| {
            for _ in 0..*transfers {
                world.wait_for_leader()?;
                let follower = world.follower()?;
                world.transfer(follower)?;
                world.settle()?;
            }
            grant(world, 7, TTL)?;
            let (leader, follower) = (world.wait_for_leader()?, world.follower()?);
            let stalled_at = world.now();
            world.stall(leader, STUCK);
            let commit = |world: &mut World, call| {
                let operation = world.send_call(follower, call);
                World::revision_of(&world.outcome_of(operation)?)
            };
            commit(world, Call::Put(PutRequest { key: "other".into(), ..PutRequest::default() }))?;
            world.keep_alive(follower, 7)?;
            let answer = world.history.keep_alives.last();
            let is_renewed = answer.is_some_and(|one| (one.answered_by, one.ttl) == (leader, TTL));
            ensure(is_renewed, || format!("the stalled leader did not renew: {answer:?}"))?;

            // The leader cannot apply these, so its successor must answer.
            let (call, expected) = match *undecided {
                7 => (Call::LeaseRevoke(LeaseRevokeRequest { id: 7 }), 0),
                id => (Call::LeaseGrant(LeaseGrantRequest { ttl: TTL, id }), TTL),
            };
            commit(world, call)?;
            let ttl = world.keep_alive(follower, *undecided)?;
            ensure(ttl == Some(expected), || format!("lease {undecided} has the TTL {ttl:?}"))?;
            let waited = world.now().since(stalled_at);
            ensure(waited < FIRST_RENEWAL_MAX, || format!("the renewal waited for {waited:?}"))?;
            world.finish()
        },
    )
}

/// How the leader changes.
#[derive(Debug, Clone, Copy)]
enum Change {
    Transfer,
    CutOff,
}

/// Uses three leases of one minute: the first is never renewed, the second and the third
/// continuously. The leader changes every twelve seconds.
fn changing_leaders(seed: u64) -> Report {
    const TTL: i64 = 60;
    const INTERVAL: Duration = Duration::from_secs(12);
    /// Each term costs a lease at least four seconds: one checkpoint, minus the extension.
    const ROUNDS: u64 = 16;
    each(
        seed,
        [Change::Transfer, Change::CutOff],
        |_| with_checkpoints(seed, true),
        |world, how| {
            world.wait_for_leader()?;
            for id in [7, 8, 9] {
                let lease = LeaseGrantRequest { ttl: TTL, id };
                World::revision_of(&world.call_with_retries(&Call::LeaseGrant(lease))?)?;
            }
            let asked = world.wait_for_leader()?;
            ensure(world.keep_alive(asked, 8)? == Some(TTL), || "the renewal failed".to_owned())?;
            for _ in 0..ROUNDS {
                let leader = world.wait_for_leader()?;
                let follower = world.follower()?;
                match how {
                    Change::Transfer => world.transfer(follower)?,
                    Change::CutOff => world.isolate(leader),
                }
                world.run_for(INTERVAL / 2)?;
                world.restore_links();
                world.run_for(INTERVAL / 2)?;
                let asked = world.wait_for_leader()?;
                let renewed = world.keep_alive(asked, 9)?;
                ensure(renewed == Some(TTL), || format!("the renewed lease has TTL {renewed:?}"))?;
            }
            let leader = world.wait_for_leader()?;
            let left = world.member(leader).map(|leader| leader.shared().lessor().leases());
            let only_renewed = left.as_deref() == Some([LeaseId(9)].as_slice());
            ensure(only_renewed, || format!("leases of dead clients remain: {left:?}"))?;
            world.finish()
        },
    )
}

fn with_checkpoints(seed: u64, is_on: bool) -> Plan {
    let mut plan = Plan::quiet(seed, 3);
    plan.settings.iter_mut().for_each(|settings| settings.checkpoints = is_on);
    plan
}

/// A client renews late, and then all members are isolated from each other for several TTLs.
/// Afterwards the lease must still have the time that the client was promised.
fn lost_quorum(seed: u64) -> Report {
    const TTL: i64 = 20;
    const LATE: Duration = Duration::from_secs(15);
    each(
        seed,
        [false, true],
        |has_checkpoints| with_checkpoints(seed, *has_checkpoints),
        |world, _| {
            grant(world, 7, TTL)?;
            for outage in [Duration::ZERO, 4 * LATE] {
                if !outage.is_zero() {
                    world.ids().into_iter().for_each(|id| world.isolate(id));
                    world.run_for(outage)?;
                    world.restore_links();
                    world.wait_for_leader()?;
                }
                world.run_for(LATE)?;
                let leader = world.wait_for_leader()?;
                let renewed = world.keep_alive(leader, 7)?;
                ensure(renewed == Some(TTL), || format!("after {outage:?}: {renewed:?}"))?;
            }
            world.finish()
        },
    )
}
