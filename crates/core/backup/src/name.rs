//! The names of a backup's objects.
//!
//! ```text
//!  TIMELINE/timeline.json
//!  TIMELINE/base/INDEX-DIGEST-rREVISION-tTIME.db[.age]
//!  TIMELINE/log/FIRST-LAST-DIGEST-DIGEST-rREVISION-tTIME-wWRITER.log[.age]
//!  TIMELINE/hash/rREVISION-cCOMPACTED-HASH-tTIME
//!  TIMELINE/clock/INDEX-tTIME
//!  notes/TIMELINE/restoring-INDEX-tTIME, verified-tTIME-rREVISION, failed-tTIME
//!  notes/TIMELINE/keys-BASE-KEYS-tTIME
//!  writers/WRITER
//! ```
//!
//! *Invariants.* A name is recognized only if formatting its parts gives the same name. Any other
//! object is ignored, and never deleted.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::digest::{Context, SHA256};
use base::{LogIndex, Revision};
use proto::raftpb::{Entry, EntryType};
use serde::{Deserialize, Serialize};

/// The directory in which each running member leaves an empty object.
pub const WRITERS: &str = "writers";

/// The suffix of an encrypted object.
const ENCRYPTED: &str = ".age";

/// Identifies one history of one cluster. It is random, because cluster IDs repeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TimelineId(pub u64);

impl TimelineId {
    pub(crate) fn descriptor(self) -> String {
        format!("{self}/timeline.json")
    }

    /// The directory with the notes about this timeline. It is outside the timeline, to which only
    /// its own cluster writes.
    pub(crate) fn notes(self) -> String {
        format!("notes/{self}")
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for TimelineId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = hex(text).map(Self).filter(|id| id.to_string() == text);
        id.ok_or("a timeline ID has 16 hexadecimal digits")
    }
}

impl From<TimelineId> for String {
    fn from(id: TimelineId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for TimelineId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// A log index, and a digest that identifies the history up to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The index of the last entry.
    pub index: LogIndex,
    /// The digest of the last request at or before `index`, or 0 if that entry is unknown. Requests
    /// have unique IDs, whereas other entries can be equal in two different histories.
    pub digest: u64,
}

impl Position {
    /// Whether the two positions prove that their histories differ.
    pub fn conflicts_with(self, other: Self) -> bool {
        let are_known = self.digest != 0 && other.digest != 0;
        self.index == other.index && are_known && self.digest != other.digest
    }
}

/// Follows consecutive entries, and computes a digest only when a position is needed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tracker {
    position: Position,
    /// The last request, if it is newer than the digest in `position`.
    request: Option<Entry>,
}

impl Tracker {
    pub(crate) const fn at(position: Position) -> Self {
        Self { position, request: None }
    }

    pub(crate) const fn index(&self) -> LogIndex {
        self.position.index
    }

    pub(crate) fn advance(&mut self, entry: Entry) {
        self.position.index = LogIndex(entry.index());
        if entry.r#type() == EntryType::EntryNormal && !entry.data().is_empty() {
            self.request = Some(entry);
        }
    }

    pub(crate) fn position(&mut self) -> Position {
        if let Some(request) = self.request.take() {
            let mut hash = Context::new(&SHA256);
            hash.update(&request.index().to_be_bytes());
            hash.update(&request.term().to_be_bytes());
            hash.update(request.data());
            let hash = hash.finish();
            let first = hash.as_ref().first_chunk().copied().unwrap_or_default();
            self.position.digest = u64::from_be_bytes(first).max(1);
        }
        self.position
    }
}

/// A snapshot of the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Base {
    /// The last entry that the snapshot includes.
    pub at: Position,
    /// The snapshot's revision.
    pub revision: Revision,
    /// When the snapshot was taken, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Whether the object is an age file.
    pub is_encrypted: bool,
}

impl Base {
    pub(crate) fn name(&self, timeline: TimelineId) -> String {
        let Self { at: Position { index, digest }, revision, time_ms, is_encrypted } = self;
        let (index, suffix) = (index.get(), if *is_encrypted { ENCRYPTED } else { "" });
        format!("{timeline}/base/{index:012}-{digest:016x}-r{revision}-t{time_ms}.db{suffix}")
    }

