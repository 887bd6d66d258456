//! Reads one old data directory: the readable parts of its log, and its intact databases.
//!
//! *Invariants.* Nothing is written. A [`Source`] holds locks that keep other processes from
//! writing to its files. A running member or an unknown storage version is an error; damage is only
//! recorded.

use std::path::{Path, PathBuf};

use backup::record::{self, Record};
use base::go;
use base::{LogIndex, MemberId, Term};
use cli::command::Call;
use cli::failure::Outcome;
use proto::etcdserverpb::AlarmMember;
use storage::bolt::{self, Previous, View};
use storage::datadir::DataDir;
use storage::disk::{Disk as _, Real};
use storage::side_file::BACKUP;
use storage::wal::{self, ReadLocks, Salvaged};
use store::{Member, Version, schema};
use worker::bootstrap::Identity;

use crate::fail;
use crate::files::{damage, open_previous, open_to_read};
use crate::reader::{self, Rows};
use crate::snapshot::{VERSION_MAX, storage_version, too_new};

/// A position in the log. Positions are ordered as raft orders logs: by term, then by index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) term: Term,
    pub(super) index: LogIndex,
}

/// Which state of a database file a [`Base`] is, the most trusted last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Commit {
    /// The commit before a damaged last one. Its structure is valid, but it has no checksums.
    UncheckedPrevious,
    /// The commit before a damaged last one. Its pages match their checksums.
    Previous,
    Last,
}

/// An intact database, on which log entries can be replayed.
#[derive(Debug)]
pub(super) struct Base {
    pub(super) path: PathBuf,
    pub(super) view: View,
    pub(super) commit: Commit,
    /// The last applied entry. Its term is 0 if an old etcd did not record the term.
    pub(super) at: Position,
    pub(super) revision: i64,
    pub(super) members: Vec<Member>,
    /// The IDs of removed members.
    pub(super) removed: Vec<MemberId>,
    /// The active alarms.
    pub(super) alarms: Vec<AlarmMember>,
}

/// The usable contents of one old data directory.
pub(super) struct Source {
    pub(super) dir: DataDir,
    /// The member ID and the cluster ID, if the log's metadata is readable.
    pub(super) identity: Option<Identity>,
    pub(super) log: Salvaged,
    /// The intact databases: the member's own, and any that it received from a leader but did not
    /// install.
    pub(super) bases: Vec<Base>,
    /// The position of the newest intact `.snap` file.
    pub(super) snapshot: Position,
    /// The member's record of its cluster's backup timeline.
    pub(super) record: Record,
    /// One line for each damaged spot.
    pub(super) damage: Vec<String>,
    _locks: Option<ReadLocks>,
}

impl Source {
    fn empty(dir: DataDir) -> Self {
        Self {
            dir,
            identity: None,
            log: Salvaged::default(),
            bases: Vec::new(),
            snapshot: Position::default(),
            record: Record::default(),
            damage: Vec::new(),
            _locks: None,
        }
    }

    /// A source with one database and no log, which messages call `name`.
    pub(super) fn of_database(view: View, name: &Path) -> Outcome<Self> {
        refuse_newer(&view, name)?;
        Ok(Self { bases: vec![read_base(view, name)?], ..Self::empty(DataDir::new(name)) })
    }

    /// Locks the directory and reads its databases. Call [`Source::read_log`] afterwards.
    pub(super) fn open(call: &Call, dir: DataDir) -> Outcome<Self> {
        let mut this = Self::empty(dir);
        match wal::lock_to_read(&Real, this.dir.wal()) {
            Ok(locks) => this._locks = Some(locks),
            Err(error @ wal::Error::Locked { .. }) => return Err(fail(error)),
            // `read_log` will hit the same error and record it as damage.
            Err(_) => {}
        }
        this.read_databases(call)?;
        let snapshots = this.read_snapshots();
        reader::note(&mut this.damage, snapshots);
        match record::read(&Real, &this.dir.member()) {
            Ok(record) => this.record = record,
            Err(error) => {
                let (path, error) = (BACKUP.path(&this.dir), go::error_text(&error));
                this.damage.push(format!("{}: {error}", path.display()));
            }
        }
        Ok(this)
    }

