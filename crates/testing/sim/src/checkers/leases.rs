//! Checks that no lease expires early, is renewed after its revocation, or lives forever.
//!
//! Only a leader that has applied an entry of its own term renews and expires leases. When it
//! becomes the primary, every lease restarts with more than its TTL, unless the log has a
//! checkpoint of the remaining time. Four rules follow:
//!
//! 1. *No early expiry.* A leader proposes a revocation only after a full TTL without a renewal, by
//!    its own clock. So the revocation is first applied no earlier than the sending of the grant or
//!    of any answered renewal, plus the TTL, minus what that leader's clock gained meanwhile.
//!    The same holds for the clock of an earlier leader whose checkpoint has not been cleared.
//! 2. *No renewal after revocation.* No member renews or reports a lease whose revocation was
//!    applied anywhere, or acknowledged, before the request was sent. The response has the granted
//!    TTL.
//! 3. *No false "not found".* A lease must be found if its grant was acknowledged before the
//!    request, and no member had applied its revocation before the response.
//! 4. *Timely expiry.* With a stable leader and no faults, a lease expires soon after its TTL.
//!
//! *Relies on.* `applied` holds the first time at which each member had applied each entry.
//!
//! *Absent.* The remaining TTL that `LeaseTimeToLive` reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{LeaseId, LogIndex, Moment, RequestId, Term};
use proto::raftpb::Entry;
use store::Response;

use super::Violation;
use super::model::{self, Logged};
use crate::history::{Call, ClockBounds, History, KeepAlive, Log, Operation, Outcome};

const CHECKER: &str = "leases";

/// How long a lease may outlive its TTL. Leases are scanned every half second, and a new leader
/// adds two election timeouts of up to five seconds each.
pub const EXPIRY_GRACE: Duration = Duration::from_secs(11);

/// Checks rules 1 to 3. [`check_expired`] checks rule 4.
///
/// # Errors
/// A rule is violated, or the log cannot be read.
pub fn check(history: &History) -> Result<(), Violation> {
    let logged = model::logged(&history.log)?;
    let known = Known::of(history, &logged);
    known.check().map_err(|what| Violation::new(CHECKER, what))
}

/// Checks at the end of a run that exactly the leases that are not yet due remain. `remaining`
/// lists the leases that the members have at `now`. Since `fault_free_since` there must have been
/// no fault but a crash. TTLs restart when the last leader takes over.
///
/// # Errors
/// A lease has outlived its time by more than [`EXPIRY_GRACE`], or members and log differ.
pub fn check_expired(
    history: &History,
    now: Moment,
    fault_free_since: Moment,
    remaining: &[LeaseId],
) -> Result<(), Violation> {
    let logged = model::logged(&history.log)?;
    let known = Known::of(history, &logged);
    let remaining: BTreeSet<LeaseId> = remaining.iter().copied().collect();
    known
        .check_expired(now, fault_free_since, &remaining)
        .map_err(|what| Violation::new(CHECKER, what))
}

/// One lease from its grant to its revocation. An ID may be reused for several in turn.
struct Life {
    granted: LogIndex,
    /// When the grant was sent, or when it was first applied if no client sent it.
    asked: Moment,
    /// When the grant was acknowledged.
    acknowledged: Option<Moment>,
    seconds: i64,
    /// The entries that have checkpointed its remaining time since a renewal last cleared that.
    checkpoints: Vec<LogIndex>,
    ended: Option<End>,
}

struct End {
    index: LogIndex,
    /// Whether the lease expired, as opposed to being revoked by a client.
    is_expiry: bool,
    /// When the revocation was acknowledged.
    acknowledged: Option<Moment>,
}

struct Known<'a> {
    history: &'a History,
    lives: BTreeMap<LeaseId, Vec<Life>>,
    /// When each entry was first applied by any member.
    first: BTreeMap<LogIndex, Moment>,
}

impl<'a> Known<'a> {
    fn of(history: &'a History, logged: &[Logged]) -> Self {
        let log = &history.log;
        let mut first: BTreeMap<LogIndex, Moment> = BTreeMap::new();
        for (&(index, _), &at) in &log.applied {
            let earliest = first.entry(index).or_insert(at);
            *earliest = at.min(*earliest);
        }
        let mut known = Self { history, lives: BTreeMap::new(), first };
        known.live(log, logged);
        known
    }

