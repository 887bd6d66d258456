//! Simulated clients that keep a lease alive for a while, and then let it expire or revoke it.
//!
//! *Contract.* `server::requests::cluster::leases`. The leader's node answers renewals, and other
//! members forward them to the leader. [`lease`] makes the decisions for both.

use std::time::Duration;

use base::{LeaseId, MemberId, Moment};
use node::requests::{Rejected, lease};
use node::{Input, LeaseRequest, Ticket};
use proto::etcdserverpb::{LeaseRevokeRequest, PutRequest};
use store::Response;
use store::lease::TimeToLive;

use super::{CLIENT_DELAY_MAX, Event, OperationId, Waiter, Waits};
use crate::coverage::Mark;
use crate::history::{self, Call, ClientId, Outcome};
use crate::world::{Failure, World, within};

/// The pause before a renewal is retried after no leader could answer it.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How long a renewal may take.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time for which a lease is kept alive.
const KEEP_ALIVE_MAX: Duration = Duration::from_secs(25);

/// How long a keeper waits for the answer to a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A client that keeps leases alive.
#[derive(Debug, Default)]
pub(super) struct Keeper {
    lease: Option<(LeaseId, i64)>,
    until: Moment,
    is_busy: bool,
}

/// A lease renewal or TTL query in progress.
#[derive(Debug, Clone)]
pub(crate) struct Renewal {
    keeper: ClientId,
    lease: LeaseId,
    invoked: Moment,
    until: Moment,
    /// The member to which the client is connected.
    asked: MemberId,
    /// The member that is currently handling the renewal.
    at: MemberId,
    request: LeaseRequest,
}

impl World {
    pub(super) fn keeper_acts(&mut self, id: ClientId) {
        let now = self.now();
        let ids = self.ids();
        let random_member = *self.rng.pick(&ids);
        let Some(keeper) = self.clients.keepers.get_mut(&id) else { return };
        if keeper.is_busy {
            return;
        }
        let Some((lease, ttl)) = keeper.lease else {
            if self.clients.is_over || self.clients.calls_left == 0 {
                return;
            }
            keeper.is_busy = true;
            let grant = self.clients.workload.own_lease(&mut self.rng);
            self.call(id, random_member, Call::LeaseGrant(grant), CALL_TIMEOUT);
            return;
        };
        if now >= keeper.until || self.clients.is_over {
            // Stop renewing the lease, and sometimes revoke it.
            keeper.lease = None;
            if self.rng.one_in(3) && !self.clients.is_over {
                keeper.is_busy = true;
                let revoke = LeaseRevokeRequest { id: lease.get() };
                self.call(id, random_member, Call::LeaseRevoke(revoke), CALL_TIMEOUT);
            } else {
                self.plan_act(id, Duration::from_secs(8));
            }
            return;
        }
        self.send_renewal(id, random_member, lease, LeaseRequest::Renew);
        let (member, query) =
            (*self.rng.pick(&ids), [LeaseRequest::TimeToLive, LeaseRequest::Keys]);
        let query = *self.rng.pick(&query);
        self.send_renewal(id, member, lease, query);
        let seconds = u64::try_from(ttl).unwrap_or(1);
        self.plan_client(now + Duration::from_millis(seconds * 1000 / 3), Event::Act(id));
    }

    /// Handles the outcome of a keeper's call.
    pub(super) fn keeper_finished(&mut self, id: ClientId, operation: OperationId) {
        let done = &self.history.operations[operation];
        let (call, outcome, member) = (done.call.clone(), done.outcome.clone(), done.member);
        let duration = within(&mut self.rng, KEEP_ALIVE_MAX);
        let until = self.now() + duration;
        let Some(keeper) = self.clients.keepers.get_mut(&id) else { return };
        keeper.is_busy = false;
        if let (Call::LeaseGrant(grant), Outcome::Answered(Response::LeaseGrant(granted))) =
            (call, outcome)
        {
            keeper.lease = Some((LeaseId(grant.id), granted.ttl));
            keeper.until = until;
            keeper.is_busy = true;
            let key = format!("lease/{:02}", grant.id % 16).into();
            let put = PutRequest { key, lease: grant.id, ..PutRequest::default() };
            self.call(id, member, Call::Put(put), CALL_TIMEOUT);
            return;
        }
        self.plan_act(id, Duration::from_millis(300));
    }

    /// Sends a renewal from a new client, and returns that client's ID.
    pub(super) fn ask_renewal(&mut self, member: MemberId, lease: LeaseId) -> ClientId {
        self.clients.renewals += 1;
        let keeper = ClientId(3 << 30 | self.clients.renewals);
        self.send_renewal(keeper, member, lease, LeaseRequest::Renew);
        keeper
    }

