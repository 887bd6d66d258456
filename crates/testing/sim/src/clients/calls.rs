//! Sends, serves, answers and times out the calls of simulated clients.
//!
//! *Contract.* Mirrors the steps that `server::services` takes around `node::requests`.

use std::time::Duration;

use base::{MemberId, Moment, RequestId, Revision};
use node::requests::Rejected;
use node::requests::plan::{self, Entry, Metadata, Refusal, Request, Standing, Way};
use node::requests::reclaim::alarm_request;
use node::{Input, Ticket};
use prost::Message as _;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{InternalRaftRequest, RangeRequest, RangeResponse, ResponseHeader};
use proto::mvccpb::KeyValue;
use store::auth::{Auth, Identity, Need, ROOT};
use store::{ApplyError, Counts, ReadError, Response, Shared, read_txn_message};

use super::workload::TXN_OPS_MAX;
use super::{CLIENT_DELAY_MAX, Event, OperationId, Waiter, Waits, propose};
use crate::checkers::model::header_revision;
use crate::checkers::rights::{Who, is_auth_error};
use crate::coverage::Mark;
use crate::history::{Call, ClientId, Operation, Outcome};
use crate::member::Member;
use crate::world::{self, Failure, World, within};

/// One in this many responses is lost in transit.
const ANSWERS_LOST_ONE_IN: u64 = 150;

/// The longest pause before a caller tries another member after a failed call.
const RETRY_MAX: Duration = Duration::from_millis(60);

/// The immediate result of serving a call.
enum Served {
    Done(Outcome),
    /// The node will answer the call later.
    Waits(Waits),
}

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
        let call = self.history.operations[operation].call.clone();
        let client = self.history.operations[operation].client;
        let (user, auth_at) = self.clients.name_of(client);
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
            let who = who_is(member, ROOT, None);
            propose(member, change, who);
        }
        if let Some(tree_client) = &mut tree_client
            && let Some(change) = tree_client.next(member.shared().v2(), now_ms)
        {
            propose(member, change, Who::default());
        }
        let who = who_is(member, user, auth_at);
        let is_alone =
            member.status().is_alone && matches!(&call, Call::Range(range) if !range.serializable);
        let served = serve(member, &call, &who);
        (self.clients.admin, self.clients.tree_client) = (admin, tree_client);
        if let Some(caller) = self.clients.callers.get_mut(&client) {
            caller.auth_at = Some(who.revision).filter(|revision| *revision > 0);
        }
        self.coverage.add_if(is_alone, Mark::ReadAlone);
        match served {
            Err(line) => {
                self.unreadable(to, line)?;
                self.answer(operation, Outcome::Refused);
            }
            Ok(Served::Done(outcome)) => self.answer(operation, outcome),
            Ok(Served::Waits(waits)) => {
                if let Waits::Request(id) = waits {
                    self.history.operations[operation].request = Some(id);
                }
                self.clients.waiting.insert((to, waits), Waiter::Call(operation));
            }
        }
        self.after(to)
    }

    /// Sends an answer to its client.
    fn answer(&mut self, operation: OperationId, outcome: Outcome) {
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
                caller.auth_at = None;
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
            Call::Compact(_) => {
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
            Err(ApplyError::NoSpace) => Outcome::Refused,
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
            None => {}
        }
    }

    pub(crate) fn client_ready(
        &mut self,
        id: MemberId,
        ticket: Ticket,
        is_ready: bool,
    ) -> Result<(), Failure> {
        let waiter = self.clients.waiting.remove(&(id, Waits::Ticket(ticket)));
        let operation = match waiter {
            Some(Waiter::Call(operation)) => operation,
            Some(Waiter::Renewal(_)) | None => return Ok(()),
        };
        let call = self.history.operations[operation].call.clone();
        let (user, auth_at) = self.clients.name_of(self.history.operations[operation].client);
        let outcome = match (self.member(id), is_ready) {
            (Some(member), true) if !may(member, &who_is(member, user, auth_at), &call) => {
                Outcome::Refused
            }
            (Some(member), true) => match read(&member.shared(), &call) {
                Ok(outcome) => outcome,
                Err(line) => {
                    self.unreadable(id, line)?;
                    Outcome::Refused
                }
            },
            _ => Outcome::Refused,
        };
        self.answer(operation, outcome);
        Ok(())
    }

    /// Fails the pending calls and watches of a member that has exited.
    pub(crate) fn disconnect_clients(&mut self, member: MemberId) {
        let lost = self.clients.waiting.extract_if(.., |(of, _), _| *of == member);
        let lost: Vec<Waiter> = lost.map(|(_, waiter)| waiter).collect();
        self.clients.changes.retain(|(of, _), _| *of != member);
        for waiter in lost {
            if let Waiter::Call(operation) = waiter {
                let at = self.now() + within(&mut self.rng, CLIENT_DELAY_MAX);
                self.plan_client(at, Event::Answer(operation, Box::new(Outcome::Unknown)));
            }
        }
        self.disconnect_watchers(member);
    }
}

/// The revision in the header of a response, or 0 if it has no header.
pub(super) fn revision_of(response: &Response) -> i64 {
    header_revision(response).map_or(0, Revision::get)
}

