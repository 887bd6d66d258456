//! Compares what the members do with the ground truth.

use node::start::{Report, Witness};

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

    /// Whether the cluster of the member on `by` knows the member on `at` from another directory.
    fn is_superseded(&self, at: usize, by: usize) -> bool {
        let directories = self.machines[at].running().zip(self.machines[by].running());
        directories.is_some_and(|(own, other)| {
            own.cluster == other.cluster
                && own.log.conflicts_with(&other.log)
                && other.log.seats.iter().flatten().any(|it| it.id == own.id && it.has_started)
        })
    }

    /// Checks a member that exits at a call of the member on `by`.
    pub(super) fn check_superseded(&mut self, at: usize, by: usize) -> Result<(), Violation> {
        require!(self.is_superseded(at, by), "{} exits, although it has its data", name(at));
        self.note(situation::SUPERSEDED);
        Ok(())
    }

    /// Checks that the member on `at`, which does not serve, has a reason to wait.
    fn check_progress(&self, at: usize) -> Result<(), Violation> {
        let (machine, own_name) = (&self.machines[at], name(at));
        let is_unused = |other: usize, is_alike: &dyn Fn(&Directory) -> bool| {
            self.machines[other].running().is_some_and(|it| !it.log.has_run() && is_alike(it))
        };
        let Some(own) = machine.running() else {
            let is_founder = |other: usize| {
                let it = &self.machines[other];
                let is_empty = it.process == Process::Waiting && !it.is_joining();
                (is_empty || is_unused(other, &|it| !it.log.is_restored()))
                    && it.record.removal.is_none()
            };
            require!(
                machine.is_joining() || !machine.flags.list.iter().all(is_founder),
                "{own_name} waits to found its cluster, although no listed member has data"
            );
            return Ok(());
        };
        let is_not_newer = |log: &Log| log.length() <= own.log.length();
        require!(
            !own.log.voters().has(at) || !self.has_quorum(at, is_not_newer),
            "{own_name} has the newest data of its quorum, but does not serve"
        );
        let is_fellow = |other: usize| {
            is_unused(other, &|it| {
                (it.cluster, &it.log.base) == (own.cluster, &own.log.base)
                    && own.log.lists(other, it.id)
            })
        };
        let others = own.log.voters().without(at);
        // The data of one voter of two is complete. An empty member is no part of a restore.
        let is_enough = match own.log.has_run() {
            true => others.len() == 1 && !own.log.is_restored(),
            false => !self.callers_of(at).any(|it| it.log.has_run() && it.log.lists(at, own.id)),
        };
        require!(
            own.log.base.is_none()
                || !own.log.voters().has(at)
                || !is_enough
                || !others.iter().all(is_fellow),
            "{own_name} does not serve, although all other voters run, and none has other data"
        );
        Ok(())
    }

    /// Checks the processes and the reports of the members, once nothing changes any more.
    pub(super) fn check_at_rest(&mut self, all: &[(usize, Vec<Report>)]) -> Result<(), Violation> {
        let is_in = |process| Set::of(|at| self.machines[at].process == process);
        let serving = is_in(Process::Serving);
        for at in (0..MACHINES).filter(|at| !is_in(Process::Off).or(serving).has(*at)) {
            self.check_progress(at)?;
        }
        for (at, by) in serving.iter().flat_map(|at| serving.iter().map(move |by| (at, by))) {
            let is_called = self.machines[by].running().is_some_and(|it| it.log.machines().has(at));
            require!(
                !is_called || !self.is_superseded(at, by),
                "{} serves, although the cluster of {} knows it from another directory",
                name(at),
                name(by)
            );
        }
        for (at, reports) in all {
            let (machine, own_name) = (&self.machines[*at], name(*at));
            let Some(own) = machine.running() else { continue };
            let is_serving = machine.process == Process::Serving;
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
