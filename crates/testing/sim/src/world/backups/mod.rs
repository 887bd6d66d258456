//! Members that back up the cluster continuously, to an object store with faults.
//!
//! *Invariants checked.* 1. What a member reports as restorable is in the store. 2. No member takes
//! its own cluster's objects for another's. 3. After the faults, the backup catches up and is
//! healthy. 4. A second cluster with the same IDs can use the location at the same time, and
//! neither cluster changes a timeline of the other. Restores have their own checks: [`restores`].
//!
//! *Absent.* Encryption, whose keys are random. Each turn of a worker is one event, so two turns
//! never overlap.

mod bucket;
mod clocks;
mod restores;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backup::{Activity, Archive, Bucket, MemoryBucket, TimelineId};
use base::{Clock, LogIndex, MemberId, Moment};

use super::{Failure, World, within};
use crate::checkers::Violation;
use crate::clock::Skewed;
use crate::coverage::Mark;
use crate::member::backups::{Sight, Worker, Workers};
use crate::plan::{Backups, Plan, WallClocks};
use bucket::{Faulty, Trouble};

/// How often the members exchange reports, and the faults of the store change.
const TICK: Duration = Duration::from_secs(1);

/// The longest time that a worker's requests take.
const TURN_TIME_MAX: Duration = Duration::from_millis(20);

/// The longest outage of the store. Members purge their WAL more often.
const OUTAGE_MAX: Duration = Duration::from_secs(45);

/// The time within which the backup of a healed cluster must catch up. It allows for the longest
/// pause after a failed base.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(90);

/// The second cluster runs during one in this many ticks, which keeps a run short.
const NEIGHBOUR_ONE_IN: u64 = 3;

/// An event of the backup.
pub(super) enum Event {
    Turn { member: MemberId, life: u32, worker: Worker },
    Tick,
}

/// The object store of a run with `--backup`, and what the checks must remember.
pub(super) struct Site {
    plan: Backups,
    bucket: Arc<Faulty>,
    archive: Archive,
    has_faults: bool,
    down_until: Moment,
    withholds_reports: bool,
    /// Whether each member has `--backup-to`.
    chosen: BTreeMap<MemberId, bool>,
    /// The clock of the store and of restores.
    clock: Arc<Skewed>,
    /// How wrong each member's wall clock was at its last start.
    boot_errors_ms: BTreeMap<MemberId, i64>,
    /// The index of each timeline's oldest base at the last tick.
    oldest_bases: BTreeMap<TimelineId, LogIndex>,
    /// A second cluster that backs up to the same location. It has a time of its own.
    neighbour: Option<Box<World>>,
    /// The timelines that the other cluster has changed.
    foreign: BTreeSet<TimelineId>,
}

impl Site {
    /// Lets the other cluster do `work`, and checks that the clusters have no timeline in common.
    fn run_neighbour(
        &mut self,
        work: impl FnOnce(&mut World) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Some(neighbour) = &mut self.neighbour else { return Ok(()) };
        let Some(other) = &mut neighbour.site else { return Ok(()) };
        let (own, bucket) = (self.bucket.state.lock().timelines.clone(), Arc::clone(&other.bucket));
        other.foreign.clone_from(&own);
        work(neighbour).map_err(|failure| wrong(format!("the second cluster: {failure}")))?;
        self.foreign.clone_from(&bucket.state.lock().timelines);
        match own.intersection(&self.foreign).next() {
            Some(timeline) => Err(wrong(format!("two clusters have changed {timeline}"))),
            None => Ok(()),
        }
    }

    /// The last index that can be restored from a timeline.
    fn restorable(&self, timeline: TimelineId) -> Result<LogIndex, Failure> {
        let range = self.archive.timeline(timeline).map_err(wrong)?.ranges().pop();
        Ok(range.map(|range| range.last_index).unwrap_or_default())
    }

    /// Whether a hash was recorded with the newest base or after it.
    fn has_hash(&self, timeline: TimelineId) -> Result<bool, Failure> {
        let timeline = self.archive.timeline(timeline).map_err(wrong)?;
        let base = timeline.bases.last().map(|base| base.parts.revision);
        Ok(timeline.hashes.last().map(|hash| hash.parts.revision) >= base)
    }
}

