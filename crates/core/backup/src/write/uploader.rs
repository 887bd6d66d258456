//! The worker that decides whether this member uploads, finds where the timeline ends, and uploads
//! the log from there.
//!
//! ```text
//!  announce ─► whose turn? ─┬─ another member's ─► adopt its timeline and its progress
//!                           └─ ours ─► list the timeline ─┬─ it ends in our log ─► continue
//!                                                         ├─ it ends before it ──► gap, new base
//!                                                         └─ empty or foreign ───► new timeline
//! ```
//!
//! *Invariants.* After any failure the uploader lists the timeline's end again, so it needs no
//! knowledge of which requests took effect.

use std::sync::Arc;
use std::time::Duration;

use base::{LogIndex, MemberId, Moment, Revision, Rng};
use bytes::Bytes;
use encryption::Recipient;
use storage::bolt::Seal;

use super::base::advance;
use super::destination::Destination;
use super::duty::{Report, Roster};
use super::keys;
use super::log_reader::LogReader;
use super::state::{Activity, Backup, ObjectOrigin, Restorable, Streaming};
use super::stream::{Step, Stream};
use super::{Event, Failure, Source, tail};
use crate::history::Cause;
use crate::name::{TimelineId, WRITERS, writer_name};
use crate::record::{self, Record};
use crate::timeline::{Parent, Timeline};

/// The longest pause between two turns without a failure, so that a new leader takes over soon.
const TURN_INTERVAL: Duration = Duration::from_millis(200);

/// The same for the member that uploads. It may hand over later, because an overlap is harmless.
const TURN_INTERVAL_UPLOADING: Duration = Duration::from_secs(1);

/// The pause after a failure doubles from the first value to the second.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// How often a member checks that it can still use the store, and how often while it cannot.
const PROBE_INTERVAL: Duration = Duration::from_secs(300);
const PROBE_INTERVAL_FAILING: Duration = Duration::from_secs(10);

/// How long a member must have been chosen as the uploader before it starts a timeline. By then it
/// has fresh reports from the others, and they from it, so only one of them starts a timeline. A
/// follower waits longer, because it may have been chosen only for lack of the leader's report.
const LEADER_WAIT: Duration = Duration::from_millis(1500);
const FOLLOWER_WAIT: Duration = Duration::from_secs(3);

/// Uploads the log while that is this member's duty.
pub struct Uploader {
    backup: Arc<Backup>,
    source: Arc<dyn Source>,
    destination: Destination,
    rng: Rng,
    roster: Roster,
    /// The content of the member's file; `None` until it has been read.
    record: Option<Record>,
    /// The timeline from before the restart, until this process has looked for its bases.
    earlier_timeline: Option<TimelineId>,
    stream: Option<Stream>,
    streams: u64,
    /// Whether the last event said that this member uploads.
    is_logged_as_uploading: bool,
    /// The timeline and the index after which the last gap began, so that it is reported once.
    last_gap: Option<(TimelineId, LogIndex)>,
    /// Since when this member has been chosen as the uploader without interruption.
    chosen: Option<Moment>,
    next_upload: Moment,
    retry_pause: Duration,
}

impl Uploader {
    /// Creates the worker. Start it once the member has published itself to the cluster.
    pub fn new(backup: Arc<Backup>, source: Arc<dyn Source>, destination: Destination) -> Self {
        backup.state.lock().recipients.clone_from(&destination.recipients);
        Self {
            rng: Rng::new(backup.seed),
            backup,
            source,
            destination,
            roster: Roster::default(),
            record: None,
            earlier_timeline: None,
            stream: None,
            streams: 0,
            is_logged_as_uploading: false,
            last_gap: None,
            chosen: None,
            next_upload: Moment::default(),
            retry_pause: RETRY_PAUSE_MIN,
        }
    }

    /// Does what is due, and returns the time until the next turn.
    pub fn turn(&mut self) -> Duration {
        match self.try_turn() {
            Ok(()) if self.stream.is_none() => TURN_INTERVAL.min(self.backup.settings.interval),
            Ok(()) => TURN_INTERVAL_UPLOADING.min(self.next_upload - self.backup.clock.now()),
            Err(Failure(message)) => {
                self.end_stream();
                self.backup.note(&*self.source, Activity::Upload, Err(message));
                let pause = self.retry_pause;
                self.retry_pause = RETRY_PAUSE_MAX.min(2 * pause);
                pause
            }
        }
    }

