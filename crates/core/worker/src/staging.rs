//! The files of `--restore-from`, from an empty directory to an ordinary restored one.
//!
//! ```text
//!  begin ─► snap/db.tmp.staged ─► seal ─► node::join ─► publish: snap/db, *.snap, then the WAL
//! ```
//!
//! *Invariants.*
//! 1. A stored nonce stands for one durable database: it is erased before that file is replaced.
//! 2. The WAL appears last, by a rename. Until then, a member without the flag refuses to start.
//! 3. Nothing is removed but the staged database, the empty marker and the unfinished WAL.
//!
//! *Absent.* Reading the source (crate `server`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::Revision;
use node::start::{Content, Founders, Record, Settings, Staged};
use storage::bolt::{self, Database, View};
use storage::datadir::{self, DataDir};
use storage::disk::{Disk, Open};
use storage::snap::Snapshots;
use store::{Member, RevKey, schema};

use crate::bootstrap::{
    FileOptions, Identity, InitialMember, StartError, check_new, directory, first_members,
};
use crate::{join_record, origin, restored};

/// If the restore is abandoned, a member of either product removes a file with this prefix.
const NAME: &str = "db.tmp.staged";

/// The restore of a member that has no WAL.
#[derive(Clone)]
pub struct Staging {
    /// The disk of the data directory.
    pub disk: Arc<dyn Disk>,
    /// The data directory.
    pub dir: DataDir,
    /// The options for its files.
    pub files: FileOptions,
    /// The founders.
    pub settings: Settings,
    /// The flags that name the source.
    pub source: String,
}

impl Staging {
    /// An empty directory that marks the restore as unfinished.
    fn marker(&self) -> PathBuf {
        self.dir.root().join(datadir::UNFINISHED)
    }

    /// The file in which the caller builds the database. It lies beside its final name, so that
    /// the rename changes only one directory.
    pub fn file(&self) -> PathBuf {
        self.dir.snap().join(NAME)
    }

    /// The record of an earlier start, if the others may have founded the cluster with its
    /// database. Otherwise the source must be read again, because it may have been corrected.
    pub fn agreed(&self) -> Result<Option<Record>, StartError> {
        let record = join_record::read(&*self.disk, &self.dir)?;
        let is_same =
            |it: &Staged| it.source == self.source && it.fingerprint == self.settings.fingerprint();
        let has_database = self.exists(&self.file())?
            || (record.is_founding() && self.exists(&self.dir.database())?);
        let is_agreed = record.nonce.is_some() && record.seen.is_some();
        Ok((has_database && is_agreed && record.restore.as_ref().is_some_and(is_same))
            .then_some(record))
    }

    /// Removes what an earlier attempt has staged, and fails unless the directory then has no data.
    pub fn discard(&self) -> Result<(), StartError> {
        if self.exists(&self.file())? {
            join_record::reset(&*self.disk, &self.dir)?;
            self.disk.remove(&self.file()).map_err(directory(self.file(), "remove"))?;
        }
        remove_marker(&*self.disk, &self.dir).map_err(directory(self.marker(), "remove"))?;
        check_new(&*self.disk, &self.dir, &self.files)?;
        origin::forget(&*self.disk, &self.dir)
    }

    /// Creates the marker and the directory of [`Self::file`]. Call [`Self::discard`] first.
    pub fn begin(&self) -> Result<(), StartError> {
        // An operator may have removed the staged database, but not its record.
        if join_record::read(&*self.disk, &self.dir)?.restore.is_some() {
            join_record::reset(&*self.disk, &self.dir)?;
        }
        // An unusable place for the log must fail now, before the founders have agreed.
        let log = self.dir.wal();
        let is_log_new = !self.exists(log)?;
        for path in [log, &self.marker(), &self.dir.snap()] {
            self.disk.create_dir_all(path).map_err(directory(path, "create"))?;
        }
        if is_log_new {
            self.disk.remove_dir_all(log).map_err(directory(log, "remove"))?;
        }
        Ok(())
    }

    /// Closes the database in [`Self::file`], and makes it durable. Returns the record for
    /// [`node::join::Joiner::new`].
    pub fn seal(
        &self,
        database: Database,
        content: Content,
        Revision(raised): Revision,
    ) -> Result<Record, StartError> {
        drop(database);
        let sync = || {
            self.disk.open(&self.file(), Open::Write)?.sync_data()?;
            self.disk.sync_dir(&self.dir.snap())?;
            self.disk.sync_dir(self.dir.root())?;
            self.dir.create(&*self.disk)
        };
        sync().map_err(directory(self.file(), "sync"))?;
        let (source, fingerprint) = (self.source.clone(), self.settings.fingerprint());
        Ok(Record {
            restore: Some(Staged { source, fingerprint, content, raised }),
            ..Record::default()
        })
    }

