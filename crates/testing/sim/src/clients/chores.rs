//! The requests that members make by themselves: automatic compactions, and clearing their alarms.
//!
//! *Contract.* The tasks `compaction`, `reclaim` and `when_full` of the server. [`Compactor`],
//! [`Reclaimer`], [`QuotaAlarm`] and [`NearlyFull`] make the decisions for both.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{MemberId, Moment, Retention, Revision};
use node::Input;
use node::requests::compactor::Compactor;
use node::requests::reclaim::{self, QuotaAlarm, Reclaimer};
use node::requests::when_full::NearlyFull;
use proto::etcdserverpb::{CompactionRequest, InternalRaftRequest};
use store::ApplyError;

use super::{Event, Waiter, Waits, propose};
use crate::checkers::rights::Who;
use crate::coverage::Mark;
use crate::history::{Call, Outcome};
use crate::member::Member;
use crate::world::{Failure, World};

/// How often the tasks are run if they are due.
const TICK: Duration = Duration::from_millis(50);

/// The longest interval of a compactor. By revision, a server compacts only every five minutes.
const COMPACTOR_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// The time after which a compaction of a nearly full database has timed out.
const WHEN_FULL_TIMEOUT: Duration = Duration::from_secs(7);

/// The state of the tasks of all members.
#[derive(Default)]
pub(super) struct Chores {
    running: BTreeMap<MemberId, Tasks>,
    /// The revision of the alarm that each member has saved in a file.
    saved: BTreeMap<MemberId, Option<Revision>>,
}

impl Chores {
    /// Ends the tasks of a member that has exited.
    pub(super) fn end(&mut self, member: MemberId) {
        self.running.remove(&member);
    }
}

/// The tasks of one process. All times are those of its clock.
struct Tasks {
    compactor: Option<Compactor>,
    compacts_at: Moment,
    alarm: QuotaAlarm,
    reclaimer: Reclaimer,
    reclaims_at: Moment,
    /// The last state of the database in which no compaction was due.
    settled: Option<NearlyFull>,
    scans_at: Moment,
}

/// What a task waits for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Chore {
    /// The result of a compaction by the retention.
    Retain(Revision),
    /// The result of a step that ends an alarm.
    Reclaim,
    /// The read index before the compaction of a nearly full database.
    CatchUp(NearlyFull, Revision),
    /// The commit before that compaction.
    Commit(NearlyFull, Revision),
    /// The result of that compaction.
    MakeRoom,
}

fn compaction(at: Revision, physical: bool) -> InternalRaftRequest {
    Call::Compact(CompactionRequest { revision: at.get(), physical }).into()
}

fn request(member: &mut Member, request: InternalRaftRequest, chore: Chore) -> (Waits, Chore) {
    (Waits::Request(propose(member, request, Who::default())), chore)
}

impl Tasks {
    fn new(member: &Member, retention: Option<Retention>, saved: Option<Revision>) -> Self {
        let (store, now) = (member.shared(), member.now());
        Self {
            compactor: retention.map(|it| Compactor::new(it, now, store.revision())),
            compacts_at: now,
            alarm: QuotaAlarm::new(&store, member.id, saved),
            reclaimer: Reclaimer::default(),
            reclaims_at: now,
            settled: None,
            scans_at: now,
        }
    }

    fn retain(&mut self, member: &mut Member) -> Option<(Waits, Chore)> {
        let now = member.now();
        let compactor = self.compactor.as_mut().filter(|_| now >= self.compacts_at)?;
        self.compacts_at = now + compactor.interval().min(COMPACTOR_INTERVAL_MAX);
        let at = compactor.tick(now, member.shared().revision())?;
        let leads = member.status().leader == member.id;
        leads.then(|| request(member, compaction(at, false), Chore::Retain(at)))
    }

    fn reclaim(&mut self, member: &mut Member) -> Option<(Waits, Chore)> {
        let (store, now) = (member.shared(), member.now());
        if now < self.reclaims_at {
            return None;
        }
        self.reclaims_at = now + reclaim::INTERVAL;
        let space = match self.alarm.needs_update(&store) {
            true => self.alarm.update(&store),
            false => None,
        };
        let (own, removed) = (self.reclaimer.tick(now, space), store.removed_with_quota_alarm());
        let step = own.or_else(|| self.reclaimer.tick_removed(now, removed))?;
        Some(request(member, step.request(member.id), Chore::Reclaim))
    }

