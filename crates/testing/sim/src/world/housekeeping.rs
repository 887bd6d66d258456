//! Tells each node what its server would find out about the other members.
//!
//! *Contract.* `server::tasks::peers`. [`node::peers`] has the rules for both.

use std::time::Duration;

use base::MemberId;
use node::{HealthReport, Input, peers};

use super::{Event, Failure, World};

/// How often the members' background tasks run.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);

impl World {
    /// Runs the periodic background tasks of each server.
    pub(super) fn housekeeping(&mut self) -> Result<(), Failure> {
        self.agenda.plan(self.now() + INTERVAL, Event::Housekeeping);
        if self.plan.joining.is_none() {
            self.start_forgotten();
        }
        for id in self.ids() {
            self.exchange_tokens(id);
            self.turn_away_if_removed(id);
            let connected = self.reachable(id);
            let version = |other: MemberId| {
                (other, connected.contains(&other).then(|| base::etcd::VERSION.to_owned()))
            };
            let leads = self.member_ref(id).is_some_and(|member| member.leads());
            let reports =
                if self.asks_health(id, leads) { self.health_reports(id) } else { Vec::new() };
            let is_election_early = peers::is_connected(connected.len()) && self.is_hurried(id);
            let Some(member) = self.member(id) else { continue };
            if leads {
                let others = member.shared().members().into_iter().map(|one| one.id);
                let versions = others.filter(|other| *other != id).map(version).collect();
                member.inbox.push_back(Input::MemberVersions { versions });
                member.inbox.extend(reports.into_iter().map(Input::Health));
            }
            member.inbox.extend(is_election_early.then_some(Input::Connected));
            self.follow(id)?;
        }
        Ok(())
    }

    /// Whether a member collects reports now. A leader does so from its election on.
    fn asks_health(&mut self, id: MemberId, leads: bool) -> bool {
        let now = self.now();
        let Some(slot) = self.slots.get_mut(&id) else { return false };
        let is_due = leads && now >= slot.asks_health_at;
        if is_due || !leads {
            slot.asks_health_at = if leads { now + peers::HEALTH_INTERVAL } else { now };
        }
        is_due
    }

    /// Whether the election timeout of a connected member is shortened now. A server does that once
    /// after its start. A fault does it again and again, so that candidates collide.
    fn is_hurried(&mut self, id: MemberId) -> bool {
        let (now, is_fault) = (self.now(), self.faults.hurries_elections && !self.is_calm);
        let Some(slot) = self.slots.get_mut(&id) else { return false };
        let Some(member) = &slot.member else { return false };
        let is_first = std::mem::take(&mut slot.connects_until) > now;
        // A member that waits for its disk would run through many timeouts at once.
        is_first
            || (is_fault && member.status().leader == MemberId::NONE && slot.stalled_until <= now)
    }

    /// The reports that a member would collect, including its own.
    fn health_reports(&self, id: MemberId) -> Vec<HealthReport> {
        let slow = |from, to| {
            self.slow.get(&(from, to)).copied().unwrap_or_default() + self.queue_time(from)
        };
        let dialed =
            |from| self.reachable(from).into_iter().filter(move |to| self.can_dial(from, *to));
        let report = |from| {
            let can_lead = self.member_ref(from)?.status().can_lead();
            let round_trip = |to| (to, self.network.delay + slow(from, to) + slow(to, from));
            let round_trips = dialed(from).map(round_trip).collect();
            Some(HealthReport { from, priority: self.priority(from), can_lead, round_trips })
        };
        dialed(id).chain([id]).filter_map(report).collect()
    }
}
