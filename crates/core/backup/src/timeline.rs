//! The objects of one timeline, and what can be restored from them, judging by their names.

use std::collections::BTreeMap;

use base::{LogIndex, Revision};
use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, BucketError, Object};
use crate::history::{self, Branch, Cause};
use crate::name::{Base, Hash, Position, Segment, Setback, TimelineId};

/// The content of `timeline.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descriptor {
    /// The version of the backup format.
    pub format: u32,
    /// The cluster ID, in hexadecimal.
    pub cluster: String,
    /// The timeline from which this one has branched off, if that is known.
    pub parent: Option<Parent>,
}

/// The origin of a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// The earlier timeline.
    pub timeline: TimelineId,
    /// The last revision that both have in common, if that is known.
    pub revision: Option<i64>,
    /// How the new timeline arose: `restored`, `rescued`, `changed`, `copied` or `diverged`.
    /// Earlier releases also wrote `forced`.
    pub reason: String,
}

impl Parent {
    /// The origin of a timeline that leaves `timeline` after `revision`.
    pub fn new(timeline: TimelineId, revision: Option<i64>, cause: Cause) -> Self {
        Self { timeline, revision, reason: cause.name().to_owned() }
    }

    pub(crate) fn cause(&self) -> Cause {
        Cause::named(&self.reason)
    }
}

impl From<&Parent> for Branch {
    fn from(parent: &Parent) -> Self {
        Self { timeline: parent.timeline.0, revision: parent.revision, cause: parent.cause() }
    }
}

/// An object whose name was recognized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed<T> {
    /// What the name says.
    pub parts: T,
    /// The object in the listing.
    pub object: Object,
}

/// The objects of a timeline. Each list is sorted by position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timeline {
    /// The ID of the timeline.
    pub id: TimelineId,
    /// The snapshots.
    pub bases: Vec<Listed<Base>>,
    /// The log segments, which may overlap.
    pub segments: Vec<Listed<Segment>>,
    /// The recorded hashes.
    pub hashes: Vec<Listed<Hash>>,
    /// The occasions on which the uploader's clock was set back.
    pub setbacks: Vec<Setback>,
    /// Whether `timeline.json` exists.
    pub has_descriptor: bool,
}

/// A base and the unbroken log after it. Every moment in between can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The oldest base.
    pub first: Base,
    /// The index of the last entry.
    pub last_index: LogIndex,
    /// The revision of the last entry.
    pub last_revision: Revision,
    /// The time of the last entry or base, in milliseconds since the Unix epoch.
    pub last_time_ms: u64,
}

/// Log entries that no object holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The first missing entry.
    pub first: LogIndex,
    /// The last missing entry.
    pub last: LogIndex,
    /// The name of the object that follows the gap.
    pub before: String,
}

impl Timeline {
    /// Lists one timeline.
    pub(crate) fn list(bucket: &dyn Bucket, id: TimelineId) -> Result<Self, BucketError> {
        Ok(Self::of(id, bucket.list(&id.to_string())?))
    }

    /// Builds the timeline `id` from a listing of its directory.
    pub(crate) fn of(id: TimelineId, objects: Vec<Object>) -> Self {
        let (bases, segments, hashes, setbacks) = Default::default();
        let mut timeline = Self { id, bases, segments, hashes, setbacks, has_descriptor: false };
        for object in objects {
            if let Some(parts) = Segment::parse(id, &object.name) {
                timeline.segments.push(Listed { parts, object });
            } else if let Some(parts) = Base::parse(id, &object.name) {
                timeline.bases.push(Listed { parts, object });
            } else if let Some(parts) = Hash::parse(id, &object.name) {
                timeline.hashes.push(Listed { parts, object });
            } else if let Some(setback) = Setback::parse(id, &object.name) {
                timeline.setbacks.push(setback);
            } else {
                timeline.has_descriptor |= object.name == id.descriptor();
            }
        }
        timeline.segments.sort_by_key(|segment| segment.parts);
        timeline.bases.sort_by_key(|base| base.parts);
        timeline.hashes.sort_by_key(|hash| hash.parts);
        timeline.setbacks.sort_by_key(|setback| setback.index);
        timeline
    }

    /// Groups a listing into the timelines that have any data, oldest first.
    pub(crate) fn group(objects: Vec<Object>) -> Vec<Self> {
        let mut groups = BTreeMap::<TimelineId, Vec<Object>>::new();
        for object in objects {
            if let Some(id) = object.name.split('/').next().and_then(|id| id.parse().ok()) {
                groups.entry(id).or_default().push(object);
            }
        }
        let all = groups.into_iter().map(|(id, objects)| Self::of(id, objects));
        let mut all: Vec<Self> = all.filter(|timeline| timeline.end().is_some()).collect();
        all.sort_by_key(|timeline| timeline.ends().next().map(|end| end.time_ms));
        all
    }