    /// Completes the directory, once the founders are stored. Safe to repeat after a crash.
    pub fn publish(&self) -> Result<(), StartError> {
        let Self { disk, dir, .. } = self;
        let record = join_record::read(&**disk, dir)?;
        let agreed = record.founders.as_ref().and_then(|it| Some((it, it.raised?)));
        let (Some((founders, raised)), Some(Staged { content, .. })) = (agreed, &record.restore)
        else {
            let error = io::Error::other("it was changed during the restore; start again");
            return Err(directory(dir.member(), "complete")(error));
        };
        let (members, identity) = self.members(founders, &record)?;
        if self.exists(&self.file())? {
            let mut database = Database::open(&**disk, &self.file(), self.files.database)?;
            let mut batch = restored::replace_members(&database.view(), &members)?;
            restored::raise_revision(&mut batch, Revision(raised));
            database.commit(batch)?;
        }
        let move_database = || {
            if disk.exists(&self.file())? {
                dir.forget_sums(&**disk)?;
                disk.rename(&self.file(), &dir.database())?;
            }
            disk.sync_dir(&dir.snap())?;
            remove_marker(&**disk, dir)?;
            disk.sync_dir(dir.root())
        };
        move_database().map_err(directory(self.file(), "rename"))?;
        restored::write_snapshot(&Snapshots::new(Arc::clone(disk), dir.snap()), &members)?;
        // The founders have compared this checksum, so the start need not hash every row.
        let origin = origin::Origin { revision: raised, digest: content.checksum };
        let founders = members.iter().map(|member| member.id.get()).collect();
        let record = origin::Record { origin, founders, admitted: vec![], shown: vec![] };
        origin::write(&**disk, dir, &record)?;
        Ok(restored::write_log(disk, dir.wal(), identity, &members, self.files.wal)?)
    }

    fn members(
        &self,
        founders: &Founders,
        record: &Record,
    ) -> Result<(Vec<Member>, Identity), StartError> {
        let Settings { name, members, .. } = &self.settings;
        let token = &self.settings.founding_token(founders, record);
        let listed =
            members.clone().into_iter().map(|(name, peer_urls)| InitialMember { name, peer_urls });
        first_members(name, &Vec::from_iter(listed), token, Some(founders.cluster_id()))
    }

    fn exists(&self, path: &Path) -> Result<bool, StartError> {
        self.disk.exists(path).map_err(directory(path, "read"))
    }
}

/// Removes the marker, unless it holds the files of an offline restore.
fn remove_marker(disk: &dyn Disk, dir: &DataDir) -> io::Result<()> {
    let path = dir.root().join(datadir::UNFINISHED);
    if disk.exists(&path)? && disk.list(&path)?.is_empty() {
        disk.remove_dir_all(&path)?;
    }
    Ok(())
}

/// Whether [`Staging::publish`] has written the log with this identity, and so the origin too. No
/// other restore yields the same cluster ID.
pub fn has_published(disk: &dyn Disk, dir: &DataDir, identity: Identity) -> bool {
    let Record { restore, founders, .. } = join_record::read(disk, dir).unwrap_or_default();
    restore.is_some() && founders.is_some_and(|it| it.cluster_id() == identity.cluster)
}

/// Forgets the source of a finished restore, at a start without the flag. The same flag then asks
/// for a new restore, which is refused, instead of being taken for a restart.
pub fn forget_source(disk: &dyn Disk, dir: &DataDir) -> Result<(), StartError> {
    // An abandoned restore leaves its marker, which only matters once the directory is empty again.
    drop(remove_marker(disk, dir));
    let mut record = join_record::read(disk, dir).unwrap_or_default();
    let Some(staged) = record.restore.as_mut().filter(|it| !it.source.is_empty()) else {
        return Ok(());
    };
    staged.source.clear();
    join_record::write(disk, dir, &record)
}

/// The revision of a database. A binary search finds it without reading all rows.
pub fn revision_of(view: &View) -> Result<Revision, bolt::Error> {
    // A compaction may have removed the newest rows.
    let compacted = view.get(schema::META, schema::SCHEDULED_COMPACT)?;
    let compacted = compacted.and_then(|row| schema::read_compaction(&row));
    let (mut reached, mut beyond) = (compacted.map_or(1, |it| it.0.max(1)), i64::MAX);
    while beyond - reached > 1 {
        let middle = reached.midpoint(beyond);
        let from = RevKey::first_of(Revision(middle)).encode(false);
        match view.scan(schema::KEY, from.as_ref()).next_row()? {
            Some(_) => reached = middle,
            None => beyond = middle,
        }
    }
    Ok(Revision(reached))
}
