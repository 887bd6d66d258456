//! Clients that compete for locks, and write under them.
//!
//! ```text
//!  grant ─► Lock ─► fenced writes ─► Unlock ─► Lock ...        renewals, all the time
//!            └─► timeout: the same lease at another member, while the old call still runs
//! ```
//!
//! *Invariants.* The clients keep the rules of guarantee 9: each has leases of its own, and takes a
//! new lease after a failed release.
//!
//! *Absent.* What a member does for `Lock`, which is in [`call`].

mod call;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LeaseId, Moment};
use node::LeaseRequest;
use node::requests::queue::{self, OwnKey, Queue};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest};
use store::Response;

use super::{Event, OperationId};
use crate::checkers::locks::{Hold, fenced_key};
use crate::coverage::Mark;
use crate::history::{Call, ClientId, Outcome};
use crate::world::{Failure, World, within};
use call::LockCall;

/// The first client ID of the lockers. Those of their `Lock` calls follow.
const FIRST_CLIENT: u32 = 1 << 29;

/// The first ID of their leases, which is above those of the other clients.
const FIRST_LEASE: i64 = 1 << 32;

/// The longest time between two steps of a client.
const STEP_MAX: Duration = Duration::from_millis(80);

/// The timeout of each request, except for `Lock`.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The longest time for which a holder freezes, which is longer than any TTL.
const FREEZE_MAX: Duration = Duration::from_secs(7);

/// The timeout of `Lock` after the faults have ended.
const PATIENCE: Duration = Duration::from_secs(15);

/// All clients that lock, and their calls that members are working on.
#[derive(Default)]
pub(crate) struct Lockers {
    clients: BTreeMap<ClientId, Locker>,
    calls: BTreeMap<ClientId, LockCall>,
    /// The number of leases and `Lock` calls so far.
    issued: u32,
}

struct Locker {
    queue: Queue,
    lease: Option<i64>,
    renews_at: Moment,
    state: State,
}

enum State {
    Idle,
    Granting(OperationId),
    /// The client waits for a `Lock` call until the timeout.
    Locking(ClientId, Moment),
    /// The client believes that it holds the lock; the number is the hold's place in the history.
    Holding(OwnKey, usize, Option<OperationId>),
    /// One of the two steps of `Unlock`: the read of the key, or its deletion.
    Unlocking(OperationId),
    Revoking(OperationId),
}

impl Lockers {
    /// Creates `count` clients. The first three compete for one lock, and the others for another.
    pub(super) fn new(count: u32) -> Self {
        let locker = |at: u32| {
            let queue = Queue::of(format!("lock/{}", at / 3).as_bytes());
            let (lease, renews_at, state) = (None, Moment::default(), State::Idle);
            (ClientId(FIRST_CLIENT + at), Locker { queue, lease, renews_at, state })
        };
        Self { clients: (0..count).map(locker).collect(), calls: BTreeMap::new(), issued: count }
    }

    pub(crate) fn ids(&self) -> Vec<ClientId> {
        self.clients.keys().copied().collect()
    }
}

impl World {
    pub(super) fn plan_locker(&mut self, id: ClientId) {
        let at = self.now() + within(&mut self.rng, STEP_MAX);
        self.plan_client(at, Event::Lock(id));
    }

    /// Takes the next step of a client, or of a `Lock` call.
    pub(super) fn step_lock(&mut self, id: ClientId) -> Result<(), Failure> {
        let Some(mut locker) = self.clients.lockers.clients.remove(&id) else {
            return self.step_lock_call(id);
        };
        if self.clients.is_over {
            // The client exits, and its lease expires.
            self.clients.lockers.calls.clear();
            return Ok(());
        }
        let now = self.now();
        if let Some(lease) = locker.lease.filter(|_| now >= locker.renews_at) {
            locker.renews_at = now + Duration::from_millis(600);
            let ids = self.ids();
            let member = *self.rng.pick(&ids);
            self.send_renewal(id, member, LeaseId(lease), LeaseRequest::Renew);
        }
        let is_holding = matches!(locker.state, State::Holding(..));
        let state = std::mem::replace(&mut locker.state, State::Idle);
        locker.state = self.next_state(id, &mut locker, state);
        // A frozen holder renews nothing, and then goes on as if no time had passed.
        if is_holding && self.has_faults() && self.rng.one_in(25) {
            let at = now + within(&mut self.rng, FREEZE_MAX);
            self.plan_client(at, Event::Lock(id));
        } else {
            self.plan_locker(id);
        }
        self.clients.lockers.clients.insert(id, locker);
        Ok(())
    }

