//! A model of raft, in which the product decides who connects and who may vote.
//!
//! *Contract.* Mirrors `member::history`, and the order of the checks in `peer::serve`.

use base::MemberId;
use node::start::{Caller, Difference, History};
use proto::raftpb::Message;
use proto::raftpb::MessageType::{MsgApp, MsgAppResp, MsgVote, MsgVoteResp};
use store::identity::FIRST_TERM;

use super::log::{Log, unique};
use super::machine::{Directory, Entry, MACHINES, Machine, Process, Set, name, peer_url};
use super::scene::Scene;
use super::{checks, situation};
use crate::{Violation, require};

/// Lets `own` check a connection of `peer`, and learn from it if the peer means this member.
pub(super) fn admit(own: &mut Directory, peer: &Directory) -> Result<(), Difference> {
    let shown = peer.history(Some(own.id));
    let verdict = own.history(Some(peer.id)).compare(&shown);
    verdict.inspect_err(|_| own.stamps.refuse(peer.id, &shown))?;
    if !peer.log.seats.iter().flatten().any(|it| it.id == own.id) {
        return Ok(());
    }
    if let Some(record) = &mut own.origin {
        record.note(peer.id, shown.origin);
        record.shown.sort_unstable();
    }
    shown.founding.iter().for_each(|founding| own.stamps.meet(founding));
    Ok(())
}

/// Whether `caller` sends raft messages that `own`, on the machine `at`, reads once it admits them.
pub(super) fn addresses(caller: &Directory, at: usize, own: &Directory) -> bool {
    caller.log.lists(at, own.id) && !own.log.removed.contains(&caller.id)
}

/// Adds a write that the members on `group` acknowledge.
pub(super) fn write(log: &mut Log, group: Set, wipes: [u8; MACHINES]) {
    let directories = Vec::from_iter(group.iter().map(|at| (at, wipes[at])));
    log.keys.writes.push(unique((&*log, directories)));
}

impl Scene {
    /// Lets each member call the machines of its member list, until none learns anything new.
    pub(super) fn connect(&mut self) -> Result<(), Violation> {
        for at in self.running().iter() {
            let callers = Vec::from_iter(self.callers_of(at).map(|it| it.id));
            let Some(Directory { stamps, log, .. }) = &mut self.machines[at].directory else {
                continue;
            };
            let is_listed = |id| log.seats.iter().flatten().any(|it| it.id == id);
            stamps.lose_witnesses(|id| !is_listed(id) && !callers.contains(&id));
        }
        loop {
            (self.links, self.callers) = Default::default();
            let mut has_changed = false;
            for from in 0..MACHINES {
                let called = self.machines[from].running().map(|it| it.log.machines());
                for to in called.unwrap_or_default().without(from).iter() {
                    has_changed |= self.call(from, to)?;
                }
            }
            if !has_changed || self.is_excepted {
                return Ok(());
            }
        }
    }

    /// The running members that call the machine `at`.
    pub(super) fn callers_of(&self, at: usize) -> impl Iterator<Item = &Directory> {
        self.machines
            .iter()
            .filter_map(Machine::running)
            .filter(move |it| it.log.machines().has(at))
    }