    pub(crate) fn parse(timeline: TimelineId, name: &str) -> Option<Self> {
        let [index, digest, revision, time] = fields(name)?;
        let base = Self {
            at: Position { index: log_index(index)?, digest: hex(digest)? },
            revision: Revision(tagged('r', revision)?),
            time_ms: tagged('t', time)?,
            is_encrypted: name.ends_with(ENCRYPTED),
        };
        (base.name(timeline) == name).then_some(base)
    }
}

/// A run of consecutive log entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    /// The position before the first entry.
    pub from: Position,
    /// The position of the last entry.
    pub to: Position,
    /// A revision that the store has reached at `to`. It is exact unless `to` is inside a batch.
    pub revision: Revision,
    /// When the last entry was applied, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The random ID of the process that wrote the segment.
    pub writer: u32,
    /// Whether the object is an age file.
    pub is_encrypted: bool,
}

impl Segment {
    pub(crate) fn name(&self, timeline: TimelineId) -> String {
        let Self { from, to, revision, time_ms, writer, is_encrypted } = self;
        let (first, last) = (from.index.next().get(), to.index.get());
        let suffix = if *is_encrypted { ENCRYPTED } else { "" };
        format!(
            "{timeline}/log/{first:012}-{last:012}-{:016x}-{:016x}-r{revision}-t{time_ms}-\
             w{writer:08x}.log{suffix}",
            from.digest, to.digest
        )
    }

    pub(crate) fn parse(timeline: TimelineId, name: &str) -> Option<Self> {
        let [first, last, before, after, revision, time, writer] = fields(name)?;
        let from = LogIndex(log_index(first)?.get().checked_sub(1)?);
        let segment = Self {
            from: Position { index: from, digest: hex(before)? },
            to: Position { index: log_index(last)?, digest: hex(after)? },
            revision: Revision(tagged('r', revision)?),
            time_ms: tagged('t', time)?,
            writer: hex(writer.strip_prefix('w')?)?.try_into().ok()?,
            is_encrypted: name.ends_with(ENCRYPTED),
        };
        (from < segment.to.index && segment.name(timeline) == name).then_some(segment)
    }

    /// The directory of the segments, and a name after which only those sort that begin after
    /// `index`.
    pub(crate) fn names_after(timeline: TimelineId, index: LogIndex) -> (String, String) {
        (format!("{timeline}/log"), format!("{timeline}/log/{:012}", index.next().get()))
    }

    /// Whether the segment holds the entry after `index`.
    pub fn continues(&self, index: LogIndex) -> bool {
        self.from.index <= index && index < self.to.index
    }
}

/// The result of `HashKV` on the member that wrote the backup. The object is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hash {
    /// The revision that was hashed.
    pub revision: Revision,
    /// The compaction revision at that time, or 0 if there was none.
    pub compacted: Revision,
    /// The hash.
    pub hash: u32,
    /// When the hash was computed, in milliseconds since the Unix epoch.
    pub time_ms: u64,
}

impl Hash {
    pub(crate) fn name(&self, timeline: TimelineId) -> String {
        let Self { revision, compacted, hash, time_ms } = self;
        format!("{timeline}/hash/r{revision}-c{compacted}-{hash}-t{time_ms}")
    }

    pub(crate) fn parse(timeline: TimelineId, name: &str) -> Option<Self> {
        let [revision, compacted, hash, time] = fields(name)?;
        let hash = Self {
            revision: Revision(tagged('r', revision)?),
            compacted: Revision(tagged('c', compacted)?),
            hash: hash.parse().ok()?,
            time_ms: tagged('t', time)?,
        };
        (hash.name(timeline) == name).then_some(hash)
    }
}

/// The clock of the uploader was set back, so it may have been ahead before. The object is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setback {
    /// The last entry that got its time before the change.
    pub index: LogIndex,
    /// What the clock showed after the change, in milliseconds since the Unix epoch.
    pub time_ms: u64,
}

impl Setback {
    pub(crate) fn name(&self, timeline: TimelineId) -> String {
        format!("{timeline}/clock/{:012}-t{}", self.index.get(), self.time_ms)
    }

    pub(crate) fn parse(timeline: TimelineId, name: &str) -> Option<Self> {
        let [index, time] = fields(name)?;
        let setback = Self { index: log_index(index)?, time_ms: tagged('t', time)? };
        (setback.name(timeline) == name).then_some(setback)
    }
}

