//! Carries out a `Lock` call on a member. Its steps are in the history as calls of their own.
//!
//! *Contract.* `server::protocols::services::concurrency`. [`node::requests::queue`] makes the
//! decisions for both. A waiter polls the queue here, whereas a server subscribes to the key ahead.

use std::time::Duration;

use base::{MemberId, Moment};
use node::requests::queue::{self, Enqueued, OwnKey, Queue, Turn};
use proto::etcdserverpb::{RangeRequest, TxnRequest};
use proto::mvccpb::KeyValue;
use store::{ApplyError, Response};

use super::TIMEOUT;
use crate::clients::serve::range_of;
use crate::clients::{Event, OperationId};
use crate::coverage::Mark;
use crate::history::{Call, ClientId, Outcome};
use crate::world::{Failure, World, within};

/// The longest time between two steps of a call.
const STEP_MAX: Duration = Duration::from_millis(30);

/// The longest time until a member notices that its caller has given up.
const NOTICE_MAX: Duration = Duration::from_millis(400);

/// A `Lock` call.
pub(super) struct LockCall {
    member: MemberId,
    /// The process that works on the call.
    life: u32,
    queue: Queue,
    lease: i64,
    enqueued: Option<Enqueued>,
    has_waited: bool,
    /// When the member notices that the caller has given up.
    cancelled_at: Option<Moment>,
    step: Step,
}

enum Step {
    Enqueuing(OperationId),
    Waiting,
    /// A linearizable read stands for the read index after a wait.
    CatchingUp(OperationId),
    Rewriting(OperationId),
    /// The deletion of the abandoned key, and the number of its attempts.
    Leaving(OperationId, usize),
    Ended(Ended),
}

/// The result of a call.
pub(super) enum Ended {
    Held(OwnKey),
    /// The lease has ended.
    LeaseGone,
    Failed,
}

impl World {
    pub(super) fn start_lock_call(&mut self, id: ClientId, queue: Queue, lease: i64) {
        let ids = self.ids();
        let member = *self.rng.pick(&ids);
        let enqueue = self.call(id, member, Call::Txn(queue.enqueue(lease, None)), TIMEOUT);
        let call = LockCall {
            member,
            life: self.life(member),
            queue,
            lease,
            enqueued: None,
            has_waited: false,
            cancelled_at: None,
            step: Step::Enqueuing(enqueue),
        };
        self.clients.lockers.calls.insert(id, call);
        self.plan_lock_step(id, STEP_MAX);
    }

    fn plan_lock_step(&mut self, id: ClientId, most: Duration) {
        let at = self.now() + within(&mut self.rng, most);
        self.plan_client(at, Event::Lock(id));
    }

    /// The result of a call for its caller, if there is one. A call that has failed may still be
    /// deleting its key.
    pub(super) fn take_lock_result(&mut self, id: ClientId) -> Option<Ended> {
        let calls = &mut self.clients.lockers.calls;
        match &mut calls.get_mut(&id)?.step {
            Step::Leaving(..) => Some(Ended::Failed),
            Step::Ended(ended) => Some(std::mem::replace(ended, Ended::Failed)),
            _ => None,
        }
    }

    pub(super) fn cancel_lock_call(&mut self, id: ClientId) {
        let at = self.now() + within(&mut self.rng, NOTICE_MAX);
        if let Some(call) = self.clients.lockers.calls.get_mut(&id) {
            call.cancelled_at = Some(at);
        }
    }

    pub(super) fn step_lock_call(&mut self, id: ClientId) -> Result<(), Failure> {
        let Some(mut call) = self.clients.lockers.calls.remove(&id) else { return Ok(()) };
        if self.life(call.member) != call.life {
            call.step = Step::Ended(Ended::Failed);
        } else if self.paused_until(call.member).is_none()
            && let Some(step) = self.next_lock_step(id, &mut call)?
        {
            call.step = step;
        }
        match call.step {
            Step::Ended(_) => {}
            Step::Leaving(_, 2..) => self.plan_lock_step(id, queue::LEAVE_PAUSE),
            _ => self.plan_lock_step(id, STEP_MAX),
        }
        self.clients.lockers.calls.insert(id, call);
        Ok(())
    }

