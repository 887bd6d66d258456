//! `rescue`: builds a one-member cluster from the data directories of a cluster that has lost its
//! quorum. etcdutl has no such command.
//!
//! ```text
//!  DIR... ─► Source ─► choose ─► the best database ─► copied to member.tmp/snap/db
//!           (locked,            and the best log ──► applied to it, members replaced
//!            read only)                                fresh log and snapshot ─► member/
//! ```
//!
//! The newest state in a backup is one more source, with a database and no log. So is the state
//! that the backup's log yields on top of the best other choice: see [`join`].
//!
//! *Invariants.*
//! 1. The old directories are only read, and only while no other process uses them.
//! 2. The new directory appears complete or not at all: see [`super::snapshot::Directory`].
//! 3. The new cluster and its member get IDs that the old cluster never used.
//!
//! *Absent.* Repairing a damaged database: another database, a log with the entire history, or the
//! database's previous commit is used instead. Verifying that a well-formed row has its original
//! contents: rows have no checksums of their own.

mod apply;
mod choose;
mod from_backup;
mod join;
mod one_cluster;
mod report;
mod source;
#[cfg(test)]
pub(super) mod tests;

use std::collections::BTreeSet;
use std::path::{Path, absolute};

use backup::Parent;
use base::{Revision, go};
use bytes::Bytes;
use cli::command::{Call, Command};
use cli::failure::Outcome;
use cli::flag::{Flag, Kind};
use proto::etcdserverpb::AlarmMember;
use storage::bolt::{self, Database, View};
use storage::datadir::DataDir;
use storage::disk::{Real, SimDisk};
use store::identity::FIRST_TERM;
use store::schema::{self, ConfStateRow};

use crate::backup_source::{BACKUP_FROM, EXCLUDE, IDENTITY, SCRATCH_DIR, TIMELINE};
use crate::files::{check_exists, damage, data_dir, io_failure, path};
use crate::snapshot::restore::{BUMP_REVISION, MARK_COMPACTED, PEER_URLS, WAL_DIR};
use crate::snapshot::{Cluster, Directory, SnapshotFile, bump, check_free};
use crate::{bad_args, fail, print_report, spinner, wants_json};
use apply::{End, apply};
use choose::{Choice, choose};
use from_backup::Candidate;
use report::{Chosen, Made, Report, Saved, Successor};
use source::{Base, Commit, Source};

const LONG: &str = "\
Build a one-member cluster from the data directories of a cluster that has lost its quorum for
good.

Pass every directory that you still have, even damaged ones. The old members must be stopped.
The command picks the log that raft would pick (highest last term, then longest) and replays it
on a matching database. The report shows which revisions are known to be committed, which may
never have been acknowledged, and whether acknowledged writes may be lost. If the last commit of a
database is damaged, as after a power cut, the commit before it is tried.

With --backup-from, the newest state in that continuous backup is one more database, on which a
log can be replayed. If a base or a part of the backup's log is lost, the rest of that log is
replayed on the data of the directories. The backup must belong to the same history as the
directories. It is restored into a file in --scratch-dir first, also in a dry run. The default
timeline is that of the directories; the report names other timelines with writes that it lacks.

Keys, leases, alarms, users and roles are preserved. With --snapshot-file, the
result is a snapshot: start all members with --restore-from and that file. With --output-dir, it
is a cluster with a new ID, which the old members cannot join: start its member, then the others
on empty data directories. With --auto-join, they join by themselves. Without it, each needs
`etcdctl member add` and --initial-cluster-state existing, or they would found a second cluster.

The revision is raised by 1000000000, and the history is marked as compacted, because clients may
remember the revisions of lost writes. --bump-revision 0 keeps the revision and the history.

The old directories are never changed. The output formats are simple and json. Quorate only.";

