//! The leader's table of the members' health: what it observes, and what the members report.
//!
//! *Absent.* Decisions, and asking the members for their reports.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LogIndex, MemberId, Moment};
use raft::{ProgressState, Raft};

use super::Priority;
use crate::input::HealthReport;

/// A report of this age or older is ignored, except for the member's priority.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);

/// The heartbeats that a member may miss and still count as responding.
const HEARTBEATS_MISSED_MAX: u32 = 3;

/// What is known about one member.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct Row {
    /// When the member last responded. `None` if its process seems to be gone.
    pub(super) responded_at: Option<Moment>,
    pub(super) is_stopping: bool,
    pub(super) report: Option<(HealthReport, Moment)>,
    /// The entry whose acknowledgement is being timed, and since when.
    waiting: Option<(LogIndex, Moment)>,
    /// How long the last timed acknowledgement took.
    took: Duration,
}

/// A voter as a possible leader.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub(super) id: MemberId,
    /// Whether the voter responds, is caught up, is intact, and reaches a quorum.
    pub(super) fitness: [bool; 4],
    pub(super) has_reported: bool,
    /// The least and the most voters that it reaches. They differ if some links are unknown.
    pub(super) reach: (usize, usize),
    pub(super) priority: Priority,
    /// Its round-trip time to a quorum, if it reports one.
    pub(super) latency: Option<Duration>,
    /// Its last time to acknowledge an entry, or the current wait if that is longer.
    pub(super) ack_time: Duration,
    /// The part of `ack_time` that is not spent on the network.
    pub(super) disk_time: Duration,
    pub(super) matched: LogIndex,
}

impl Candidate {
    pub(super) fn is_eligible(&self) -> bool {
        self.fitness == [true; 4]
    }
}

/// One row for each member of the cluster.
#[derive(Default)]
#[cfg_attr(feature = "search", derive(Clone, Hash))]
pub(super) struct Health {
    pub(super) heartbeat: Duration,
    pub(super) election: Duration,
    pub(super) rows: BTreeMap<MemberId, Row>,
}

impl Health {
    /// Follows the membership, and times the members' acknowledgements while this member leads.
    pub(super) fn observe(&mut self, raft: &Raft, now: Moment) {
        let last = raft.log().last().index;
        self.rows.retain(|id, _| raft.tracker().progress(*id).is_some());
        for (id, progress) in raft.tracker().members() {
            let row = self.rows.entry(id).or_default();
            if !raft.is_leader() || progress.state != ProgressState::Replicate {
                row.waiting = None;
                continue;
            }
            if let Some((_, since)) = row.waiting.take_if(|(index, _)| *index <= progress.matched) {
                row.took = now - since;
            }
            if progress.matched < last {
                row.waiting.get_or_insert((last, now));
            }
        }
    }

    /// The other voters that are running and not about to stop.
    pub(super) fn candidates(&self, raft: &Raft, now: Moment) -> Vec<Candidate> {
        let others = self.rows.iter().filter(|(id, row)| {
            **id != raft.id() && !row.is_stopping && row.silence(now) < 2 * self.election
        });
        others.filter_map(|(id, _)| self.assess(raft, *id, now)).collect()
    }

    /// Evaluates the row of a member. Returns `None` if it is not a voter.
    pub(super) fn assess(&self, raft: &Raft, id: MemberId, now: Moment) -> Option<Candidate> {
        let progress = raft.tracker().progress(id).filter(|progress| !progress.is_learner)?;
        let (row, voters) = (self.rows.get(&id)?, raft.tracker().configuration().voters.ids());
        let others = || voters.iter().copied().filter(|other| *other != id);
        let links = |state| others().filter(|other| self.link(id, *other, now) == state).count();
        let reach = (links(Some(true)), links(Some(true)) + links(None));
        let round_trip = |from, to| self.report(from, now)?.round_trips.get(&to).copied();
        let mut round_trips: Vec<_> = others().filter_map(|to| round_trip(id, to)).collect();
        round_trips.push(Duration::ZERO);
        round_trips.sort_unstable();
        let network = round_trip(raft.id(), id).unwrap_or_default();
        let waited = row.waiting.map_or(Duration::ZERO, |(_, since)| now - since);
        let (report, ack_time) = (self.report(id, now), row.took.max(waited));
        let fitness = [
            row.silence(now) <= self.heartbeat * HEARTBEATS_MISSED_MAX,
            progress.state == ProgressState::Replicate && waited <= network + self.election / 2,
            report.is_none_or(|report| report.can_lead),
            reach.1 >= voters.len() / 2,
        ];
        Some(Candidate {
            id,
            fitness,
            has_reported: report.is_some(),
            reach,
            priority: row.report.as_ref().map(|(report, _)| report.priority).unwrap_or_default(),
            latency: round_trips.get(voters.len() / 2).copied(),
            ack_time,
            disk_time: ack_time.saturating_sub(network),
            matched: progress.matched,
        })
    }

    fn report(&self, id: MemberId, now: Moment) -> Option<&HealthReport> {
        let (report, at) = self.rows.get(&id)?.report.as_ref()?;
        (now - *at < REPORT_AGE_MAX).then_some(report)
    }

    /// Whether two members reach each other; `None` if neither reports round trips.
    fn link(&self, one: MemberId, other: MemberId, now: Moment) -> Option<bool> {
        let reaches = |from, to| {
            let reached = &self.report(from, now)?.round_trips;
            (!reached.is_empty()).then(|| reached.contains_key(&to))
        };
        reaches(one, other).into_iter().chain(reaches(other, one)).min()
    }
}

impl Row {
    /// The time since the member last responded, minus the time of two syncs. etcd answers no
    /// heartbeat during a sync, nor does a member that syncs its own vote, and one sync may wait
    /// for another.
    fn silence(&self, now: Moment) -> Duration {
        self.responded_at.map_or(Duration::MAX, |at| (now - at).saturating_sub(2 * self.took))
    }
}
