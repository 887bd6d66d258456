//! Carries surveys and membership requests between machines, and serves them.
//!
//! *Invariants.* A request is delivered at most once, but possibly after its sender has given up,
//! crashed or lost its disk. An answer describes the moment at which its question arrived.
//!
//! *Contract.* Mirrors the steps of `server::requests::cluster::members`.

use std::time::Duration;

use base::{Clock as _, MemberId};
use node::Input;
use node::join::{self, Answer, Membership, Outcome, Request};
use node::requests::{Rejected, membership};
use worker::bootstrap;

use super::{Event, peer_url};
use crate::coverage::Mark;
use crate::member::{Notification, client_url};
use crate::world::{Failure, World, within};

/// How long a machine waits for the answers of a survey, or for a response.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The longest extra delay of a late message. It exceeds the timeout.
const LATE_MAX: Duration = Duration::from_secs(5);

/// Identifies the step of a machine that waits for an event.
#[derive(Debug, Clone, Copy)]
pub(in crate::world) struct Caller {
    pub(super) machine: usize,
    turn: u64,
}

/// A request to the client port of a member.
#[derive(Debug, Clone, Copy)]
pub(in crate::world) enum Operation {
    Join(Request),
    Promote(MemberId),
}

fn failed(reason: impl ToString) -> Outcome {
    Outcome::Failed(join::Failure::Other(reason.to_string()))
}

impl World {
    /// Begins a new step of a machine, which makes the events of its earlier steps obsolete.
    pub(super) fn next_turn(&mut self, machine: usize) -> Caller {
        let own = &mut self.fleet.machines[machine];
        own.turn += 1;
        Caller { machine, turn: own.turn }
    }

    pub(super) fn is_current(&self, caller: Caller) -> bool {
        self.fleet.machines[caller.machine].turn == caller.turn
    }

    /// Prevents surveys and requests from one machine to another, or allows them again.
    pub fn block_requests(&mut self, from: usize, to: usize, is_blocked: bool) {
        if is_blocked {
            self.fleet.cut.insert((from, to));
        } else {
            self.fleet.cut.remove(&(from, to));
        }
    }

    /// Adds `delay` to the surveys and requests from one machine to another.
    pub fn delay_requests(&mut self, from: usize, to: usize, delay: Duration) {
        self.fleet.slow.insert((from, to), delay);
    }

    /// Delivers `event` after at least `delay`, unless the network loses it.
    fn transmit(&mut self, delay: Duration, event: Event) {
        let mut delay = delay + within(&mut self.rng, self.network.delay);
        let one_in = self.fleet.faults.unreliable_one_in;
        if one_in > 0 && self.rng.one_in(one_in) {
            if self.rng.one_in(3) {
                self.coverage.add(Mark::JoinMessageLost);
                return;
            }
            self.coverage.add(Mark::JoinMessageLate);
            delay += within(&mut self.rng, LATE_MAX);
        }
        self.plan_joining(delay, event);
    }

    /// Sends `event` from one machine to another. Returns false if no connection can be opened.
    pub(super) fn dial(&mut self, from: usize, to: usize, event: Event) -> bool {
        let is_open = !self.fleet.cut.contains(&(from, to));
        if is_open {
            self.transmit(self.fleet.slow.get(&(from, to)).copied().unwrap_or_default(), event);
        }
        is_open
    }

    // ---- surveys ----

    pub(super) fn begin_survey(&mut self, caller: Caller) {
        self.fleet.machines[caller.machine].survey.answers.clear();
        for to in 0..self.fleet.machines[caller.machine].listed {
            if !self.dial(caller.machine, to, Event::Question(caller, to)) {
                let answer = Answer::Unreachable("no route".to_owned());
                self.plan_joining(self.network.delay, Event::Answer(caller, to, answer));
            }
        }
        self.plan_joining(TIMEOUT, Event::SurveyEnds(caller));
    }

    pub(super) fn answer_question(&mut self, caller: Caller, to: usize) {
        let answer = self.misdirect(to).unwrap_or_else(|| self.answer_of(to));
        self.transmit(Duration::ZERO, Event::Answer(caller, to, answer));
    }

    pub(super) fn answer_of(&self, machine: usize) -> Answer {
        match (self.status_of(machine), &self.fleet.machines[machine].old_answer) {
            (Some(status), _) => {
                Answer::Reached { status, membership: self.membership_of(machine) }
            }
            (None, Some(answer)) => answer.clone(),
            (None, None) => Answer::Unreachable("connection refused".to_owned()),
        }
    }

    /// The status that a machine reports, or `None` if its process does not answer.
    fn status_of(&self, machine: usize) -> Option<join::Status> {
        let own = &self.fleet.machines[machine];
        let Some(id) = own.member else { return own.status.clone() };
        let member = self.member_ref(id).filter(|_| self.paused_until(id).is_none())?;
        let record = worker::join_record::read(&*member.files.disk, &member.files.dir).ok()?;
        Some(record.status(&self.join_settings(machine), own.identity.map(|it| it.cluster)))
    }

    fn membership_of(&self, machine: usize) -> Option<Membership> {
        let members = self.member_on(machine)?.shared().members();
        let cluster = self.fleet.machines[machine].identity?.cluster;
        Some(Membership { cluster, members, testimony: node::start::Testimony::default() })
    }

    pub(super) fn take_answer(
        &mut self,
        machine: usize,
        from: usize,
        answer: Answer,
    ) -> Result<(), Failure> {
        let own = &mut self.fleet.machines[machine];
        own.survey.answers.insert(peer_url(from), answer);
        if own.survey.answers.len() < own.listed { Ok(()) } else { self.end_survey(machine) }
    }

