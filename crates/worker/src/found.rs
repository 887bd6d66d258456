//! Inspects a data directory before anything in it is changed.
//!
//! *Invariants.*
//! 1. Nothing here writes, but for [`Found::take`], which is called when everything is checked.
//! 2. A member is made only where no member has been.
//!
//! *Contract.* Stricter than `bootstrap` of `server/etcdserver/bootstrap.go` of etcd v3.7, which
//! makes a log beside whatever database it finds.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{ClusterId, LogIndex, MemberId, Moment};
use proto::etcdserverpb::Metadata;
use proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType};
use proto::walpb;
use storage::bolt::{self, Database};
use storage::datadir::{self, DataDir};
use storage::disk::{Disk, Open};
use storage::wal::{self, Locked};
use store::{Store, StoreOptions};

use crate::bootstrap::{FileOptions, Identity, StartError, directory};

/// The database that a member starts with.
pub(crate) enum Found {
    /// It exists, with the last entry that it has.
    There(Box<Database>, LogIndex),
    /// There is none: the log has everything.
    Missing,
    /// It is damaged. It stays until another member has lent its own.
    Damaged(Box<StartError>),
    /// The one received with the snapshot at which the log begins is to replace an older one.
    Received { path: PathBuf, view: bolt::View, index: LogIndex, replaces: LogIndex },
}

impl Found {
    /// Finds it, and changes nothing.
    pub(crate) fn inspect(
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        options: &FileOptions,
        snapshot: LogIndex,
    ) -> Result<Self, StartError> {
        let path = dir.database();
        let (mut replaces, mut damage) = (LogIndex(0), None);
        if has_bytes(&**disk, &path)? {
            match open_own(disk, dir, options) {
                Ok((database, index)) if index >= snapshot => {
                    return Ok(Self::There(Box::new(database), index));
                }
                Ok((database, index)) => {
                    replaces = index;
                    // The commit that the snapshot belongs to may be on the damaged meta page.
                    damage = database.into_damaged_meta().map(|error| Box::new(error.into()));
                }
                Err(error) if error.is_damage() => damage = Some(Box::new(error)),
                Err(error) => return Err(error),
            }
        } else if snapshot == LogIndex(0) {
            return Ok(Self::Missing);
        }
        let path = dir.received(snapshot);
        let behind = |database| StartError::DatabaseBehind { database, snapshot };
        if !disk.exists(&path).map_err(directory(&path, "read"))? {
            return damage.map_or_else(|| Err(behind(replaces)), |error| Ok(Self::Damaged(error)));
        }
        let view = bolt::View::open(&**disk, &path, options.database.cache_bytes)?;
        let index = Store::consistent_index(&view)?;
        if index < snapshot {
            return Err(behind(index));
        }
        Ok(Self::Received { path, view, index, replaces })
    }

    /// Reads its state. A member's own database with rows that cannot be read counts as damaged
    /// from then on: without checksums, damage may show only here.
    pub(crate) fn load(
        &mut self,
        options: &StoreOptions,
        now: Moment,
    ) -> Result<Option<Store>, StartError> {
        let loaded = self.view().map(|view| Store::open(view, options.clone(), now));
        match loaded.transpose().map_err(StartError::from) {
            Err(error) if error.is_damage() && matches!(self, Self::There(..)) => {
                *self = Self::Damaged(Box::new(error));
                Ok(None)
            }
            loaded => loaded,
        }
    }

    /// The last entry that the database has.
    pub(crate) const fn index(&self) -> LogIndex {
        match self {
            Self::There(_, index) | Self::Received { index, .. } => *index,
            Self::Missing | Self::Damaged(_) => LogIndex(0),
        }
    }

    /// Its state, to be checked.
    fn view(&self) -> Option<bolt::View> {
        match self {
            Self::There(database, _) => Some(database.view()),
            Self::Received { view, .. } => Some(view.clone()),
            Self::Missing | Self::Damaged(_) => None,
        }
    }

    /// The last entry of the one that is replaced.
    pub(crate) const fn replaces(&self) -> Option<LogIndex> {
        match self {
            Self::Received { replaces, .. } => Some(*replaces),
            Self::There(..) | Self::Missing | Self::Damaged(_) => None,
        }
    }

    /// Opens it under its own name, when the log that belongs to it is durable and all views of it
    /// are dropped.
    pub(crate) fn take(
        self,
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        options: &FileOptions,
    ) -> Result<Database, StartError> {
        match self {
            Self::There(database, _) => {
                // A process may have been killed just after it gave the database its name. A power
                // loss must not bring the previous one back once its checksums are replaced.
                disk.sync_dir(&dir.snap()).map_err(directory(dir.snap(), "sync"))?;
                return Ok(*database);
            }
            // An empty one, which goes with this process.
            Self::Damaged(_) => {
                let path = dir.snap().join("tmp-instead-of-damaged");
                return Ok(Database::open(&**disk, &path, options.database)?);
            }
            Self::Missing => {
                dir.create(&**disk).map_err(directory(dir.root(), "create the data directory"))?;
            }
            Self::Received { path, view, .. } => {
                drop(view);
                let renamed = disk.rename(&path, &dir.database());
                renamed.map_err(directory(&path, "rename"))?;
                disk.sync_dir(&dir.snap()).map_err(directory(dir.snap(), "sync"))?;
                dir.forget_sums(&**disk).map_err(directory(dir.sums(), "remove"))?;
            }
        }
        Ok(Database::open_with_sums(disk, &dir.database(), dir.sums(), options.database)?)
    }
}

