//! Restores the newest state of a continuous backup, as one more database for `rescue`.
//!
//! *Invariants.*
//! 1. A backup is refused if its cluster ID, or its history as far as a log can tell, differs from
//!    that of a directory. Cluster IDs repeat, so the ID alone does not tell histories apart.
//! 2. The restored file has no name once it is complete, so it disappears with the process.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use backup::record::Record;
use backup::{LogReader, Parent, Position, RestoreError, Restored, Scratch, Target, Timeline};
use cli::command::Call;
use cli::failure::{Failure, Outcome, bad_args};
use storage::bolt::Database;
use storage::disk::Real;

use super::report;
use super::source::Source;
use crate::backup_source::{
    self, BACKUP_FROM, EXCLUDE, IDENTITY, SCRATCH_DIR, ScratchDir, TIMELINE,
};
use crate::fail;

const REASON: &str = "rescued";

/// The newest state that a backup can restore.
pub(super) struct Candidate {
    database: Database,
    position: Position,
    timeline: Timeline,
    /// The cluster ID in the timeline's descriptor, in hexadecimal.
    cluster: Option<String>,
    report: report::Backup,
}

impl Candidate {
    /// Restores the backup that the flags name, if any.
    pub(super) fn restore(call: &Call, directories: &[Source]) -> Outcome<Option<Self>> {
        if call.values.text(BACKUP_FROM.name).is_empty() {
            let flags =
                [BACKUP_FROM.name, IDENTITY.name, TIMELINE.name, EXCLUDE.name, SCRATCH_DIR.name];
            return match flags.iter().find(|name| call.values.changed(name)) {
                Some(name) => Err(bad_args(format!("--{name} needs a URL in --backup-from"))),
                None => Ok(None),
            };
        }
        let source = backup_source::Source::open(&call.values)?;
        let timeline = choose_timeline(&source, directories)?;
        let cluster = source.archive.descriptor(timeline).map_err(fail)?.map(|it| it.cluster);
        let restored = restore_newest(&source, timeline, &ScratchDir::create(&call.values)?)?;
        let report = report::Backup {
            location: source.location.clone(),
            timeline: timeline.id,
            entry: restored.position.index.0,
            term: restored.term.0,
            revision: restored.revision.0,
            highest_revision: timeline.highest_revision().0,
            time: backup_source::format_time(restored.time_ms),
            damage: restored.damaged.iter().map(ToString::to_string).collect(),
            is_used: false,
        };
        let Restored { database, position, .. } = restored;
        Ok(Some(Self { database, position, timeline: timeline.clone(), cluster, report }))
    }

    /// The restored database, as a source without a log.
    pub(super) fn source(&self) -> Outcome<Source> {
        Source::of_database(self.database.view(), Path::new(&self.report.location))
    }

    pub(super) fn report(&self, is_used: bool) -> report::Backup {
        report::Backup { is_used, ..self.report.clone() }
    }

    /// Refuses a backup of another history. `restored` is the result of [`Self::source`].
    pub(super) fn check_history(&self, restored: &Source, directories: &[Source]) -> Outcome {
        let members: BTreeSet<_> = restored.member_ids().collect();
        let mut agrees = false;
        for source in directories {
            if let (Some((_, own)), Some(cluster)) = (source.identity, &self.cluster)
                && own.to_string() != *cluster
            {
                let why = format!("it is of cluster {cluster}, and the directory of cluster {own}");
                return Err(self.foreign(source, &why));
            }
            if let Some((own, backed_up)) = self.common_position(source) {
                if own.conflicts_with(backed_up) {
                    let why = format!("their logs differ at or before entry {}", own.index);
                    return Err(self.foreign(source, &why));
                }
                agrees = true;
            }
        }
        let names = |source: &Source| source.record.timeline == Some(self.timeline.id);
        if agrees || directories.iter().any(names) {
            return Ok(());
        }
        for source in directories {
            if let Some(own) = source.record.timeline {
                let why = format!("the directory belongs to timeline {own}");
                return Err(self.foreign(source, &why));
            }
            let has_same_id = source.identity.is_some() && self.cluster.is_some();
            let own = source.identity.map(|(member, _)| member);
            let ids: BTreeSet<_> = source.member_ids().chain(own).collect();
            if !has_same_id && !ids.is_empty() && ids.is_disjoint(&members) {
                return Err(self.foreign(source, "they have no member in common"));
            }
        }
        Ok(())
    }