    fn make_room(&mut self, member: &mut Member) -> Option<(Waits, Chore)> {
        let (store, now) = (member.shared(), member.now());
        let full = NearlyFull::to_scan(&store, member.id, member.status().is_learner, self.settled);
        let full = full.filter(|_| now >= self.scans_at)?;
        let Some(due) = full.decide(&store) else {
            self.settled = Some(full);
            return None;
        };
        self.scans_at = now + WHEN_FULL_TIMEOUT;
        let ticket = member.ticket();
        member.inbox.push_back(Input::ReadIndex { ticket });
        Some((Waits::Ticket(ticket), Chore::CatchUp(full, due.at)))
    }
}

impl World {
    pub(super) fn plan_chores(&mut self) {
        if self.plan.cases.has_quotas || self.plan.cases.retention.is_some() {
            self.plan_client(self.now() + TICK, Event::Chores);
        }
    }

    /// Runs the tasks that are due on each member that has replayed its log.
    pub(super) fn run_chores(&mut self) -> Result<(), Failure> {
        self.plan_chores();
        let cases = self.plan.cases;
        for id in self.ids() {
            let is_paused = self.paused_until(id).is_some();
            let mut chores = std::mem::take(&mut self.clients.chores);
            let mut begun = Vec::new();
            if let Some(member) = self.member(id).filter(|it| it.outside.is_published && !is_paused)
            {
                let saved = chores.saved.entry(id).or_default();
                let start = || Tasks::new(member, cases.retention, *saved);
                let tasks = chores.running.entry(id).or_insert_with(start);
                begun.extend(tasks.retain(member));
                begun.extend(tasks.reclaim(member));
                begun.extend(cases.compacts_when_full.then(|| tasks.make_room(member)).flatten());
                *saved = tasks.alarm.raised_at();
            }
            self.clients.chores = chores;
            for (waits, chore) in begun {
                self.clients.waiting.insert((id, waits), Waiter::Chore(chore));
                self.after(id)?;
            }
        }
        Ok(())
    }

    /// Continues the compaction of a nearly full database after a wait.
    pub(super) fn chore_ready(
        &mut self,
        id: MemberId,
        chore: Chore,
        is_ready: bool,
    ) -> Result<(), Failure> {
        let Some(member) = self.member(id) else { return Ok(()) };
        let (waits, next) = match chore {
            Chore::CatchUp(full, at) if is_ready => {
                let ticket = member.ticket();
                member.inbox.push_back(Input::CommitDatabase { ticket });
                (Waits::Ticket(ticket), Chore::Commit(full, at))
            }
            Chore::Commit(full, at) if is_ready && full.persists(&member.shared(), id) => {
                request(member, compaction(at, true), Chore::MakeRoom)
            }
            _ => {
                self.chore_done(id, Chore::MakeRoom, &Outcome::Refused);
                return Ok(());
            }
        };
        self.clients.waiting.insert((id, waits), Waiter::Chore(next));
        self.after(id)
    }

    /// Handles the outcome of a task's request.
    pub(super) fn chore_done(&mut self, id: MemberId, chore: Chore, outcome: &Outcome) {
        let Some(now) = self.member(id).map(|member| member.now()) else { return };
        let Some(tasks) = self.clients.chores.running.get_mut(&id) else { return };
        let is_done = matches!(outcome, Outcome::Answered(_));
        let mark = match chore {
            Chore::Retain(at) => {
                if is_done || *outcome == Outcome::Failed(ApplyError::Compacted) {
                    tasks.compactor.iter_mut().for_each(|compactor| compactor.done(at, now));
                }
                match self.plan.cases.retention {
                    Some(Retention::Period(_)) => Mark::CompactedByPeriod,
                    _ => Mark::CompactedByRevision,
                }
            }
            Chore::Reclaim => Mark::AlarmCleared,
            Chore::CatchUp(..) | Chore::Commit(..) | Chore::MakeRoom => {
                tasks.scans_at = now;
                Mark::CompactedWhenFull
            }
        };
        self.coverage.add_if(is_done, mark);
    }
}
