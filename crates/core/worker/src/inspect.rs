//! Inspects a data directory before anything in it is changed.
//!
//! *Invariants.*
//! 1. Only [`Found::take`] writes, and it is called after all checks have passed.
//! 2. A new member is never created in a directory that has another member's data.
//!
//! *Contract.* Stricter than `bootstrap` in `server/etcdserver/bootstrap.go` of etcd v3.7, which
//! creates a new log next to any database that it finds.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::{LogIndex, MemberId, Moment};
use proto::raftpb::{ConfChange, ConfChangeType, Entry, EntryType};
use storage::bolt::{self, Database};
use storage::datadir::{self, DataDir};
use storage::disk::{Disk, Open};
use storage::wal::{self, Contents};
use store::{Member, Store, StoreOptions, schema};

use crate::bootstrap::{FileOptions, Identity, StartError, directory};

/// The database that a member starts with.
pub(crate) enum Found {
    /// The member's database, with the index of its last entry. [`Found::load`] validates it.
    Existing(Box<Database>, LogIndex),
    /// There is no database yet; the log has all entries.
    Missing,
    /// The database is damaged. Its file is kept until another member has sent a copy.
    Damaged(Box<StartError>),
    /// The database that was received with the log's snapshot has yet to replace the older
    /// database.
    Received { path: PathBuf, view: bolt::View, index: LogIndex, replaces: LogIndex },
}

