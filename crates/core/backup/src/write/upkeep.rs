//! The worker that keeps a timeline restorable and small while this member uploads to it.
//!
//! *Invariants.* Each review decides from a fresh listing, not from memory. So a new base follows
//! whatever has broken the log: an outage, a lost upload, or somebody else's deletion. A deletion
//! counts as a failure only if it is of expired history. A store with a retention policy refuses to
//! delete the other objects, because they are young.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{LogIndex, Moment};

use super::base::{advance, hash_of, upload_base};
use super::clocks::is_due;
use super::continuity::{self, Continuity};
use super::destination::Destination;
use super::retention::{Ages, Review};
use super::state::{Activity, Backup, ObjectOrigin, Restorable, Streaming};
use super::{Event, Failure, Source, keys, millis, tail};
use crate::bucket::{BucketError, Cause, Object};
use crate::name::{Base, Note, Segment, TimelineId, WRITERS, parse_writer};
use crate::record;
use crate::timeline::{Listed, Timeline};

/// The pause between two turns, most of which do nothing. It is the upload interval, within these
/// bounds, because waking a thread costs far more than such a turn.
const TURN_INTERVAL_MIN: Duration = Duration::from_millis(100);
const TURN_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// The pause after a failure doubles from the first value up to the second.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// A base is taken early once the log after the last one is this many times as large as that base,
/// and at least [`LOG_BYTES_MIN`]. This bounds the time that a restore takes.
const LOG_FACTOR: u64 = 2;
const LOG_BYTES_MIN: u64 = 1 << 30;

/// The time between two hashes while the keys change. A hash reads the whole database, so a large
/// one waits longer, for an average of at most [`HASH_BYTES_PER_SECOND`].
const HASH_INTERVAL: Duration = Duration::from_secs(3600);
const HASH_BYTES_PER_SECOND: u64 = 1 << 20;

/// How long the object of a writer stays. A member that still runs writes its object again.
const WRITER_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// The longest time between two searches for expired history while young objects cannot be deleted.
/// Segments are not merged then, so the listing is long.
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// Uploads bases, hashes and merged segments, and deletes what is no longer needed.
pub struct Upkeep {
    backup: Arc<Backup>,
    source: Arc<dyn Source>,
    destination: Destination,
    /// The number of the stream that was last reviewed, and when.
    reviewed: Option<(u64, Moment)>,
    /// The number of a stream that needs a base, and the first entry that the base must include.
    wanted_base: Option<(u64, LogIndex)>,
    /// The newest base in the previous review's listing.
    newest_base: Option<Base>,
    /// The newest base that is known to have this member's data.
    own_base: Option<Base>,
    /// The time of the last verification, if it found damage. It only identifies that verification.
    damage_ms: Option<u64>,
    /// The value of `damage_ms` when this process last uploaded a base.
    repaired_ms: Option<u64>,
    ages: Ages,
    /// The segments in the previous review's listing.
    seen: BTreeSet<Segment>,
    /// The other writers' last segments that were found to agree with this member's log.
    compared: BTreeSet<Segment>,
    are_writers_pruned: bool,
    /// When pruning was last due.
    pruned: Option<Moment>,
    /// The last deletion, if the store has refused it. Merging would then only add objects.
    refused: Option<Refused>,
    retry_pause: Duration,
    /// The number of the stream during which the last failure occurred, and the end of its pause.
    paused: Option<(u64, Moment)>,
}

/// One object of a refused deletion. It stays obsolete while no restore announces itself.
struct Refused {
    timeline: TimelineId,
    name: String,
    notes: Vec<Note>,
    is_expired: bool,
    at: Moment,
}

impl Upkeep {
    /// Creates the worker.
    pub fn new(backup: Arc<Backup>, source: Arc<dyn Source>, destination: Destination) -> Self {
        Self {
            ages: Ages::new(backup.clock.now()),
            backup,
            source,
            destination,
            reviewed: None,
            wanted_base: None,
            newest_base: None,
            own_base: None,
            damage_ms: None,
            repaired_ms: None,
            seen: BTreeSet::new(),
            compared: BTreeSet::new(),
            are_writers_pruned: false,
            pruned: None,
            refused: None,
            retry_pause: RETRY_PAUSE_MIN,
            paused: None,
        }
    }