fn wrong(what: impl ToString) -> Failure {
    Violation::new("backup", what.to_string()).into()
}

fn content(bucket: &dyn Bucket, name: &str) -> Result<Vec<u8>, Failure> {
    let mut content = Vec::new();
    bucket.get(name).map_err(wrong)?.read_to_end(&mut content).map_err(wrong)?;
    Ok(content)
}

impl World {
    pub(super) fn add_site(&mut self, plan: Backups) {
        let clock = Arc::new(Skewed::new(&self.time, Duration::ZERO, 0));
        let objects = Arc::new(MemoryBucket::new(clock.clone()));
        let bucket = Faulty::new(objects, clock.clone(), plan.lock, self.rng.next_u64());
        let objects = Arc::clone(&bucket.objects) as Arc<dyn Bucket>;
        self.site = Some(Site {
            plan,
            bucket: Arc::new(bucket),
            archive: Archive {
                bucket: objects,
                identities: vec![],
                excluded: vec![],
                clock: clock.clone(),
            },
            has_faults: true,
            down_until: Moment::default(),
            withholds_reports: false,
            chosen: BTreeMap::new(),
            clock,
            boot_errors_ms: BTreeMap::new(),
            oldest_bases: BTreeMap::new(),
            neighbour: None,
            foreign: BTreeSet::new(),
        });
        self.plan_backup(TICK / 10, Event::Tick);
    }

    fn plan_backup(&mut self, after: Duration, event: Event) {
        self.agenda.plan(self.time.now() + after, super::Event::Backup(event));
    }

    /// Starts a second cluster with the same IDs and the same location, if that is planned.
    pub fn start_neighbour(&mut self) -> Result<(), Failure> {
        let Some(site) = self.site.as_mut().filter(|site| site.plan.has_neighbour) else {
            return Ok(());
        };
        // The store's clock stands still while the second cluster runs.
        let clocks = WallClocks::Right;
        let backups = Some(Backups { fail_one_in: 0, outage_one_in: 0, clocks, ..site.plan });
        let plan = Plan { backups, ..Plan::quiet(self.rng.next_u64(), self.plan.founders) };
        let mut neighbour = Self::new(plan);
        if let Some(other) = &mut neighbour.site {
            let objects = Arc::clone(&site.bucket.objects);
            other.bucket = Arc::new(Faulty::new(
                objects,
                other.clock.clone(),
                site.plan.lock,
                self.rng.next_u64(),
            ));
            other.archive.bucket = Arc::clone(&site.archive.bucket);
        }
        site.neighbour = Some(Box::new(neighbour));
        // Otherwise both clusters begin with an empty location.
        if self.rng.one_in(2) {
            site.run_neighbour(|it| {
                it.put_many(20, "earlier").and_then(|_| it.catch_up().map(drop))
            })?;
        }
        self.coverage.add(Mark::BackupBesideAnother);
        Ok(())
    }

    /// Gives a process that has just started its backup, if its member has one.
    pub(super) fn start_backup(&mut self, id: MemberId) {
        self.boot_clock(id);
        let (Some(site), Some(slot)) = (&mut self.site, self.slots.get_mut(&id)) else { return };
        let Some(member) = &mut slot.member else { return };
        let is_next = site.chosen.len().is_multiple_of(site.plan.one_member_in);
        if !*site.chosen.entry(id).or_insert(is_next) {
            return;
        }
        let setup = backup::Setup {
            settings: site.plan.settings,
            disk: Arc::clone(&member.files.disk),
            dir: member.files.dir.clone(),
            clock: Arc::clone(&slot.setup.clock) as Arc<dyn Clock>,
            seed: self.rng.next_u64(),
        };
        let bucket = Arc::clone(&site.bucket) as Arc<dyn Bucket>;
        member.backups = Some(Workers::new(setup, (id, self.identity.cluster), bucket));
        let life = slot.life;
        for worker in [Worker::Uploader, Worker::Upkeep] {
            self.plan_backup(TURN_TIME_MAX, Event::Turn { member: id, life, worker });
        }
    }

