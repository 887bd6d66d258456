//! Checks what the disks promise. In every state of a search, all members crash and lose every
//! unsynced record. Then each set of members restarts alone, once with each of them as the first
//! to campaign, and runs without faults.
//!
//! *Invariants.*
//! 1. These runs pass all other checks. A committed entry that some election could replace is thus
//!    found at once, even if the bounds of the search leave no room for that election.
//! 2. A set elects a leader that commits an entry, if it is a quorum of the acknowledged
//!    membership, and of each later membership that is committed or in one of its logs.
//!
//! *Absent.* Other orders of messages in these runs.

use std::cell::RefCell;

use raft::Role;

use super::cluster::Cluster;
use super::item::{Id, Item, Membership, Set};
use super::member::{Event, Input};
use super::situation;
use crate::{Fingerprinted, Reached, Violation, fingerprint, require};

/// How often each member may time out. A timeout may only teach it the current term, or that a
/// change is committed.
const ROUNDS_MAX: usize = 4;

/// Remembers the disks that have passed, since many states have the same ones.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    passed: RefCell<Fingerprinted<u128, ()>>,
}

impl Recovery {
    pub(super) fn check(&self, cluster: &Cluster, reached: &mut Reached) -> Result<(), Violation> {
        if !self.is_new(cluster, None) {
            return Ok(());
        }
        let sets = Set::all(cluster.members.len() as Id);
        for set in sets.filter(|set| self.is_new(cluster, Some(*set))) {
            for first in set.ids() {
                run(cluster, set, first, reached).map_err(|violation| {
                    // A replay may meet these disks again.
                    self.passed.borrow_mut().clear();
                    let run = format!("if all crash, {set} restart and {first} campaigns first");
                    Violation(format!("{run}: {violation}"))
                })?;
            }
        }
        Ok(())
    }

    /// Whether the disks of `set`, or all disks, are seen for the first time with these promises.
    fn is_new(&self, cluster: &Cluster, set: Option<Set>) -> bool {
        let mut key = fingerprint(&(set, &cluster.history.committed, cluster.history.acknowledged));
        for member in cluster.members.iter().filter(|it| set.is_none_or(|set| set.has(it.id))) {
            key = fingerprint(&(key, member.disk));
        }
        self.passed.borrow_mut().insert(key, ()).is_none()
    }
}

fn run(crashed: &Cluster, set: Set, first: Id, reached: &mut Reached) -> Result<(), Violation> {
    let history = crashed.history.promises();
    let mut cluster = Cluster { network: Vec::new(), history, ..crashed.clone() };
    // Restart all members before the first check, so that no check sees a state that is lost.
    let restart = |member| crashed.cache.react(member, Input::Local(Event::Crash(0)), None);
    let restarts = Vec::from_iter(crashed.members.iter().map(restart));
    cluster.members = restarts.iter().map(|reaction| reaction.after.clone()).collect();
    for reaction in restarts.iter().filter(|reaction| set.has(reaction.after.id)) {
        cluster.advance(reaction, &mut Reached::default())?;
    }
    let must_serve = must_serve(&cluster, set);
    // The first member gets a second try, in case its term is behind.
    let rounds = (0..if must_serve { ROUNDS_MAX } else { 0 }).flat_map(|_| set.ids());
    for id in [first, first].into_iter().chain(rounds) {
        // A leader that has removed itself keeps its role until it exits or fails its quorum check.
        let is_voter = cluster.member(id).membership.voters.has(id);
        let event = if leads(&cluster, id) && is_voter { Event::Heartbeat } else { Event::Timeout };
        cluster.happen(id, event)?;
        cluster.settle(|_, packet| set.has(packet.to))?;
        if set.ids().any(|id| serves(&cluster, id)) {
            if must_serve {
                reached.note(situation::RECOVERED);
            }
            return Ok(());
        }
    }
    let acknowledged = &crashed.history.committed.items[..crashed.history.acknowledged.into()];
    let voters = Membership::after(acknowledged).voters;
    require!(!must_serve, "no leader commits, although the acknowledged voters are {voters}");
    Ok(())
}

fn leads(cluster: &Cluster, id: Id) -> bool {
    cluster.member(id).status.role == Role::Leader
}

/// Whether the member leads, is still a voter, and has committed its entire log.
fn serves(cluster: &Cluster, id: Id) -> bool {
    let member = cluster.member(id);
    leads(cluster, id)
        && member.status.committed == member.status.last.index
        && member.membership.voters.has(id)
}

fn must_serve(cluster: &Cluster, set: Set) -> bool {
    let (committed, acknowledged) =
        (&cluster.history.committed.items, cluster.history.acknowledged);
    let is_quorum = |log: &[Item]| set.is_quorum_of(Membership::after(log).voters);
    let is_quorum_throughout =
        |log: &[Item]| (acknowledged.into()..=log.len()).all(|end| is_quorum(&log[..end]));
    is_quorum_throughout(committed)
        && set.ids().all(|id| is_quorum_throughout(&cluster.member(id).log))
}