    /// Where each base and each segment ends.
    pub(crate) fn ends(&self) -> impl Iterator<Item = End<'_>> {
        let bases = self.bases.iter().map(|Listed { parts, object }| {
            let Base { at, revision, time_ms, is_encrypted } = *parts;
            End { at, revision, time_ms, is_encrypted, object }
        });
        bases.chain(self.segments.iter().map(|Listed { parts, object }| {
            let Segment { to, revision, time_ms, is_encrypted, .. } = *parts;
            End { at: to, revision, time_ms, is_encrypted, object }
        }))
    }

    /// The object that reaches furthest.
    pub(crate) fn end(&self) -> Option<End<'_>> {
        self.ends().max_by_key(|end| (end.at.index, end.time_ms))
    }

    /// The newest hash, unless it is older than the newest base.
    pub(crate) fn hash_of_newest_base(&self) -> Option<Hash> {
        let base = self.bases.last().map(|base| base.parts.revision);
        self.hashes.last().map(|hash| hash.parts).filter(|hash| Some(hash.revision) >= base)
    }

    /// The highest revision that any object mentions, even one that cannot be restored.
    pub fn highest_revision(&self) -> Revision {
        let hashed = self.hashes.last().map(|hash| hash.parts.revision);
        self.last_revision().max(hashed.unwrap_or_default())
    }

    /// The highest revision in a base or a segment. A hash with a higher revision shows that the
    /// end of the log is lost, or is not uploaded yet.
    pub fn last_revision(&self) -> Revision {
        self.ends().map(|end| end.revision).max().unwrap_or_default()
    }

    /// The time of the object that reaches furthest, in milliseconds since the Unix epoch.
    pub fn last_change_ms(&self) -> u64 {
        self.end().map_or(0, |end| end.time_ms)
    }

    /// What the comparison of histories needs to know.
    pub fn summary(&self, descriptor: Option<&Descriptor>) -> history::Timeline {
        // The store's clock corrects a member's clock that is ahead, and the name corrects the
        // store's time of an object that was copied.
        let time_ms = |end: End<'_>| end.time_ms.min(end.object.modified_ms);
        let last = self.last_revision();
        let newest = self.ends().filter(|end| end.revision == last);
        history::Timeline {
            id: self.id.0,
            cluster: descriptor.and_then(|it| u64::from_str_radix(&it.cluster, 16).ok()),
            parent: descriptor.and_then(|it| it.parent.as_ref()).map(Branch::from),
            first_revision: self.ends().map(|end| end.revision).min().unwrap_or_default().get(),
            last_revision: self.highest_revision().get(),
            began_ms: self.ends().map(time_ms).min().unwrap_or_default(),
            changed_ms: newest.map(time_ms).min().unwrap_or_default(),
        }
    }

    /// The first index at which the names show two histories. They may have parted earlier.
    pub fn fork(&self) -> Option<LogIndex> {
        let starts = self.segments.iter().map(|it| it.parts.from);
        let mut positions: Vec<Position> = self.ends().map(|end| end.at).chain(starts).collect();
        positions.sort_unstable();
        positions.windows(2).find(|pair| pair[0].conflicts_with(pair[1])).map(|pair| pair[0].index)
    }

    /// The ranges that can be restored, oldest first.
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges = Vec::<Range>::new();
        let mut segments = self.segments.iter().map(|segment| &segment.parts).peekable();
        for Listed { parts: base, .. } in &self.bases {
            if let Some(range) = ranges.last_mut().filter(|it| base.at.index <= it.last_index) {
                if base.at.index == range.last_index {
                    range.last_time_ms = base.time_ms;
                }
                continue;
            }
            let mut range = Range {
                first: *base,
                last_index: base.at.index,
                last_revision: base.revision,
                last_time_ms: base.time_ms,
            };
            while let Some(segment) = segments.next_if(|it| it.from.index <= range.last_index) {
                if segment.to.index > range.last_index {
                    range.last_index = segment.to.index;
                    range.last_revision = range.last_revision.max(segment.revision);
                    range.last_time_ms = segment.time_ms;
                }
            }
            ranges.push(range);
        }
        ranges
    }

    /// The gap at the end of each range that has one.
    pub fn gaps(&self) -> Vec<Gap> {
        self.ranges().iter().filter_map(|range| self.gap_after(range.last_index)).collect()
    }

    /// The gap after `index`, which no segment continues. `None` if the timeline ends there.
    pub(crate) fn gap_after(&self, index: LogIndex) -> Option<Gap> {
        let segments = self.segments.iter().map(|it| (it.parts.from.index, &it.object.name));
        let bases = self.bases.iter().map(|it| (it.parts.at.index, &it.object.name));
        let (last, before) = segments.chain(bases).filter(|(start, _)| *start > index).min()?;
        Some(Gap { first: index.next(), last, before: before.clone() })
    }
}

/// The last entry of a base or of a segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct End<'a> {
    pub(crate) at: Position,
    pub(crate) revision: Revision,
    pub(crate) time_ms: u64,
    pub(crate) is_encrypted: bool,
    pub(crate) object: &'a Object,
}