    pub(super) fn backup_event(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Turn { member, life, worker } => {
                if self.slots.get(&member).is_some_and(|slot| slot.life == life) {
                    let pause = self.backup_turn(member, worker)?;
                    let pause = pause + within(&mut self.rng, TURN_TIME_MAX);
                    self.plan_backup(pause, Event::Turn { member, life, worker });
                }
                Ok(())
            }
            Event::Tick => {
                self.plan_backup(TICK, Event::Tick);
                self.change_store_faults();
                self.change_clocks();
                self.check_retention()?;
                if let Some(site) = self.site.as_mut().filter(|site| site.neighbour.is_some())
                    && self.rng.one_in(NEIGHBOUR_ONE_IN)
                {
                    site.run_neighbour(|it| {
                        it.put_many(2, "other").and_then(|_| it.run_for(TICK))
                    })?;
                }
                self.exchange_reports()
            }
        }
    }

    /// Runs one turn of a worker, and returns the time until the next one.
    fn backup_turn(&mut self, id: MemberId, worker: Worker) -> Result<Duration, Failure> {
        let is_ready = |member: &&crate::member::Member| member.outside.is_published;
        let member = self.member_ref(id).filter(is_ready);
        let Some(member) = member.filter(|_| self.paused_until(id).is_none()) else {
            return Ok(TICK / 10);
        };
        let is_confirmed = self.leader().is_some_and(|leader| self.can_talk(id, leader));
        let applied = self.history.log.entries.last_key_value().map(|(index, _)| *index);
        let committed = applied.filter(|_| is_confirmed);
        let sight =
            Sight { leader: member.status().leader, committed, shared: Some(member.shared()) };
        let segments = |world: &Self| world.site.as_ref().map(|it| it.bucket.state.lock().segments);
        let before = segments(self);
        let now = self.slots.get(&id).map(|slot| slot.setup.clock.now()).unwrap_or_default();
        let Some(workers) = self.member(id).and_then(|member| member.backups.as_mut()) else {
            return Ok(TICK);
        };
        if let Some(index) = committed {
            workers.backup.was_current(now, index);
        }
        let (pause, events) = workers.turn(worker, sight);
        let has_merged = worker == Worker::Upkeep && segments(self) > before;
        self.coverage.add_if(has_merged, Mark::BackupMerged);
        let has_retention = self.plan.backups.is_some_and(|it| it.settings.retention.is_some());
        for event in events {
            self.trace(|| format!("{id} backup: {event:?}"));
            match event {
                backup::Event::Began { parent: Some(parent), .. } => {
                    return Err(wrong(format!("{id} leaves its own timeline: {parent:?}")));
                }
                backup::Event::Failed(Activity::Delete, _) if !has_retention => {
                    return Err(wrong(format!("{id} reports a deletion, but nothing expires")));
                }
                backup::Event::Resumed(..) => self.coverage.add(Mark::BackupResumed),
                backup::Event::Gap(..) => self.coverage.add(Mark::BackupGap),
                backup::Event::BaseUploaded(..) => self.coverage.add(Mark::BackupBase),
                backup::Event::Pruned(_) => self.coverage.add(Mark::BackupPruned),
                _ => {}
            }
        }
        self.follow(id)?;
        Ok(pause)
    }

    fn change_store_faults(&mut self) {
        let (now, rng) = (self.time.now(), &mut self.rng);
        let Some(site) = self.site.as_mut().filter(|site| site.has_faults) else { return };
        let Backups { fail_one_in, outage_one_in, .. } = site.plan;
        if now >= site.down_until && outage_one_in > 0 && rng.one_in(outage_one_in) {
            let longest = *rng.pick(&[TICK * 4, OUTAGE_MAX]);
            site.down_until = now + within(rng, longest);
        }
        site.withholds_reports ^= site.plan.withholds_reports && rng.one_in(4);
        let refuses_deletions = site.plan.refuses_deletions && rng.one_in(2);
        let trouble = Trouble { fail_one_in, is_down: now < site.down_until, refuses_deletions };
        site.bucket.state.lock().trouble = trouble;
        site.bucket.land(4);
    }

    /// Passes each member the reports of those that it can reach, and checks what they claim.
    fn exchange_reports(&self) -> Result<(), Failure> {
        let Some(site) = &self.site else { return Ok(()) };
        let workers = |id| self.member_ref(id)?.backups.as_ref();
        for id in self.ids() {
            let Some(own) = workers(id) else { continue };
            let responds =
                |id: &MemberId| !site.withholds_reports && self.paused_until(*id).is_none();
            let others = self.reachable(id).into_iter().filter(responds).filter_map(workers);
            own.backup.set_reports(others.map(|it| self.as_seen_by(id, it.report())).collect());
            let backup::Report { timeline: Some(timeline), restorable, .. } = own.report() else {
                continue;
            };
            if site.foreign.contains(&timeline) {
                return Err(wrong(format!("{id} uses timeline {timeline} of another cluster")));
            }
            let (claimed, actual) =
                (restorable.unwrap_or_default().index, site.restorable(timeline)?);
            if claimed > actual.get() {
                let what = format!("{id} reports entry {claimed}, but {timeline} ends at {actual}");
                return Err(wrong(what));
            }
        }
        Ok(())
    }

    /// Ends the faults of the store, and waits until everything that is applied can be restored.
    /// Returns the timeline, or `None` if all members with a backup were removed.
    fn catch_up(&mut self) -> Result<Option<TimelineId>, Failure> {
        self.heal_store();
        let members = self.cluster_members().unwrap_or_default();
        let until = self.now() + CATCH_UP_TIME_MAX;
        loop {
            let workers = members.iter().filter_map(|id| self.member_ref(*id)?.backups.as_ref());
            let all: Vec<_> = workers.map(|workers| workers.backup.status()).collect();
            let Some(site) = self.site.as_ref().filter(|_| !all.is_empty()) else {
                return Ok(None);
            };
            let applied = self.history.log.entries.keys().next_back().copied().unwrap_or_default();
            // Only expired history counts for a deletion, and `check_expiry` judges that.
            let is_done = |it: &backup::Status| {
                it.lag.is_zero()
                    && it.timeline == all[0].timeline
                    && it.failing.iter().all(|activity| *activity == Activity::Delete)
            };
            if let Some(timeline) = all[0].timeline
                && all.iter().all(is_done)
                && site.restorable(timeline)? >= applied
                && site.has_hash(timeline)?
            {
                return Ok(Some(timeline));
            }
            if self.now() >= until {
                let what = format!("the backup does not reach entry {applied}: {all:?}");
                return Err(Failure::Liveness(what));
            }
            self.run_for(TICK)?;
        }
    }

    fn heal_store(&mut self) {
        let Some(site) = &mut self.site else { return };
        (site.has_faults, site.withholds_reports) = (false, false);
        site.bucket.state.lock().trouble = Trouble::default();
        site.bucket.land(1);
    }

    /// Ends a run with `--backup`: heals and checks the cluster, and then checks its backup.
    pub fn finish_backups(&mut self) -> Result<(), Failure> {
        self.check_backups()?.map_or(Ok(()), |current| self.check_expiry(current))
    }

    /// Heals the cluster, and restores its timelines. Returns the current one.
    fn check_backups(&mut self) -> Result<Option<TimelineId>, Failure> {
        self.heal_store();
        self.finish()?;
        let current = self.catch_up()?;
        let Some(mut site) = self.site.take() else { return Ok(None) };
        self.coverage.merge(&site.bucket.state.lock().coverage);
        site.run_neighbour(|it| it.check_backups().map(drop))?;
        for timeline in site.archive.timelines().map_err(wrong)? {
            if !site.foreign.contains(&timeline.id) {
                self.check_restores(&site, &timeline, Some(timeline.id) == current)?;
            }
        }
        self.site = Some(Site { neighbour: None, ..site });
        Ok(current)
    }
}
