//! Sends, answers and times out the calls of simulated clients.

use std::time::Duration;

use base::{MemberId, Moment, RequestId, Revision};
use node::requests::Rejected;
use store::auth::ROOT;
use store::{ApplyError, Response};

use super::{CLIENT_DELAY_MAX, Event, OperationId, Waiter, Waits, propose};
use crate::checkers::model::header_revision;
use crate::checkers::rights::{Who, is_auth_error};
use crate::coverage::Mark;
use crate::history::{Call, ClientId, Operation, Outcome};
use crate::world::{self, Failure, World, within};

/// One in this many responses is lost in transit.
const ANSWERS_LOST_ONE_IN: u64 = 150;

/// The longest pause before a caller tries another member after a failed call.
const RETRY_MAX: Duration = Duration::from_millis(60);

impl World {
    /// Schedules the first action of each client.
    pub(crate) fn plan_clients(&mut self) {
        let callers = self.clients.callers.keys().chain(self.clients.keepers.keys());
        for id in callers.copied().collect::<Vec<_>>() {
            self.plan_act(id, Duration::from_millis(50));
        }
        for at in 0..self.clients.watchers.len() {
            self.plan_poll(at, Duration::from_millis(100));
        }
        for id in self.clients.lockers.ids() {
            self.plan_locker(id);
        }
        self.plan_shared_stream();
        self.plan_chores();
    }

    pub(super) fn plan_act(&mut self, id: ClientId, most: Duration) {
        let at = self.now() + within(&mut self.rng, most);
        self.plan_client(at, Event::Act(id));
    }