impl Found {
    /// Finds the database to start with, without changing anything.
    pub(crate) fn inspect(
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        options: &FileOptions,
        snapshot: LogIndex,
    ) -> Result<Self, StartError> {
        let path = dir.database();
        let (mut replaces, mut damage) = (LogIndex(0), None);
        if is_nonempty_file(&**disk, &path)? {
            match open_own(disk, dir, options, snapshot) {
                Ok((database, index)) if index >= snapshot => {
                    return Ok(Self::Existing(Box::new(database), index));
                }
                Ok((database, index)) => {
                    replaces = index;
                    // The database may be behind because its newest meta page is damaged.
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

    /// Loads the store. If rows of the member's own database cannot be read, the database counts as
    /// damaged from then on: without checksums, damage may show only at this point.
    pub(crate) fn load(
        &mut self,
        options: &StoreOptions,
        now: Moment,
    ) -> Result<Option<Store>, StartError> {
        let loaded = self.view().map(|view| Store::open(view, options.clone(), now));
        let mut loaded = loaded.transpose().map_err(StartError::from);
        // Also after a failure, because a damaged tree would be its cause.
        if let Self::Existing(database, _) = self
            && let Err(error) = database.validate()
        {
            loaded = Err(error.into());
        }
        match loaded {
            Err(error) if error.is_damage() && matches!(self, Self::Existing(..)) => {
                *self = Self::Damaged(Box::new(error));
                Ok(None)
            }
            loaded => loaded,
        }
    }

    /// The index of the last entry in the database.
    pub(crate) const fn index(&self) -> LogIndex {
        match self {
            Self::Existing(_, index) | Self::Received { index, .. } => *index,
            Self::Missing | Self::Damaged(_) => LogIndex(0),
        }
    }

    /// A view of the database, if there is a usable one.
    fn view(&self) -> Option<bolt::View> {
        match self {
            Self::Existing(database, _) => Some(database.view()),
            Self::Received { view, .. } => Some(view.clone()),
            Self::Missing | Self::Damaged(_) => None,
        }
    }

    /// The last index of the database that a received database replaces.
    pub(crate) const fn replaces(&self) -> Option<LogIndex> {
        match self {
            Self::Received { replaces, .. } => Some(*replaces),
            Self::Existing(..) | Self::Missing | Self::Damaged(_) => None,
        }
    }

    /// Opens the database under its final name. Call this only after the log is durable and all
    /// views of the database are dropped.
    pub(crate) fn take(
        self,
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        options: &FileOptions,
    ) -> Result<Database, StartError> {
        match self {
            Self::Existing(database, _) => {
                // An earlier process may have been killed right after renaming the database. Sync,
                // so that a power loss cannot bring the old file back once its checksums are
                // replaced.
                disk.sync_dir(&dir.snap()).map_err(directory(dir.snap(), "sync"))?;
                return Ok(*database);
            }
            // Use an empty temporary database, which the next start deletes.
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

/// Opens the member's database, and returns it with the index of its last entry.
fn open_own(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    options: &FileOptions,
    snapshot: LogIndex,
) -> Result<(Database, LogIndex), StartError> {
    let mut database =
        Database::open_unvalidated(disk, &dir.database(), dir.sums(), options.database)?;
    let index = Store::consistent_index(&database.view());
    if !index.as_ref().is_ok_and(|index| *index >= snapshot) {
        // This database will not be loaded. If damage is the reason, a repair can help.
        database.validate()?;
    }
    Ok((database, index?))
}

/// Whether the file exists and is not empty. An interrupted creation leaves an empty file.
fn is_nonempty_file(disk: &dyn Disk, path: &Path) -> Result<bool, StartError> {
    if !disk.exists(path).map_err(directory(path, "read"))? {
        return Ok(false);
    }
    let file = disk.open(path, Open::Read).map_err(directory(path, "open"))?;
    Ok(file.len().map_err(directory(path, "measure"))? > 0)
}

/// Returns the identity in the log. Fails if the log ends before `database`, the database's last
/// index, or if it has committed entries that only etcd can apply.
pub(crate) fn check_log(
    dir: &DataDir,
    log: &Contents,
    database: LogIndex,
) -> Result<Identity, StartError> {
    let identity = Identity::decode(&log.metadata).map_err(StartError::Metadata)?;
    let last = LogIndex(log.entries.last().map_or(log.start.index(), Entry::index));
    if database > last {
        return Err(StartError::LogBehind { dir: dir.wal().into(), last, database });
    }
    let commit = log.hard_state.commit();
    for entry in log.entries.iter().take_while(|entry| entry.index() <= commit) {
        // Requests of v2 clients are checked later, by the inspection of the v2 data.
        if !store::is_of_users(entry) {
            Store::check(entry)?;
        }
    }
    Ok(identity)
}

/// Fails if the database belongs to another cluster than the log. All clusters use the same
/// indexes, so later entries would otherwise be applied to the wrong state without notice.
pub(crate) fn check_database(
    dir: &DataDir,
    own: MemberId,
    store: &Store,
    log: &Contents,
) -> Result<(), StartError> {
    let shared = store.handle();
    let members = shared.members();
    let is_known =
        members.iter().any(|member| member.id == own) || shared.removed_members().contains(&own);
    if is_known && crate::origin::lacks_restored_log(store, &log.start) {
        return Err(StartError::LogBeforeRestore(dir.wal().into()));
    }
    if is_known || members.is_empty() {
        return Ok(());
    }
    // A member that joined appears in the database only once the entry that added it is applied.
    let was_member = log.start.conf_state.as_ref().is_some_and(|state| {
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
    let mut done = log.entries.iter().take_while(|entry| entry.index() <= applied);
    if !was_member && !done.any(adds_own) {
        return Ok(());
    }
    let members: Vec<String> = members.iter().map(|member| member.id.to_string()).collect();
    let (path, members) = (dir.database(), members.join(", "));
    Err(StartError::ForeignDatabase { path, members, own })
}

/// The index of the last entry in the database; `None` if the file is missing or empty. Reads only
/// a small part of the file.
pub(crate) fn last_entry(
    disk: &dyn Disk,
    dir: &DataDir,
    options: &FileOptions,
) -> Result<Option<LogIndex>, StartError> {
    let database = dir.database();
    if !is_nonempty_file(disk, &database)? {
        return Ok(None);
    }
    let view = bolt::View::glance(disk, &database, options.database.cache_bytes)?;
    Ok(Some(Store::consistent_index(&view)?))
}

/// The IDs of the directory's member, if it has a readable log.
pub fn read_identity(disk: &dyn Disk, dir: &DataDir) -> Option<Identity> {
    Identity::decode(&wal::metadata(disk, dir.wal())?).ok()
}

/// The members as of the last commit of the database, or none if it cannot be read.
pub fn read_members(disk: &dyn Disk, dir: &DataDir, options: &FileOptions) -> Vec<Member> {
    let view = bolt::View::glance(disk, &dir.database(), options.database.cache_bytes);
    let rows = view.iter().flat_map(|view| view.scan(schema::MEMBERS, &[]).map_while(Result::ok));
    rows.filter_map(|(_, row)| Member::from_json(&row).ok()).collect()
}

/// Fails if the directory has data of a member whose log is lost or elsewhere. A new log would
/// start at index 1 and reuse the indexes of the entries in the database. (etcd does that, and
/// serves the old data as the new cluster's.) A database without any entry is allowed, because etcd
/// creates the database before the log.
pub fn check_new(disk: &dyn Disk, dir: &DataDir, options: &FileOptions) -> Result<(), StartError> {
    wal::check_own(disk, dir.wal())?;
    // After an interrupted restore, an empty cluster must not be served.
    let unfinished = dir.root().join(datadir::UNFINISHED);
    if disk.exists(&unfinished).map_err(directory(unfinished.clone(), "read"))? {
        return Err(StartError::Unfinished(unfinished));
    }
    let missing = |found| StartError::LogMissing { dir: dir.wal().into(), found };
    let database = dir.database();
    match last_entry(disk, dir, options)? {
        None => {}
        // This database will be opened right after the log is created, so check it fully now.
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