    /// Encrypts to these keys from now on. A change starts a new stream, whose review takes a new
    /// base. So no segment after that base has the old keys.
    pub fn set_recipients(&mut self, recipients: Vec<Recipient>) {
        if recipients != self.destination.recipients {
            self.end_stream();
            self.backup.state.lock().recipients.clone_from(&recipients);
            self.destination.recipients = recipients;
        }
    }

    /// Uploads the entries that are still waiting, if this member is the uploader. Call this after
    /// the member has stopped.
    pub fn finish(&mut self) {
        let Some(stream) = &mut self.stream else { return };
        while let Ok(Step::Backlog) = stream.upload(&self.backup, &self.destination) {}
    }

    fn try_turn(&mut self) -> Result<(), Failure> {
        let now = self.backup.clock.now();
        self.record()?;
        if self.backup.state.lock().probed.is_none() {
            self.probe()?;
            self.source.event(Event::Connected);
            self.succeeded();
        }
        let Some(reports) = self.backup.state.lock().reports.clone() else { return Ok(()) };
        let (uploader, reports) = self.assign(now, reports)?;
        self.check_encryption(reports.iter().any(|report| report.is_encrypting))?;
        if uploader != self.source.identity().0 {
            self.chosen = None;
            return self.stand_by(uploader);
        }
        if !self.has_waited(now, !reports.is_empty()) && self.record()?.timeline.is_none() {
            return Ok(());
        }
        if self.stream.is_none() || now >= self.next_upload {
            self.upload(now)?;
        }
        self.probe_if_older(PROBE_INTERVAL).map(drop)
    }

    /// Chooses the uploader and the verifier, and learns from the other members. Returns the
    /// uploader, and the reports of the members that share this member's store.
    fn assign(
        &mut self,
        now: Moment,
        mut reports: Vec<Report>,
    ) -> Result<(MemberId, Vec<Report>), Failure> {
        let own = self.backup.report(&*self.source);
        reports.retain(|report| report.cluster == own.cluster);
        let known = reports.iter().find_map(|report| report.timeline);
        self.roster.retain_sharing(&*self.destination.bucket, &mut reports)?;
        let assignment = self.roster.assign(now, self.source.leader(), &own, &reports);
        {
            let mut state = self.backup.state.lock();
            state.is_verifier = assignment.verifier == Some(MemberId(own.member));
            state.is_standing_by = assignment.uploader != MemberId(own.member);
        }
        if self.stream.is_none() {
            self.learn(&reports, known.filter(|_| own.timeline.is_none()))?;
        }
        Ok((assignment.uploader, reports))
    }

    /// Records that this member is the uploader. Returns true if it has been that for long enough
    /// to start a timeline.
    fn has_waited(&mut self, now: Moment, has_others: bool) -> bool {
        let wait = match self.source.leader() == self.source.identity().0 {
            true if has_others => LEADER_WAIT,
            true => Duration::ZERO,
            false => FOLLOWER_WAIT,
        };
        now >= *self.chosen.get_or_insert(now) + wait
    }

    /// Reads the member's record once. A copied or changed directory must leave its timeline.
    fn record(&mut self) -> Result<Record, Failure> {
        if let Some(record) = &self.record {
            return Ok(record.clone());
        }
        let member = self.backup.dir.member();
        let mut record = record::read(&*self.backup.disk, &member)
            .map_err(|error| Failure(format!("cannot read in {}: {error}", member.display())))?;
        record = record.checked(self.source.inode(), self.seal());
        // The record of an earlier release has no seal.
        if let (Some(timeline), None) = (record.timeline, record.seal) {
            self.set_timeline(timeline, record.clone())?;
        }
        self.backup.state.lock().status.timeline = record.timeline;
        self.earlier_timeline = record.timeline;
        Ok(self.record.insert(record).clone())
    }

    fn seal(&self) -> Option<Seal> {
        self.source.view()?.database().seal()
    }