pub(super) static RESCUE: Command = Command {
    name: "rescue",
    usage: "<data-dir>... (--snapshot-file {new file} | --output-dir {new data dir}) [options]",
    short: "Build a one-member cluster from the data of a cluster that has lost its quorum",
    long: LONG,
    example: "\
# See what can be recovered
{tool} rescue m1.etcd m2.etcd --dry-run
# Write a snapshot for --restore-from
{tool} rescue m1.etcd m2.etcd --snapshot-file rescued.db
# Build a new member instead
{tool} rescue m1.etcd m2.etcd --output-dir new.etcd --name m1 \\
  --initial-advertise-peer-urls http://10.0.0.1:2380",
    flags: &[
        Flag::text("output-dir", "", "Data directory to create"),
        WAL_DIR,
        Flag::text("snapshot-file", "", "Snapshot file to create, instead of a data directory"),
        Flag::new(
            "source-wal-dirs",
            Kind::Words,
            "",
            "WAL directory of each old data directory, in the same order; leave an item empty if \
             that log is inside its data directory",
        ),
        Flag::text("name", "default", "Name of the new member"),
        PEER_URLS,
        Flag::text(
            "initial-cluster-token",
            "",
            "Token from which the new IDs are derived; a unique one is generated if omitted",
        ),
        BUMP_REVISION,
        MARK_COMPACTED,
        BACKUP_FROM,
        IDENTITY,
        TIMELINE,
        EXCLUDE,
        SCRATCH_DIR,
        Flag::bool("dry-run", "Print the report without writing anything"),
    ],
    run: Some(|call| Box::pin(async { run(call) })),
    ..Command::EMPTY
};

fn run(call: &Call) -> Outcome {
    let is_json = wants_json(call)?;
    let (report, outcome) = rescue(call)?;
    print_report(&report, is_json)?;
    outcome
}

/// Runs the rescue. The inner result is an error if nothing could be rescued; the report then still
/// describes the directories.
pub(super) fn rescue(call: &Call) -> Outcome<(Report, Outcome)> {
    let (values, dry) = (&call.values, call.values.bool("dry-run"));
    if call.args.is_empty() {
        return Err(bad_args("rescue requires at least one data directory"));
    }
    let bump = bump::amount(values)?;
    let output = data_dir(values.text("output-dir"), values.text("wal-dir"));
    let file = snapshot_path(call)?;
    if output.root().as_os_str().is_empty() && file.is_none() && !dry {
        return Err(bad_args("required flag(s) \"output-dir\" not set"));
    }
    let dirs = directories(call)?;
    let snapshot = match file {
        _ if dry => None,
        Some(file) => {
            check_outside("snapshot-file", Path::new(file), &dirs)?;
            Some(SnapshotFile::begin(file)?)
        }
        None => {
            check_free("output-dir", &output)?;
            check_outside("output-dir", output.root(), &dirs)?;
            check_outside("wal-dir", output.wal(), &dirs)?;
            None
        }
    };
    // Validate the flags before the databases are read, which can take long.
    new_cluster(call, &[])?;
    let mut sources =
        dirs.into_iter().map(|dir| Source::open(call, dir)).collect::<Outcome<Vec<Source>>>()?;
    let count = sources.len();
    let backup = read_logs_and_backup(call, &mut sources)?;
    let (directories, restored) = sources.split_at(count);
    let cluster = new_cluster(call, &sources)?;
    let mut report = Report::about(directories);
    let Some(choice) = choose(&sources)? else {
        let reason = "nothing can be rescued: no database is intact, and no log holds the entire \
                      history (the log of a restored cluster never does)";
        report.backup = backup.map(|backup| backup.report(None));
        return Ok((report, Err(fail(reason))));
    };
    let is_chosen =
        |source: &Source| choice.base.is_some_and(|(chosen, _)| std::ptr::eq(chosen, source));
    let used = restored.iter().position(is_chosen);
    report.backup = backup.as_ref().map(|backup| backup.report(used));
    let parent = from_backup::parent(report.backup.as_ref(), directories);
    let work = Work { choice: &choice, sources: &sources, cluster: &cluster, bump, parent };
    let mut chosen = Chosen::of(&choice, &sources);
    if dry {
        report_end(&mut chosen, &work.simulate()?, &choice, &sources);
    } else if let Some((path, snapshot)) = file.zip(snapshot) {
        let (database, end) = work.build(&snapshot.database())?;
        let revision = bump::add(Revision(end.revision), bump)?;
        snapshot.finish(database, (bump > 0).then_some(revision), work.parent.as_ref())?;
        report_end(&mut chosen, &end, &choice, &sources);
        report.saved = Some(Saved { path: path.into(), revision: revision.0 });
    } else {
        let (end, revision) = work.make(&output)?;
        report_end(&mut chosen, &end, &choice, &sources);
        let own = &cluster.members[0];
        report.made = Some(Made {
            path: output.root().to_owned(),
            member: cluster.own.to_string(),
            cluster: cluster.id.to_string(),
            name: own.name.clone(),
            peer_urls: own.peer_urls.clone(),
            revision,
        });
    }
    if let Some((backup, found)) = backup.as_ref().zip(report.backup.as_mut()) {
        let (last, revision) = (backup.last_index(), chosen.revision);
        let is_older = |source: &Source| source.log_end().index.max(source.committed()) < last;
        chosen.doubt(directories.iter().all(is_older), "the directories are older than the backup");
        chosen.doubt(revision < found.highest_revision, "the backup names later revisions");
        found.successors = backup.successors(revision);
        let has_writes = found.successors.iter().any(Successor::has_later_writes);
        chosen.doubt(has_writes, "another timeline has later writes");
    }
    report.chosen = Some(chosen);
    Ok((report, Ok(())))
}

