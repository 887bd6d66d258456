//! The report of `rescue`. The text and the JSON output are both made from [`Report`].

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;

use backup::history::{Finding, Relation};
use backup::{Restored, TimelineId};
use serde::Serialize;

use super::choose::{self, Choice};
use super::source::{Commit, Source};
use crate::backup_source::format_time;

/// The contents of the old directories, the chosen history, and the new cluster.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(super) directories: Vec<Found>,
    /// The state in the backup, if one was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) backup: Option<Backup>,
    /// The chosen history; `None` if no database or log is usable.
    pub(super) chosen: Option<Chosen>,
    /// The new cluster; `None` after a dry run.
    pub(super) made: Option<Made>,
    /// The snapshot file, if one was written instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) saved: Option<Saved>,
}

/// The contents of one old data directory.
#[derive(Debug, Serialize)]
pub(super) struct Found {
    pub(super) path: PathBuf,
    /// The member ID in hexadecimal, as etcd prints IDs.
    pub(super) member: Option<String>,
    pub(super) cluster: Option<String>,
    /// The indexes of the first and the last readable log entry.
    pub(super) entries: Option<(u64, u64)>,
    /// The term of the last log entry.
    pub(super) term: Option<u64>,
    /// The highest index that this directory proves to be committed.
    pub(super) committed: u64,
    pub(super) databases: Vec<Database>,
    /// One line for each damaged spot, with its file and offset.
    pub(super) damage: Vec<String>,
}

/// What a backup has yielded.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Backup {
    pub(super) location: String,
    pub(super) timeline: TimelineId,
    /// The newest state that the backup yields alone; `None` if damage prevents any restore.
    #[serde(flatten)]
    pub(super) restored: Option<State>,
    /// The parts of the backup's log that were replayed on the data of the directories.
    pub(super) joined: Vec<Joined>,
    /// The highest revision that any object of the timeline mentions. It was committed.
    #[serde(rename = "highestRevision")]
    pub(super) highest_revision: i64,
    /// One line for each damaged or missing object.
    pub(super) damage: Vec<String>,
    /// Whether the log of a directory proves that it has the history of the timeline.
    #[serde(rename = "historyProven")]
    pub(super) is_history_proven: bool,
    /// Whether the new cluster is built on one of these states.
    #[serde(rename = "used")]
    pub(super) is_used: bool,
    /// The state on which the new cluster is built.
    #[serde(skip)]
    pub(super) used: Option<State>,
    /// The other timelines that have writes which the new cluster lacks.
    pub(super) successors: Vec<Successor>,
}

/// A state that a backup has yielded.
#[derive(Debug, Clone, Serialize)]
pub(super) struct State {
    pub(super) entry: u64,
    pub(super) term: u64,
    pub(super) revision: i64,
    /// When the cluster had this state, in RFC 3339.
    pub(super) time: String,
}

/// A part of a backup's log that continues the data of the directories.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Joined {
    /// The entry before that part.
    pub(super) after: u64,
    #[serde(flatten)]
    pub(super) end: State,
}

/// Another timeline, usually one in which a copy or a successor of the cluster has gone on.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Successor {
    #[serde(skip)]
    finding: Finding,
    pub(super) timeline: TimelineId,
    /// How the timeline arose, such as `copied`; empty if that is unknown.
    pub(super) reason: &'static str,
    pub(super) revision: i64,
    /// The time of its last change, in RFC 3339.
    pub(super) time: String,
    /// Whether its parents lead to the rescued timeline.
    #[serde(rename = "descentProven")]
    pub(super) is_descent_proven: bool,
    /// False if a restore may have raised its revision without any write.
    #[serde(rename = "hasWrites")]
    pub(super) has_writes: bool,
    /// Whether it has a base, without which it cannot be restored.
    #[serde(rename = "hasBase")]
    pub(super) has_base: bool,
}

/// An intact database.
#[derive(Debug, Serialize)]
pub(super) struct Database {
    pub(super) path: PathBuf,
    pub(super) entry: u64,
    pub(super) term: u64,
    pub(super) revision: i64,
    /// Set if this is the commit before a damaged last one: what was verified.
    #[serde(rename = "previousCommit", skip_serializing_if = "Option::is_none")]
    pub(super) previous_commit: Option<&'static str>,
}

