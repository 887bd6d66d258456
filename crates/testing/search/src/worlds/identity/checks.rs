//! Compares what the members do with the ground truth.

use node::start::{Decision, Witness};

use super::backup::Line;
use super::consensus::{addresses, admit};
use super::log::Log;
use super::machine::{Directory, MACHINES, Machine, Process, Set, name, peer_url};
use super::scene::Scene;
use super::situation;
use crate::{Violation, require};

/// Checks two members that exchange raft messages. Returns whether they merge, as the stated
/// exception allows.
pub(super) fn check_link(
    (one_at, one): (usize, &Directory),
    (other_at, other): (usize, &Directory),
) -> Result<bool, Violation> {
    let merges = one.log.conflicts_with(&other.log);
    require!(
        !merges || one.log.has_vote_of_reused_id || other.log.has_vote_of_reused_id,
        "the members on {} and {} have different histories, but accept each other",
        name(one_at),
        name(other_at)
    );
    Ok(merges)
}

/// Looks ahead: checks that two directories would not merge if only they were started now.
pub(super) fn check_apart(machines: [&Machine; MACHINES]) -> Result<(), Violation> {
    for (from, to) in (0..MACHINES).flat_map(|from| (0..MACHINES).map(move |to| (from, to))) {
        let (Some(caller), Some(own)) = (&machines[from].directory, &machines[to].directory) else {
            continue;
        };
        let is_at_risk = caller.cluster == own.cluster && caller.log.conflicts_with(&own.log);
        if !is_at_risk || !addresses(caller, to, own) {
            continue;
        }
        let opened = |at: usize| {
            let mut machine = machines[at].clone();
            if machine.process == Process::Off {
                machine.open(at);
            }
            machine.directory
        };
        if let (Some(caller), Some(mut own)) = (opened(from), opened(to))
            && admit(&mut own, &caller).is_ok()
        {
            check_link((from, &caller), (to, &own))?;
        }
    }
    Ok(())
}

impl Scene {
    /// Checks the directory with which the empty member on `at` founds a cluster.
    pub(super) fn check_founding(&self, at: usize, founded: &Directory) -> Result<(), Violation> {
        let Machine { flags, removed_with, .. } = self.machines[at];
        require!(
            removed_with != Some(flags.token()) || founded.log.is_restored(),
            "{} was removed from its cluster, and founds an empty one with the same token",
            name(at)
        );
        for other in flags.list.iter() {
            let machine = &self.machines[other];
            let Some(peer) = machine.running().filter(|it| it.log.has_run()) else { continue };
            let is_expected = peer.cluster == founded.cluster
                && peer.log.base == founded.log.base
                && peer.log.seats[at].is_some_and(|it| it.id == founded.id && !it.has_started);
            require!(
                is_expected || machine.flags.token() != flags.token(),
                "{} founds a cluster beside {}, which is listed, runs and has the same token",
                name(at),
                name(other)
            );
        }
        Ok(())
    }

    /// Whether the member on `at` has data, and a quorum of its voters runs with the same history.
    fn has_quorum(&self, at: usize, is_usable: impl Fn(&Log) -> bool) -> bool {
        let Some(own) = &self.machines[at].directory else { return false };
        let is_with = |other: usize| {
            self.machines[other].running().is_some_and(|it| {
                (it.cluster == own.cluster && own.log.lists(other, it.id) && it.log.has_run())
                    && (!it.log.conflicts_with(&own.log) && is_usable(&it.log))
            })
        };
        own.log.has_run() && own.log.is_quorum(Set::of(is_with).or(Set::only(at)))
    }

    /// Checks a member with data that exits.
    pub(super) fn check_exit(&mut self, at: usize) -> Result<(), Violation> {
        require!(
            !self.has_quorum(at, |_| true) || self.is_voter_as_replica(at),
            "{} exits, although it has its data and its quorum",
            name(at)
        );
        self.note(situation::EXITED);
        Ok(())
    }

    /// Checks the running members and their last decisions, once nothing changes any more.
    pub(super) fn check_at_rest(&mut self, all: &[(usize, Decision)]) -> Result<(), Violation> {
        for (at, decision) in all {
            let (machine, own_name) = (&self.machines[*at], name(*at));
            let (Some(own), Decision::Run { reports, .. }) = (machine.running(), decision) else {
                return Err(Violation(format!("{own_name} runs, but decides {decision:?}")));
            };
            let is_serving = machine.process == Process::Serving;
            let is_not_newer = |log: &Log| log.length() <= own.log.length();
            require!(
                is_serving || !own.log.voters().has(*at) || !self.has_quorum(*at, is_not_newer),
                "{own_name} has the newest data of its quorum, but does not serve"
            );
            let mut reached = Vec::new();
            for other in self.running().without(*at).iter() {
                let Some(peer) = self.machines[other].running() else { continue };
                let is_in_reach = self.witnesses(*at).has(other) || peer.log.machines().has(*at);
                if is_in_reach && peer.log.has_run() && peer.log.conflicts_with(&own.log) {
                    require!(
                        reports.iter().any(|it| it.subject == peer_url(other)),
                        "{own_name} does not report that {} has another history",
                        name(other)
                    );
                    reached.push(situation::PEER_REPORTED);
                }
            }
            for line in self.location.0.iter().filter(|_| is_serving) {
                if own.log.keys.include(&line.keys) || self.is_left_behind(&own.log, line) {
                    continue;
                }
                require!(
                    reports.iter().any(|it| it.witness == Witness::Backup),
                    "{own_name} does not report that the backup has writes which it lacks"
                );
                reached.push(situation::BACKUP_REPORTED);
            }
            reached.into_iter().for_each(|it| self.note(it));
        }
        Ok(())
    }

    /// Whether an operator has restored or rescued the data of `log` after `line` had ended. The
    /// command that does so names the later history, and the cluster need not repeat that.
    fn is_left_behind(&self, log: &Log, line: &Line) -> bool {
        let first_write = log.base.as_ref().and_then(|base| log.keys.writes.get(base.writes.len()));
        let first = self
            .location
            .0
            .iter()
            .find(|it| first_write.is_some_and(|write| it.keys.writes.contains(write)));
        log.is_restored() && first.is_some_and(|it| line.summary.changed_ms <= it.summary.began_ms)
    }
}