    /// Does what is due, and returns the time until the next turn.
    pub fn turn(&mut self) -> Duration {
        let merged = self.backup.state.lock().merged.take();
        if let Some(merged) = merged.filter(|_| self.refused.is_none()) {
            // A failure is harmless, because the parts stay. The uploader reports an outage.
            let size =
                self.destination.put_segment(merged.timeline, &merged.segment, &merged.blocks);
            size.into_iter().for_each(|size| self.backup.count_upload(size));
        }
        let settings = &self.backup.settings;
        let interval = settings.interval.min(settings.review_interval());
        let interval = interval.clamp(TURN_INTERVAL_MIN, TURN_INTERVAL_MAX);
        let Some(stream) = self.backup.state.lock().streaming else { return interval };
        if self.is_paused(stream) {
            return interval;
        }
        self.paused = None;
        self.destination.recipients.clone_from(&self.backup.state.lock().recipients);
        let result = self.work(stream);
        self.backup.state.lock().image = None;
        let is_done = result.is_ok() && self.wanted_base.is_none();
        self.backup.state.lock().maintained = is_done.then_some(stream.number);
        match result {
            Ok(()) if self.wanted_base.is_some() => TURN_INTERVAL_MIN,
            Ok(()) => {
                self.retry_pause = RETRY_PAUSE_MIN;
                self.backup.note(&*self.source, Activity::Base, Ok(()));
                interval
            }
            Err(Failure(message)) => {
                self.backup.state.lock().upkeep_failed = self.backup.clock.now();
                self.backup.note(&*self.source, Activity::Base, Err(message));
                (self.reviewed, self.wanted_base) = (None, None);
                let pause = self.retry_pause;
                self.retry_pause = RETRY_PAUSE_MAX.min(2 * pause);
                self.paused = Some((stream.number, self.backup.clock.now() + pause));
                interval.min(pause)
            }
        }
    }

    /// Whether the pause after a failure continues. A new stream whose uploads succeed ends it
    /// early, because the store is back and a base or a hash may be missing.
    fn is_paused(&self, stream: Streaming) -> bool {
        self.paused.is_some_and(|(number, until)| {
            let is_back = number != stream.number && !self.backup.is_failing(Activity::Upload);
            self.backup.clock.now() < until && !is_back
        })
    }

    fn work(&mut self, stream: Streaming) -> Result<(), Failure> {
        let (now, interval) = (self.backup.clock.now(), self.backup.settings.review_interval());
        self.wanted_base.take_if(|(number, _)| *number != stream.number);
        let is_recent = |(number, at)| number == stream.number && now.since(at) < interval;
        if self.wanted_base.is_none() && !self.reviewed.is_some_and(is_recent) {
            self.reviewed = Some((stream.number, now));
            self.review(stream, now)?;
        }
        let (Some((_, from)), Some(keys)) = (self.wanted_base, self.source.view()) else {
            return Ok(());
        };
        let uploaded = upload_base(
            &self.backup,
            &self.destination,
            stream.timeline,
            keys,
            from,
            self.newest_base,
        )?;
        let Some((base, size, hash)) = uploaded else { return Ok(()) };
        (self.wanted_base, self.repaired_ms) = (None, self.damage_ms);
        self.own_base = Some(base);
        self.backup.count_upload(size);
        // A stream that has begun meanwhile has not seen this base, and gets its own review.
        let current = self.update(stream, |it| (it.has_base, it.hash) = (true, hash));
        let result = current.map_or(Ok(()), |current| {
            let newest = Restorable { index: base.at.index.get(), revision: base.revision.get() };
            let newest = std::cmp::max_by_key(newest, current.uploaded, |it| it.index);
            advance(&self.backup, &self.destination, stream.number, newest)
        });
        self.source.event(Event::BaseUploaded(base, size));
        result
    }

