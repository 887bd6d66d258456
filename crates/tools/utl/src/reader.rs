//! Reads the parts of a data directory for `inspect` and `rescue`: the log, the snapshot files, the
//! side files and the rows of a database.
//!
//! *Invariants.* Nothing is written. Damage does not end the reading: each damaged spot adds one
//! line to `damage`, and the other parts are still read.
//!
//! *Absent.* Locks, for which the two commands wait differently. The start refuses damage instead
//! of reading past it, so it uses [`worker::recorded`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{LogIndex, MemberId, Term};
use cli::failure::{Failure, Outcome};
use proto::etcdserverpb::AlarmMember;
use proto::raftpb::Snapshot;
use storage::bolt::{self, View};
use storage::datadir::DataDir;
use storage::disk::Real;
use storage::snap::Snapshots;
use storage::wal::{self, Salvaged};
use store::{Damage, Member, OpenError, Store, history, schema};
use worker::bootstrap::Identity;

use crate::files::{damage, meta_number};
use crate::snapshot::{Status, status};
use crate::{fail, spinner};

/// Whether `path` is selected. `only` names one file of a directory, and `None` all.
fn is_selected(path: &Path, only: Option<&Path>) -> bool {
    only.is_none_or(|only| only.file_name() == path.file_name())
}

/// Reads the log in `dir` with its entries from index `from` onward, and the IDs of its member.
/// Fails if `dir` cannot be listed.
pub(crate) fn log(
    dir: &Path,
    only: Option<&Path>,
    from: LogIndex,
    damage: &mut Vec<String>,
) -> Outcome<(Salvaged, Option<Identity>)> {
    let log = spinner("Reading the log", || wal::salvage(&Real, dir, from));
    let mut log = log.map_err(|error| fail(error.finding()))?;
    let survey = &mut log.survey;
    survey.segments.retain(|segment| is_selected(&segment.path, only));
    survey.gaps.retain(|_| only.is_none());
    damage.extend(survey.damage().map(wal::Error::finding));
    let identity = survey.metadata.as_deref().map(Identity::decode).transpose();
    let identity = identity.unwrap_or_else(|error| {
        damage.push(format!("{}: invalid log metadata: {error}", dir.display()));
        None
    });
    Ok((log, identity))
}

/// Reads the intact `.snap` files in `dir`, oldest first. Fails on an I/O error.
pub(crate) fn snapshots(
    dir: &Path,
    only: Option<&Path>,
    damage: &mut Vec<String>,
) -> Outcome<Vec<(PathBuf, Snapshot)>> {
    let mut intact = Vec::new();
    if dir.is_dir() {
        let files = Snapshots::new(Arc::new(Real), dir).read_all().map_err(fail)?;
        for (path, read) in files.into_iter().filter(|(path, _)| is_selected(path, only)) {
            match read {
                Ok(snapshot) => intact.push((path, snapshot)),
                Err(why) => damage.push(format!("{}: {why}", path.display())),
            }
        }
    }
    Ok(intact)
}

/// One line for each damaged side file that can keep a member from starting. A member replaces or
/// ignores the others.
pub(crate) fn side_files(dir: &DataDir) -> impl Iterator<Item = String> {
    let errors = [
        worker::contradiction::read(&Real, dir).err(),
        worker::join_record::read(&Real, dir).err(),
        worker::origin::read(&Real, dir).err(),
        worker::removal::read(&Real, dir).err(),
        worker::stamps::read(&Real, dir).err(),
    ];
    errors.into_iter().flatten().map(|error| error.to_string())
}

/// Adds the line of a failure to `damage`, unless another part has met the same spot.
pub(crate) fn note(damage: &mut Vec<String>, read: Outcome) {
    if let Err(failure) = read
        && !damage.iter().any(|line| line == failure.reason())
    {
        damage.push(failure.reason().to_owned());
    }
}

/// What the rows of a database say. A damaged part is empty or incomplete.
#[derive(Default)]
pub(crate) struct Rows {
    /// The last applied entry.
    pub(crate) index: LogIndex,
    /// The term of that entry, or 0 if an old etcd did not record it.
    pub(crate) term: Term,
    pub(crate) status: Status,
    /// The keys and their history.
    pub(crate) keys: Option<store::View>,
    pub(crate) members: Vec<Member>,
    /// The IDs of removed members.
    pub(crate) removed: Vec<MemberId>,
    /// The active alarms.
    pub(crate) alarms: Vec<AlarmMember>,
}

impl Rows {
    /// Reads and validates every row of a database whose pages are intact. `path` is the file that
    /// the lines of damage name.
    pub(crate) fn read(view: &View, path: &Path, damage: &mut Vec<String>) -> Self {
        let mut rows = Self::default();
        note(damage, status(view, path).map(|status| rows.status = status));
        let keys = spinner("Indexing the keys", || history(view.clone()));
        note(damage, keys.map(|keys| rows.keys = Some(keys)).map_err(|it| damage_in(path, it)));
        note(damage, rows.read_position(view, path));
        note(damage, rows.read_cluster(view, path));
        rows
    }

    /// The newest revision, which a compaction may have left without a row.
    pub(crate) fn revision(&self) -> i64 {
        self.keys.as_ref().map_or(self.status.revision, |keys| keys.revision().0)
    }

    fn read_position(&mut self, view: &View, path: &Path) -> Outcome {
        self.index = Store::consistent_index(view).map_err(|error| match error {
            OpenError::Damaged(found) => damage_in(path, found),
            other => fail(format!("{}: {other}", path.display())),
        })?;
        self.term = Term(meta_number(view, schema::TERM)?);
        Ok(())
    }

    fn read_cluster(&mut self, view: &View, path: &Path) -> Outcome {
        for row in view.scan(schema::MEMBERS, &[]) {
            let (id, row) = row.map_err(damage)?;
            self.members.push(Member::from_json(&row).map_err(|error| {
                let (path, id) = (path.display(), id.escape_ascii());
                fail(format!("{path}: bucket members, row {id}: {error}"))
            })?);
        }
        for row in view.scan(schema::MEMBERS_REMOVED, &[]) {
            self.removed.extend(schema::read_member(&row.map_err(damage)?.0));
        }
        for row in view.scan(schema::ALARM, &[]) {
            self.alarms.extend(proto::decode::<AlarmMember>(row.map_err(damage)?.0));
        }
        Ok(())
    }
}

/// Reports damage in the database at `path`, and names that path only once.
fn damage_in(path: &Path, found: Damage) -> Failure {
    use bolt::Error::{Corrupt, Io};
    let Damage::Database(error) = found else {
        return fail(format!("{}: {found}", path.display()));
    };
    let is_named = matches!(&error, Corrupt { file, .. } | Io { file, .. } if file == path);
    if is_named { damage(error) } else { fail(format!("{}: {}", path.display(), error.finding())) }
}
