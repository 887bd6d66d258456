//! Lets the processes run after an operator's step, until nothing changes any more.
//!
//! *Contract.* Mirrors the order of `server::start`.

use base::{ClusterId, Rng};
use node::join::{Joiner, Outcome, Step};
use node::start::{Caller, Data, Removal, Report, Survey, TokenHash};

use super::backup::Location;
use super::log::{Keys, Log};
use super::machine::{
    Directory, Entry, MACHINES, Machine, Process, Set, founder_id, name, peer_url,
};
use super::situation;
use crate::Violation;

/// More rounds than any scene needs to come to rest.
const ROUNDS_MAX: usize = 20;

/// The machines whose processes run, and the backup location. The other machines are left out.
#[derive(Debug, Default)]
pub(super) struct Scene {
    pub(super) machines: [Machine; MACHINES],
    pub(super) location: Location,
    /// The refused callers of each machine.
    pub(super) callers: [Vec<Caller>; MACHINES],
    /// The machines with which each machine exchanges raft messages.
    pub(super) links: [Set; MACHINES],
    pub(super) reached: Vec<&'static str>,
    /// Whether the scene has left the assumptions, so that nothing is promised from here on.
    pub(super) is_excepted: bool,
}

impl Scene {
    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        self.start(|it| it.process == Process::Starting)?;
        let now = self.location.now();
        for _ in 0..ROUNDS_MAX {
            let before = self.machines.clone();
            self.connect()?;
            if !self.is_excepted {
                self.replicate(now)?;
            }
            if self.is_excepted {
                return Ok(());
            } else if self.machines != before {
                continue;
            }
            self.run_joiners()?;
            let waits = |it: &Machine| it.process == Process::Waiting && !it.is_joining();
            self.start(waits)?;
            if self.machines.iter().zip(&before).any(|(new, old)| new.directory != old.directory) {
                continue;
            }
            let reports = Vec::from_iter(self.running().iter().map(|at| (at, self.reports(at))));
            self.location.renumber();
            return self.check_at_rest(&reports);
        }
        Err(Violation("the members never come to rest".to_owned()))
    }

    pub(super) fn note(&mut self, situation: &'static str) {
        if !self.reached.contains(&situation) {
            self.reached.push(situation);
        }
    }

    /// The machines on which a member runs.
    pub(super) fn running(&self) -> Set {
        Set::of(|at| self.machines[at].running().is_some())
    }

    pub(super) fn survey(&self, asked: Set) -> Survey {
        let answers = asked.iter().map(|at| (peer_url(at), self.machines[at].answer(at)));
        Survey { answers: answers.collect(), ..Survey::default() }
    }

    /// Runs the first steps of all such processes. None of them sees another.
    fn start(&mut self, is_such: impl Fn(&Machine) -> bool) -> Result<(), Violation> {
        let mut started = Vec::new();
        for at in Set::of(|at| is_such(&self.machines[at])).iter() {
            started.push((at, self.started(at)?));
        }
        for (at, machine) in started {
            self.machines[at] = machine;
        }
        Ok(())
    }

    fn started(&mut self, at: usize) -> Result<Machine, Violation> {
        let mut own = self.machines[at].clone();
        let (flags, is_empty) = (own.flags, own.directory.is_none());
        own.process = Process::Off;
        if is_empty && (own.is_restoring || flags.has_auto_join()) {
            own.process = Process::Waiting;
            if own.staged.is_none() {
                // Staging discards the record of an earlier wait.
                own.record.seen = None;
                own.record.nonce = own.record.nonce.filter(|_| !own.is_restoring);
                own.wipes += u8::from(own.record.nonce != self.machines[at].record.nonce);
            }
        } else if is_empty {
            self.start_plain(at, &mut own)?;
        } else {
            own.open(at);
        }
        Ok(own)
    }

    /// Lets an empty member without `--auto-join` found, join, wait or exit.
    fn start_plain(&mut self, at: usize, own: &mut Machine) -> Result<(), Violation> {
        let (flags, settings) = (own.flags, own.settings(at));
        let cluster = ClusterId(settings.fingerprint().0);
        let (mut joiner, mut step) = Joiner::new(settings, own.record.clone(), Rng::new(0));
        if step == Step::Survey {
            step = joiner.next(Outcome::Surveyed(self.survey(flags.list.without(at))));
        }
        match step {
            Step::FoundAsListed { .. } => {
                let id = |at| founder_id(at, flags.token());
                let log = Log::founded(Keys::default(), flags.list, id);
                self.check_founding(
                    at,
                    own.directory.insert(Directory::new(id(at), cluster, log)),
                )?;
            }
            Step::JoinAsAdded => {
                let mut peers = flags.list.iter().filter_map(|at| self.machines[at].running());
                let peer =
                    peers.find(|it| it.log.base.is_some() && it.log.machines() == flags.list);
                own.directory = peer.and_then(|peer| {
                    let may_reuse_id = peer.log.seats[at]?.has_started || own.wipes > 0;
                    Some(Directory { may_reuse_id, ..self.joined(at, peer)? })
                });
            }
            Step::Pause(..) => {
                self.note(situation::FOUNDER_WAITS);
                own.process = Process::Waiting;
            }
            Step::Refuse(_) => self.note(situation::FOUNDING_REFUSED),
            other => return Err(Violation(format!("{} has plain flags: {other:?}", name(at)))),
        }
        own.open(at);
        Ok(())
    }

    /// The directory of a member that takes its place in the member list of `peer`.
    pub(super) fn joined(&self, at: usize, peer: &Directory) -> Option<Directory> {
        let id = peer.log.seats[at]?.id;
        let peers = peer.log.machines().iter().filter_map(|at| self.machines[at].running());
        let mut peers = peers.filter(|it| it.cluster == peer.cluster && it.log.lists(at, id));
        let origin = peers.find_map(|it| Some(it.origin.clone()?.for_joiner(&it.log.members())));
        let log = Log { seats: peer.log.seats, ..Log::default() };
        Some(Directory { origin, ..Directory::new(id, peer.cluster, log) })
    }

    /// What the member on `at` knows, and what it asks. It skips those that it is connected to.
    fn inquiry(&self, at: usize) -> Option<(Data, Survey)> {
        let own = self.machines[at].running()?;
        let is_published = self.machines[at].process != Process::Open;
        let is_asked = |other| !is_published || !self.links[at].has(other);
        let (members, removed) = (own.log.members(), own.log.removed.clone());
        let data = Data { member: own.id, history: own.history(None), members, removed };
        Some((data, self.survey(self.witnesses(at).and(Set::of(is_asked)))))
    }

    fn reports(&self, at: usize) -> Vec<Report> {
        let (machine, callers) = (&self.machines[at], self.callers[at].clone());
        let backup = machine.running().map(|it| self.location.archive(&it.log));
        let Some((data, survey)) = self.inquiry(at) else { return Vec::new() };
        data.reports(&machine.settings(at), &Survey { callers, backup, ..survey })
    }

    /// Whether the member on `at` exits instead of serving its first client.
    pub(super) fn is_refused_replica(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        let may_be = machine.flags.entry == Entry::Replica && machine.process == Process::Open;
        may_be
            && self.inquiry(at).is_some_and(|(data, survey)| {
                let settings = machine.settings(at);
                data.is_voter_as_replica(&settings)
                    && data.check_replica(&settings, &survey).is_err()
            })
    }

    /// The other machines in the flags or in the member list of the member on `at`.
    pub(super) fn witnesses(&self, at: usize) -> Set {
        let own = &self.machines[at];
        let log = own.directory.as_ref().map(|it| &it.log).filter(|it| it.base.is_some());
        own.flags.list.or(log.map(Log::machines).unwrap_or_default()).without(at)
    }

    /// Ends a member that has learned of its removal. Mirrors `server::start::removal`.
    pub(super) fn exit_removed(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        if let Some(own) = machine.running().filter(|_| machine.flags.has_auto_join()) {
            let (cluster, token) = (own.cluster.get(), machine.flags.token());
            let removal = Removal { cluster, token: TokenHash::of(token), voters: String::new() };
            (machine.record.removal, machine.removed_with) = (Some(removal), Some(token));
        }
        machine.stop();
    }
}