/// Serves a request as a server does. An error means that the state could not be read.
fn serve(member: &mut Member, call: &Call, who: &Who) -> Result<Served, String> {
    match call {
        // A range is never proposed, so it needs no log entry.
        Call::Range(range) => execute(member, call, who, range, InternalRaftRequest::default),
        Call::Put(put) => enter(member, call, who, put),
        Call::DeleteRange(delete) => enter(member, call, who, delete),
        Call::Txn(txn) => enter(member, call, who, txn),
        Call::Compact(at) => enter(member, call, who, at),
        Call::LeaseGrant(grant) => enter(member, call, who, grant),
        Call::LeaseRevoke(revoke) => enter(member, call, who, revoke),
    }
}

fn enter<E: Entry>(
    member: &mut Member,
    call: &Call,
    who: &Who,
    request: &E,
) -> Result<Served, String> {
    execute(member, call, who, request, || request.clone().into_entry())
}

/// Executes a request in the way that `node::requests::plan` chooses.
fn execute(
    member: &mut Member,
    call: &Call,
    who: &Who,
    request: &dyn Request,
    entry: impl FnOnce() -> InternalRaftRequest,
) -> Result<Served, String> {
    let refused = Ok(Served::Done(Outcome::Refused));
    let (is_learner, metadata) = (member.status().is_learner, Metadata::default());
    if plan::admit(request.is_for_learners(), &metadata, is_learner, || true).is_err() {
        return refused;
    }
    let store = member.shared();
    let way = plan::plan(request, &Standing { store: &store, txn_ops_max: TXN_OPS_MAX });
    // Proposals are checked when they are applied, because members of other releases may not check
    // them earlier.
    if !matches!(way, Ok(Way::Propose)) && !may(member, who, call) {
        return refused;
    }
    match way {
        Err(Refusal::NoSpace) => {
            propose(member, alarm_request(AlarmAction::Activate, member.id), Who::default());
            refused
        }
        Err(Refusal::Because(_)) => refused,
        Ok(Way::View) => read_now(member, call),
        // While this is the only member, its view contains every acknowledged write.
        Ok(Way::ConfirmedView) if member.status().is_alone => read_now(member, call),
        Ok(Way::ConfirmedView) => Ok(Served::Waits(ask_index(member))),
        Ok(Way::Propose) => {
            Ok(Served::Waits(Waits::Request(propose(member, entry(), who.clone()))))
        }
        Ok(Way::AskLeader | Way::Here) => Err("a client call has an unexpected plan".to_owned()),
    }
}

/// The client's identity on this member. It is empty if authentication is off.
fn who_is(member: &Member, user: &str, auth_at: Option<u64>) -> Who {
    let shared = member.shared();
    if !shared.auth().is_enabled() {
        return Who::default();
    }
    let revision = auth_at.unwrap_or_else(|| shared.auth().read(Auth::revision));
    Who { user: user.to_owned(), revision }
}

/// Whether the member's auth state permits this call.
fn may(member: &Member, who: &Who, call: &Call) -> bool {
    let (shared, who) = (member.shared(), Identity { user: &who.user, revision: who.revision });
    let lessor = shared.lessor();
    let judged = shared.auth().read(|auth| {
        let mut judge = |need: Need<'_>| auth.judge(who, need, lessor);
        match call {
            Call::Range(range) => plan::rights(range, &mut judge),
            Call::Put(put) => plan::rights(put, &mut judge),
            Call::DeleteRange(delete) => plan::rights(delete, &mut judge),
            Call::Txn(txn) => plan::rights(txn, &mut judge),
            Call::Compact(at) => plan::rights(at, &mut judge),
            Call::LeaseGrant(grant) => plan::rights(grant, &mut judge),
            Call::LeaseRevoke(revoke) => plan::rights(revoke, &mut judge),
        }
    });
    judged.is_ok()
}

fn ask_index(member: &mut Member) -> Waits {
    let ticket = member.ticket();
    member.inbox.push_back(Input::ReadIndex { ticket });
    Waits::Ticket(ticket)
}

fn read_now(member: &Member, call: &Call) -> Result<Served, String> {
    read(&member.shared(), call).map(Served::Done)
}

/// Answers a read from the newest view.
fn read(shared: &Shared, call: &Call) -> Result<Outcome, String> {
    let view = shared.view();
    let refused = |error: ReadError| match error {
        ReadError::Compacted => Ok(Outcome::Failed(ApplyError::Compacted)),
        ReadError::FutureRevision => Ok(Outcome::Failed(ApplyError::FutureRevision)),
        ReadError::Damaged(damage) => Err(damage.to_string()),
    };
    match call {
        Call::Range(range) => match range_of(&view, range) {
            Ok(response) => Ok(Outcome::Answered(Response::Range(response))),
            Err(error) => refused(error),
        },
        Call::Txn(txn) => match read_txn_message(&view, txn, &mut Counts::default()) {
            Ok(response) => Ok(Outcome::Answered(Response::Txn(response))),
            Err(store::TxnError::Refused(error)) => Ok(Outcome::Failed(error)),
            Err(store::TxnError::Read(error)) => refused(error),
        },
        _ => Err("a write reached the read path".to_owned()),
    }
}

fn range_of(view: &store::View, range: &RangeRequest) -> Result<RangeResponse, ReadError> {
    let mut rows: Vec<Vec<u8>> = Vec::new();
    let summary = view.range(range, &mut |row| rows.push(row.to_vec()))?;
    let kvs = rows
        .iter()
        .map(|row| KeyValue::decode(&row[..]).expect("a row that a view shows is a KeyValue"));
    let header = ResponseHeader { revision: view.revision().get(), ..ResponseHeader::default() };
    Ok(RangeResponse {
        header: Some(header),
        kvs: kvs.collect(),
        more: summary.more,
        count: summary.count,
    })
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