    pub(crate) fn client(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Act(id) if self.clients.keepers.contains_key(&id) => self.keeper_acts(id),
            Event::Act(id) => self.caller_acts(id),
            Event::Arrive(operation) => return self.call_arrives(operation),
            Event::Answer(operation, outcome) => self.finish_call(operation, *outcome),
            Event::GiveUp(operation) => self.finish_call(operation, Outcome::Unknown),
            Event::Poll(watcher) => return self.poll_watcher(watcher),
            Event::Renew(renewal) => return self.renew(renewal),
            Event::Renewed(renewal, ttl) => self.renewed(&renewal, ttl),
            Event::SendRows(member, request) => return self.send_rows(member, request),
            Event::Chores => return self.run_chores(),
            Event::SharedStream => return self.step_shared_stream(),
            Event::Lock(id) => return self.step_lock(id),
        }
        Ok(())
    }

    fn caller_acts(&mut self, id: ClientId) {
        let ids = self.ids();
        let random_member = *self.rng.pick(&ids);
        let moves_on = self.rng.one_in(20);
        let Some(caller) = self.clients.callers.get_mut(&id) else { return };
        if self.clients.calls_left == 0 || caller.busy.is_some() {
            return;
        }
        let member = match caller.member {
            Some(member) if !moves_on && ids.contains(&member) => member,
            _ => random_member,
        };
        caller.member = Some(member);
        let timeout = caller.timeout;
        self.clients.calls_left -= 1;
        let revision = self.clients.newest.max(1);
        let call = self.clients.workload.next(&mut self.rng, revision);
        let operation = self.call(id, member, call, timeout);
        if let Some(caller) = self.clients.callers.get_mut(&id) {
            caller.busy = Some(operation);
        }
    }

    /// Sends a call to its member.
    pub(crate) fn call(
        &mut self,
        client: ClientId,
        member: MemberId,
        call: Call,
        timeout: Duration,
    ) -> OperationId {
        let now = self.now();
        let operation = self.history.operations.len();
        self.history.operations.push(Operation {
            client,
            member,
            invoked: now,
            returned: Moment::from_nanos(u64::MAX),
            call,
            outcome: Outcome::Unknown,
            request: None,
        });
        let arrives = now + within(&mut self.rng, CLIENT_DELAY_MAX);
        self.plan_client(arrives, Event::Arrive(operation));
        self.plan_client(now + timeout, Event::GiveUp(operation));
        operation
    }

    /// Whether the client is still waiting for the response.
    pub(crate) fn is_open(&self, operation: OperationId) -> bool {
        let never = Moment::from_nanos(u64::MAX);
        self.history.operations.get(operation).is_some_and(|one| one.returned == never)
    }

    fn call_arrives(&mut self, operation: OperationId) -> Result<(), Failure> {
        let to = self.history.operations[operation].member;
        if let Some(until) = self.paused_until(to) {
            self.plan_client(until, Event::Arrive(operation));
            return Ok(());
        }
        let (mut admin, mut tree_client) =
            (self.clients.admin.take(), self.clients.tree_client.take());
        let now_ms = self.now().as_nanos() / 1_000_000;
        let Some(member) = self.member(to) else {
            // The member is down, so the call is rejected at once.
            (self.clients.admin, self.clients.tree_client) = (admin, tree_client);
            self.answer(operation, Outcome::Refused);
            return Ok(());
        };
        let auth_request = match &mut admin {
            Some(admin) => member.shared().auth().read(|auth| admin.next(auth)),
            None => Vec::new(),
        };
        for change in auth_request {
            let who = Who { user: ROOT.to_owned(), revision: 0 };
            propose(member, change, who);
        }
        if let Some(tree_client) = &mut tree_client
            && let Some(change) = tree_client.next(member.shared().v2(), now_ms)
        {
            propose(member, change, Who::default());
        }
        (self.clients.admin, self.clients.tree_client) = (admin, tree_client);
        self.serve(operation)?;
        self.after(to)
    }

    /// Sends an answer to its client.
    pub(super) fn answer(&mut self, operation: OperationId, outcome: Outcome) {
        if self.rng.one_in(ANSWERS_LOST_ONE_IN) && !self.clients.is_over {
            return;
        }
        let at = self.now() + within(&mut self.rng, CLIENT_DELAY_MAX);
        self.plan_client(at, Event::Answer(operation, Box::new(outcome)));
    }

    fn finish_call(&mut self, operation: OperationId, outcome: Outcome) {
        if !self.is_open(operation) {
            return;
        }
        let now = self.now();
        let done = &mut self.history.operations[operation];
        done.returned = now;
        done.outcome = outcome;
        let (client, member) = (done.client, done.member);
        if let Outcome::Answered(response) = &done.outcome {
            self.clients.newest = self.clients.newest.max(revision_of(response));
            self.clients.workload.answered(&done.call, revision_of(response));
        }
        let marks = match &done.outcome {
            Outcome::Answered(_) | Outcome::Failed(_) => Mark::Acknowledged,
            Outcome::Refused => Mark::Refused,
            Outcome::Unknown => Mark::Unknown,
        };
        let is_bad = matches!(done.outcome, Outcome::Refused | Outcome::Unknown);
        self.coverage.add(marks);
        self.note(operation);
        let think = if is_bad { RETRY_MAX } else { self.clients.think };
        if let Some(caller) = self.clients.callers.get_mut(&client) {
            caller.busy = None;
            if is_bad && caller.member == Some(member) {
                caller.member = None;
            }
            if is_bad {
                self.clients.credentials.remove(&client);
            }
            self.plan_act(client, think);
        } else if self.clients.keepers.contains_key(&client) {
            self.keeper_finished(client, operation);
        }
    }

    /// Counts an answered call by its kind.
    fn note(&mut self, operation: OperationId) {
        let done = &self.history.operations[operation];
        if !matches!(done.outcome, Outcome::Answered(_)) {
            return;
        }
        let mark = match &done.call {
            Call::Range(range) if range.serializable => Mark::ReadSerializable,
            Call::Range(_) => Mark::ReadAnswered,
            Call::Compact(compaction) => {
                self.coverage.add_if(compaction.revision == 0, Mark::CompactedAtZero);
                let watches = self.clients.watchers.iter().any(|watcher| watcher.is_open());
                self.coverage.add_if(watches, Mark::CompactedUnderWatch);
                Mark::Compacted
            }
            _ => return,
        };
        self.coverage.add(mark);
    }

    // ---- notifications of members ----

    pub(crate) fn client_applied(
        &mut self,
        member: MemberId,
        request: RequestId,
        result: Result<Response, ApplyError>,
    ) {
        let outcome = match result {
            Ok(response) => Outcome::Answered(response),
            Err(error) if is_auth_error(error) => {
                let waits = (member, Waits::Request(request));
                self.coverage.add_if(self.clients.waiting.contains_key(&waits), Mark::DeniedByAuth);
                Outcome::Refused
            }
            // An alarm prevented the write. The log replay checks that the alarm was active.
            Err(ApplyError::NoSpace) => {
                let waits = (member, Waits::Request(request));
                self.coverage
                    .add_if(self.clients.waiting.contains_key(&waits), Mark::DeniedByAlarm);
                Outcome::Refused
            }
            Err(error) => Outcome::Failed(error),
        };
        self.answer_waiter(member, Waits::Request(request), outcome);
    }

    pub(crate) fn client_refused(&mut self, member: MemberId, request: RequestId, _: &Rejected) {
        self.clients.changes.remove(&(member, request));
        self.answer_waiter(member, Waits::Request(request), Outcome::Refused);
    }

    fn answer_waiter(&mut self, member: MemberId, waits: Waits, outcome: Outcome) {
        match self.clients.waiting.remove(&(member, waits)) {
            Some(Waiter::Call(operation)) => self.answer(operation, outcome),
            Some(Waiter::Renewal(renewal)) => self.plan_renewal(renewal, Duration::ZERO),
            Some(Waiter::Login(client)) => self.clients.logged_in(client, outcome),
            Some(Waiter::Chore(chore)) => self.chore_done(member, chore, &outcome),
            Some(Waiter::Serving(_) | Waiter::Deferred(..)) | None => {}
        }
    }

    /// Fails the pending calls and watches of a member that has exited.
    pub(crate) fn disconnect_clients(&mut self, member: MemberId) {
        let lost = self.clients.waiting.extract_if(.., |(of, _), _| *of == member);
        let lost: Vec<Waiter> = lost.map(|(_, waiter)| waiter).collect();
        self.clients.changes.retain(|(of, _), _| *of != member);
        self.clients.chores.end(member);
        for waiter in lost {
            let operation = match waiter {
                Waiter::Call(operation) | Waiter::Deferred(operation, _) => operation,
                Waiter::Serving(serving) => serving.operation,
                Waiter::Login(_) | Waiter::Renewal(_) | Waiter::Chore(_) => continue,
            };
            let at = self.now() + within(&mut self.rng, CLIENT_DELAY_MAX);
            self.plan_client(at, Event::Answer(operation, Box::new(Outcome::Unknown)));
        }
        self.disconnect_watchers(member);
    }
}

/// The revision in the header of a response, or 0 if it has no header.
pub(super) fn revision_of(response: &Response) -> i64 {
    header_revision(response).map_or(0, Revision::get)
}

/// Synchronous calls for scenarios.
impl World {
    /// Sends a call, and runs the world until the call is answered or times out.
    pub fn ask(&mut self, member: MemberId, call: Call) -> Result<Outcome, Failure> {
        let client = world::steps::CLIENT;
        let operation = self.call(client, member, call, Duration::from_secs(7));
        while self.is_open(operation) && self.step()? {}
        Ok(self.history.operations[operation].outcome.clone())
    }
}