/// The history that the new cluster gets, and how much of it is known to be committed.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Chosen {
    /// The chosen database; `None` if the log is replayed from its first entry.
    pub(super) database: Option<PathBuf>,
    /// Whether the previous commit of that database is used, because its last one is damaged.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) previous_commit: bool,
    /// The chosen log; `None` if no log continues the database.
    pub(super) log: Option<PathBuf>,
    pub(super) entry: u64,
    pub(super) term: u64,
    pub(super) revision: i64,
    /// The highest index that any directory proves to be committed.
    pub(super) committed: u64,
    /// All revisions up to this one are known to be committed.
    pub(super) certain_revision: i64,
    /// The first and last index of entries that were committed but cannot be recovered.
    pub(super) lost_entries: Option<(u64, u64)>,
    /// The number of voting members in the old cluster.
    pub(super) voters: usize,
    /// The number of voting members that left a complete log.
    #[serde(rename = "wholeVoters")]
    pub(super) complete_voters: usize,
    /// Whether the old cluster may have acknowledged writes that the new cluster lacks.
    pub(super) may_lack_acknowledged: bool,
    /// The reasons why it may have.
    pub(super) doubts: Vec<String>,
    /// The alarms that remain active in the new cluster.
    pub(super) alarms: Vec<String>,
}

/// The new snapshot file.
#[derive(Debug, Serialize)]
pub(super) struct Saved {
    pub(super) path: PathBuf,
    pub(super) revision: i64,
}

/// The new cluster.
#[derive(Debug, Serialize)]
pub(super) struct Made {
    pub(super) path: PathBuf,
    pub(super) member: String,
    pub(super) cluster: String,
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    pub(super) revision: i64,
}

impl Report {
    pub(super) fn about(sources: &[Source]) -> Self {
        let directories = sources.iter().map(|source| Found {
            path: source.dir.root().to_owned(),
            member: source.identity.map(|it| it.member.to_string()),
            cluster: source.identity.map(|it| it.cluster.to_string()),
            entries: choose::extent(&source.log).map(|(first, last)| (first.0, last.0)),
            term: source.log.last.map(|(_, term)| term.0),
            committed: source.committed().0,
            databases: source
                .bases
                .iter()
                .map(|base| Database {
                    path: base.path.clone(),
                    entry: base.at.index.0,
                    term: base.at.term.0,
                    revision: base.revision,
                    previous_commit: match base.commit {
                        Commit::Last => None,
                        Commit::Previous => Some("checksums"),
                        Commit::UncheckedPrevious => Some("structure"),
                    },
                })
                .collect(),
            damage: source.damage.clone(),
        });
        Self { directories: directories.collect(), ..Self::default() }
    }
}

impl Display for Report {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        self.directories.iter().try_for_each(|found| found.write(out))?;
        self.backup.iter().try_for_each(|backup| backup.write(out))?;
        if let Some(chosen) = &self.chosen {
            chosen.write(self.backup.as_ref().is_some_and(Backup::is_join_used), out)?;
            self.backup.iter().try_for_each(|backup| backup.write_share(chosen, out))?;
        }
        if let Some(Saved { path, revision }) = &self.saved {
            let path = path.display();
            writeln!(out, "saved {path}: a snapshot of revision {revision}, for --restore-from")?;
        }
        if let Some(made) = &self.made {
            let Made { path, member, cluster, name, peer_urls, revision } = made;
            let (path, urls) = (path.display(), peer_urls.join(","));
            writeln!(
                out,
                "made {path}: member {member} {name} at {urls}, the only member of cluster \
                 {cluster}, revision {revision}"
            )?;
        }
        let written = self.saved.as_ref().map(|it| it.revision);
        let written = written.or(self.made.as_ref().map(|it| it.revision));
        if let Some((written, chosen)) = written.zip(self.chosen.as_ref())
            && written > chosen.revision
        {
            writeln!(
                out,
                "  the revision is raised by {}, and the history is marked as compacted; \
                 --bump-revision 0 keeps both",
                written - chosen.revision
            )?;
        }
        Ok(())
    }
}