    /// Returns whether the call has changed anything.
    fn call(&mut self, from: usize, to: usize) -> Result<bool, Violation> {
        if !self.running().covers(Set::only(from).or(Set::only(to))) || self.links[from].has(to) {
            return Ok(false);
        }
        // Any member of a cluster that serves may be its leader.
        let is_leader = self.machines[from].process == Process::Serving;
        let is_published = self.machines[to].process != Process::Open;
        let Ok([Machine { directory: Some(caller), .. }, Machine { directory: Some(own), .. }]) =
            self.machines.get_disjoint_mut([from, to])
        else {
            return Ok(false);
        };
        let before = [caller.stamps.clone(), own.stamps.clone()];
        if own.cluster == caller.cluster && own.log.removed.contains(&caller.id) {
            self.exit_removed(from);
            return Ok(true);
        }
        if let Err(difference) = admit(own, caller) {
            let history = History { is_leader, ..caller.history(Some(own.id)) };
            let members = own.log.members_without_names();
            if is_published && own.history(Some(caller.id)).is_superseded_by(&history, &members) {
                self.check_superseded(to, from)?;
                self.machines[to].stop();
                return Ok(true);
            }
            let has_changed = before[1] != own.stamps;
            self.callers[to].push(Caller { urls: peer_url(from), history, difference });
            self.note(match difference {
                Difference::Cluster => situation::OTHER_CLUSTER,
                Difference::Origin => situation::OTHER_ORIGIN,
                Difference::Founding(_) => situation::OTHER_FOUNDING,
            });
            return Ok(has_changed);
        }
        if addresses(caller, to, own) && admit(caller, own).is_ok() {
            self.is_excepted |= checks::check_link((from, &*caller), (to, &*own))?;
            self.links[from] = self.links[from].or(Set::only(to));
            self.links[to] = self.links[to].or(Set::only(from));
        }
        Ok(before[0] != caller.stamps || before[1] != own.stamps)
    }

    /// Whether the member on `at` may vote for `candidate`, which may be itself.
    fn may_vote(&self, at: usize, candidate: &Directory) -> bool {
        let Some(own) = self.machines[at].running() else { return false };
        let (mut stamps, log) = (own.stamps.clone(), &candidate.log);
        if own.id == candidate.id {
            return stamps.send(MsgVote, own.id);
        }
        stamps.receive(&Message {
            r#type: Some(MsgVote.into()),
            from: Some(candidate.id.get()),
            to: Some(own.id.get()),
            log_term: Some(FIRST_TERM.0 + u64::from(log.has_run())),
            reject_hint: (log.voters().len() == 2).then_some(own.id.get()),
            ..Message::default()
        });
        stamps.send(MsgVoteResp, candidate.id)
    }

    /// The members of `log` that its owner on `at` reaches, and that owner.
    fn group(&self, at: usize, log: &Log) -> Set {
        let is_member =
            |at: usize| self.machines[at].running().is_some_and(|it| log.lists(at, it.id));
        self.links[at].or(Set::only(at)).and(Set::of(is_member))
    }

    /// The machines that elect the member on `at`, if they are a quorum.
    fn electors(&self, at: usize) -> Option<Set> {
        let own = self.machines[at].running()?;
        let log = &own.log;
        let grants = |voter: usize| {
            self.machines[voter].running().is_some_and(|it| it.log.length() <= log.length())
                && self.may_vote(voter, own)
        };
        let electors = self.group(at, log).and(log.voters()).and(Set::of(grants));
        (log.base.is_some() && electors.has(at) && log.is_quorum(electors)).then_some(electors)
    }