/// Reads the logs of the directories in `sources`, and appends the states that the backup yields.
/// They come last, so that a directory wins a tie.
fn read_logs_and_backup(call: &Call, sources: &mut Vec<Source>) -> Outcome<Option<Candidate>> {
    let count = sources.len();
    let mut backup = Candidate::open(call, sources)?;
    if let Some(backup) = &mut backup {
        sources.extend(backup.restore(call)?);
    }
    let floor = choose::floor(sources);
    for source in &mut sources[..count] {
        source.read_log(floor);
    }
    let (directories, restored) = sources.split_at(count);
    one_cluster::check(directories)?;
    if let Some(backup) = &mut backup {
        backup.check_history(restored, directories)?;
        // Each round gets further in the timeline, across one of its gaps.
        while let Some(joined) = backup.join(call, sources)? {
            sources.push(joined);
        }
    }
    Ok(backup)
}

fn report_end(chosen: &mut Chosen, end: &End, choice: &Choice<'_>, sources: &[Source]) {
    let intact = Vec::from_iter(sources.iter().filter(|it| it.log_is_complete()));
    let (complete, farthest) = choose::complete_voters(&intact, &end.members);
    let apart = choose::unrelated(choice, sources);
    let is_apart = |source: &&&Source| apart.iter().any(|it| std::ptr::eq(*it, **source));
    let (unrelated, related): (Vec<_>, Vec<_>) = intact.iter().partition(is_apart);
    let (proven, _) = choose::complete_voters(&related, &end.members);
    let voters = end.members.iter().filter(|member| !member.is_learner).count();
    (chosen.revision, chosen.certain_revision) = (end.revision, end.certain);
    (chosen.voters, chosen.complete_voters) = (voters, complete);
    // Every acknowledged write is in the logs of a majority. None is missing if a majority left
    // complete logs and the chosen history is not behind any of them.
    let few = format!("only {complete} of {voters} voting members left a complete log");
    chosen.doubt(complete <= voters / 2, &few);
    chosen.doubt(chosen.lost_entries.is_some(), "committed entries cannot be recovered");
    let unusable = "a complete log goes further, but continues no intact database";
    chosen.doubt(choice.last < farthest, unusable);
    let commit = choice.base.map_or(Commit::Last, |(_, base)| base.commit);
    let unchecked = "the previous commit has no checksums, so reused pages may go unnoticed";
    chosen.doubt(commit == Commit::UncheckedPrevious, unchecked);
    let unreplayed = "no log has the entries of the damaged last commit";
    chosen.doubt(commit != Commit::Last && choice.tail.is_empty(), unreplayed);
    for source in unrelated {
        let dir = source.dir.root().display();
        let reason =
            format!("{dir} does not overlap with the chosen log, and may be of another cluster");
        // A log that no leader has written to holds no write.
        chosen.doubt(source.log_end().term > FIRST_TERM || proven <= voters / 2, &reason);
    }
    let alarm = |alarm: &AlarmMember| {
        format!("{} of member {:x}", alarm.alarm().as_str_name(), alarm.member_id)
    };
    chosen.alarms = end.alarms.iter().map(alarm).collect();
}