    /// The positions of a directory's log and of the backup at the last committed entry where both
    /// are known. The log may end before the backup does.
    fn common_position(&self, source: &Source) -> Option<(Position, Position)> {
        let last = source.log.last?;
        let bases = self.timeline.bases.iter().map(|base| base.parts.at);
        let segments = self.timeline.segments.iter().flat_map(|it| [it.parts.from, it.parts.to]);
        let is_comparable =
            |at: &Position| at.digest != 0 && at.index <= last.0 && source.log.agreed(at.index);
        let earlier = bases.chain(segments).filter(|at| at.index < self.position.index);
        let backed_up = earlier.chain([self.position]).filter(is_comparable).max()?;
        // The damage that makes a log unreadable here is in the report already.
        let reader = LogReader::after(Arc::new(Real), source.dir.wal(), backed_up.index, last);
        let own = reader.ok()?.position();
        (own.digest != 0).then_some((own, backed_up))
    }

    fn foreign(&self, source: &Source, why: &str) -> Failure {
        fail(format!(
            "timeline {} of {} is not a backup of the history in {}: {why}; pass another \
             --timeline or --backup-from, or use \"backup restore\" without the directories",
            self.timeline.id,
            self.report.location,
            source.dir.root().display()
        ))
    }
}

/// The timeline that the user names, or else the one that the directories name.
fn choose_timeline<'a>(
    source: &'a backup_source::Source,
    directories: &[Source],
) -> Outcome<&'a Timeline> {
    if let Some(named) = source.named()? {
        return Ok(named);
    }
    let recorded: BTreeSet<_> = directories.iter().filter_map(|it| it.record.timeline).collect();
    match recorded.into_iter().collect::<Vec<_>>()[..] {
        [] => source.choose(),
        [id] => source.timelines.iter().find(|timeline| timeline.id == id).ok_or_else(|| {
            fail(format!(
                "the directories belong to timeline {id}, which {} does not hold; check the URL, \
                 or choose another timeline with --timeline",
                source.location
            ))
        }),
        [one, other, ..] => Err(fail(format!(
            "the directories name different timelines, {one} and {other}; choose one with \
             --timeline"
        ))),
    }
}

/// Restores the end of the timeline or, if that is damaged, the state before the damage.
fn restore_newest(
    source: &backup_source::Source,
    timeline: &Timeline,
    directory: &ScratchDir,
) -> Outcome<Restored> {
    let scratch = Scratch { disk: &Real, path: &directory.file() };
    let restore = |target| {
        backup_source::with_progress("Restoring the backup", |progress| {
            source.archive.restore(timeline, target, scratch, progress)
        })
    };
    match restore(Target::Latest) {
        Err(RestoreError::Stopped { cause, index, .. }) if cause.is_damage() => {
            let mut restored = restore(Target::Index(index)).map_err(fail)?;
            if !restored.damaged.contains(&cause) {
                restored.damaged.push(*cause);
            }
            Ok(restored)
        }
        result => result.map_err(fail),
    }
}

/// The record that makes the new cluster's timeline a child of the old one, if that is known.
pub(super) fn record(backup: Option<&report::Backup>, directories: &[Source]) -> Option<Record> {
    if let Some(backup) = backup {
        let (timeline, revision) = (backup.timeline, Some(backup.revision));
        let parent = Parent { timeline, revision, reason: REASON.to_owned() };
        return Some(Record { parent: Some(parent), ..Record::default() });
    }
    let records = || directories.iter().map(|source| &source.record);
    let known = records().find(|record| record.timeline.is_some());
    let known = known.or_else(|| records().find(|record| record.parent.is_some()))?;
    Some(known.clone().branch(REASON))
}