    pub(super) fn send_renewal(
        &mut self,
        keeper: ClientId,
        at: MemberId,
        lease: LeaseId,
        request: LeaseRequest,
    ) {
        let (invoked, until) = (self.now(), self.now() + RENEWAL_TIMEOUT);
        let renewal = Renewal { keeper, lease, invoked, until, asked: at, at, request };
        let way = client_delay(self);
        self.plan_renewal(Box::new(renewal), way);
    }

    pub(super) fn plan_renewal(&mut self, renewal: Box<Renewal>, after: Duration) {
        let at = self.now() + after;
        self.plan_client(at, Event::Renew(renewal));
    }

    pub(super) fn renew(&mut self, renewal: Box<Renewal>) -> Result<(), Failure> {
        let (now, at) = (self.now(), renewal.at);
        if now >= renewal.until {
            return Ok(());
        }
        if let Some(until) = self.paused_until(at) {
            self.plan_client(until, Event::Renew(renewal));
            return Ok(());
        }
        let is_forwarded = renewal.at != renewal.asked;
        let Some(member) = self.member(at) else {
            // If the client's own member has exited, the renewal is lost with the connection. If
            // the leader has exited, the member looks for the new leader.
            self.look_for_leader(renewal);
            return Ok(());
        };
        if member.status().leader != at && !is_forwarded {
            self.forward(renewal);
            return Ok(());
        }
        let ticket = member.ticket();
        member.inbox.push_back(Input::Lease {
            id: renewal.lease,
            request: renewal.request,
            ticket,
        });
        self.clients.waiting.insert((at, Waits::Ticket(ticket)), Waiter::Renewal(renewal));
        self.after(at)
    }

    /// Returns the renewal to the client's member, which looks for the leader again.
    fn look_for_leader(&mut self, mut renewal: Box<Renewal>) {
        if renewal.at == renewal.asked && self.member(renewal.asked).is_none() {
            return;
        }
        renewal.at = renewal.asked;
        self.plan_renewal(renewal, RETRY_INTERVAL);
    }

    fn forward(&mut self, mut renewal: Box<Renewal>) {
        let asked = renewal.asked;
        let Some(leader) = self.member(asked).map(|member| member.status().leader) else { return };
        if leader == MemberId::NONE || leader == asked || !self.can_dial(asked, leader) {
            self.look_for_leader(renewal);
            return;
        }
        renewal.at = leader;
        let delay = within(&mut self.rng, self.network.delay);
        self.plan_renewal(renewal, delay);
    }

    /// Handles a node's answer to a renewal.
    pub(crate) fn lease_answered(
        &mut self,
        id: MemberId,
        ticket: Ticket,
        answer: Result<Option<TimeToLive>, Rejected>,
    ) {
        let waiter = self.clients.waiting.remove(&(id, Waits::Ticket(ticket)));
        let Some(Waiter::Renewal(renewal)) = waiter else { return };
        let Some(store) = self.member(id).map(|member| member.shared()) else { return };
        let granted = answer.and_then(|found| match (found, renewal.request) {
            (None, _) => Ok(0),
            (Some(found), LeaseRequest::Renew) => Ok(found.granted),
            (Some(found), query) => {
                let with_keys = query == LeaseRequest::Keys;
                Ok(lease::time_to_live(store.lessor(), renewal.lease, found, with_keys)?
                    .granted_ttl)
            }
        });
        match granted {
            Ok(ttl) => {
                let arrives = self.now() + client_delay(self);
                self.plan_client(arrives, Event::Renewed(renewal, ttl));
            }
            Err(error) if id != renewal.asked || lease::is_repeated(&error) => {
                self.look_for_leader(renewal);
            }
            // The client gets the error, which tells it nothing about the lease.
            Err(_) => {}
        }
    }

    pub(super) fn renewed(&mut self, renewal: &Renewal, ttl: i64) {
        let returned = self.now();
        let is_query = renewal.request != LeaseRequest::Renew;
        self.coverage.add_if(ttl > 0 && !is_query, Mark::LeaseRenewed);
        self.history.keep_alives.push(history::KeepAlive {
            client: renewal.keeper,
            answered_by: renewal.at,
            lease: renewal.lease,
            invoked: renewal.invoked,
            returned,
            ttl,
            is_query,
        });
        if ttl == 0
            && let Some(keeper) = self.clients.keepers.get_mut(&renewal.keeper)
            && keeper.lease.is_some_and(|(lease, _)| lease == renewal.lease)
        {
            keeper.lease = None;
        }
    }
}

fn client_delay(world: &mut World) -> Duration {
    within(&mut world.rng, CLIENT_DELAY_MAX)
}
