//! Gets more databases for `rescue` from a continuous backup: its newest state, and the states that
//! its log yields on top of the directories' data.
//!
//! *Invariants.*
//! 1. A backup is refused if its cluster ID, or its history as far as a log can tell, differs from
//!    that of a directory. Cluster IDs repeat, so the ID alone does not tell histories apart.
//! 2. A restored file has no name once it is complete, so it disappears with the process.

use std::collections::BTreeSet;
use std::path::Path;

use backup::history::{self, Cause, Relation};
use backup::{Parent, Position, RestoreError, Restored, Scratch, Target, Timeline};
use base::LogIndex;
use cli::command::Call;
use cli::failure::{Failure, Outcome, bad_args};
use storage::bolt::Database;
use storage::disk::Real;

use super::choose::{self, Choice};
use super::join;
use super::report::{self, State, Successor};
use super::source::Source;
use crate::backup_source::{
    self, BACKUP_FROM, EXCLUDE, IDENTITY, SCRATCH_DIR, ScratchDir, TIMELINE, with_progress,
};
use crate::fail;

/// A timeline of a backup, and the states that were built from it.
pub(super) struct Candidate {
    source: backup_source::Source,
    history: history::Archive,
    timeline: Timeline,
    /// The cluster ID in the timeline's descriptor, in hexadecimal.
    cluster: Option<String>,
    /// The states, oldest first. Each is one of the sources that follow the directories.
    states: Vec<(Database, State)>,
    /// The position of the newest state.
    position: Position,
    report: report::Backup,
}

impl Candidate {
    /// Lists the backup that the flags name, if any.
    pub(super) fn open(call: &Call, directories: &[Source]) -> Outcome<Option<Self>> {
        if call.values.text(BACKUP_FROM.name).is_empty() {
            if call.values.changed(BACKUP_FROM.name) {
                return Err(bad_args(
                    "--backup-from is empty; pass the URL that the members have as --backup-to, or \
                     omit the flag",
                ));
            }
            let flags = [IDENTITY.name, TIMELINE.name, EXCLUDE.name, SCRATCH_DIR.name];
            return match flags.iter().find(|name| call.values.changed(name)) {
                Some(name) => Err(bad_args(format!("--{name} needs a URL in --backup-from"))),
                None => Ok(None),
            };
        }
        let source = backup_source::Source::open(&call.values)?;
        let timeline = choose_timeline(&source, directories)?.clone();
        let cluster = source.archive.descriptor(&timeline).map_err(fail)?.map(|it| it.cluster);
        let report = report::Backup {
            location: source.location.clone(),
            timeline: timeline.id,
            highest_revision: timeline.highest_revision().0,
            ..report::Backup::default()
        };
        let (states, position) = Default::default();
        let history = source.history()?;
        Ok(Some(Self { source, history, timeline, cluster, states, position, report }))
    }

    /// Restores the newest state from a base. Returns `None` if damage prevents that.
    pub(super) fn restore(&mut self, call: &Call) -> Outcome<Option<Source>> {
        let restored = self.newest(call, |this, target, scratch| {
            Ok(with_progress("Restoring the backup", |progress| {
                this.source.archive.restore(&this.timeline, target, scratch, progress)
            }))
        })?;
        let Some(restored) = restored else { return Ok(None) };
        self.report.restored = Some(State::of(&restored));
        let name = self.report.location.clone();
        self.keep(restored, &name).map(Some)
    }

    /// Replays the backup's log on the best history in `sources`. Returns `None` unless that yields
    /// a later state than the backup has yielded so far.
    pub(super) fn join(&mut self, call: &Call, sources: &[Source]) -> Outcome<Option<Source>> {
        let Some(choice) = choose::choose(sources)? else { return Ok(None) };
        let Some(at) = self.meeting_point(&choice, sources)? else { return Ok(None) };
        let restored = self.newest(call, |this, target, scratch| {
            let start = (at, join::build(&choice, at.index, scratch.path)?);
            Ok(with_progress("Applying the backup's log", |progress| {
                this.source.archive.resume(&this.timeline, start, target, scratch, progress)
            }))
        })?;
        let Some(restored) = restored.filter(|it| it.position.index > at.index) else {
            return Ok(None);
        };
        self.report.is_history_proven = true;
        self.report.joined.push(report::Joined { after: at.index.0, end: State::of(&restored) });
        let database = choice.base.map(|(_, base)| base.path.as_path());
        let log = choice.log.map(|source| source.dir.wal());
        let mut parts: Vec<_> =
            database.into_iter().chain(log).map(|path| path.display().to_string()).collect();
        parts.push(self.report.location.clone());
        self.keep(restored, &parts.join(" + ")).map(Some)
    }

    /// The latest position of the chosen history that an intact segment is proven to continue.
    fn meeting_point(
        &mut self,
        choice: &Choice<'_>,
        sources: &[Source],
    ) -> Outcome<Option<Position>> {
        let indexes = join::indexes(choice, sources, &self.timeline);
        let reached = self.position.index;
        for index in indexes.into_iter().filter(|index| *index >= reached) {
            let backed_up = match self.source.archive.position_at(&self.timeline, index) {
                Ok(Some(position)) => position,
                Ok(None) => continue,
                Err(error) => {
                    self.tolerate(&error)?;
                    continue;
                }
            };
            let Some((source, own)) = join::position(choice, sources, index) else { continue };
            if own == backed_up {
                return Ok(Some(own));
            }
            if own.conflicts_with(backed_up) && index <= choose::certain(choice, sources) {
                let why = format!("their logs differ at or before entry {index}");
                return Err(self.foreign(source, &why));
            }
        }
        Ok(None)
    }

