//! Simulated clients that keep a lease alive for a while, and then let it expire or revoke it.
//!
//! *Contract.* Renewals mirror `server::cluster::leases`. A leader answers from its own lessor
//! after it has applied the entries that concern the lease; other members forward to the leader.

use std::time::Duration;

use base::{LeaseId, MemberId, Moment};
use node::requests::lease::{self, KeepAlive, NextStep};
use node::{Input, Ticket};
use proto::etcdserverpb::{LeaseRevokeRequest, PutRequest};
use store::Response;

use super::{CLIENT_DELAY_MAX, Event, OperationId, Waiter, Waits};
use crate::coverage::Mark;
use crate::history::{self, Call, ClientId, Outcome};
use crate::plan::HEARTBEAT;
use crate::world::{Failure, World, within};

/// The pause before a renewal is retried after no leader could answer it.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How often a leader checks whether it has applied all committed entries.
const APPLY_POLL: Duration = Duration::from_millis(1);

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

/// The progress of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The renewal has been sent to a member.
    Asked,
    /// The member's leadership is confirmed, or needs no confirmation.
    Confirmed,
    /// The renewal waits for entries that were committed when the member had this status.
    Applying(node::Status),
    /// The renewal needs no further entries.
    Applied,
}

/// A lease renewal in progress.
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
    step: Step,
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
        let renewal = Renewal {
            keeper: id,
            lease,
            invoked: now,
            until: now + RENEWAL_TIMEOUT,
            asked: random_member,
            at: random_member,
            step: Step::Asked,
        };
        let way = client_delay(self);
        self.plan_renewal(Box::new(renewal), way);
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
        let now = self.now();
        self.clients.renewals += 1;
        let keeper = ClientId(3 << 30 | self.clients.renewals);
        let renewal = Renewal {
            keeper,
            lease,
            invoked: now,
            until: now + RENEWAL_TIMEOUT,
            asked: member,
            at: member,
            step: Step::Asked,
        };
        let way = client_delay(self);
        self.plan_renewal(Box::new(renewal), way);
        keeper
    }

    pub(super) fn plan_renewal(&mut self, renewal: Box<Renewal>, after: Duration) {
        let at = self.now() + after;
        self.plan_client(at, Event::Renew(renewal));
    }

    pub(super) fn renew(&mut self, mut renewal: Box<Renewal>) -> Result<(), Failure> {
        let (now, at) = (self.now(), renewal.at);
        if now >= renewal.until {
            return Ok(());
        }
        if let Some(until) = self.paused_until(at) {
            self.plan_client(until, Event::Renew(renewal));
            return Ok(());
        }
        let is_fast = self.clients.is_fast;
        let is_forwarded = renewal.at != renewal.asked;
        let Some(member) = self.member(at) else {
            // If the client's own member has exited, the renewal is lost with the connection. If
            // the leader has exited, the member looks for the new leader.
            self.look_for_leader(renewal);
            return Ok(());
        };
        if !member.leads() && !is_forwarded {
            self.forward(renewal);
            return Ok(());
        }
        let may_be_replaced = member.status().may_be_replaced(member.since_pump(), HEARTBEAT);
        match renewal.step {
            Step::Asked if !is_forwarded && may_be_replaced => {
                let ticket: Ticket = member.ticket();
                member.inbox.push_back(Input::ReadIndex { ticket });
                self.clients.waiting.insert((at, Waits::Ticket(ticket)), Waiter::Renewal(renewal));
                return self.after(at);
            }
            Step::Asked | Step::Confirmed => {
                let skips =
                    is_fast && !is_forwarded && member.shared().lessor().is_live(renewal.lease);
                renewal.step = if skips { Step::Applied } else { Step::Applying(member.status()) };
                self.plan_renewal(renewal, Duration::ZERO);
                return Ok(());
            }
            Step::Applying(arrived) => {
                let (store, current) = (member.shared(), member.status());
                match lease::next_step(store.lessor(), renewal.lease, false, &arrived, &current) {
                    NextStep::Answer => {}
                    NextStep::Forward => {
                        self.look_for_leader(renewal);
                        return Ok(());
                    }
                    NextStep::Wait => {
                        self.plan_renewal(renewal, APPLY_POLL);
                        return Ok(());
                    }
                }
            }
            Step::Applied => {}
        }
        let now = member.now();
        let answer = lease::keep_alive(member.shared().lessor(), renewal.lease, now);
        if answer == (KeepAlive::Checkpointed { is_first: true }) {
            member.inbox.push_back(Input::LeasesRenewed);
        }
        match answer {
            KeepAlive::Response(answer) => {
                let arrives = self.now() + client_delay(self);
                self.plan_client(arrives, Event::Renewed(renewal, answer.ttl));
            }
            // The lease is being revoked. A server would respond only after the revocation.
            KeepAlive::Expiring => {}
            KeepAlive::Checkpointed { .. } => {
                self.plan_renewal(renewal, APPLY_POLL);
                return self.after(at);
            }
            KeepAlive::NotPrimary => self.look_for_leader(renewal),
        }
        Ok(())
    }

    /// Returns the renewal to the client's member, which looks for the leader again.
    fn look_for_leader(&mut self, mut renewal: Box<Renewal>) {
        if renewal.at == renewal.asked && self.member(renewal.asked).is_none() {
            return;
        }
        renewal.at = renewal.asked;
        renewal.step = Step::Asked;
        self.plan_renewal(renewal, RETRY_INTERVAL);
    }

    fn forward(&mut self, mut renewal: Box<Renewal>) {
        let asked = renewal.asked;
        let Some(leader) = self.member(asked).map(|member| member.status().leader) else { return };
        if leader == MemberId::NONE || leader == asked || !self.can_talk(asked, leader) {
            self.look_for_leader(renewal);
            return;
        }
        renewal.at = leader;
        renewal.step = Step::Confirmed;
        let delay = within(&mut self.rng, self.network.delay);
        self.plan_renewal(renewal, delay);
    }

    pub(super) fn confirmed(&mut self, mut renewal: Box<Renewal>, is_confirmed: bool) {
        let Some(member) = self.member(renewal.at) else { return };
        // Without a confirmation or a new leader, the renewal fails and nothing is recorded.
        if is_confirmed && member.leads() {
            renewal.step = Step::Confirmed;
            self.plan_renewal(renewal, Duration::ZERO);
        } else if member.status().follows_leader() {
            self.forward(renewal);
        }
    }

    pub(super) fn renewed(&mut self, renewal: &Renewal, ttl: i64) {
        let returned = self.now();
        self.coverage.add_if(ttl > 0, Mark::LeaseRenewed);
        self.history.keep_alives.push(history::KeepAlive {
            client: renewal.keeper,
            answered_by: renewal.at,
            lease: renewal.lease,
            invoked: renewal.invoked,
            returned,
            ttl,
            is_fast: self.clients.is_fast,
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