    fn set_timeline(&mut self, timeline: TimelineId, mut record: Record) -> Result<(), Failure> {
        (record.timeline, record.inode) = (Some(timeline), self.source.inode());
        record.seal = self.seal().map(|seal| seal.0).or(record.seal);
        let member = self.backup.dir.member();
        record::write(&*self.backup.disk, &member, &record)
            .map_err(|error| Failure(format!("cannot write in {}: {error}", member.display())))?;
        self.record = Some(record);
        let status = &mut self.backup.state.lock().status;
        (status.timeline, status.restorable) = (Some(timeline), None);
        (status.verified_ms, status.verified_revision, status.verification_failed_ms) = (0, 0, 0);
        Ok(())
    }

    /// Checks that the store can be listed and written, by announcing this member in it.
    fn probe(&mut self) -> Result<(), Failure> {
        // The failure may be the lack of a key, which a successful write does not end.
        let is_failing = self.backup.is_failing(Activity::Upload);
        if is_failing {
            self.check_stored_encryption()?;
        }
        let (bucket, name) = (&self.destination.bucket, writer_name(self.backup.writer()));
        let is_listed = bucket.list(WRITERS)?.iter().any(|object| object.name == name);
        // Only a write shows that a failure is over.
        if !is_listed || is_failing {
            bucket.put(&name, Bytes::new()).or_else(|error| match error.cause {
                // A store with a retention policy refuses to replace an object.
                crate::Cause::Refused if is_listed => {
                    bucket.put(&writer_name(self.rng.next_u64() as u32), Bytes::new())
                }
                _ => Err(error),
            })?;
        }
        self.roster.forget_strangers();
        self.backup.state.lock().probed = Some(self.backup.clock.now());
        Ok(())
    }

    /// Returns true if a probe was due and has succeeded.
    fn probe_if_older(&mut self, interval: Duration) -> Result<bool, Failure> {
        let now = self.backup.clock.now();
        if self.backup.state.lock().probed.is_some_and(|probed| now.since(probed) < interval) {
            return Ok(false);
        }
        self.probe().map(|()| true)
    }

    /// Adopts the timeline and the progress of the member that uploads, or else `fallback`.
    fn learn(&mut self, reports: &[Report], fallback: Option<TimelineId>) -> Result<(), Failure> {
        let uploading = reports.iter().filter(|report| report.is_uploading);
        let uploading = uploading.max_by_key(|report| report.restorable.map(|it| it.index));
        let record = self.record()?;
        if let Some(timeline) = uploading.and_then(|report| report.timeline).or(fallback)
            && record.timeline != Some(timeline)
        {
            self.set_timeline(timeline, record)?;
        }
        // Losing the duty ends no failure. Only the success of the member that has taken over does.
        if uploading.is_some_and(|report| !report.may_lack_base) {
            self.backup.forget_failure(Activity::Base);
            self.backup.forget_failure(Activity::Delete);
        }
        if let Some(report) = uploading {
            self.backup.set_restorable(report.restorable);
            self.backup.learn_verifications(
                (report.verified_ms, report.verification_failed_ms),
                report.verified_revision,
            );
        }
        Ok(())
    }

    fn stand_by(&mut self, uploader: MemberId) -> Result<(), Failure> {
        self.end_stream();
        if std::mem::take(&mut self.is_logged_as_uploading) {
            self.source.event(Event::StandingBy(uploader));
        }
        let is_failing = self.backup.is_failing(Activity::Upload);
        if self.probe_if_older(if is_failing { PROBE_INTERVAL_FAILING } else { PROBE_INTERVAL })? {
            self.succeeded();
        }
        Ok(())
    }

    fn succeeded(&mut self) {
        self.retry_pause = RETRY_PAUSE_MIN;
        self.backup.note(&*self.source, Activity::Upload, Ok(()));
    }

    fn end_stream(&mut self) {
        if let Some(mut stream) = self.stream.take() {
            stream.finish_merge(&self.backup);
            self.backup.state.lock().streaming = None;
        }
    }

