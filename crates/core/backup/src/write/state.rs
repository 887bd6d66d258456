//! The state that the workers, the apply thread and the metrics share.
//!
//! *Invariants.* No lock is held while the store or the disk is used.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Clock, LogIndex, Moment, Term};
use encryption::Recipient;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::bolt::Image;
use storage::datadir::DataDir;
use storage::disk::Disk;

use super::clocks::{Clocks, Reading, Span};
use super::duty::Report;
use super::log_reader::LogReader;
use super::marks::{Mark, Marks};
use super::stream::Merged;
use super::{Event, Failure, Settings, Setup, Source, millis};
use crate::history;
use crate::name::{Hash, Position, TimelineId};
use crate::timeline::Range;

/// After failures for this long, a member lets the others try.
const FAILING_AFTER: Duration = Duration::from_secs(2);

/// How long a member whose base has failed lets the others try, before it takes its turn again.
const BASE_HANDOVER: Duration = Duration::from_secs(60);

/// After this long without a confirmation by the leader, that time counts as lag. A member that is
/// cut off has uploaded all that it knows, and a learner does not notice the loss of its leader.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(20);

/// How often a lasting failure is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);

/// A kind of work that can fail independently of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Reaching the store, and uploading the log.
    Upload,
    /// Uploading bases, hashes and merged segments.
    Base,
    /// Deleting objects that are no longer needed.
    Delete,
    /// Regular verification.
    Verify,
}

impl Activity {
    /// All activities.
    pub const ALL: [Self; 4] = [Self::Upload, Self::Base, Self::Delete, Self::Verify];

    /// The name in logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Upload => "upload",
            Self::Base => "base",
            Self::Delete => "delete",
            Self::Verify => "verify",
        }
    }
}

/// The newest entry that can be restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restorable {
    /// The index of the entry.
    pub index: u64,
    /// The revision after the entry.
    pub revision: i64,
}

/// The state of the backup as this member sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// The cluster's timeline.
    pub timeline: Option<TimelineId>,
    /// Whether this member uploads the log.
    pub is_uploading: bool,
    /// The newest entry that is known to be restorable.
    pub restorable: Option<Restorable>,
    /// The age of the oldest change that cannot be restored yet; zero if there is none.
    pub lag: Duration,
    /// When the last successful verification ended, in milliseconds since the Unix epoch, or 0.
    pub verified_ms: u64,
    /// The newest revision whose hash that verification compared, or 0 if that is unknown.
    pub verified_revision: i64,
    /// When the last verification that found damage ended, or 0.
    pub verification_failed_ms: u64,
    /// The activities whose last attempt failed.
    pub failing: Vec<Activity>,
    /// The number of bases and segments that this member has uploaded.
    pub uploaded_objects: u64,
    /// Their total size.
    pub uploaded_bytes: u64,
    /// The number of gaps that this member has had to leave in the log.
    pub gaps: u64,
}

/// What the uploader tells the upkeep worker about its stream of segments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Streaming {
    pub(super) timeline: TimelineId,
    /// Distinguishes this stream from the earlier streams of this process.
    pub(super) number: u64,
    /// The last entry that was uploaded, or after which the stream began.
    pub(super) uploaded: Restorable,
    /// Whether a base and an unbroken log lead to `uploaded`.
    pub(super) has_base: bool,
    /// Whether the timeline has another log or other data, so that this cluster must leave it.
    pub(super) has_diverged: bool,
    /// A hash that waits until its revision can be restored.
    pub(super) hash: Option<Hash>,
}

#[derive(Default)]
pub(super) struct State {
    /// The fields `is_uploading`, `lag` and `failing` are derived on demand.
    pub(super) status: Status,
    pub(super) streaming: Option<Streaming>,
    /// The newest reports of the other members. `None` until they have been asked once.
    pub(super) reports: Option<Vec<Report>>,
    /// When this member last made sure that its object in the directory of writers exists.
    pub(super) probed: Option<Moment>,
    /// When the leader last confirmed that this member is up to date.
    confirmed: Option<Moment>,
    /// When the upkeep worker last failed.
    pub(super) upkeep_failed: Moment,
    /// The number of the stream for which the upkeep worker's last turn has left nothing to do.
    pub(super) maintained: Option<u64>,
    /// The last times given to [`Backup::learn_verifications`].
    noted_ms: (u64, u64),
    pub(super) is_verifier: bool,
    /// Whether another member has the duty to upload.
    pub(super) is_standing_by: bool,
    /// The result of the last survey.
    pub(super) history: Option<history::Archive>,
    /// The public keys of the uploader. They do not change during a stream.
    pub(super) recipients: Vec<Recipient>,
    /// A merged segment that waits for the upkeep worker.
    pub(super) merged: Option<Merged>,
    /// The database image that is being uploaded. It is kept here so that a stop can release it.
    pub(super) image: Option<Image>,
    pub(super) is_stopped: bool,
    /// For each failing activity, when it began to fail and when that was last logged.
    failures: BTreeMap<Activity, (Moment, Moment)>,
}

