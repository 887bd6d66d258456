//! Restores a backup for a trial, and compares the result with the hashes that the cluster has
//! recorded.

use base::{LogIndex, Revision};
use bytes::Bytes;

use super::error::RestoreError;
use super::restore::Plan;
use super::{Archive, OnProgress, Scratch, Stop};
use crate::bucket::{BucketError, Cause};
use crate::name::{Base, Hash, Note, TimelineId};
use crate::timeline::{Listed, Timeline};

/// The result of a successful verification of one base and the log after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    /// The base.
    pub base: Base,
    /// The last entry that was restored.
    pub index: LogIndex,
    /// The revision after that entry.
    pub revision: Revision,
    /// The time of that entry, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The newest recorded hash that the restored state has matched.
    pub hash: Option<Hash>,
}

impl Archive {
    /// Verifies what a restore of the latest state reads: the newest base and the log after it.
    /// Leaves a note with the result for the cluster's metrics, if the store permits that.
    pub fn verify(
        &self,
        timeline: &Timeline,
        scratch: Scratch<'_>,
        progress: OnProgress<'_>,
    ) -> Result<Verified, RestoreError> {
        let newest = timeline.bases.len().saturating_sub(1);
        let result = self.verify_base(timeline, newest, scratch, progress);
        let compared = match &result {
            Ok(Verified { hash: None, .. }) => return Err(RestoreError::NoHash(timeline.id)),
            Ok(Verified { hash: Some(hash), .. }) => Some(hash.revision),
            Err(error) if error.is_damage() => None,
            Err(_) => return result,
        };
        // A result that rests on a part of the objects says nothing about the timeline.
        if self.excluded.is_empty() {
            let _unrecorded = self.record_verification(timeline.id, compared);
        }
        result
    }

    /// Whether `error` is the refusal of an object by a store that delivers new objects. That
    /// counts as damage, because the credentials are not at fault, and a new base helps.
    pub fn is_withheld(&self, id: TimelineId, error: &RestoreError) -> bool {
        match error {
            RestoreError::Stopped { cause, .. } => self.is_withheld(id, cause),
            RestoreError::Store(error) | RestoreError::UnreadableBase(error) => {
                error.cause == Cause::Refused && self.delivers_new_object(id)
            }
            _ => false,
        }
    }

    /// Writes a note and reads it back. Retention removes the note if this call cannot.
    fn delivers_new_object(&self, id: TimelineId) -> bool {
        let name = Note::Restoring { base: LogIndex(0), time_ms: self.clock.unix_ms() }.name(id);
        let is_delivered =
            self.bucket.put(&name, Bytes::new()).is_ok() && self.bucket.get(&name).is_ok();
        let _undeleted = self.bucket.delete(&[name]);
        is_delivered
    }

    /// Leaves the note from which the cluster learns the result of a verification: the newest
    /// revision that it has compared, or `None` for damage. The last result must have the highest
    /// time, so notes from the future are deleted, or else outbid.
    pub fn record_verification(
        &self,
        id: TimelineId,
        compared: Option<Revision>,
    ) -> Result<(), BucketError> {
        let (notes, mut time_ms) = (self.bucket.list(&id.notes())?, self.clock.unix_ms());
        let results = notes
            .into_iter()
            .filter_map(|it| Some((Note::parse(id, &it.name)?.verification()?.time_ms, it.name)));
        let (times, names): (Vec<_>, Vec<_>) = results.filter(|it| it.0 >= time_ms).unzip();
        if let Some(highest) = times.into_iter().max()
            && self.bucket.delete(&names).is_err()
        {
            time_ms = highest.saturating_add(1);
        }
        let note = compared
            .map_or(Note::Failed { time_ms }, |it| Note::Verified { time_ms, revision: it.get() });
        self.bucket.put(&note.name(id), Bytes::new())
    }

    /// Verifies the base `timeline.bases[number]` and the log up to the next base, or to the end.
    /// Any damaged object is an error, even if a restore could do without it.
    pub fn verify_base(
        &self,
        timeline: &Timeline,
        number: usize,
        scratch: Scratch<'_>,
        progress: OnProgress<'_>,
    ) -> Result<Verified, RestoreError> {
        self.descriptor(timeline)?;
        let base = timeline.bases.get(number).ok_or(RestoreError::NoBase(timeline.id))?;
        let next = timeline.bases.get(number + 1).map(|next| next.parts);
        let target = next.map_or(Stop::Latest, |next| Stop::Index(next.at.index));
        let last = next.map_or_else(|| timeline.last_revision(), |next| next.revision);
        let plan = Plan {
            timeline,
            base,
            is_local: false,
            target,
            hashes: hashes(timeline, &base.parts, last),
        };
        let result = self.restore_from(plan, scratch, progress).map(|(restored, compared)| {
            let verified = Verified {
                base: base.parts,
                index: restored.position.index,
                revision: restored.revision,
                time_ms: restored.time_ms,
                hash: compared.last().copied(),
            };
            restored.damaged.into_iter().next().map_or(Ok(verified), Err)
        });
        // The file may not have been created.
        let _absent = scratch.disk.remove(scratch.path);
        result?
    }
}

impl Timeline {
    /// Checks that the log reaches every hash in `earlier`, which is this listing or an older one.
    pub fn check_end(&self, earlier: &Self) -> Result<(), RestoreError> {
        let revision = self.last_revision();
        let Some(hash) = earlier.hashes.last().filter(|it| it.parts.revision > revision) else {
            return Ok(());
        };
        Err(RestoreError::EndMissing {
            timeline: self.id,
            index: self.end().map(|end| end.at.index).unwrap_or_default(),
            revision,
            hash: hash.object.name.clone(),
            hashed: hash.parts.revision,
        })
    }
}

/// The hashes to compare between `base` and revision `last`. Each comparison reads the whole
/// database, so these are only the first, which checks the base, and the last two. The very last
/// may follow a compaction that is not uploaded yet.
fn hashes(timeline: &Timeline, base: &Base, last: Revision) -> Vec<Listed<Hash>> {
    let between =
        timeline.hashes.iter().filter(|it| (base.revision..=last).contains(&it.parts.revision));
    let mut hashes: Vec<_> = between.cloned().collect();
    if hashes.len() > 3 {
        hashes.drain(1..hashes.len() - 2);
    }
    hashes
}