    fn upload(&mut self, now: Moment) -> Result<(), Failure> {
        if self.backup.state.lock().streaming.is_some_and(|it| it.has_diverged) {
            self.end_stream();
            self.leave_timeline()?;
        }
        let is_resumed = self.stream.is_none();
        if is_resumed {
            self.resume()?;
        }
        let Some(stream) = &mut self.stream else { return Ok(()) };
        let step = stream.upload(&self.backup, &self.destination)?;
        if step == Step::Overtaken {
            // The next turn finds out whose entries those are.
            self.end_stream();
            return Ok(());
        }
        let (index, revision) = stream.uploaded();
        let uploaded = Restorable { index: index.get(), revision: revision.get() };
        let streaming = self.backup.state.lock().streaming.as_mut().map(|streaming| {
            streaming.uploaded = uploaded;
            *streaming
        });
        let Some(streaming) = streaming else { return Ok(()) };
        if streaming.has_base {
            advance(&self.backup, &self.destination, streaming.number, uploaded)?;
        }
        self.next_upload =
            if step == Step::Complete { now + self.backup.settings.interval } else { now };
        if step == Step::Missing {
            self.end_stream();
            // Another member may have uploaded the missing entries, which a new listing shows.
            if is_resumed {
                self.skip_gap(streaming.timeline, index)?;
            }
        }
        self.succeeded();
        Ok(())
    }

    /// Starts a stream at the end of the timeline, unless this member must catch up first.
    fn resume(&mut self) -> Result<(), Failure> {
        let mut record = self.record()?;
        let Some(id) = record.timeline.filter(|_| !record.is_changed()) else {
            self.check_stored_encryption()?;
            if let Some(parent) = &mut record.parent {
                let Some(cause) = self.cause_of_branch(parent)? else { return Ok(()) };
                *parent = Parent::new(parent.timeline, parent.revision, cause);
            }
            let id = TimelineId(self.rng.next_u64());
            self.set_timeline(id, record)?;
            return self.begin(id);
        };
        let timeline = self.list_end(id)?;
        if self.earlier_timeline.take() == Some(id) && timeline.bases.is_empty() {
            self.source.event(Event::ObjectsLost(id));
        }
        let Some(end) = timeline.end() else {
            self.check_stored_encryption()?;
            return if timeline.has_descriptor {
                self.start_here(id).map(drop)
            } else {
                self.begin(id)
            };
        };
        self.check_encryption(end.is_encrypted)?;
        let overtaken = self.overtaken_log(&timeline, end.at.index)?;
        let earlier = overtaken.as_ref().map(|(reader, _)| reader.clone());
        let mut reader = match self.backup.compare(&*self.source, end.at, earlier)? {
            ObjectOrigin::Own(reader) => *reader,
            ObjectOrigin::NotAppliedYet => return Ok(()),
            ObjectOrigin::Foreign => return self.leave_timeline(),
        };
        reader.assume(end.at);
        // The first review of the new stream checks the log that was not listed.
        let known = self.backup.state.lock().status.restorable;
        let newest = tail::restorable(&timeline, known);
        let has_base = newest.is_some_and(|newest| newest.index == end.at.index.get());
        self.backup.set_restorable(newest);
        let (reader, revision) = overtaken.unwrap_or((reader, end.revision));
        let after = self.start(id, reader, revision, has_base);
        if !std::mem::replace(&mut self.is_logged_as_uploading, true) {
            self.source.event(Event::Resumed(id, after));
        }
        Ok(())
    }

    /// Finds out whether a copied or changed directory lacks entries of the timeline that it
    /// leaves. Later, the WAL no longer shows that. `None` if this member must catch up first.
    fn cause_of_branch(&self, parent: &Parent) -> Result<Option<Cause>, Failure> {
        let cause = parent.cause();
        if !matches!(cause, Cause::Changed | Cause::Copied) {
            return Ok(Some(cause));
        }
        let timeline = self.list_end(parent.timeline)?;
        let Some(end) = timeline.end() else { return Ok(Some(cause)) };
        Ok(match self.backup.compare(&*self.source, end.at, None) {
            Ok(ObjectOrigin::Foreign) => Some(Cause::Diverged),
            Ok(ObjectOrigin::NotAppliedYet) => None,
            // The new timeline does not need the old entries, so they may be unreadable.
            Ok(ObjectOrigin::Own(_)) | Err(_) => Some(cause),
        })
    }