    /// Builds the lease lifetimes from the successful grants and revocations in the log.
    fn live(&mut self, log: &Log, logged: &[Logged]) {
        let operations: BTreeMap<RequestId, &Operation> = self
            .history
            .operations
            .iter()
            .filter_map(|operation| Some((operation.request?, operation)))
            .collect();
        for entry in logged {
            let index = entry.index;
            for (id, remaining) in &entry.checkpoints {
                let life = self.lives.get_mut(id).and_then(|lives| lives.last_mut());
                match life.filter(|life| life.ended.is_none()) {
                    Some(life) if *remaining > 0 => life.checkpoints.push(index),
                    Some(life) => life.checkpoints.clear(),
                    None => {}
                }
            }
            let Some(Ok(response)) = log.outcomes.get(&entry.request) else { continue };
            let operation = operations.get(&entry.request);
            let acknowledged = operation
                .filter(|operation| matches!(operation.outcome, Outcome::Answered(_)))
                .map(|operation| operation.returned);
            match (&entry.call, response) {
                (Some(Call::LeaseGrant(_)), Response::LeaseGrant(response)) => {
                    let applied = self.first.get(&index).copied().unwrap_or_default();
                    let asked = operation.map_or(applied, |operation| operation.invoked);
                    let (granted, seconds, ended) = (index, response.ttl, None);
                    let checkpoints = Vec::new();
                    let life = Life { granted, asked, acknowledged, seconds, checkpoints, ended };
                    self.lives.entry(LeaseId(response.id)).or_default().push(life);
                }
                (Some(Call::LeaseRevoke(request)), Response::LeaseRevoke(_)) => {
                    let lives = self.lives.get_mut(&LeaseId(request.id));
                    if let Some(life) = lives.and_then(|lives| lives.last_mut()) {
                        let is_expiry = operation.is_none();
                        life.ended = Some(End { index, is_expiry, acknowledged });
                    }
                }
                _ => {}
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        for (id, lives) in &self.lives {
            for at in 0..lives.len() {
                self.not_early(*id, lives, at)?;
            }
        }
        for keep_alive in &self.history.keep_alives {
            if keep_alive.ttl > 0 {
                self.not_gone(keep_alive)?;
            } else {
                self.not_there(keep_alive)?;
            }
        }
        Ok(())
    }

    fn keep_alives(&self, id: LeaseId) -> impl Iterator<Item = &'a KeepAlive> {
        let all = self.history.keep_alives.iter();
        all.filter(move |it| it.lease == id && it.ttl > 0 && !it.is_query)
    }

    /// Checks rule 1 (no early expiry) for one lease lifetime.
    fn not_early(&self, id: LeaseId, lives: &[Life], at: usize) -> Result<(), String> {
        let life = &lives[at];
        let Some(end) = life.ended.as_ref().filter(|end| end.is_expiry) else { return Ok(()) };
        let Some(&ended) = self.first.get(&end.index) else { return Ok(()) };
        let (since, why) = self.last_renewal(id, lives, at, ended);
        if ended + self.gained(life, since, end.index) >= since + nominal(life.seconds) {
            return Ok(());
        }
        let (index, seconds) = (end.index, life.seconds);
        Err(format!(
            "lease {id} of {seconds} s, {why} sent at {since:?}, was revoked by entry {index} \
             at {ended:?} before its TTL had passed"
        ))
    }

    /// What the leaders' clocks gained while they timed the lease from `since` on: until one wrote
    /// the revocation at `end`, or a checkpoint. Guarantee 6 assumes that the leader's monotonic
    /// clock is not faster than the client's. No other clock, and no other time, excuses anything.
    fn gained(&self, life: &Life, since: Moment, end: LogIndex) -> Duration {
        let clocks = &self.history.clocks;
        let term = |index| Term(self.history.log.entries.get(index).map_or(0, Entry::term));
        let timed = life.checkpoints.iter().chain([&end]);
        let until: BTreeMap<Term, LogIndex> = timed.map(|index| (term(index), *index)).collect();
        let jumps = (clocks.jumps.iter())
            .filter(|it| it.at >= since && until.get(&it.term).is_some_and(|end| it.last < *end));
        let gain_ppm = until.keys().filter_map(|term| clocks.leader_gain_ppm.get(term)).max();
        jumps.map(|it| it.ahead).sum::<Duration>() + drift(life.seconds, *gain_ppm.unwrap_or(&0))
    }

    /// Returns when the last request that extended a lease was sent: its grant, or a renewal that
    /// was sent before `end` and answered within this lifetime.
    fn last_renewal(
        &self,
        id: LeaseId,
        lives: &[Life],
        at: usize,
        end: Moment,
    ) -> (Moment, &'static str) {
        let life = &lives[at];
        let next = lives.get(at + 1).map(|next| next.asked);
        let renewals = self.keep_alives(id).filter(|keep_alive| {
            keep_alive.invoked < end
                && keep_alive.invoked >= life.asked
                && keep_alive.ttl == life.seconds
                && next.is_none_or(|next| keep_alive.returned < next)
        });
        match renewals.map(|keep_alive| keep_alive.invoked).max() {
            Some(renewed) => (renewed, "with a renewal"),
            None => (life.asked, "with its grant"),
        }
    }

    /// When the revocation first became visible.
    fn gone(&self, life: &Life) -> Option<Moment> {
        let end = life.ended.as_ref()?;
        let applied = self.first.get(&end.index).copied();
        end.acknowledged.into_iter().chain(applied).min()
    }

    /// Checks rule 2: a renewed lease must not have been revoked before the request.
    fn not_gone(&self, keep_alive: &KeepAlive) -> Result<(), String> {
        let lives = self.lives.get(&keep_alive.lease).map_or(&[][..], Vec::as_slice);
        let is_possible = |life: &Life| {
            life.asked <= keep_alive.returned
                && life.seconds == keep_alive.ttl
                && self.gone(life).is_none_or(|gone| gone >= keep_alive.invoked)
        };
        if lives.iter().any(is_possible) {
            return Ok(());
        }
        Err(format!("no such lease existed, but it was renewed: {keep_alive:?}"))
    }

    /// Checks rule 3: a lease that was reported as missing must not have existed.
    fn not_there(&self, keep_alive: &KeepAlive) -> Result<(), String> {
        let lives = self.lives.get(&keep_alive.lease).map_or(&[][..], Vec::as_slice);
        for life in lives {
            let was_acknowledged =
                life.acknowledged.is_some_and(|acknowledged| acknowledged < keep_alive.invoked);
            let end = life.ended.as_ref().and_then(|end| self.first.get(&end.index));
            if was_acknowledged && end.is_none_or(|end| *end > keep_alive.returned) {
                let granted = life.granted;
                return Err(format!(
                    "the lease of entry {granted} existed, but was not found: {keep_alive:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks rule 4: every lease that is overdue must have expired.
    fn check_expired(
        &self,
        now: Moment,
        fault_free_since: Moment,
        remaining: &BTreeSet<LeaseId>,
    ) -> Result<(), String> {
        let mut unknown = remaining.clone();
        let entries = &self.history.log.entries;
        let last_term = entries.values().next_back().and_then(|entry| entry.term);
        let first = entries.iter().find(|(_, entry)| entry.term == last_term);
        let elected = first.and_then(|(index, _)| self.first.get(index)).copied();
        for (id, lives) in &self.lives {
            let Some(life) = lives.last().filter(|life| life.ended.is_none()) else { continue };
            if !unknown.remove(id) {
                return Err(format!("lease {id} is gone, but the log has no revocation of it"));
            }
            let granted = self.first.get(&life.granted).copied().unwrap_or_default();
            let renewed = self.keep_alives(*id).map(|keep_alive| keep_alive.returned).max();
            let begun = granted.max(fault_free_since).max(renewed.max(elected).unwrap_or_default());
            let until = begun + most(life.seconds, &self.history.clocks) + EXPIRY_GRACE;
            if now > until {
                let seconds = life.seconds;
                return Err(format!(
                    "lease {id} of {seconds} s still exists at {now:?}, last restarted at {begun:?}"
                ));
            }
        }
        match unknown.first() {
            Some(id) => Err(format!("lease {id} exists, but was revoked or never granted")),
            None => Ok(()),
        }
    }
}

fn nominal(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

fn drift(seconds: i64, ppm: u64) -> Duration {
    // No overflow: 285 years in nanoseconds times a million fits in a `u128`.
    let nanos = nominal(seconds).as_nanos() * u128::from(ppm) / 1_000_000;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// An upper bound on the real time in which a slow clock counts `seconds`. For a drift below one
/// half, a second is longer by at most twice the drift.
fn most(seconds: i64, clocks: &ClockBounds) -> Duration {
    nominal(seconds) + drift(seconds, clocks.drift_ppm) * 2
}

#[cfg(test)]
mod tests;
