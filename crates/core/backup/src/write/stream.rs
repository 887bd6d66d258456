//! Turns the WAL into consecutive segments, and collects small segments into a larger one.
//!
//! *Invariants.*
//! 1. A merged segment is built from the blocks in memory, because a member cannot decrypt what it
//!    has uploaded.
//! 2. After a pause, nothing is uploaded before a listing has shown that the log still ends here.

use base::{LogIndex, Moment, Revision};

use super::Failure;
use super::destination::Destination;
use super::log_reader::LogReader;
use super::state::Backup;
use crate::name::{Segment, TimelineId};
use crate::segment::Encoder;

/// A segment ends once it has this size. Only a backlog or a very busy cluster reaches it.
const SEGMENT_BYTES_MAX: usize = 8 << 20;

/// Only segments below this size are merged, because merging uploads their bytes a second time.
const SMALL_BYTES: usize = 1 << 20;

/// After this long without an upload, a clone of the member may have continued the timeline. The
/// check takes one request, so it adds at most 17,280 requests a day, and none to a busy cluster.
const PAUSE_MS: u64 = 5000;

/// Consecutive small segments as one.
pub(super) struct Merged {
    pub(super) timeline: TimelineId,
    pub(super) segment: Segment,
    pub(super) blocks: Vec<u8>,
    parts: usize,
    begun: Moment,
}

/// The result of [`Stream::upload`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Every applied entry has been uploaded.
    Complete,
    /// More entries are waiting.
    Backlog,
    /// The WAL lacks the next entry. The stream is unusable.
    Missing,
    /// Another process has uploaded the next entry, maybe from another history.
    Overtaken,
}

/// The upload of consecutive entries to one timeline. It is unusable after an error.
pub(super) struct Stream {
    timeline: TimelineId,
    reader: LogReader,
    /// The newest revision that is known to be in the uploaded entries.
    revision: Revision,
    merged: Option<Merged>,
    /// When the stream began or last began an upload. This is the wall clock, because the monotonic
    /// clock stands still while a virtual machine is suspended.
    active_ms: u64,
}

impl Stream {
    pub(super) const fn new(
        timeline: TimelineId,
        reader: LogReader,
        revision: Revision,
        now_ms: u64,
    ) -> Self {
        Self { timeline, reader, revision, merged: None, active_ms: now_ms }
    }

    /// The index and the revision of the last entry that was uploaded.
    pub(super) fn uploaded(&mut self) -> (LogIndex, Revision) {
        (self.reader.position().index, self.revision)
    }

    /// Uploads the next segment, if any entries are waiting.
    pub(super) fn upload(&mut self, backup: &Backup, to: &Destination) -> Result<Step, Failure> {
        let age = |merged: &Merged| backup.clock.now().since(merged.begun);
        if self.merged.as_ref().is_some_and(|it| age(it) >= backup.settings.merge_interval()) {
            self.finish_merge(backup);
        }
        let from = self.reader.position();
        let marks: Vec<_> = backup.marks.lock().after(from.index).collect();
        let setback = backup.marks.lock().setback;
        if let Some(setback) = setback {
            to.put(&setback.name(self.timeline), bytes::Bytes::new())?;
            backup.marks.lock().setback.take_if(|waiting| *waiting == setback);
        }
        let Some(last) = marks.last().map(|it| it.mark) else { return Ok(Step::Complete) };
        let now_ms = backup.clock.unix_ms();
        if now_ms.abs_diff(self.active_ms) >= PAUSE_MS && self.is_overtaken(to, from.index)? {
            return Ok(Step::Overtaken);
        }
        self.active_ms = now_ms;
        let (mut encoder, mut upcoming) = (Encoder::default(), marks.iter());
        encoder.max_learners(backup.settings.max_learners);
        let (mut marked, mut time_ms) = (from.index, 0);
        let is_continuous = self.reader.read((last.index, last.term), &mut |entry| {
            if entry.index() > marked.get()
                && let Some(next) = upcoming.next()
            {
                if let Some(earliest_ms) = next.late_since() {
                    encoder.earliest(earliest_ms);
                }
                let mark = next.mark;
                encoder.mark(mark.index, mark.revision, mark.time_ms);
                (marked, time_ms) = (mark.index, mark.time_ms);
            }
            encoder.entry(entry);
            encoder.len() < SEGMENT_BYTES_MAX
        })?;
        let end = self.reader.position();
        if end.index > from.index {
            let reached = marks.iter().take_while(|it| it.mark.index <= end.index).last();
            let revision = reached.map_or(self.revision, |it| it.mark.revision);
            let (writer, is_encrypted) = (backup.writer(), to.is_encrypted());
            let segment = Segment { from, to: end, revision, time_ms, writer, is_encrypted };
            let blocks = encoder.finish();
            backup.count_upload(to.put_segment(self.timeline, &segment, &blocks)?);
            self.revision = revision;
            self.merge(backup, segment, blocks);
        }
        Ok(match is_continuous {
            false => Step::Missing,
            true if end.index < last.index => Step::Backlog,
            true => Step::Complete,
        })
    }

    /// Whether the store has a segment that begins after entry `last`.
    fn is_overtaken(&self, to: &Destination, last: LogIndex) -> Result<bool, Failure> {
        let (directory, name) = Segment::names_after(self.timeline, last);
        let later = to.bucket.list_after(&directory, &name)?;
        Ok(later.iter().any(|object| Segment::parse(self.timeline, &object.name).is_some()))
    }

    fn merge(&mut self, backup: &Backup, segment: Segment, blocks: Vec<u8>) {
        if blocks.len() >= SMALL_BYTES {
            return self.finish_merge(backup);
        }
        let Some(merged) = &mut self.merged else {
            let (timeline, begun) = (self.timeline, backup.clock.now());
            self.merged = Some(Merged { timeline, segment, blocks, parts: 1, begun });
            return;
        };
        merged.segment = Segment { from: merged.segment.from, ..segment };
        merged.blocks.extend_from_slice(&blocks);
        merged.parts += 1;
        if merged.blocks.len() + SMALL_BYTES > SEGMENT_BYTES_MAX {
            self.finish_merge(backup);
        }
    }

    /// Hands the collected segments to the upkeep worker. If that worker has not taken the previous
    /// ones yet, those stay unmerged.
    pub(super) fn finish_merge(&mut self, backup: &Backup) {
        if let Some(merged) = self.merged.take().filter(|merged| merged.parts > 1) {
            backup.state.lock().merged = Some(merged);
        }
    }
}