    /// Changes the shared state of `stream` and returns it, unless that stream has ended.
    fn update(&self, stream: Streaming, change: impl FnOnce(&mut Streaming)) -> Option<Streaming> {
        let mut state = self.backup.state.lock();
        let current = state.streaming.as_mut().filter(|it| it.number == stream.number)?;
        change(current);
        Some(*current)
    }

    fn review(&mut self, stream: Streaming, now: Moment) -> Result<(), Failure> {
        let prunes = self.is_pruning_due(now) && !self.is_still_refused(stream.timeline, now)?;
        let (bucket, id) = (&*self.destination.bucket, stream.timeline);
        let timeline = if prunes { Timeline::list(bucket, id)? } else { self.list_recent(stream)? };
        let listed = bucket.list(&id.notes())?;
        let notes: Vec<Note> = listed.iter().filter_map(|it| Note::parse(id, &it.name)).collect();
        let continuity = self.continuity(&timeline)?;
        if continuity == Continuity::Different {
            self.update(stream, |it| it.has_diverged = true);
            return Ok(());
        }
        self.note_verifications(&notes);
        self.newest_base = timeline.bases.last().map(|base| base.parts);
        let (uploaded, range) = (LogIndex(stream.uploaded.index), timeline.ranges().pop());
        let has_base = range.is_some_and(|range| range.last_index >= uploaded);
        if self.update(stream, |it| it.has_base = has_base).is_some()
            && !(has_base && stream.has_base)
        {
            self.backup.set_restorable(range.map(Restorable::from));
            if stream.has_base {
                self.backup.state.lock().status.gaps += 1;
                self.source.event(Event::ObjectsLost(id));
            }
        }
        if !timeline.has_descriptor {
            let parent = record::read(&*self.backup.disk, &self.backup.dir.member())?.parent;
            self.destination.put_descriptor(id, self.source.identity().1, parent)?;
        }
        let has_new_keys = keys::have_changed(&timeline, &listed, &self.destination);
        let has_own_base = has_base && continuity == Continuity::Equal;
        if !has_own_base || has_new_keys || self.is_base_due(&timeline, uploaded) {
            self.wanted_base = Some((stream.number, uploaded));
        } else if stream.hash.is_none()
            && let Some(keys) = self.source.view().filter(|it| self.is_hash_due(&timeline, it))
        {
            // The uploader writes the hash once it has uploaded the log up to this revision.
            let hash = hash_of(&self.backup, &keys)?;
            self.update(stream, |it| it.hash = hash);
        }
        if prunes {
            self.prune(&timeline, &notes, &listed);
        }
        Ok(())
    }

    /// Lists what a restore of the latest state needs.
    fn list_recent(&self, stream: Streaming) -> Result<Timeline, Failure> {
        let (bucket, uploaded) = (&*self.destination.bucket, LogIndex(stream.uploaded.index));
        let recent = tail::from_last_base(bucket, stream.timeline, uploaded)?;
        // A long segment may begin before the listed ones, so only a full listing proves a loss.
        if stream.has_base && recent.ranges().pop().is_some_and(|it| it.last_index < uploaded) {
            return Ok(Timeline::list(bucket, stream.timeline)?);
        }
        Ok(recent)
    }

    /// Pruning lists the entire timeline, so a new stream or a failure never brings it forward.
    fn is_pruning_due(&mut self, now: Moment) -> bool {
        let last = self.pruned.get_or_insert(now);
        let is_due = now.since(*last) >= self.backup.settings.review_interval();
        if is_due {
            *last = now;
        }
        is_due
    }