impl Found {
    fn write(&self, out: &mut Formatter<'_>) -> fmt::Result {
        writeln!(out, "directory {}", self.path.display())?;
        if let (Some(member), Some(cluster)) = (&self.member, &self.cluster) {
            writeln!(out, "  of member {member} of cluster {cluster}")?;
        }
        match (self.entries, self.term) {
            (Some((first, last)), Some(term)) => {
                writeln!(out, "  log: entries {first} to {last}, the last one of term {term}")?;
            }
            _ => writeln!(out, "  log: no entries")?,
        }
        for Database { path, entry, term, revision, previous_commit } in &self.databases {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let which = previous_commit.map(|it| format!(" (previous commit, {it} verified)"));
            let which = which.unwrap_or_default();
            writeln!(out, "  {name}{which}: entry {entry} of term {term}, revision {revision}")?;
        }
        writeln!(out, "  committed for certain: up to entry {}", self.committed)?;
        for line in &self.damage {
            writeln!(out, "  DAMAGE {line}")?;
        }
        Ok(())
    }
}

impl State {
    pub(super) fn of(restored: &Restored) -> Self {
        Self {
            entry: restored.position.index.0,
            term: restored.term.0,
            revision: restored.revision.0,
            time: format_time(restored.time_ms),
        }
    }
}

impl Display for State {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Self { entry, term, revision, time } = self;
        write!(out, "entry {entry} of term {term}, revision {revision}, at {time}")
    }
}

impl Successor {
    /// Describes a finding for a history that ends at `revision`.
    pub(super) fn of(finding: Finding, revision: i64, has_base: bool) -> Self {
        let Finding { timeline, relation, .. } = finding;
        let is_copy = timeline.parent.is_some_and(|it| !it.cause.is_restore());
        Self {
            finding,
            timeline: TimelineId(timeline.id),
            reason: timeline.parent.map_or("", |it| it.cause.name()),
            revision: timeline.last_revision,
            time: format_time(timeline.changed_ms),
            is_descent_proven: relation == Relation::Descendant,
            has_writes: timeline.has_writes()
                || relation == Relation::Lost
                || (is_copy && timeline.last_revision > revision),
            has_base,
        }
    }

    /// Whether its writes may have been acknowledged to the clients of the rescued cluster.
    pub(super) fn has_later_writes(&self) -> bool {
        self.has_writes && self.finding.relation != Relation::Earlier
    }
}

impl Display for Successor {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Self { finding, timeline, .. } = self;
        write!(out, "NOT INCLUDED: {finding}")?;
        if !self.has_writes {
            write!(out, ", but shows no write since its oldest object")?;
        }
        match self.has_base {
            true => write!(
                out,
                "; to continue from it instead, run \"quorate backup restore --timeline \
                 {timeline}\" with the same --backup-from"
            ),
            false => write!(out, "; it has no base, so rescue its own directories to get its data"),
        }
    }
}

impl Backup {
    fn is_join_used(&self) -> bool {
        let used = self.used.as_ref().map(|state| state.entry);
        self.joined.iter().any(|joined| Some(joined.end.entry) == used)
    }

    /// The latest state that the backup has yielded, alone or with the directories.
    pub(super) fn newest(&self) -> Option<&State> {
        self.joined.last().map(|joined| &joined.end).or(self.restored.as_ref())
    }

    fn write(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Self { location, timeline, .. } = self;
        writeln!(out, "backup {location}")?;
        match &self.restored {
            Some(state) => writeln!(out, "  timeline {timeline}: {state}")?,
            None => writeln!(out, "  timeline {timeline}: cannot be restored on its own")?,
        }
        for Joined { after, end } in &self.joined {
            writeln!(out, "  its log continues the directories after entry {after}, up to {end}")?;
        }
        if !self.is_history_proven {
            writeln!(
                out,
                "  no log proves that the directories have this history; if they are of a copy or \
                 a clone, their own writes are not in this timeline"
            )?;
        }
        self.damage.iter().try_for_each(|line| writeln!(out, "  DAMAGE {line}"))
    }