/// Resolves the arguments to data directories.
fn directories(call: &Call) -> Outcome<Vec<DataDir>> {
    let logs = call.values.words("source-wal-dirs");
    if logs.len() > call.args.len() {
        return Err(bad_args("--source-wal-dirs has more items than there are data directories"));
    }
    let mut seen = BTreeSet::new();
    let mut dirs = Vec::new();
    for (number, word) in call.args.iter().enumerate() {
        let at = path(word);
        check_exists(&at)?;
        let shown = at.display();
        let real = at.canonicalize().map_err(io_failure("cannot resolve", &at))?;
        let root = if at.join("member").is_dir() {
            at.clone()
        } else if real.file_name().is_some_and(|name| name == "member") {
            real.parent().unwrap_or(Path::new("/")).to_owned()
        } else {
            return Err(fail(format!(
                "{shown}: not a data directory: no `member` subdirectory; if you have only a \
                 database file, copy it to DIR/member/snap/db, and pass DIR"
            )));
        };
        if !seen.insert(root.canonicalize().unwrap_or(real)) {
            return Err(fail(format!("{shown} is given twice")));
        }
        dirs.push(data_dir(root, logs.get(number).map_or("", String::as_str)));
    }
    Ok(dirs)
}

/// Reads `--snapshot-file`, and rejects the flags of a data directory beside it.
fn snapshot_path(call: &Call) -> Outcome<Option<&str>> {
    let values = &call.values;
    if !values.changed("snapshot-file") {
        return Ok(None);
    }
    let others = ["output-dir", WAL_DIR.name, "name", PEER_URLS.name, "initial-cluster-token"];
    match others.into_iter().find(|name| values.changed(name)) {
        Some(name) if name == WAL_DIR.name => Err(bad_args(
            "--wal-dir is for a data directory that is written; name the old logs in \
             --source-wal-dirs",
        )),
        Some(name) => Err(bad_args(format!(
            "--{name} is for a data directory; pass either that flag or --snapshot-file"
        ))),
        None => Ok(Some(values.text("snapshot-file"))),
    }
}

/// Fails unless `path`, the value of `flag`, lies outside all source directories.
fn check_outside(flag: &str, path: &Path, dirs: &[DataDir]) -> Outcome {
    let quoted = |path: &Path| go::quote(path.as_os_str().as_encoded_bytes());
    let target = absolute(path).map_err(fail)?;
    // Resolve symbolic links in the part of the path that already exists.
    let there = target.ancestors().find_map(|target| target.canonicalize().ok());
    let inside = |dir: &Path| {
        let dir = dir.canonicalize().ok();
        dir.is_some_and(|dir| there.as_ref().is_some_and(|there| there.starts_with(dir)))
    };
    if let Some(dir) = dirs.iter().find(|dir| inside(dir.root()) || inside(dir.wal())) {
        let dir = dir.root().display();
        return Err(fail(format!(
            "{flag} {} is inside the old data directory {dir}",
            quoted(path)
        )));
    }
    Ok(())
}