    /// Lets each quorum elect a leader, which brings its followers up to date.
    pub(super) fn replicate(&mut self, now: u64) -> Result<(), Violation> {
        let elected: [_; MACHINES] = std::array::from_fn(|at| self.electors(at));
        let leader = |at: usize| Some((at, elected[at]?, self.machines[at].running()?.clone()));
        let leaders = Vec::from_iter((0..MACHINES).filter_map(leader));
        for (at, _, leader) in &leaders {
            for follower in self.group(*at, &leader.log).iter() {
                let Some(own) = self.machines[follower].running() else { continue };
                let (leader_name, own_name) = (name(*at), name(follower));
                if !leader.log.keys.include(&own.log.keys) && self.has_reused_voter(*at) {
                    self.is_excepted = true;
                    return Ok(());
                }
                require!(
                    leader.log.keys.include(&own.log.keys),
                    "{leader_name} is elected, and overwrites an acknowledged write on {own_name}"
                );
            }
        }
        // The stamps that a promise reveals arrive before any entry does.
        let followers = Vec::from_iter(leaders.iter().map(|(at, _, it)| self.group(*at, &it.log)));
        let mut is_revealed = false;
        for at in followers.into_iter().flat_map(Set::iter) {
            let Some(own) = &mut self.machines[at].directory else { continue };
            let was_blank = own.stamps.is_blank();
            own.stamps.receive(&Message { r#type: Some(MsgApp.into()), ..Message::default() });
            own.stamps.send(MsgAppResp, MemberId::NONE);
            is_revealed |= own.stamps.is_blank() != was_blank;
        }
        if is_revealed {
            return Ok(());
        }
        let led = leaders.iter().flat_map(|(at, _, it)| self.group(*at, &it.log).iter());
        if let Some(at) = Vec::from_iter(led).into_iter().find(|at| self.is_refused_replica(*at)) {
            self.note(situation::REPLICA_EXITS);
            self.machines[at].stop();
            return Ok(());
        }
        let mut serving = Set::default();
        for (at, electors, leader) in leaders {
            if serving.and(electors).len() == 0 {
                let group = self.group(at, &leader.log).and(Set::of(|at| !serving.has(at)));
                self.lead(at, leader, group, now);
                serving = serving.or(group);
            }
        }
        for at in self.running().iter() {
            let machine = &mut self.machines[at];
            if machine.process == Process::Serving && !serving.has(at) {
                machine.process = Process::Published;
            }
            if machine.running().is_some_and(|it| it.log.removed.contains(&it.id)) {
                self.exit_removed(at);
            }
        }
        Ok(())
    }

    /// Whether a vote for the member on `at` may come from a member that has reused its ID.
    fn has_reused_voter(&self, at: usize) -> bool {
        self.links[at]
            .iter()
            .any(|at| self.machines[at].running().is_some_and(|it| it.may_reuse_id))
    }

    fn lead(&mut self, at: usize, leader: Directory, group: Set, now: u64) {
        let mut log = leader.log.clone();
        log.has_vote_of_reused_id |= self.has_reused_voter(at);
        for at in group.iter() {
            let Machine { flags, record, .. } = &self.machines[at];
            let Some(seat) = &mut log.seats[at] else { continue };
            // A learner is promoted in the round after it has caught up.
            let is_promoted = flags.entry == Entry::AutoJoin && !record.is_replica;
            seat.is_learner &= !(is_promoted && seat.has_started);
            seat.has_started = true;
        }
        if log.seats != leader.log.seats
            || !group.covers(log.holders)
            || self.location.awaits_write(&log)
        {
            write(&mut log, group, self.wipes());
        }
        log.holders = group;
        self.location.upload(leader.cluster.get(), &mut log, now);
        for at in group.iter() {
            let machine = &mut self.machines[at];
            let Some(own) = &mut machine.directory else { continue };
            let is_successor = own.stamps.record().is_successor;
            own.stamps.caught_up();
            (own.log, own.may_reuse_id, machine.process) = (log.clone(), false, Process::Serving);
            (machine.record.removal, machine.removed_with) = (None, None);
            self.reached.extend(is_successor.then_some(situation::SUCCESSOR));
        }
    }

    pub(super) fn wipes(&self) -> [u8; MACHINES] {
        self.machines.each_ref().map(|it| it.wipes)
    }

    /// Commits a change of the members through the member on `at`, if that member serves.
    pub(super) fn change(&mut self, at: usize, change: impl FnOnce(&mut Log)) -> bool {
        let machine = &self.machines[at];
        let Some(own) = machine.running().filter(|_| machine.process == Process::Serving) else {
            return false;
        };
        let (before, mut log) = (own.log.clone(), own.log.clone());
        let group = Set::of(|at| self.machines[at].running().is_some_and(|it| it.log == before));
        change(&mut log);
        // The server refuses a change that would cost the quorum.
        if !log.is_quorum(group) {
            return false;
        }
        write(&mut log, group, self.wipes());
        for own in self.machines.iter_mut().enumerate().filter(|(at, _)| group.has(*at)) {
            own.1.directory.iter_mut().for_each(|it| it.log = log.clone());
        }
        true
    }
}

/// Removes the member on the machine `at`.
pub(super) fn remove(log: &mut Log, at: usize) {
    log.removed.extend(log.seats[at].take().map(|seat| seat.id));
}