    /// Repeats a refused deletion with one object, which saves listing all that cannot be deleted.
    fn is_still_refused(&self, id: TimelineId, now: Moment) -> Result<bool, Failure> {
        let Some(refused) = self.refused.as_ref().filter(|it| it.timeline == id) else {
            return Ok(false);
        };
        let is_due = |it: Duration| now.since(refused.at) >= EXPIRY_INTERVAL_MAX.min(it / 2);
        if !refused.is_expired && self.backup.settings.retention.is_some_and(is_due) {
            return Ok(false);
        }
        let listed = self.destination.bucket.list(&id.notes())?;
        let mut notes = listed.iter().filter_map(|it| Note::parse(id, &it.name));
        if notes.any(|it| matches!(it, Note::Restoring { .. }) && !refused.notes.contains(&it)) {
            return Ok(false);
        }
        let Err(error) = self.destination.bucket.delete(std::slice::from_ref(&refused.name)) else {
            return Ok(false);
        };
        if refused.is_expired {
            self.backup.note(&*self.source, Activity::Delete, Err(error.message));
        }
        Ok(true)
    }

    /// Compares the timeline's log with this member's, and each new base once with its data.
    fn continuity(&mut self, timeline: &Timeline) -> Result<Continuity, Failure> {
        if self.has_diverged(timeline)? {
            return Ok(Continuity::Different);
        }
        let newest = timeline.bases.last().map(|base| base.parts);
        if newest == self.own_base {
            return Ok(Continuity::Equal);
        }
        let continuity = continuity::check(&self.backup, &*self.source, timeline)?;
        self.own_base = newest.filter(|_| continuity == Continuity::Equal);
        Ok(continuity)
    }

    /// Whether another cluster writes to the timeline, as a clone of this member's disk would.
    fn has_diverged(&mut self, timeline: &Timeline) -> Result<bool, Failure> {
        // Segments before the newest base no longer matter to a restore of the latest state.
        let base = timeline.bases.last().map(|base| base.parts.at.index).unwrap_or_default();
        let mut others: Vec<Segment> = timeline.segments.iter().map(|it| it.parts).collect();
        // A clone of a running machine has this process's ID, but may have gone further.
        let applied = self.backup.marks.lock().last().unwrap_or_default().index;
        let is_own = |it: &Segment| it.writer == self.backup.writer() && it.to.index <= applied;
        others.retain(|it| !is_own(it) && it.to.index >= base);
        others.sort_by_key(|segment| segment.to.index);
        let last: BTreeMap<u32, Segment> = others.into_iter().map(|it| (it.writer, it)).collect();
        self.compared.retain(|segment| last.get(&segment.writer) == Some(segment));
        for segment in last.into_values() {
            if self.compared.contains(&segment) {
                continue;
            }
            match self.backup.compare(&*self.source, segment.to, None)? {
                ObjectOrigin::Foreign => return Ok(true),
                ObjectOrigin::Own(_) => self.compared.extend([segment]),
                ObjectOrigin::NotAppliedYet => {}
            }
        }
        Ok(false)
    }

    /// Updates the status, and notes whether the last verification has found damage.
    fn note_verifications(&mut self, notes: &[Note]) {
        let results = || notes.iter().filter_map(|note| note.verification());
        let last =
            |is_intact| results().filter(|it| it.is_intact == is_intact).max().unwrap_or_default();
        self.backup
            .learn_verifications((last(true).time_ms, last(false).time_ms), last(true).revision);
        let status = &self.backup.state.lock().status;
        self.damage_ms = Some(status.verification_failed_ms).filter(|it| *it > status.verified_ms);
    }

    fn is_base_due(&self, timeline: &Timeline, uploaded: LogIndex) -> bool {
        let Some(Listed { parts: base, object }) = timeline.bases.last() else { return true };
        let now_ms = self.backup.time().latest_ms;
        let interval = self.backup.settings.base_interval_for(object.size);
        let is_old = is_due(base.time_ms, interval, now_ms);
        let log = timeline.segments.iter().filter(|it| it.parts.to.index > base.at.index);
        let log_bytes: u64 = log.map(|segment| segment.object.size).sum();
        let is_log_long = log_bytes > LOG_BYTES_MIN.max(object.size.saturating_mul(LOG_FACTOR));
        let is_damaged = self.damage_ms.is_some() && self.damage_ms != self.repaired_ms;
        is_damaged || (uploaded > base.at.index && (is_old || is_log_long))
    }