    /// Says which part of the chosen history comes from the backup, and what else the backup has.
    fn write_share(&self, chosen: &Chosen, out: &mut Formatter<'_>) -> fmt::Result {
        self.successors.iter().try_for_each(|successor| writeln!(out, "{successor}"))?;
        let highest_revision = &self.highest_revision;
        if chosen.revision < *highest_revision {
            let first = chosen.revision + 1;
            writeln!(out, "lost: revisions {first} to {highest_revision}, which the backup names")?;
        }
        let Some(State { entry, revision, time, .. }) = &self.used else {
            let why = match chosen.revision < *highest_revision {
                true => "none of its intact objects is proven to continue the directories",
                false => "the directories reach as far as this timeline",
            };
            return writeln!(out, "from the backup: nothing; {why}");
        };
        write!(out, "from the backup: revisions up to {revision}, the state at {time}")?;
        if chosen.may_lack_acknowledged && chosen.entry == *entry {
            write!(out, "; writes after that time may be missing")?;
        }
        writeln!(out)
    }
}

impl Chosen {
    /// Describes a choice. The revisions, voters and alarms are filled in after its entries are
    /// applied.
    pub(super) fn of(choice: &Choice<'_>, sources: &[Source]) -> Self {
        let (committed, last) = (choose::committed(sources), choice.last.index);
        Self {
            database: choice.base.map(|(_, base)| base.path.clone()),
            previous_commit: choice.base.is_some_and(|(_, base)| base.commit != Commit::Last),
            log: choice.log.map(|source| source.dir.wal().to_owned()),
            entry: last.0,
            term: choice.last.term.0,
            committed: committed.0,
            lost_entries: (committed > last).then(|| (last.0 + 1, committed.0)),
            ..Self::default()
        }
    }

    /// Records `reason` as a sign that acknowledged writes may be lost, if it `applies`.
    pub(super) fn doubt(&mut self, applies: bool, reason: &str) {
        if applies {
            self.may_lack_acknowledged = true;
            self.doubts.push(reason.to_owned());
        }
    }

    /// `is_joined` means that the database was built from the directories and a backup's log.
    fn write(&self, is_joined: bool, out: &mut Formatter<'_>) -> fmt::Result {
        let shown = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let Self { entry, term, voters, complete_voters, .. } = self;
        let Self { revision, certain_revision: certain, .. } = self;
        let which = if self.previous_commit { "the previous commit of " } else { "" };
        match (shown(&self.database).map(|path| format!("{which}{path}")), shown(&self.log)) {
            (Some(database), Some(log)) => {
                write!(out, "chosen: {database} and the later entries of {log}")?
            }
            (Some(database), None) if is_joined => write!(out, "chosen: {database}")?,
            (Some(database), None) => write!(out, "chosen: {database} alone")?,
            (None, log) => write!(out, "chosen: all of {}", log.unwrap_or_default())?,
        }
        writeln!(out, ", up to entry {entry} of term {term}")?;
        writeln!(out, "certain: revisions up to {certain}")?;
        if certain < revision {
            writeln!(
                out,
                "not certain: revisions {} to {revision}: no directory proves that they were \
                 committed, so they may never have been acknowledged",
                certain + 1
            )?;
        }
        if let Some((first, last)) = self.lost_entries {
            writeln!(
                out,
                "LOST: entries {first} to {last} were committed, but cannot be recovered"
            )?;
        }
        if self.may_lack_acknowledged {
            let why = self.doubts.join("; ");
            writeln!(out, "may be lost: writes acknowledged after revision {revision}: {why}")?;
        } else {
            let of = format!("{complete_voters} of {voters} voting members left a complete log");
            writeln!(out, "nothing that was acknowledged is lost: {of}")?;
        }
        for alarm in &self.alarms {
            writeln!(out, "alarm {alarm} stays raised: etcdctl alarm disarm")?;
        }
        Ok(())
    }
}
