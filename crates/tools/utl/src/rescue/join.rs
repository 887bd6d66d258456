//! Finds the entry at which a backup's log continues the chosen history, and builds that state.
//!
//! ```text
//!  database and log of a directory   ... 11 12 ... 21 ─┐ equal digests at entry 21
//!  segments of the backup            ... 11  (gap)     └─► 22 ... 33
//! ```
//!
//! *Invariants.* The two are joined only if the digest at that entry is known and equal in both.

use std::path::Path;
use std::sync::Arc;

use backup::{LogReader, Position, Timeline};
use base::{LogIndex, Revision};
use cli::failure::Outcome;
use storage::bolt::{self, Database};
use storage::disk::Real;

use super::apply::apply;
use super::choose::{self, Choice};
use super::source::Source;
use crate::files::damage;
use crate::spinner;

/// The number of entries at which a join is tried. Each try downloads a segment.
const TRIES_MAX: usize = 64;

/// The entries of the chosen history after which a segment may continue it, the latest first. The
/// last of them is known to be committed, whereas a new leader may have overwritten the others.
pub(super) fn indexes(
    choice: &Choice<'_>,
    sources: &[Source],
    timeline: &Timeline,
) -> Vec<LogIndex> {
    let certain = choose::certain(choice, sources);
    // A digest proves the entries before it only back to the previous gap in the log.
    let is_unbroken = |index: &LogIndex| choice.log.is_some_and(|it| !it.log.is_doubtful(*index));
    let tail = choice.tail.iter().map(|entry| LogIndex(entry.index()));
    let last = tail.filter(|index| *index > certain).take_while(is_unbroken).last();
    let last = last.unwrap_or(certain);
    let starts = timeline.segments.iter().map(|segment| segment.parts.from.index);
    let mut indexes: Vec<_> = starts.filter(|start| (certain..last).contains(start)).collect();
    indexes.push(last);
    indexes.reverse();
    indexes.truncate(TRIES_MAX - 1);
    indexes.push(certain);
    indexes.dedup();
    indexes
}

/// The position of the chosen history at `index`, and the directory whose log shows it.
pub(super) fn position<'a>(
    choice: &Choice<'_>,
    sources: &'a [Source],
    index: LogIndex,
) -> Option<(&'a Source, Position)> {
    let in_tail = choice.tail.iter().find(|entry| entry.index() == index.get());
    let term = in_tail.map(|it| it.term()).or(choice.base.map(|(_, base)| base.at.term.0))?;
    let is_certain = index <= choose::certain(choice, sources);
    let has_entry = |source: &&Source| {
        source.log.entry(index).is_some_and(|entry| entry.term() == term)
            || is_certain && source.log.agreed(index)
    };
    sources.iter().filter(has_entry).find_map(|it| Some((it, position_in_log(it, index)?)))
}

/// The position at `index` in the log of a directory, if that log shows the digest.
pub(super) fn position_in_log(source: &Source, index: LogIndex) -> Option<Position> {
    let last = source.log.last.filter(|last| index <= last.0)?;
    // The damage that makes a log unreadable here is in the report already.
    let own = LogReader::after(Arc::new(Real), source.dir.wal(), index, last).ok()?.position();
    (own.digest != 0).then_some(own)
}

/// Writes the chosen history up to `index` into the new database `file`, and returns its revision.
pub(super) fn build(choice: &Choice<'_>, index: LogIndex, file: &Path) -> Outcome<Revision> {
    if let Some((_, base)) = choice.base {
        spinner("Copying the database", || base.view.rewrite(&Real, file)).map_err(damage)?;
    }
    let options = bolt::Options { sync: false, ..bolt::Options::default() };
    let mut database = Database::open(&Real, file, options).map_err(damage)?;
    let count = choice.tail.partition_point(|entry| entry.index() <= index.get());
    let end = apply(database.view(), Some(&mut database), &choice.tail[..count], index)?;
    Ok(Revision(end.revision))
}
