//! The note that says to which public keys a base was encrypted. An age file does not show its
//! keys, and members read no object.
//!
//! *Invariants.* The note is written before its base, and names it. A base without a note for this
//! member's keys is replaced, so that a restore of the latest state needs no older key.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use base::LogIndex;

use super::destination::Destination;
use crate::bucket::Object;
use crate::name::{Base, TimelineId};
use crate::timeline::Timeline;

/// The name of the note about `base`, if that is encrypted to the keys of `destination`.
pub(super) fn note_name(timeline: TimelineId, base: &Base, destination: &Destination) -> String {
    let keys: BTreeSet<String> = destination.recipients.iter().map(ToString::to_string).collect();
    let sum = digest(&SHA256, String::from_iter(keys).as_bytes());
    let keys = u64::from_be_bytes(sum.as_ref().first_chunk().copied().unwrap_or_default());
    format!("{}/keys-{}-{keys:016x}-t{}", timeline.notes(), base.at.index, base.time_ms)
}

/// Whether `destination` encrypts, but the newest base is not known to have its keys.
pub(super) fn have_changed(
    timeline: &Timeline,
    notes: &[Object],
    destination: &Destination,
) -> bool {
    // Several bases may have the same index, and their times come from different clocks.
    let newest = timeline.bases.iter().filter(|it| Some(it.parts.at.index) == last_base(timeline));
    let mut names = newest.map(|base| note_name(timeline.id, &base.parts, destination));
    destination.is_encrypted() && !names.any(|name| notes.iter().any(|note| note.name == name))
}

/// Whether the `objects` of a location show an encrypted timeline, even one whose data is lost.
pub(super) fn are_used(objects: Vec<Object>) -> bool {
    let is_note = |it: &Object| it.name.starts_with("notes/") && it.name.contains("/keys-");
    objects.iter().any(is_note)
        || Timeline::group(objects).iter().filter_map(Timeline::end).any(|end| end.is_encrypted)
}

/// The names of the notes about bases before the newest.
pub(super) fn obsolete(timeline: &Timeline, notes: &[Object]) -> Vec<String> {
    let prefix = format!("{}/keys-", timeline.id.notes());
    let index = |name: &str| name.strip_prefix(&prefix)?.split('-').next()?.parse().ok();
    let is_old = |note: &&Object| {
        index(&note.name).zip(last_base(timeline)).is_some_and(|(it, last)| LogIndex(it) < last)
    };
    notes.iter().filter(is_old).map(|note| note.name.clone()).collect()
}

fn last_base(timeline: &Timeline) -> Option<LogIndex> {
    timeline.bases.last().map(|base| base.parts.at.index)
}