    fn is_hash_due(&self, timeline: &Timeline, keys: &store::View) -> bool {
        let settings = &self.backup.settings;
        let interval = hash_interval(keys.database().in_use_bytes());
        let interval = settings.verify_interval.unwrap_or(Duration::MAX).min(interval);
        timeline.hash_of_newest_base().is_none_or(|hash| {
            hash.revision != keys.revision()
                && is_due(hash.time_ms, interval, self.backup.time().latest_ms)
        })
    }

    fn prune(&mut self, timeline: &Timeline, notes: &[Note], note_objects: &[Object]) {
        let listed = timeline.segments.iter().map(|segment| segment.parts).collect();
        let seen = std::mem::replace(&mut self.seen, listed);
        let (now_ms, retention) = (self.backup.time().earliest_ms, self.backup.settings.retention);
        let ages = self.ages.advance(self.backup.clock.now(), notes);
        let is_settled = |segment: &Listed<Segment>| seen.contains(&segment.parts);
        let review = Review { timeline, notes, ages, now_ms, retention, is_settled: &is_settled };
        let (expired, mut redundant) = (review.expired(), BTreeSet::from_iter(review.redundant()));
        redundant.extend(keys::obsolete(timeline, note_objects));
        expired.iter().for_each(|name| _ = redundant.remove(name));
        let objects = timeline.segments.iter().map(|it| &it.object).chain(note_objects);
        let mut objects =
            Vec::from_iter(objects.filter(|it| redundant.contains(&it.name)).cloned());
        if self.ages.has_settled() && !std::mem::replace(&mut self.are_writers_pruned, true) {
            let writers = self.destination.bucket.list(WRITERS).unwrap_or_default().into_iter();
            // As for history, the store's clock must agree. Members upload independently of each
            // other while their objects are missing.
            let store_ms = writers.as_slice().iter().map(|it| it.modified_ms).max().unwrap_or(0);
            let cutoff = now_ms.min(store_ms).saturating_sub(millis(WRITER_LIFETIME));
            let is_old = |it: &Object| it.modified_ms < cutoff && parse_writer(&it.name).is_some();
            objects.extend(writers.filter(is_old));
        }
        // A deletion ends at the first refusal, and a retention policy releases the oldest first.
        objects.sort_by_key(|object| object.modified_ms);
        let redundant = Vec::from_iter(objects.into_iter().map(|object| object.name));
        let (expiry, tidying) = (self.delete(&expired), self.delete(&redundant));
        let is_refused = |result: &Result<(), BucketError>| {
            result.as_ref().is_err_and(|error| error.cause == Cause::Refused)
        };
        let is_expired = is_refused(&expiry);
        let name = match is_expired {
            true => expired.first(),
            false => redundant.last().filter(|_| is_refused(&tidying)),
        };
        let (timeline, notes, at) = (timeline.id, notes.to_vec(), self.backup.clock.now());
        self.refused = name.cloned().map(|name| Refused { timeline, name, notes, is_expired, at });
        self.backup.note(&*self.source, Activity::Delete, expiry.map_err(|error| error.message));
    }

    fn delete(&self, names: &[String]) -> Result<(), BucketError> {
        if !names.is_empty() {
            self.destination.bucket.delete(names)?;
            self.source.event(Event::Pruned(names.len()));
        }
        Ok(())
    }
}

fn hash_interval(database_bytes: u64) -> Duration {
    HASH_INTERVAL.max(Duration::from_secs(database_bytes / HASH_BYTES_PER_SECOND))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_database_is_hashed_less_often() {
        let hours = [0, 3, 10, 100].map(|gib| hash_interval(gib << 30).as_secs() / 3600);
        assert_eq!(hours, [1, 1, 2, 28]);
    }
}
