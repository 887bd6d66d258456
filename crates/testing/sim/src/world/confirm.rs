//! Carries the questions with which a member confirms a change of members, or its own removal.
//!
//! *Contract.* `server::requests::cluster::confirm`. [`Confirmation`] makes the decisions for both.

use std::time::Duration;

use base::{MemberId, Moment, RequestId};
use node::confirmation::{Confirmation, Reply};
use node::node::request_timeout;

use super::{Event, Failure, World, within};
use crate::member::Notification;

/// The longest time between two rounds of questions.
const ROUND_TIME_MAX: Duration = Duration::from_millis(20);

/// A confirmation in progress.
pub(super) struct Waiting {
    member: MemberId,
    life: u32,
    /// The request that waits for it; `None` if the member waits to exit.
    request: Option<RequestId>,
    count: Confirmation,
    /// When the client gives up, or the removed member exits anyway.
    until: Moment,
}

impl World {
    /// Holds back the answer to `request`, or else the member's exit, until `count` is complete.
    pub(super) fn await_confirmation(
        &mut self,
        member: MemberId,
        request: Option<RequestId>,
        count: Confirmation,
    ) {
        let Some(slot) = self.slots.get(&member) else { return };
        let until = self.now() + request_timeout(slot.setup.heartbeat * slot.setup.election_ticks);
        self.plan_round(Waiting { member, life: slot.life, request, count, until });
    }

    fn plan_round(&mut self, waiting: Waiting) {
        let at = self.now() + within(&mut self.rng, ROUND_TIME_MAX);
        self.agenda.plan(at, Event::Confirm(Box::new(waiting)));
    }

    /// Whether a request from one member to the peer port of another is answered now.
    fn answers(&self, from: MemberId, to: MemberId) -> bool {
        let runs = |id| self.member_ref(id).is_some() && self.paused_until(id).is_none();
        from != to && runs(from) && runs(to) && self.can_dial(from, to)
    }

    /// Asks each missing voter once.
    pub(super) fn ask_voters(&mut self, mut waiting: Waiting) -> Result<(), Failure> {
        let by = waiting.member;
        if self.slots.get(&by).is_none_or(|slot| slot.life != waiting.life) {
            return Ok(());
        }
        let asked = waiting.count.to_ask().map(|voter| voter.id);
        for id in Vec::from_iter(asked.filter(|id| self.answers(by, *id))) {
            let applied = self.member_ref(id).map(|voter| voter.status().applied);
            waiting.count.note(Reply { id, applied, members: &self.members_of(id) });
        }
        let is_complete = waiting.count.is_complete();
        match waiting.request {
            _ if !is_complete && self.now() < waiting.until => self.plan_round(waiting),
            None => self.exit_removed(by, is_complete),
            Some(request) if is_complete => {
                self.notified(by, Notification::Changed(request, Ok(waiting.count)))?;
            }
            Some(request) => drop(self.clients.changes.remove(&(by, request))),
        }
        Ok(())
    }

    /// Tells a member of its removal if it dials a member that has applied that removal.
    pub(super) fn turn_away_if_removed(&mut self, id: MemberId) {
        let Some(member) = self.member_ref(id) else { return };
        let is_dialed = |other| member.shared().member(other).is_some() && self.answers(id, other);
        if self.running().any(|other| other.shared().is_removed(id) && is_dialed(other.id)) {
            self.begin_departure(id);
        }
    }

    /// Lets a member that has learned of its removal wait for the others.
    pub(super) fn begin_departure(&mut self, id: MemberId) {
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| !slot.is_leaving) else { return };
        let Some(member) = &slot.member else { return };
        let (applied, members) = (member.status().applied, member.shared().members());
        slot.is_leaving = true;
        self.await_confirmation(id, None, Confirmation::of_own_removal(id, applied, members));
    }
}