/// What a reader tells the cluster about a timeline. The object is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Note {
    /// At this time, a restore needed the base at this index and the log after it.
    Restoring { base: LogIndex, time_ms: u64 },
    /// A verification succeeded, and compared a hash of this revision. 0 if it is not recorded.
    Verified { time_ms: u64, revision: i64 },
    /// A verification found damage.
    Failed { time_ms: u64 },
}

/// The result of a verification. A later one is greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Verification {
    /// When it ended, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// False if it found damage.
    pub is_intact: bool,
    /// The newest revision whose hash was compared, or 0 if that is unknown.
    pub revision: i64,
}

impl Note {
    /// The verification that the note is about, if any.
    pub(crate) const fn verification(self) -> Option<Verification> {
        match self {
            Self::Verified { time_ms, revision } => {
                Some(Verification { time_ms, is_intact: true, revision })
            }
            Self::Failed { time_ms } => {
                Some(Verification { time_ms, is_intact: false, revision: 0 })
            }
            Self::Restoring { .. } => None,
        }
    }

    pub(crate) fn name(&self, timeline: TimelineId) -> String {
        let notes = timeline.notes();
        match self {
            Self::Restoring { base, time_ms } => format!("{notes}/restoring-{base}-t{time_ms}"),
            Self::Verified { time_ms, revision: 0 } => format!("{notes}/verified-t{time_ms}"),
            Self::Verified { time_ms, revision } => {
                format!("{notes}/verified-t{time_ms}-r{revision}")
            }
            Self::Failed { time_ms } => format!("{notes}/failed-t{time_ms}"),
        }
    }

    pub(crate) fn parse(timeline: TimelineId, name: &str) -> Option<Self> {
        let note = match (fields(name), fields(name)) {
            (Some(["restoring", base, time]), _) => {
                Self::Restoring { base: log_index(base)?, time_ms: tagged('t', time)? }
            }
            (Some(["verified", time, revision]), _) => {
                Self::Verified { time_ms: tagged('t', time)?, revision: tagged('r', revision)? }
            }
            (_, Some(["verified", time])) => {
                Self::Verified { time_ms: tagged('t', time)?, revision: 0 }
            }
            (_, Some(["failed", time])) => Self::Failed { time_ms: tagged('t', time)? },
            _ => return None,
        };
        (note.name(timeline) == name).then_some(note)
    }
}

/// The name of the empty object by which a member shows that it can write to this location.
pub(crate) fn writer_name(writer: u32) -> String {
    format!("{WRITERS}/w{writer:08x}")
}

/// Parses a name that [`writer_name`] returns.
pub(crate) fn parse_writer(name: &str) -> Option<u32> {
    let writer = hex(name.rsplit_once("/w")?.1)?.try_into().ok()?;
    (writer_name(writer) == name).then_some(writer)
}

/// Splits the last part of a name, without its extensions, at the hyphens.
fn fields<const N: usize>(name: &str) -> Option<[&str; N]> {
    let stem = name.rsplit('/').next()?.split('.').next()?;
    stem.split('-').collect::<Vec<_>>().try_into().ok()
}

fn tagged<T: FromStr>(tag: char, field: &str) -> Option<T> {
    field.strip_prefix(tag)?.parse().ok()
}

fn hex(field: &str) -> Option<u64> {
    u64::from_str_radix(field, 16).ok()
}

/// Rejects the largest number, because the next index would overflow.
fn log_index(field: &str) -> Option<LogIndex> {
    field.parse().ok().filter(|index| *index < u64::MAX).map(LogIndex)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_names_are_recognized() {
        let timeline = TimelineId(0xab);
        let name = "00000000000000ab/log/000000000011-000000000020-0000000000000000-\
                    00000000000000ff-r7-t1000-w0000002a.log.age";
        let segment = Segment::parse(timeline, name).unwrap();
        assert_eq!((segment.from.index, segment.to.digest), (LogIndex(10), 255));
        assert!(segment.is_encrypted && segment.writer == 42);
        for (old, new) in [(".age", ".bak"), ("/log/", "/old/"), ("0011", "0021"), ("-r", "-r+")] {
            assert_eq!(Segment::parse(timeline, &name.replace(old, new)), None, "{new}");
        }
        assert_eq!(Segment::parse(TimelineId(1), name), None);
        assert_eq!(Base::parse(timeline, name), None);
    }
}