    fn read_databases(&mut self, call: &Call) -> Outcome {
        let own = self.dir.database();
        match own.symlink_metadata() {
            Ok(_) => {
                self.read_database(call, &own)?;
                if self.bases.is_empty() {
                    self.read_previous_commit(call, &own)?;
                }
            }
            Err(error) => {
                let (own, error) = (own.display(), go::error_text(&error));
                self.damage.push(format!("{own}: there is no database: {error}"));
            }
        }
        let received = Real.list(&self.dir.snap()).unwrap_or_default();
        let received = received.iter().filter(|name| name.to_string_lossy().ends_with(".snap.db"));
        // A leader that has contradicted this member may have sent a database of its own history.
        let own_upto = worker::contradiction::read(&Real, &self.dir).map_err(fail)?;
        let last_own = own_upto.map(|index| self.dir.received(index));
        let paths = received.map(|name| self.dir.snap().join(name)).collect::<Vec<_>>();
        for path in paths.iter().filter(|it| last_own.as_ref().is_none_or(|last| *it <= last)) {
            self.read_database(call, path)?;
        }
        Ok(())
    }

    fn read_database(&mut self, call: &Call, path: &Path) -> Outcome {
        let view = match open_to_read(call, path) {
            Ok(view) => view,
            Err(error @ bolt::Error::Locked { .. }) => return Err(damage(error)),
            Err(error) => {
                self.damage.push(error.finding());
                return Ok(());
            }
        };
        refuse_newer(&view, path)?;
        match read_base(view, path) {
            Ok(base) => self.bases.push(base),
            Err(failure) => self.damage.push(failure.reason().to_owned()),
        }
        Ok(())
    }

    /// Falls back to the commit before the last one, whose pages a power cut may have lost.
    fn read_previous_commit(&mut self, call: &Call, path: &Path) -> Outcome {
        let base = match open_previous(call, path) {
            Ok(Some(Previous { view, has_checksums })) => {
                refuse_newer(&view, path)?;
                let commit =
                    if has_checksums { Commit::Previous } else { Commit::UncheckedPrevious };
                let base = read_base(view, path).map_err(|it| it.reason().to_owned());
                base.map(|base| Base { commit, ..base })
            }
            Err(error) if error.is_corrupt() => Err(error.finding()),
            // A file that cannot be read has been reported.
            Ok(None) | Err(_) => return Ok(()),
        };
        match base {
            Ok(base) => self.bases.push(base),
            Err(why) => self.damage.push(format!("{why} (in the previous commit)")),
        }
        Ok(())
    }

    fn read_snapshots(&mut self) -> Outcome {
        for (_, snapshot) in reader::snapshots(&self.dir.snap(), None, &mut self.damage)? {
            let found = snapshot.metadata.unwrap_or_default();
            let at = Position { term: Term(found.term()), index: LogIndex(found.index()) };
            self.snapshot = self.snapshot.max(at);
        }
        Ok(())
    }

    /// Reads the log, and holds its entries from index `from` onward in memory.
    pub(super) fn read_log(&mut self, from: LogIndex) {
        let read = reader::log(self.dir.wal(), None, from, &mut self.damage);
        reader::note(&mut self.damage, read.map(|read| (self.log, self.identity) = read));
        let survey = &self.log.survey;
        let wal = self.dir.wal().display();
        if survey.segments.is_empty() {
            self.damage.push(format!(
                "{wal}: there is no log; if it is elsewhere, pass --source-wal-dirs"
            ));
        }
        for segment in &survey.segments {
            if let Some((at, why)) = segment.torn {
                let path = segment.path.display();
                self.damage.push(format!("{path}: torn at byte {at}: {why}"));
            }
        }
        let (end, known) = (self.log_end().index, self.committed());
        if !survey.segments.is_empty() && end < known {
            let line =
                format!("{wal}: the log ends at entry {end}, but entry {known} was committed");
            self.damage.push(line);
        }
    }