/// Opens the member's database, and returns the last entry that it has.
fn open_own(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    options: &FileOptions,
) -> Result<(Database, LogIndex), StartError> {
    let database = Database::open_with_sums(disk, &dir.database(), dir.sums(), options.database)?;
    let index = Store::consistent_index(&database.view())?;
    Ok((database, index))
}

/// Whether there is a file that is not empty. An interrupted creation leaves an empty one.
fn has_bytes(disk: &dyn Disk, path: &Path) -> Result<bool, StartError> {
    if !disk.exists(path).map_err(directory(path, "read"))? {
        return Ok(false);
    }
    let file = disk.open(path, Open::Read).map_err(directory(path, "open"))?;
    Ok(file.len().map_err(directory(path, "measure"))? > 0)
}

/// Returns the identity in the log, and refuses a log that does not belong to a database that has
/// the entries up to `database`, or that only etcd can apply.
pub(crate) fn check_log(
    dir: &DataDir,
    log: &Locked,
    at: &walpb::Snapshot,
    database: LogIndex,
) -> Result<Identity, StartError> {
    let metadata: Metadata = proto::decode(log.metadata().clone()).map_err(StartError::Metadata)?;
    let last = LogIndex(log.entries().last().map_or(at.index(), Entry::index));
    if database > last {
        return Err(StartError::LogBehind { dir: dir.wal().into(), last, database });
    }
    let commit = log.hard_state().commit();
    for entry in log.entries().iter().take_while(|entry| entry.index() <= commit) {
        // These are checked later, together.
        if !store::is_of_users(entry) {
            Store::check(entry)?;
        }
    }
    Ok(Identity { member: MemberId(metadata.node_id()), cluster: ClusterId(metadata.cluster_id()) })
}

/// Refuses a database of another cluster than the log's. Entries have the same indexes in all of
/// them, so that what follows would be applied to the wrong state unnoticed.
pub(crate) fn check_database(
    dir: &DataDir,
    own: MemberId,
    store: &Store,
    log: &Locked,
    at: &walpb::Snapshot,
) -> Result<(), StartError> {
    let shared = store.handle();
    let members = shared.members();
    let is_known =
        members.iter().any(|member| member.id == own) || shared.removed_members().contains(&own);
    if is_known || members.is_empty() {
        return Ok(());
    }
    // A member that joined is in the state only when the entry that added it is applied.
    let was_there = at.conf_state.as_ref().is_some_and(|state| {
        state.voters.iter().chain(&state.learners).any(|member| *member == own.get())
    });
    let applied = store.applied().0.get();
    let adds_own = |entry: &Entry| {
        let change = (entry.r#type() == EntryType::EntryConfChange)
            .then(|| proto::decode::<ConfChange>(entry.data()).ok())
            .flatten();
        change.is_some_and(|change| {
            change.node_id() == own.get() && change.r#type() != ConfChangeType::ConfChangeRemoveNode
        })
    };
    let mut done = log.entries().iter().take_while(|entry| entry.index() <= applied);
    if !was_there && !done.any(adds_own) {
        return Ok(());
    }
    let members: Vec<String> = members.iter().map(|member| member.id.to_string()).collect();
    let (path, members) = (dir.database(), members.join(", "));
    Err(StartError::ForeignDatabase { path, members, own })
}

/// The last entry that the database has, if there is one with something in it. Not all of it is
/// read.
pub(crate) fn last_entry(
    disk: &dyn Disk,
    dir: &DataDir,
    options: &FileOptions,
) -> Result<Option<LogIndex>, StartError> {
    let database = dir.database();
    if !has_bytes(disk, &database)? {
        return Ok(None);
    }
    let view = bolt::View::glance(disk, &database, options.database.cache_bytes)?;
    Ok(Some(Store::consistent_index(&view)?))
}

/// Refuses to create a member beside the data of one whose log was lost or is elsewhere: the new
/// log would begin at the first entry, and give other entries the indexes of those in the database.
/// (etcd does, and serves the old data as the new cluster's.) etcd creates the database before the
/// log, so one that no entry has changed is none.
pub fn check_new(disk: &dyn Disk, dir: &DataDir, options: &FileOptions) -> Result<(), StartError> {
    wal::check_own(disk, dir.wal())?;
    wal::check_own(disk, &wal::temporary_dir(dir.wal()))?;
    // After an interrupted restore, an empty cluster must not be served.
    let unfinished = dir.root().join(datadir::UNFINISHED);
    if disk.exists(&unfinished).map_err(directory(unfinished.clone(), "read"))? {
        return Err(StartError::Unfinished(unfinished));
    }
    let missing = |found| StartError::LogMissing { dir: dir.wal().into(), found };
    let database = dir.database();
    match last_entry(disk, dir, options)? {
        None => {}
        // It is opened as soon as the log is created, so it must be complete.
        Some(LogIndex(0)) => {
            bolt::View::open(disk, &database, options.database.cache_bytes)?;
        }
        Some(index) => {
            return Err(missing(format!("{} with entry {index}", database.display())));
        }
    }
    match dir.some_snapshot(disk).map_err(directory(dir.snap(), "read"))? {
        Some(path) => Err(missing(path.display().to_string())),
        None => Ok(()),
    }
}