    /// Returns `None` while the call has to wait.
    fn next_lock_step(
        &mut self,
        id: ClientId,
        call: &mut LockCall,
    ) -> Result<Option<Step>, Failure> {
        let is_cancelled = call.cancelled_at.is_some_and(|at| at <= self.now());
        let operation = match call.step {
            Step::Ended(_) => return Ok(None),
            Step::Waiting if is_cancelled => return Ok(Some(self.abandon(id, call, 1))),
            Step::Waiting => return self.look_ahead(id, call),
            Step::Enqueuing(operation)
            | Step::CatchingUp(operation)
            | Step::Rewriting(operation)
            | Step::Leaving(operation, _) => operation,
        };
        if self.is_open(operation) {
            return Ok(None);
        }
        Ok(Some(match (&call.step, self.history.operations[operation].outcome.clone()) {
            (Step::Enqueuing(_), Outcome::Answered(Response::Txn(response))) => {
                call.enqueued = Some(call.queue.clone().enqueued(call.lease, response));
                Step::Waiting
            }
            (Step::Enqueuing(_), Outcome::Failed(ApplyError::LeaseNotFound)) => {
                Step::Ended(Ended::LeaseGone)
            }
            (Step::Leaving(..), Outcome::Answered(Response::Txn(response))) => {
                self.coverage.add(match response.succeeded {
                    true => Mark::LockAbandoned,
                    false => Mark::LockAbandonedInVain,
                });
                Step::Ended(Ended::Failed)
            }
            (Step::Leaving(_, tries), _) => self.abandon(id, call, tries + 1),
            (Step::CatchingUp(_), Outcome::Answered(_)) if !is_cancelled => {
                self.take_turn(id, call)?
            }
            (Step::Rewriting(_), Outcome::Answered(Response::Txn(response))) if !is_cancelled => {
                self.coverage.add_if(response.succeeded, Mark::LockRewritten);
                call.end(response.succeeded)
            }
            _ => self.abandon(id, call, 1),
        }))
    }

    /// Reads one row from the member's newest view. The outer `None` means that the read failed.
    fn read_row(
        &mut self,
        id: MemberId,
        request: &RangeRequest,
    ) -> Result<Option<Option<KeyValue>>, Failure> {
        let Some(member) = self.member(id) else { return Ok(None) };
        match range_of(&member.shared().view(), request) {
            Ok(mut response) => Ok(Some(response.kvs.pop())),
            Err(error) => self.unreadable(id, error.to_string()).map(|()| None),
        }
    }

    fn look_ahead(&mut self, id: ClientId, call: &mut LockCall) -> Result<Option<Step>, Failure> {
        let Some(Enqueued { own_key, .. }) = &call.enqueued else { return Ok(None) };
        Ok(Some(match self.read_row(call.member, &own_key.ahead())? {
            None => self.abandon(id, call, 1),
            Some(Some(_)) => {
                call.has_waited = true;
                Step::Waiting
            }
            Some(None) if call.has_waited => {
                self.coverage.add(Mark::LockAwaited);
                let read = RangeRequest { serializable: false, ..queue::lookup(&own_key.key) };
                Step::CatchingUp(self.call(id, call.member, Call::Range(read), TIMEOUT))
            }
            Some(None) => self.take_turn(id, call)?,
        }))
    }

    fn take_turn(&mut self, id: ClientId, call: &LockCall) -> Result<Step, Failure> {
        let Some(enqueued) = &call.enqueued else { return Ok(Step::Ended(Ended::Failed)) };
        let Some(row) = self.read_row(call.member, &queue::lookup(&enqueued.own_key.key))? else {
            return Ok(self.abandon(id, call, 1));
        };
        Ok(match enqueued.turn(row.as_ref()) {
            Turn::HeldIf(rewrite) => Step::Rewriting(self.lock_write(id, call, rewrite)),
            turn => call.end(turn == Turn::Held),
        })
    }

    /// Ends a call without the lock. `tries` counts this attempt to delete its key.
    fn abandon(&mut self, id: ClientId, call: &LockCall, tries: usize) -> Step {
        let deletion = call.enqueued.as_ref().and_then(|it| it.abandon(call.has_waited));
        match deletion.filter(|_| tries <= queue::LEAVE_TRIES_MAX) {
            Some(deletion) => Step::Leaving(self.lock_write(id, call, deletion), tries),
            None => Step::Ended(Ended::Failed),
        }
    }

    fn lock_write(&mut self, id: ClientId, call: &LockCall, txn: TxnRequest) -> OperationId {
        self.call(id, call.member, Call::Txn(txn), TIMEOUT)
    }
}

impl LockCall {
    fn end(&self, is_held: bool) -> Step {
        let held = self.enqueued.as_ref().filter(|_| is_held);
        Step::Ended(held.map_or(Ended::Failed, |it| Ended::Held(it.own_key.clone())))
    }
}