/// Builds the new cluster's configuration, and rejects IDs that the old cluster has used.
fn new_cluster(call: &Call, sources: &[Source]) -> Outcome<Cluster> {
    let values = &call.values;
    let (name, urls) = (values.text("name"), values.text("initial-advertise-peer-urls"));
    let old = sources.iter().find_map(|source| source.identity).map(|it| it.cluster);
    let token = match values.text("initial-cluster-token") {
        "" => {
            let now = platform::clock::since_epoch();
            format!("rescued-{}-{:x}", old.unwrap_or_default(), now.as_nanos())
        }
        given => given.to_owned(),
    };
    let initial: Vec<String> = urls.split(',').map(|url| format!("{name}={url}")).collect();
    let cluster = Cluster::read(name, &initial.join(","), &token, urls, true).map_err(fail)?;
    let is_reused = |source: &Source| {
        let own = source.identity.map(|it| it.member);
        source.member_ids().chain(own).any(|id| id == cluster.own)
    };
    if Some(cluster.id) == old || sources.iter().any(is_reused) {
        let token = go::quote(token.as_bytes());
        return Err(fail(format!(
            "--initial-cluster-token {token} would reuse an ID of the old cluster; choose another \
             token, or omit the flag"
        )));
    }
    Ok(cluster)
}

/// The inputs for building the new directory.
struct Work<'a> {
    choice: &'a Choice<'a>,
    sources: &'a [Source],
    cluster: &'a Cluster,
    bump: u64,
    /// The origin of the new cluster's backup timeline, if that is known.
    parent: Option<Parent>,
}

impl Work<'_> {
    /// Applies the entries in memory only, for a dry run.
    fn simulate(&self) -> Outcome<End> {
        let view = match self.choice.base {
            Some((_, base)) => base.view.clone(),
            None => {
                // Start from an empty database on an in-memory disk.
                let (disk, path) = (SimDisk::new(0), Path::new("/db"));
                Database::open(&disk, path, bolt::Options::default()).map_err(damage)?.view()
            }
        };
        self.replay(view, None)
    }

    /// Applies the chosen log entries to `view`, and commits them to `database` if one is given.
    fn replay(&self, view: View, database: Option<&mut Database>) -> Outcome<End> {
        let Choice { base, log, tail, .. } = *self.choice;
        if let (Some((_, base)), None) = (base, log) {
            // Every entry in a database was committed, so its revision is certain.
            let Base { revision, members, alarms, .. } = base;
            let (members, alarms) = (members.clone(), alarms.clone());
            return Ok(End { revision: *revision, certain: *revision, members, alarms });
        }
        apply(view, database, tail, choose::certain(self.choice, self.sources)).map_err(|failure| {
            let Some(source) = log else { return failure };
            fail(format!("{}: {}", source.dir.wal().display(), failure.reason()))
        })
    }

    /// Builds the chosen state in `file`.
    fn build(&self, file: &Path) -> Outcome<(Database, End)> {
        if let Some((_, base)) = self.choice.base {
            spinner("Copying the database", || base.view.rewrite(&Real, file)).map_err(damage)?;
        }
        let mut database = Database::open(&Real, file, bolt::Options::default()).map_err(damage)?;
        let end = self.replay(database.view(), Some(&mut database))?;
        Ok((database, end))
    }

    /// Writes the new directory. Returns its state, and its revision after the bump.
    fn make(&self, output: &DataDir) -> Outcome<(End, i64)> {
        let directory = Directory::begin(output.root(), output.wal())?;
        let file = directory.database();
        let (mut database, end) = self.build(&file)?;
        let mut batch = self.cluster.batch(&database.view(), &file, 0)?;
        let revision = bump::add(Revision(end.revision), self.bump)?;
        if self.bump > 0 {
            bump::write(&mut batch, revision);
        }
        let voters = vec![self.cluster.own.get()];
        let row = ConfStateRow { voters, ..ConfStateRow::default() };
        let row = serde_json::to_vec(&row).map_err(fail)?;
        batch.put(schema::META, schema::name(schema::CONF_STATE), Bytes::from(row));
        database.commit(batch).map_err(damage)?;
        drop(database);
        directory.finish(self.cluster, self.parent.clone())?;
        Ok((end, revision.0))
    }
}