    pub(super) fn end_survey(&mut self, machine: usize) -> Result<(), Failure> {
        let survey = std::mem::take(&mut self.fleet.machines[machine].survey);
        self.advance(machine, Outcome::Surveyed(survey))
    }

    // ---- membership requests ----

    pub(super) fn send_request(&mut self, caller: Caller, url: &str, request: Request) {
        // The URL of a former member still leads to its machine.
        let home = self.fleet.homes.iter().find(|(id, _)| client_url(**id) == url);
        let is_sent = home.map(|(_, to)| *to).is_some_and(|to| {
            self.dial(caller.machine, to, Event::Request(caller, to, Operation::Join(request)))
        });
        let wait = if is_sent { TIMEOUT } else { self.network.delay };
        self.plan_joining(wait, Event::Ends(caller, failed("no response")));
    }

    fn respond(&mut self, caller: Caller, outcome: Outcome) {
        self.transmit(Duration::ZERO, Event::Ends(caller, outcome));
    }

    pub(super) fn serve_request(
        &mut self,
        caller: Caller,
        to: usize,
        operation: Operation,
    ) -> Result<(), Failure> {
        let serving = self.member_on(to).filter(|_| self.votes_on(to)).map(|member| member.id);
        let Some(by) = serving else {
            self.respond(caller, failed("no voter serves this URL"));
            return Ok(());
        };
        if let Some(until) = self.paused_until(by) {
            self.plan_joining(until - self.now(), Event::Request(caller, to, operation));
            return Ok(());
        }
        let (allowed, mut change) = match operation {
            Operation::Join(Request::List) => return self.list_members(caller, by),
            Operation::Join(Request::Remove(id)) => {
                (self.judge(by, |sight| membership::may_remove(sight, id)), membership::remove(id))
            }
            Operation::Join(Request::AddLearner) => (
                self.judge(by, |sight| membership::may_add(sight, true)),
                membership::add(&self.new_learner(by, caller.machine)),
            ),
            Operation::Promote(id) => (
                self.judge(by, membership::may_promote).and_then(|()| self.is_ready(id)),
                membership::promote(id),
            ),
        };
        if let Err(reason) = allowed {
            self.coverage.add(Mark::ChangeForbidden);
            self.respond(caller, failed(reason));
            return Ok(());
        }
        self.coverage.add(Mark::ChangeAsked);
        let Some(member) = self.member(by) else { return Ok(()) };
        if let Err(reason) = member.shared().prepare_change(&mut change) {
            self.respond(caller, failed(reason));
            return Ok(());
        }
        let id = member.ids.next();
        change.id = Some(id.get());
        self.fleet.proposals.insert((by, id), (caller, operation, MemberId(change.node_id())));
        self.input(by, Input::ProposeConfChange { id, change })
    }

    /// The entry for a learner on `machine`. As in etcd, its ID depends on the second of the add.
    fn new_learner(&self, by: MemberId, machine: usize) -> store::Member {
        let seconds = (self.slots[&by].setup.clock.unix_ms() / 1_000).to_string();
        let peer_urls = vec![peer_url(machine)];
        let id = bootstrap::member_id(&peer_urls, &seconds);
        store::Member { id, peer_urls, is_learner: true, ..store::Member::default() }
    }

    fn list_members(&mut self, caller: Caller, by: MemberId) -> Result<(), Failure> {
        let Some(ticket) = self.member(by).map(|member| member.ticket()) else { return Ok(()) };
        self.fleet.reads.insert((by, self.slots[&by].life, ticket), caller);
        self.input(by, Input::ReadIndex { ticket })
    }

    /// Responds to the request that waits for this notification of the member `by`, if any.
    pub(in crate::world) fn notify_machines(&mut self, by: MemberId, notification: &Notification) {
        let Some(machine) = self.fleet.homes.get(&by).copied() else { return };
        let life = self.slots[&by].life;
        let (request, result) = match notification {
            Notification::Changed(request, result) => {
                (request, result.as_ref().map(drop).map_err(|error| Rejected::from(*error)))
            }
            Notification::Refused(request, reason) => (request, Err(reason.clone())),
            Notification::Ready(ticket) => {
                self.probe_completed(machine, *ticket);
                if let Some(caller) = self.fleet.reads.remove(&(by, life, *ticket))
                    && let Some(membership) = self.membership_of(machine)
                {
                    self.respond(caller, Outcome::Listed(membership));
                }
                return;
            }
            _ => return,
        };
        let Some((caller, operation, id)) = self.fleet.proposals.remove(&(by, *request)) else {
            return;
        };
        self.trace(|| format!("{by} applies {operation:?} of {id}: {result:?}"));
        if let Err(reason) = result {
            self.coverage.add(Mark::ChangeRefused);
            self.respond(caller, failed(reason));
            return;
        }
        self.coverage.add(Mark::Changed);
        match operation {
            Operation::Promote(_) => self.coverage.add(Mark::Promoted),
            Operation::Join(request) => {
                self.coverage.add_if(!self.is_current(caller), Mark::ChangedLate);
                self.coverage.add_if(request == Request::Remove(id), Mark::FormerSelfRemoved);
                let added = self.membership_of(machine).filter(|_| request == Request::AddLearner);
                self.respond(caller, added.map_or(Outcome::Done, |all| Outcome::Added(id, all)));
            }
        }
    }
}