    /// The IDs of the current and the removed members in this directory's databases.
    pub(super) fn member_ids(&self) -> impl Iterator<Item = MemberId> {
        self.bases.iter().flat_map(|base| {
            base.members.iter().map(|member| member.id).chain(base.removed.iter().copied())
        })
    }

    /// The position of the last log entry, or of the last snapshot record if that is newer.
    pub(super) fn log_end(&self) -> Position {
        let last = self.log.last.map(|(index, term)| Position { term, index });
        last.into_iter().chain(self.recorded()).max().unwrap_or_default()
    }

    /// The positions of the committed snapshot records in the log.
    pub(super) fn recorded(&self) -> impl Iterator<Item = Position> {
        let commit = self.commit().get();
        let recorded =
            self.log.survey.snapshots.iter().filter(move |found| found.index() <= commit);
        recorded.map(|found| Position { term: Term(found.term()), index: LogIndex(found.index()) })
    }

    /// The commit index in the log's last hard state.
    pub(super) fn commit(&self) -> LogIndex {
        LogIndex(self.log.survey.hard_state.commit())
    }

    /// The highest index that the log, a database or a snapshot file proves to be committed.
    pub(super) fn committed(&self) -> LogIndex {
        let bases = self.bases.iter().map(|base| base.at.index);
        bases.chain([self.commit(), self.snapshot.index]).max().unwrap_or_default()
    }

    /// Whether no log segment is damaged or missing. Entries may still have been lost in a torn
    /// write at the end.
    pub(super) fn is_undamaged(&self) -> bool {
        self.log.survey.damage().next().is_none()
    }

    /// Whether the log is complete, and so holds every entry that the member has acknowledged to a
    /// leader.
    pub(super) fn log_is_complete(&self) -> bool {
        let survey = &self.log.survey;
        self.identity.is_some()
            && self.is_undamaged()
            && survey.segments.iter().all(|segment| segment.torn.is_none())
            && self.log_end().index >= self.committed()
    }
}

/// Rejects a database whose storage or cluster version is newer than this release supports.
fn refuse_newer(view: &View, path: &Path) -> Outcome {
    let cluster = view.get(schema::CLUSTER, schema::CLUSTER_VERSION).ok().flatten();
    let cluster = cluster.map(|row| String::from_utf8_lossy(&row).into_owned());
    // An unreadable storage version is reported later, as damage.
    let storage = storage_version(view, path).unwrap_or_default();
    for (what, version) in [("storage", Some(storage)), ("cluster", cluster)] {
        if let Some(found) = version.as_deref().and_then(Version::parse)
            // The version that marks a directory as Quorate-only is valid as a storage version, but
            // never as a cluster version.
            && (found.is_above(VERSION_MAX) || what == "cluster" && found.is_native())
        {
            return Err(too_new(path, what, &found));
        }
    }
    Ok(())
}

/// Reads a database whose pages are intact, and fails with its first damage.
fn read_base(view: View, path: &Path) -> Outcome<Base> {
    let shown = path.display();
    let buckets = view.buckets().map_err(damage)?;
    for needed in [schema::META, schema::KEY] {
        if !buckets.iter().any(|bucket| bucket == needed) {
            let needed = needed.escape_ascii();
            return Err(fail(format!("{shown}: not an etcd database: bucket {needed} is missing")));
        }
    }
    let mut found = Vec::new();
    let rows = Rows::read(&view, path, &mut found);
    if let Some(first) = found.first() {
        return Err(fail(first));
    }
    let (at, revision) = (Position { term: rows.term, index: rows.index }, rows.revision());
    let Rows { members, removed, alarms, .. } = rows;
    let (path, commit) = (path.to_owned(), Commit::Last);
    Ok(Base { path, view, commit, at, revision, members, removed, alarms })
}