    fn next_state(&mut self, id: ClientId, locker: &mut Locker, state: State) -> State {
        match state {
            State::Granting(call)
            | State::Holding(_, _, Some(call))
            | State::Unlocking(call)
            | State::Revoking(call)
                if self.is_open(call) =>
            {
                state
            }
            State::Idle | State::Revoking(_) => self.begin_lock(id, locker),
            State::Granting(call) => {
                if let Some(Response::LeaseGrant(granted)) = self.response_to(call) {
                    locker.lease = Some(granted.id);
                }
                State::Idle
            }
            State::Locking(call, until) => self.await_lock(id, locker, call, until),
            State::Holding(key, hold, write) => {
                if let Some(Response::Txn(txn)) = write.and_then(|call| self.response_to(call)) {
                    let mark = if txn.succeeded { Mark::FencedWrite } else { Mark::FencedOut };
                    self.coverage.add(mark);
                }
                self.use_lock(id, key, hold)
            }
            State::Unlocking(call) => match self.response_to(call) {
                Some(Response::Range(found)) if !found.kvs.is_empty() => {
                    let release = Call::Txn(queue::release(found.kvs[0].clone()));
                    State::Unlocking(self.call_any(id, release))
                }
                Some(_) => State::Idle,
                None => {
                    let revoke = LeaseRevokeRequest { id: locker.lease.take().unwrap_or_default() };
                    State::Revoking(self.call_any(id, Call::LeaseRevoke(revoke)))
                }
            },
        }
    }

    fn response_to(&self, call: OperationId) -> Option<&Response> {
        match &self.history.operations[call].outcome {
            Outcome::Answered(response) => Some(response),
            _ => None,
        }
    }

    fn call_any(&mut self, id: ClientId, call: Call) -> OperationId {
        let ids = self.ids();
        let member = *self.rng.pick(&ids);
        self.call(id, member, call, TIMEOUT)
    }

    fn begin_lock(&mut self, id: ClientId, locker: &Locker) -> State {
        self.clients.lockers.issued += 1;
        let number = self.clients.lockers.issued;
        let Some(lease) = locker.lease else {
            let (ttl, lease) = (*self.rng.pick(&[2, 3]), FIRST_LEASE + i64::from(number));
            let grant = Call::LeaseGrant(LeaseGrantRequest { ttl, id: lease });
            return State::Granting(self.call_any(id, grant));
        };
        let patience = match self.has_faults() {
            true => Duration::from_millis(*self.rng.pick(&[20, 300, 2_000, 8_000])),
            false => PATIENCE,
        };
        let call = ClientId(FIRST_CLIENT + number);
        self.start_lock_call(call, locker.queue.clone(), lease);
        State::Locking(call, self.now() + patience)
    }

    fn await_lock(
        &mut self,
        id: ClientId,
        locker: &mut Locker,
        call: ClientId,
        until: Moment,
    ) -> State {
        let now = self.now();
        match self.take_lock_result(call) {
            None if now < until => State::Locking(call, until),
            None => {
                self.cancel_lock_call(call);
                State::Idle
            }
            Some(call::Ended::Failed) => State::Idle,
            Some(call::Ended::LeaseGone) => {
                locker.lease = None;
                State::Idle
            }
            Some(call::Ended::Held(own)) => {
                let (key, created) = (own.key.clone(), own.created);
                let hold = Hold { client: id, key, created, acquired: now, released: None };
                self.history.holds.push(hold);
                self.coverage.add(Mark::LockHeld);
                State::Holding(own, self.history.holds.len() - 1, None)
            }
        }
    }

    /// Writes the fencing revision under the lock, or releases the lock.
    fn use_lock(&mut self, id: ClientId, own: OwnKey, hold: usize) -> State {
        if self.rng.one_in(3) {
            self.history.holds[hold].released = Some(self.now());
            let read = RangeRequest { serializable: false, ..queue::lookup(&own.key) };
            return State::Unlocking(self.call_any(id, Call::Range(read)));
        }
        let (key, value) = (fenced_key(&own.queue.prefix), own.created.to_string().into());
        let write = own.fenced(Request::RequestPut(PutRequest { key, value, ..<_>::default() }));
        State::Holding(own, hold, Some(self.call_any(id, Call::Txn(write))))
    }
}
