//! Lets the processes run after an operator's step, until nothing changes any more.
//!
//! *Contract.* Mirrors the order of `server::start`.

use base::ClusterId;
use node::start::{
    self, Caller, Data, Decision, Phase, Record, Removal, Survey, TokenHash, decide,
};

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
        self.start()?;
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
            if self.machines.iter().zip(&before).any(|(new, old)| new.directory != old.directory) {
                continue;
            }
            let running = self.running();
            let decisions = self.review()?;
            if self.running() == running {
                self.location.renumber();
                return self.check_at_rest(&decisions);
            }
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

    /// Runs the checks of all starting processes. None of them sees another.
    fn start(&mut self) -> Result<(), Violation> {
        let mut started = Vec::new();
        for at in Set::of(|at| self.machines[at].process == Process::Starting).iter() {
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
            own.directory = self.first_directory(at)?;
            own.open(at);
        } else if flags.has_auto_join()
            && let Some(Decision::Refuse(_)) = self.decide_with_data(at, Phase::Asking)
        {
            self.check_exit(at)?;
        } else {
            own.open(at);
        }
        Ok(own)
    }

    /// The directory of an empty member without `--auto-join`, unless it exits.
    fn first_directory(&mut self, at: usize) -> Result<Option<Directory>, Violation> {
        let own = &self.machines[at];
        let (flags, settings) = (own.flags, own.settings(at));
        let record = Record { removal: own.record.removal.clone(), ..Record::default() };
        let survey = self.survey(flags.list.without(at));
        match decide(start::Directory::Empty(&record), &settings, &survey) {
            Decision::FoundAsListed => {
                let id = |at| founder_id(at, flags.token());
                let log = Log::founded(Keys::default(), flags.list, id);
                let founded = Directory::new(id(at), ClusterId(settings.fingerprint().0), log);
                self.check_founding(at, &founded)?;
                Ok(Some(founded))
            }
            Decision::JoinAsAdded => {
                let mut peers = flags.list.iter().filter_map(|at| self.machines[at].running());
                let peer =
                    peers.find(|it| it.log.base.is_some() && it.log.machines() == flags.list);
                Ok(peer.and_then(|peer| {
                    let seat = peer.log.seats[at]?;
                    let may_reuse_id = seat.has_started || own.wipes > 0;
                    Some(Directory { may_reuse_id, ..self.joined(at, peer)? })
                }))
            }
            Decision::Refuse(_) => {
                self.note(situation::FOUNDING_REFUSED);
                Ok(None)
            }
            other => Err(Violation(format!("{} has plain flags, but decides {other:?}", name(at)))),
        }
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

    fn decide_with_data(&self, at: usize, phase: Phase) -> Option<Decision> {
        let machine = &self.machines[at];
        let own = machine.directory.as_ref()?;
        let (history, survey) = if phase == Phase::Asking {
            (start::History::of_cluster(own.cluster), self.survey(machine.flags.list))
        } else {
            // A member does not ask those to which it has a raft connection.
            let is_connected = |other| phase == Phase::Serving && self.links[at].has(other);
            let asked = self.witnesses(at).and(Set::of(|other| !is_connected(other)));
            let (callers, backup) = (self.callers[at].clone(), self.location.archive(&own.log));
            (own.history(None), Survey { callers, backup: Some(backup), ..self.survey(asked) })
        };
        let members = own.log.members();
        let data = Data { path: String::new(), member: own.id, history, members, phase };
        Some(decide(start::Directory::Data(&data), &machine.settings(at), &survey))
    }

    /// The other machines in the flags or in the member list of the member on `at`.
    pub(super) fn witnesses(&self, at: usize) -> Set {
        let own = &self.machines[at];
        let log = own.directory.as_ref().map(|it| &it.log).filter(|it| it.base.is_some());
        own.flags.list.or(log.map(Log::machines).unwrap_or_default()).without(at)
    }

    /// Repeats the decision of each running member, and returns those of the members that go on.
    fn review(&mut self) -> Result<Vec<(usize, Decision)>, Violation> {
        let mut decisions = Vec::new();
        for at in self.running().iter() {
            let is_starting = self.machines[at].process == Process::Open;
            let phase = if is_starting { Phase::Starting } else { Phase::Serving };
            decisions.extend(self.decide_with_data(at, phase).map(|it| (at, it)));
        }
        for (at, _) in decisions.extract_if(.., |(_, it)| matches!(it, Decision::Refuse(_))) {
            self.check_exit(at)?;
            self.machines[at].stop();
        }
        Ok(decisions)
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

    /// Whether the member on `at` is a voter with `--replica`.
    pub(super) fn is_voter_as_replica(&self, at: usize) -> bool {
        let own = &self.machines[at];
        own.flags.entry == Entry::Replica
            && own.directory.as_ref().is_some_and(|it| it.log.voters().has(at))
    }
}