    fn list_end(&self, id: TimelineId) -> Result<Timeline, Failure> {
        let applied = self.backup.marks.lock().last().unwrap_or_default().index;
        Ok(tail::from_index(&*self.destination.bucket, id, applied)?)
    }

    /// The reader and the revision at the end of the uploaded log, if a base at `end` has overtaken
    /// that and the WAL still has it. Continuing after the base would leave moments out.
    fn overtaken_log(
        &self,
        timeline: &Timeline,
        end: LogIndex,
    ) -> Result<Option<(LogReader, Revision)>, Failure> {
        let log = timeline.segments.iter().map(|it| (it.parts.to, it.parts.revision)).max();
        let first = timeline.bases.first().map(|it| (it.parts.at, it.parts.revision));
        let Some((at, revision)) = log.or(first).filter(|(at, _)| at.index < end && at.digest != 0)
        else {
            return Ok(None);
        };
        let Some(mut reader) = self.backup.log_after(at.index)? else { return Ok(None) };
        Ok((reader.position() == at).then_some((reader, revision)))
    }

    /// Refuses to add plain objects to a backup that `is_encrypted`.
    fn check_encryption(&self, is_encrypted: bool) -> Result<(), Failure> {
        if is_encrypted && !self.destination.is_encrypted() {
            let message = "the backup is encrypted, but this member has no --backup-encrypt-to; \
                           set the flag, or use another location for a backup without encryption";
            return Err(Failure(message.to_owned()));
        }
        Ok(())
    }

    /// Like [`Self::check_encryption`] for the timeline, or for all timelines while it is empty.
    fn check_stored_encryption(&mut self) -> Result<(), Failure> {
        if self.destination.is_encrypted() {
            return Ok(());
        }
        if let Some(id) = self.record()?.timeline
            && let Some(end) = self.list_end(id)?.end()
        {
            return self.check_encryption(end.is_encrypted);
        }
        self.check_encryption(keys::are_used(self.destination.bucket.list("")?))
    }

    /// Chooses a new timeline, because the current one has another log or other data.
    fn leave_timeline(&mut self) -> Result<(), Failure> {
        let (id, record) = (TimelineId(self.rng.next_u64()), self.record()?);
        self.set_timeline(id, record.branch(Cause::Diverged))
    }

    fn begin(&mut self, timeline: TimelineId) -> Result<(), Failure> {
        let parent = self.record()?.parent;
        self.destination.put_descriptor(timeline, self.source.identity().1, parent.clone())?;
        self.is_logged_as_uploading = true;
        self.source.event(Event::Began { timeline, parent });
        self.backup.set_restorable(None);
        self.start_here(timeline).map(drop)
    }

    /// Continues with the newest entry, because those after `last` are no longer in the WAL.
    fn skip_gap(&mut self, timeline: TimelineId, last: LogIndex) -> Result<(), Failure> {
        if let Some(next) = self.start_here(timeline)?
            && self.last_gap.replace((timeline, last)) != Some((timeline, last))
        {
            self.backup.state.lock().status.gaps += 1;
            self.source.event(Event::Gap(last.next(), next));
        }
        Ok(())
    }

    /// Starts a stream after the last applied entry, and returns that entry's index.
    fn start_here(&mut self, timeline: TimelineId) -> Result<Option<LogIndex>, Failure> {
        let Some(mark) = self.backup.marks.lock().last() else { return Ok(None) };
        let Some(reader) = self.backup.log_after(mark.index)? else { return Ok(None) };
        Ok(Some(self.start(timeline, reader, mark.revision, false)))
    }

    /// Starts a stream at the position of `reader`, and returns the index there.
    fn start(
        &mut self,
        timeline: TimelineId,
        reader: LogReader,
        revision: Revision,
        has_base: bool,
    ) -> LogIndex {
        let mut stream = Stream::new(timeline, reader, revision, self.backup.clock.unix_ms());
        let (LogIndex(index), Revision(revision)) = stream.uploaded();
        self.streams += 1;
        let (number, uploaded) = (self.streams, Restorable { index, revision });
        let (has_diverged, hash) = (false, None);
        self.backup.state.lock().streaming =
            Some(Streaming { timeline, number, uploaded, has_base, has_diverged, hash });
        self.stream = Some(stream);
        LogIndex(index)
    }
}