    /// Runs `build` up to the end of the timeline or, if that is damaged, up to the damage.
    fn newest(
        &mut self,
        call: &Call,
        build: impl Fn(&Self, Target, Scratch<'_>) -> Outcome<Result<Restored, RestoreError>>,
    ) -> Outcome<Option<Restored>> {
        let run = |this: &Self, target| {
            let directory = ScratchDir::create(&call.values)?;
            build(this, target, Scratch { disk: &Real, path: &directory.file() })
        };
        let mut result = run(self, Target::Latest)?;
        if let Err(RestoreError::Stopped { cause, index, .. }) = &result {
            self.tolerate(cause)?;
            result = run(self, Target::Index(*index))?;
        }
        match result {
            Ok(restored) => {
                restored.damaged.iter().for_each(|error| self.note(error));
                Ok(Some(restored))
            }
            Err(error) => self.tolerate(&error).map(|()| None),
        }
    }

    /// Reports damage, around which the rescue works. Fails for an error that the user can remedy.
    fn tolerate(&mut self, error: &RestoreError) -> Outcome {
        if !error.is_damage() || matches!(error, RestoreError::Forked { .. }) {
            return Err(fail(error));
        }
        self.note(error);
        Ok(())
    }

    fn note(&mut self, error: &RestoreError) {
        let line = error.to_string();
        if !self.report.damage.contains(&line) {
            self.report.damage.push(line);
        }
    }

    /// Keeps a restored database open, and returns it as a source without a log.
    fn keep(&mut self, restored: Restored, name: &str) -> Outcome<Source> {
        let source = Source::of_database(restored.database.view(), Path::new(name))?;
        let state = State::of(&restored);
        self.position = restored.position;
        self.states.push((restored.database, state));
        Ok(source)
    }

    /// Describes the backup. `used` is the number of the state on which the new cluster is built.
    pub(super) fn report(&self, used: Option<usize>) -> report::Backup {
        let used = used.and_then(|number| self.states.get(number)).map(|(_, state)| state.clone());
        report::Backup { is_used: used.is_some(), used, ..self.report.clone() }
    }

    /// The other timelines that have writes which a history up to `revision` lacks.
    pub(super) fn successors(&self, revision: i64) -> Vec<Successor> {
        let has_base =
            |id| self.source.timelines.iter().any(|it| it.id.0 == id && !it.bases.is_empty());
        let findings = self.history.left_behind(self.timeline.id.0, revision).into_iter();
        // The report has a line of its own for the lost end of this timeline.
        let others = findings.filter(|finding| finding.relation != Relation::Ahead);
        others.map(|it| Successor::of(it, revision, has_base(it.timeline.id))).collect()
    }

    /// The last entry that any object names, even one that cannot be restored.
    pub(super) fn last_index(&self) -> LogIndex {
        self.positions().map(|at| at.index).max().unwrap_or_default()
    }

    fn positions(&self) -> impl Iterator<Item = Position> {
        let bases = self.timeline.bases.iter().map(|base| base.parts.at);
        bases.chain(self.timeline.segments.iter().flat_map(|it| [it.parts.from, it.parts.to]))
    }

    /// Refuses a backup of another history. `restored` has the result of [`Self::restore`].
    pub(super) fn check_history(&mut self, restored: &[Source], directories: &[Source]) -> Outcome {
        let members: BTreeSet<_> = restored.iter().flat_map(Source::member_ids).collect();
        let mut agrees = false;
        for source in directories {
            if let (Some(own), Some(cluster)) =
                (source.identity.map(|it| it.cluster), &self.cluster)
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
        self.report.is_history_proven = agrees;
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
            let own = source.identity.map(|it| it.member);
            let ids: BTreeSet<_> = source.member_ids().chain(own).collect();
            let are_known = !ids.is_empty() && !members.is_empty();
            if !has_same_id && are_known && ids.is_disjoint(&members) {
                return Err(self.foreign(source, "they have no member in common"));
            }
        }
        Ok(())
    }

    /// The positions of a directory's log and of the backup at the last committed entry where both
    /// are known. The log may end before the backup does.
    fn common_position(&self, source: &Source) -> Option<(Position, Position)> {
        let last = source.log.last?;
        let is_comparable =
            |at: &Position| at.digest != 0 && at.index <= last.0 && source.log.agreed(at.index);
        let backed_up = self.positions().chain([self.position]).filter(is_comparable).max()?;
        Some((join::position_in_log(source, backed_up.index)?, backed_up))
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

/// The parent of the new cluster's timeline, if that is known.
pub(super) fn parent(backup: Option<&report::Backup>, directories: &[Source]) -> Option<Parent> {
    if let Some(backup) = backup {
        let (timeline, revision) = (backup.timeline, backup.newest().map(|it| it.revision));
        return Some(Parent::new(timeline, revision, Cause::Rescued));
    }
    let records = || directories.iter().map(|source| &source.record);
    let known = records().find(|record| record.timeline.is_some());
    let known = known.or_else(|| records().find(|record| record.parent.is_some()))?;
    known.clone().branch(Cause::Rescued).parent
}