/// The backup of one member.
pub struct Backup {
    pub(super) settings: Settings,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: DataDir,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) seed: u64,
    /// Locked before `marks`.
    clocks: Mutex<Clocks>,
    pub(super) marks: Mutex<Marks>,
    pub(super) state: Mutex<State>,
}

impl Backup {
    /// Creates the state. Call this before the member applies its first entry.
    pub fn new(setup: Setup) -> Self {
        let Setup { settings, disk, dir, clock, seed } = setup;
        let clocks = Mutex::new(Clocks::new(&*clock));
        Self {
            settings,
            disk,
            dir,
            clock,
            seed,
            clocks,
            marks: Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// Records that a batch of entries or a snapshot was applied.
    pub fn applied(&self, mark: Mark) {
        let Reading { at, span, .. } = self.read_clocks(mark.time_ms);
        self.marks.lock().push(mark, at, span);
    }

    /// The bounds of the current time.
    pub(super) fn time(&self) -> Span {
        self.read_clocks(self.clock.unix_ms()).span
    }

    fn read_clocks(&self, time_ms: u64) -> Reading {
        let mut clocks = self.clocks.lock();
        let reading = clocks.read(&*self.clock, time_ms);
        if let Some(time_ms) = reading.set_back_to_ms {
            self.marks.lock().set_back(time_ms);
        }
        reading
    }

    /// Takes over the times of the last successful and the last failed verification from the notes
    /// in the store. Unchanged notes are ignored, because this member may have verified since.
    pub(super) fn learn_verifications(&self, times_ms: (u64, u64), revision: i64) {
        let state = &mut *self.state.lock();
        if times_ms != (0, 0) && std::mem::replace(&mut state.noted_ms, times_ms) != times_ms {
            let was_damaged = state.status.verification_failed_ms > state.status.verified_ms;
            if was_damaged && times_ms.0 > state.status.verification_failed_ms.max(times_ms.1) {
                // A later verification has found that the damage is repaired.
                state.failures.remove(&Activity::Verify);
            }
            (state.status.verified_ms, state.status.verification_failed_ms) = times_ms;
            state.status.verified_revision = revision;
        }
    }

    /// Records that this member has all of its cluster's changes. After the first call, a long time
    /// without another counts as lag.
    pub fn confirmed(&self) {
        self.state.lock().confirmed = Some(self.clock.now());
    }

    /// Records that the cluster had committed no entry after `index` at `moment`. Without such a
    /// call every second, the times of entries count as unknown.
    pub fn was_current(&self, moment: Moment, index: LogIndex) {
        let Reading { at, span, .. } = self.read_clocks(self.clock.unix_ms());
        let time_ms = span.earliest_ms.saturating_sub(millis(at.since(moment)));
        self.marks.lock().bound(index, time_ms, moment);
    }

    /// Replaces the reports with those of the other members that have just responded.
    pub fn set_reports(&self, reports: Vec<Report>) {
        self.clocks.lock().compare(&*self.clock, reports.iter().filter_map(|it| it.time_ms));
        self.state.lock().reports = Some(reports);
    }

    /// Aborts a base upload or a verification, and releases the database.
    pub fn stop(&self) {
        let mut state = self.state.lock();
        (state.is_stopped, state.image) = (true, None);
    }

    /// What this member tells the others.
    pub fn report(&self, source: &dyn Source) -> Report {
        let (member, cluster) = source.identity();
        let applied = self.marks.lock().last().map_or(0, |mark| mark.index.get());
        let (now, state) = (self.clock.now(), self.state.lock());
        let is_failing = |activity| {
            let failure = state.failures.get(&activity);
            failure.is_some_and(|(since, _)| now.since(*since) >= FAILING_AFTER)
        };
        Report {
            member: member.get(),
            cluster: cluster.get(),
            writer: state.probed.map(|_| self.writer()),
            applied,
            is_failing: is_failing(Activity::Upload)
                || is_failing(Activity::Base) && now.since(state.upkeep_failed) < BASE_HANDOVER,
            may_lack_base: state.streaming.is_some_and(|it| state.maintained != Some(it.number)),
            is_uploading: state.streaming.is_some(),
            is_encrypting: !state.recipients.is_empty(),
            can_verify: self.settings.verify_interval.is_some(),
            time_ms: Some(self.clock.unix_ms()),
            timeline: state.status.timeline,
            restorable: state.status.restorable,
            verified_ms: state.status.verified_ms,
            verified_revision: state.status.verified_revision,
            verification_failed_ms: state.status.verification_failed_ms,
        }
    }

    /// The current status, for metrics.
    pub fn status(&self) -> Status {
        let state = self.state.lock();
        let mut status = state.status.clone();
        status.is_uploading = state.streaming.is_some();
        status.failing = state.failures.keys().copied().collect();
        let unconfirmed = state.confirmed.map(|confirmed| self.clock.now().since(confirmed));
        drop(state);
        let restorable = LogIndex(status.restorable.map_or(0, |newest| newest.index));
        if let Some(oldest) = self.marks.lock().after(restorable).next() {
            status.lag = self.clock.now().since(oldest.at);
        }
        status.lag =
            status.lag.max(unconfirmed.filter(|it| *it > UNCONFIRMED_MAX).unwrap_or_default());
        status
    }

    /// The timelines at the location. `None` before the first survey, and while another member
    /// uploads and makes the surveys. Never waits for the store.
    pub fn history(&self) -> Option<history::Archive> {
        let state = self.state.lock();
        let own = state.status.timeline.map(|id| id.0);
        state.history.as_ref().filter(|it| it.own == own && !state.is_standing_by).cloned()
    }

    /// Records the result of an attempt, and logs it if it is news.
    pub fn note(&self, source: &dyn Source, activity: Activity, result: Result<(), String>) {
        let (now, mut state) = (self.clock.now(), self.state.lock());
        let event = match (result, state.failures.get(&activity).copied()) {
            _ if state.is_stopped => return,
            (Ok(()), None) => return,
            (Ok(()), Some(_)) => {
                state.failures.remove(&activity);
                Event::Recovered(activity)
            }
            (Err(_), Some((_, logged))) if now.since(logged) < REMINDER_INTERVAL => return,
            (Err(message), earlier) => {
                state.failures.insert(activity, (earlier.map_or(now, |(since, _)| since), now));
                Event::Failed(activity, message)
            }
        };
        drop(state);
        source.event(event);
    }

    pub(super) fn is_failing(&self, activity: Activity) -> bool {
        self.state.lock().failures.contains_key(&activity)
    }

    /// Forgets the failure of an activity that is no longer this member's duty.
    pub(super) fn forget_failure(&self, activity: Activity) {
        self.state.lock().failures.remove(&activity);
    }

    /// The ID of this process in the names of its objects.
    pub(super) const fn writer(&self) -> u32 {
        (self.seed >> 32) as u32
    }

    /// Records what can be restored now.
    pub(super) fn set_restorable(&self, restorable: Option<Restorable>) {
        self.state.lock().status.restorable = restorable;
        if let Some(newest) = restorable {
            self.marks.lock().release(LogIndex(newest.index));
        }
    }

    pub(super) fn count_upload(&self, size: u64) {
        let status = &mut self.state.lock().status;
        status.uploaded_objects += 1;
        status.uploaded_bytes += size;
    }

    /// The index and the term of the last applied entry, if that is not before `index`.
    fn applied_from(&self, index: LogIndex) -> Option<(LogIndex, Term)> {
        let last = self.marks.lock().last().filter(|last| last.index >= index)?;
        Some((last.index, last.term))
    }

    /// Opens this member's WAL after entry `index`. Returns `None` until that entry is applied.
    pub(super) fn log_after(&self, index: LogIndex) -> Result<Option<LogReader>, Failure> {
        let Some(applied) = self.applied_from(index) else { return Ok(None) };
        Ok(Some(LogReader::after(Arc::clone(&self.disk), self.dir.wal(), index, applied)?))
    }

    /// Checks whether an object that ends at `position` can have come from this cluster. The object
    /// must have been listed before this call. An `earlier` reader saves reading the WAL up to it.
    pub(super) fn compare(
        &self,
        source: &dyn Source,
        position: Position,
        earlier: Option<LogReader>,
    ) -> Result<ObjectOrigin, Failure> {
        let Some(applied) = self.applied_from(position.index) else {
            let is_foreign = source.committed().is_some_and(|it| it < position.index);
            return Ok(if is_foreign {
                ObjectOrigin::Foreign
            } else {
                ObjectOrigin::NotAppliedYet
            });
        };
        let mut reader = match earlier {
            Some(reader) => reader.skip_to(position.index, applied),
            None => {
                LogReader::after(Arc::clone(&self.disk), self.dir.wal(), position.index, applied)
            }
        }?;
        let is_foreign = reader.position().conflicts_with(position);
        Ok(if is_foreign { ObjectOrigin::Foreign } else { ObjectOrigin::Own(Box::new(reader)) })
    }
}

/// The result of [`Backup::compare`].
pub(super) enum ObjectOrigin {
    /// Nothing contradicts the object. The reader is at its end.
    Own(Box<LogReader>),
    /// The object has entries that this cluster has not committed.
    Foreign,
    /// This member must apply more entries before it can tell.
    NotAppliedYet,
}

impl From<Range> for Restorable {
    fn from(range: Range) -> Self {
        Self { index: range.last_index.get(), revision: range.last_revision.get() }
    }
}
