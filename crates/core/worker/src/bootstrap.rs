//! Creates the data directory of a new member, or opens an existing Quorate or etcd directory.
//!
//! ```text
//!  create:        write a log with the metadata and one conf change per member
//!  join:          write a log with only the metadata; the leader sends the entries
//!  open:          read and check everything ─► sync the log ─► open the database ─► load the store
//!  leave_others:  commit the entire log ─► log the removal of all other members
//! ```
//!
//! *Invariants.*
//! 1. All initial members write the same first entries, byte for byte, without communicating.
//! 2. A directory that cannot be opened is left unchanged: everything is read and checked before
//!    the first write.
//! 3. A database gets its final name only after its log is durable, because the log that was read
//!    may so far exist only in the page cache.
//!
//! *Absent.* Asking a running cluster for this member's identity (crate `server`), and threads.
//!
//! *Contract.* `server/etcdserver/bootstrap.go`, `server/storage/util.go` and
//! `server/etcdserver/api/membership/member.go` of etcd v3.7.

mod remedy;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use base::{ClusterId, LogIndex, MemberId, Moment, Term};
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::Metadata;
use proto::raftpb::{ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState};
use proto::walpb;
use storage::bolt::{self, Database};
use storage::datadir::DataDir;
use storage::disk::Disk;
use storage::snap::Snapshots;
use storage::wal::{self, Locked, Wal};
use store::identity::{FIRST_TERM, first_entries};
pub use store::identity::{cluster_id, member_id};
use store::v2::Census;
use store::{Member, Store, StoreOptions};
use thiserror::Error;

use crate::damaged::{self, Damaged};
use crate::inspect::{Found, check_database, check_log, last_entry};
pub use crate::inspect::{check_new, read_identity, read_members};
use crate::old_members::OldMembers;
use crate::recorded::{Recorded, read_snapshot};
use crate::v2_migration::{V2Data, predates_databases};
use crate::{origin, staging};

/// The reasons why a member cannot start. Each message is a single line, and each reason has a
/// [remedy](Self::remedy).
#[derive(Debug, Error)]
pub enum StartError {
    /// The directory cannot be created or read.
    #[error("{}: cannot {action}: {source}", path.display())]
    Directory {
        /// The file or directory that the operation failed on.
        path: PathBuf,
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The log cannot be opened.
    #[error("write-ahead log: {0}")]
    Log(#[from] wal::Error),
    /// The database cannot be opened.
    #[error("database: {0}")]
    Database(#[from] bolt::Error),
    /// A snapshot file cannot be removed.
    #[error("snapshots: {0}")]
    Snapshots(#[from] storage::snap::Error),
    /// The state in the database cannot be loaded.
    #[error(transparent)]
    State(#[from] store::OpenError),
    /// The rows of a restored database cannot be read.
    #[error("database: {0}")]
    Origin(store::ReadError),
    /// A restore without the cluster's flags would make each member a cluster of its own.
    #[error(
        "{} was restored as a cluster of one member at {urls}, which this member does not \
         advertise, while --initial-cluster lists several members: {}",
        dir.display(),
        self.remedy()
    )]
    RestoredAlone {
        /// The data directory.
        dir: PathBuf,
        /// The peer URLs of the restored member.
        urls: String,
    },
    /// A membership change in the log cannot be decoded.
    #[error("write-ahead log: cannot decode a membership change: {0}")]
    ConfChange(proto::DecodeError),
    /// The log's metadata record, which identifies the member, cannot be decoded.
    #[error("write-ahead log: cannot decode the metadata record: {0}")]
    Metadata(proto::DecodeError),
    /// The database is older than the snapshot that the log begins with, and the database that was
    /// received with that snapshot is missing.
    #[error(
        "failed to find database snapshot file (snap: snapshot file doesn't exist): the database \
         has entry {database}, the newest snapshot is at {snapshot}"
    )]
    DatabaseBehind {
        /// The index of the last entry in the database.
        database: LogIndex,
        /// The index of the snapshot that the log begins with.
        snapshot: LogIndex,
    },
    /// The database has entries that are missing from the log. New entries would reuse their
    /// indexes and be skipped as already applied. etcd starts anyway, and loses writes.
    #[error(
        "write-ahead log: {}: the log ends at entry {last}, but the database has entry {database}: \
         the end of the log is lost; {REMEDY}",
        dir.display(),
        REMEDY = storage::REMEDY
    )]
    LogBehind {
        /// The directory of the log.
        dir: PathBuf,
        /// The index of the log's last entry, or of its snapshot if it has no entries.
        last: LogIndex,
        /// The index of the last entry in the database.
        database: LogIndex,
    },
    /// The snapshot file of an older etcd cannot be read, and it may contain v2 keys.
    #[error("snapshots: {}: {what}; {REMEDY}", path.display(), REMEDY = storage::REMEDY)]
    OldSnapshot {
        /// The snapshot file.
        path: PathBuf,
        /// Why the file cannot be read.
        what: String,
    },
    /// A request in the log of an older etcd cannot be applied.
    #[error("write-ahead log: {0}")]
    OldRequest(store::v2::ImportError),
    /// The directory has v2 keys from an older etcd, and the v2 API is not enabled.
    #[error(
        "{0} has keys of the v2 API ({census}), which would be lost: {1}",
        dir.display(),
        self.remedy()
    )]
    KeysNotServed {
        /// The data directory.
        dir: PathBuf,
        /// A count of the v2 data that was found.
        census: Census,
    },
    /// The directory has v2 keys from an older etcd, which cannot be imported because the cluster
    /// has several members.
    #[error(
        "{0} has keys of the v2 API ({census}) and belongs to a cluster of several members, \
         which could each import a different state: {1}",
        dir.display(),
        self.remedy()
    )]
    KeysOfSeveral {
        /// The data directory.
        dir: PathBuf,
        /// A count of the v2 data that was found.
        census: Census,
    },
    /// The listed members may run an etcd that is too old to apply this member's entries. The
    /// caller asks them for their versions, and opens the directory again as [`Role::Member`].
    #[error("the cluster may have members of etcd 3.4 or older")]
    PeersUnconfirmed(Vec<Member>),
    /// The log has an entry that cannot be applied.
    #[error("write-ahead log: {0}")]
    Entry(#[from] store::Fatal),
    /// The database belongs to another cluster: it does not list the log's member, although its
    /// index is past the entry that added that member.
    #[error(
        "database: {}: the database belongs to another cluster than the log: it lists the members \
         {members}, but the log belongs to member {own}. Was a restored database copied over the \
         old one? Use the whole restored directory, and the --wal-dir that belongs to it; {REMEDY}",
        path.display(),
        REMEDY = storage::REMEDY
    )]
    ForeignDatabase {
        /// The database file.
        path: PathBuf,
        /// The IDs of the members that the database lists.
        members: String,
        /// The member in the log's metadata.
        own: MemberId,
    },
    /// The database was restored with the old IDs, but the log is the old one.
    #[error(
        "write-ahead log: {}: the log is from before the restore of the database; {}",
        .0.display(),
        self.remedy()
    )]
    LogBeforeRestore(PathBuf),
    /// The directory has a database or a snapshot, but no log.
    #[error(
        "write-ahead log: {}: the log is missing, but {found} exists: the data directory was only \
         partly copied, or the log is elsewhere (--wal-dir); {REMEDY}",
        dir.display(),
        REMEDY = storage::REMEDY
    )]
    LogMissing {
        /// The directory where the log was expected.
        dir: PathBuf,
        /// A description of the file that was found.
        found: String,
    },
    /// The directory holds the temporary files of an unfinished restore.
    #[error(
        "{}: left by a restore that was interrupted or is still running; {}",
        .0.display(),
        self.remedy()
    )]
    Unfinished(PathBuf),
    /// The initial cluster configuration does not include this member's name.
    #[error("couldn't find local name \"{0}\" in the initial cluster configuration")]
    NotAMember(String),
    /// Two initial members have the same id.
    #[error("initial cluster names two members with the same peer URLs")]
    DuplicateMember,
    /// The creation of the directory was interrupted, and cannot be completed with this
    /// configuration.
    #[error(
        "the log has no entries and the database has no members, because creating the data \
         directory was interrupted; {}",
        self.remedy()
    )]
    Interrupted,
    /// `--force-new-cluster` was given for a member that was removed from its cluster.
    #[error("member {0} was removed from its cluster, so --force-new-cluster cannot use its data")]
    Removed(MemberId),
    /// `--force-new-cluster` was given for a learner, which would leave no voter.
    #[error(
        "member {} is a learner, so --force-new-cluster would leave no voter; {}",
        .0,
        self.remedy()
    )]
    Learner(MemberId),
    /// A leader has committed other entries than this member; see [`crate::contradiction`].
    #[error(
        "the leader's log contradicts the entries that this member has committed up to \
         {committed}: members may have gone back to older copies of their directories; {}",
        self.remedy()
    )]
    Contradicted {
        /// The data directory.
        dir: DataDir,
        /// This member's commit index.
        committed: LogIndex,
    },
    /// Raft rejects the restored state as inconsistent.
    #[error("{0}")]
    Consensus(#[from] raft::ConfigError),
}

impl StartError {
    /// Whether the error means that the database is damaged.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Database(error) => error.is_corrupt(),
            Self::State(store::OpenError::Damaged(damage)) => damage.is_in_data(),
            _ => false,
        }
    }
}

/// The identity of a member; fixed when its directory is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The member ID.
    pub member: MemberId,
    /// The cluster ID.
    pub cluster: ClusterId,
}

impl Identity {
    /// Decodes the log's metadata record.
    pub fn decode(metadata: &[u8]) -> Result<Self, proto::DecodeError> {
        let ids: Metadata = proto::decode(metadata)?;
        Ok(Self { member: MemberId(ids.node_id()), cluster: ClusterId(ids.cluster_id()) })
    }

    /// The identity, encoded as the log's metadata record.
    pub(crate) fn metadata(self) -> Bytes {
        let metadata =
            Metadata { node_id: Some(self.member.get()), cluster_id: Some(self.cluster.get()) };
        Bytes::from(metadata.encode_to_vec())
    }
}

/// A member of a new cluster, as configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    /// The name of the member.
    pub name: String,
    /// The peer URLs of the member.
    pub peer_urls: Vec<String>,
}

/// The options for a member's log and database files.
#[derive(Debug, Clone, Copy, Default)]
pub struct FileOptions {
    /// The options for the write-ahead log.
    pub wal: wal::Options,
    /// The options for the database.
    pub database: bolt::Options,
}

/// A member's data directory, opened and locked.
pub struct Opened {
    /// The member and cluster IDs.
    pub identity: Identity,
    /// The write-ahead log, ready for appending.
    pub wal: Wal,
    /// The snapshot files.
    pub snapshots: Snapshots,
    /// The open database file.
    pub database: Database,
    /// The store that was loaded from the database.
    pub store: Store,
    /// The state that raft starts from.
    pub restored: raft::Restored,
    /// The partly written record that was cut off the end of the log, if any.
    pub repaired: Option<wal::Repair>,
    /// Set if this start finished an interrupted snapshot installation: the last index of the
    /// database that was replaced.
    pub recovered: Option<LogIndex>,
    /// Set if the database on disk is damaged: the description of the damage. `database` is then an
    /// empty placeholder, and nothing may be applied until another member has sent a copy.
    pub damage: Option<String>,
    /// Set if the member's cluster began with a restore. Tools do not read it.
    pub origin: Option<origin::Record>,
    /// Whether the directory was restored, and has never been part of a working cluster.
    is_fresh_restore: bool,
    /// The commit index of the last hard state in the log. The database may be further ahead.
    commit_in_log: u64,
    /// The v2 data of an older etcd that has yet to be migrated.
    pub(crate) v2_data: Option<V2Data>,
}

pub(crate) fn directory(
    path: impl Into<PathBuf>,
    action: &'static str,
) -> impl FnOnce(io::Error) -> StartError {
    let path = path.into();
    move |source| StartError::Directory { path, action, source }
}

/// Creates the data directory for the member `name` of a new cluster, unless a member exists there.
pub fn create(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    name: &str,
    members: &[InitialMember],
    token: &str,
    options: &FileOptions,
) -> Result<(), StartError> {
    create_with_id(disk, dir, name, members, token, None, options)
}

/// Like [`create`], but `cluster` replaces the ID that follows from the members and the token.
pub fn create_with_id(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    name: &str,
    members: &[InitialMember],
    token: &str,
    cluster: Option<ClusterId>,
    options: &FileOptions,
) -> Result<(), StartError> {
    let interrupted = match dir.is_initialized(&**disk).map_err(directory(dir.wal(), "read"))? {
        true => match read_interrupted(disk, dir, options)? {
            None => return Ok(()),
            interrupted => interrupted,
        },
        false => {
            check_new(&**disk, dir, options)?;
            None
        }
    };
    let founding = first_members(name, members, token, cluster);
    if let Some(Interrupted { log, is_opened }) = &interrupted {
        let is_ours = founding
            .as_ref()
            .is_ok_and(|(_, identity)| identity.metadata() == log.contents().metadata);
        if *is_opened && !is_ours {
            // This member joined an existing cluster, and is waiting for its leader.
            return Ok(());
        }
        if members.is_empty() {
            // The discovery service does not return the members a second time, so the first entries
            // cannot be rebuilt.
            return Err(StartError::Interrupted);
        }
    }
    let (all, identity) = founding?;
    let metadata = identity.metadata();
    dir.create(&**disk).map_err(directory(dir.root(), "create the data directory"))?;
    let mut wal = match interrupted {
        // Only the IDs must match: the configured names may have changed since the first start.
        Some(Interrupted { log, .. }) if log.contents().metadata == metadata => {
            log.open(options.wal)?.wal
        }
        Some(_) => return Err(StartError::Interrupted),
        None => Wal::create(Arc::clone(disk), dir.wal(), metadata, options.wal)?,
    };
    // The first entries count as committed, because every initial member writes the same entries.
    let entries = first_entries(&all);
    let commit = Some(entries.len() as u64);
    let state = HardState { term: Some(FIRST_TERM.0), vote: Some(0), commit };
    wal.append(&entries, Some(&state))?;
    wal.sync()?;
    wal.close()?;
    Ok(())
}

/// The members of a new cluster, sorted by ID, and the identity of the member `name`.
pub fn first_members(
    name: &str,
    members: &[InitialMember],
    token: &str,
    cluster: Option<ClusterId>,
) -> Result<(Vec<Member>, Identity), StartError> {
    let mut all: Vec<Member> = members
        .iter()
        .map(|member| Member {
            id: member_id(&member.peer_urls, token),
            peer_urls: member.peer_urls.clone(),
            name: member.name.clone(),
            ..Member::default()
        })
        .collect();
    all.sort_by_key(|member| member.id);
    if all.windows(2).any(|pair| pair[0].id == pair[1].id) {
        return Err(StartError::DuplicateMember);
    }
    let own = all.iter().find(|member| member.name == name);
    let own = own.ok_or_else(|| StartError::NotAMember(name.to_owned()))?;
    let ids: Vec<MemberId> = all.iter().map(|member| member.id).collect();
    let identity = Identity { member: own.id, cluster: cluster.unwrap_or(cluster_id(&ids)) };
    Ok((all, identity))
}

/// Creates the data directory for a member that joins a running cluster, unless a member exists
/// there. The new log holds only the member's identity.
pub fn join(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    identity: Identity,
    options: &FileOptions,
) -> Result<(), StartError> {
    if dir.is_initialized(&**disk).map_err(directory(dir.wal(), "read"))? {
        return Ok(());
    }
    check_new(&**disk, dir, options)?;
    dir.create(&**disk).map_err(directory(dir.root(), "create the data directory"))?;
    let wal = Wal::create(Arc::clone(disk), dir.wal(), identity.metadata(), options.wal)?;
    wal.close()?;
    Ok(())
}

/// A directory without committed entries. Either its creation was interrupted, or its member has
/// joined a cluster and is waiting for the leader.
struct Interrupted {
    log: Locked,
    /// Whether a database exists. If so, the member has been started, or etcd was interrupted,
    /// since etcd creates the database before the log.
    is_opened: bool,
}

/// Returns the log if the database has no entry (see [`check_new`]) and the log has no committed
/// entry.
fn read_interrupted(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    options: &FileOptions,
) -> Result<Option<Interrupted>, StartError> {
    let entry = match last_entry(&**disk, dir, options) {
        // Leave a damaged database for `open` to deal with.
        Err(error) if error.is_damage() => return Ok(None),
        entry => entry?,
    };
    if entry.is_some_and(|entry| entry > LogIndex(0)) {
        return Ok(None);
    }
    let start = walpb::Snapshot { index: Some(0), term: Some(0), conf_state: None };
    if !wal::snapshots(&**disk, dir.wal())?.iter().all(|found| found.index() == 0) {
        return Ok(None);
    }
    let log = Locked::read(Arc::clone(disk), dir.wal(), &start)?;
    // The log may have the first entries but lack the hard state that commits them.
    let is_opened = entry.is_some();
    Ok((log.contents().hard_state.commit() == 0).then_some(Interrupted { log, is_opened }))
}

/// The purpose for which a data directory is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The member will take part in its cluster.
    Member,
    /// Like `Member`, but the versions of the other members are not known yet. If they matter,
    /// opening fails with [`StartError::PeersUnconfirmed`].
    UnconfirmedMember,
    /// The member will form a cluster of its own. The checks of [`Opened::leave_others`] run before
    /// anything is written.
    Leaver,
    /// An offline tool will change the directory, so no other member can repair a damaged database.
    Tool,
}

/// Opens the directory of a member.
pub fn open(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    options: &FileOptions,
    store: impl FnOnce(Identity) -> StoreOptions,
    now: Moment,
    role: Role,
) -> Result<Opened, StartError> {
    let is_unconfirmed = role == Role::UnconfirmedMember;
    let role = if is_unconfirmed { Role::Member } else { role };
    crate::contradiction::check(&**disk, dir, role)?;
    let at = wal::last_snapshot(&**disk, dir.wal())?;
    let (mut found, founders) = match Found::inspect(disk, dir, options, LogIndex(at.index())) {
        Err(StartError::DatabaseBehind { database: LogIndex(0), snapshot }) => {
            let founders = read_snapshot(disk, dir, &at).ok().filter(predates_databases);
            let behind = StartError::DatabaseBehind { database: LogIndex(0), snapshot };
            (Found::Missing, Some(founders.ok_or(behind)?))
        }
        found => (found?, None),
    };
    let locked = Locked::read(Arc::clone(disk), dir.wal(), &at)?;
    let log = locked.contents();
    let recorded = Recorded { disk, dir, log };
    let identity = check_log(dir, log, found.index())?;
    let store = store(identity);
    let mut inspected = found.load(&store, now)?;
    let (found, damage) = damaged::check_repairable(found, role, recorded, store.max_learners)?;
    if let Some(store) = &inspected {
        check_database(dir, identity.member, store, log)?;
    }
    let old_members =
        OldMembers::read(recorded, inspected.as_ref(), identity.member, store.max_learners);
    if let (Some(store), Some(old)) = (&mut inspected, &old_members) {
        store.correct_members(&old.applied);
    }
    if role == Role::Leaver {
        let commit = log.hard_state.commit();
        let entries = log.entries.iter();
        let entries = entries.filter(|entry| !is_pending_removal(entry, identity.member, commit));
        members_to_leave(identity.member, inspected.as_ref(), entries)?;
    }
    let state = inspected.as_ref();
    let v2_data = match &damage {
        None => V2Data::find(recorded, state, role, &store)?,
        // Any v2 keys will come with the replacement database.
        Some(_) => None,
    };
    if let Some(old) = old_members.as_ref().filter(|_| is_unconfirmed)
        && !old.unconfirmed.is_empty()
    {
        return Err(StartError::PeersUnconfirmed(old.unconfirmed.clone()));
    }
    let fresh_restore = state.filter(|store| origin::is_fresh_restore(store, log));
    let is_fresh_restore = fresh_restore.is_some();
    let unhashed = fresh_restore.filter(|_| !staging::has_published(&**disk, dir, identity));
    // Everything is checked; changes begin here.
    let origin = if role == Role::Tool { None } else { origin::establish(&**disk, dir, unhashed)? };
    let recovered = found.replaces();
    // A received database is loaded again after it has been renamed.
    let inspected = inspected.filter(|_| recovered.is_none());
    let wal::Opened { wal, hard_state, entries, repaired, .. } = locked.open(options.wal)?;
    let mut database = found.take(disk, dir, options)?;
    let is_replaced = recovered.is_some() || damage.is_some();
    crate::seal::choose(&mut database, role, is_replaced, hard_state.commit(), now)?;
    match role {
        Role::Member | Role::UnconfirmedMember => database.write_again()?,
        Role::Leaver | Role::Tool => database.write_again_unchanged()?,
    }
    let mut store = match inspected {
        Some(store) => store,
        None => Store::open(database.view(), store, now)?,
    };
    if let Some(old) = old_members.filter(|_| recovered.is_some()) {
        store.correct_members(&old.applied);
    }
    correct_by_log(&mut store, role, &at, &entries);
    if let Some(founders) = founders {
        store.found(&founders, Term(at.term()))?;
    }
    dir.remove_leftovers(&**disk).map_err(directory(dir.snap(), "remove leftovers"))?;
    // Create the buckets now, because etcd's tools consider a database without them broken.
    if database.view().buckets()?.is_empty() {
        store.commit_to(&mut database)?;
    }
    // A configuration without voters is valid: the member has joined and waits for the leader.
    let (row, damage) = match damage {
        Some(Damaged { line, members, conf_state }) => {
            store.assume_members(members);
            (conf_state, Some(line))
        }
        None => (store.handle().conf_state(), None),
    };
    let commit_in_log = hard_state.commit();
    let restored = restore(&at, store.applied().0, row, hard_state, entries);
    let snapshots = Snapshots::new(Arc::clone(disk), dir.snap());
    snapshots.remove_unrecorded(LogIndex(at.index()))?;
    Ok(Opened {
        identity,
        wal,
        snapshots,
        database,
        store,
        restored,
        repaired,
        recovered,
        damage,
        origin,
        is_fresh_restore,
        commit_in_log,
        v2_data,
    })
}

/// Corrects what etcdctl 3.4 leaves in a database from before its restore.
fn correct_by_log(store: &mut Store, role: Role, at: &walpb::Snapshot, entries: &[Entry]) {
    let applied = store.applied().0.get();
    // With their old client URLs, the members would count as started.
    if role != Role::Tool && applied == at.index() && at.term() == FIRST_TERM.0 {
        store.forget_client_urls();
    }
    // A snapshot with another term than the leader's log would make its receiver refuse that log.
    let logged = entries.iter().map(|entry| (entry.index(), entry.term()));
    let mut logged = [(at.index(), at.term())].into_iter().chain(logged);
    if let Some((_, term)) = logged.find(|(index, _)| *index == applied) {
        store.correct_term(Term(term));
    }
}

/// Builds the state that raft starts from, after the snapshot `at`. Entries in the database count
/// as committed even if the log's hard state is behind, because a commit index alone is not synced.
pub(crate) fn restore(
    at: &walpb::Snapshot,
    database: LogIndex,
    members: store::schema::ConfStateRow,
    mut hard_state: HardState,
    entries: Vec<Entry>,
) -> raft::Restored {
    let last = entries.last().map_or(at.index(), Entry::index);
    let commit = hard_state.commit().max(database.get().min(last)).max(at.index());
    hard_state.commit = Some(commit);
    raft::Restored {
        base: raft::Position { index: LogIndex(at.index()), term: Term(at.term()) },
        conf_state: ConfState {
            voters: members.voters,
            learners: members.learners,
            ..ConfState::default()
        },
        hard_state,
        entries,
    }
}

/// The result of [`Opened::leave_others`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Forced {
    /// The commit index that the log had recorded.
    pub commit_in_log: LogIndex,
    /// The new commit index, which covers the removal of the other members.
    pub commit: LogIndex,
}

impl Opened {
    /// Fails if the directory is a fresh restore of a single member that has none of `own_urls`.
    pub fn check_restored_for(&self, dir: &DataDir, own_urls: &[String]) -> Result<(), StartError> {
        if let [only] = self.store.handle().members().as_slice()
            && self.is_fresh_restore
            && !only.peer_urls.iter().any(|url| own_urls.contains(url))
        {
            let (dir, urls) = (dir.root().into(), only.peer_urls.join(","));
            return Err(StartError::RestoredAlone { dir, urls });
        }
        Ok(())
    }

    /// Makes this member a cluster of its own (`--force-new-cluster`): commits its entire log,
    /// in which any entry may have been acknowledged, and then the removal of all others.
    pub fn leave_others(&mut self) -> Result<Forced, StartError> {
        let (member, restored) = (self.identity.member, &mut self.restored);
        let (entries, before) = (&mut restored.entries, restored.hard_state);
        // The log is written again from the first entry that changes.
        let mut unchanged = entries.len();
        for (at, entry) in entries.iter_mut().enumerate() {
            if is_pending_removal(entry, member, before.commit()) {
                *entry = Entry { term: entry.term, index: entry.index, ..Entry::default() };
                unchanged = unchanged.min(at);
            }
        }
        let others = members_to_leave(member, Some(&self.store), &*entries)?;
        let last = entries.last().map_or(before.commit(), Entry::index).max(before.commit());
        // A torn write can keep an entry and lose the hard state with its term.
        let term = entries.last().map_or(0, Entry::term).max(before.term());
        entries.extend(removal_entries(member, &others, term, last));
        let commit = entries.last().map_or(last, Entry::index).max(last);
        restored.hard_state = HardState { term: Some(term), commit: Some(commit), ..before };
        self.wal.append(&entries[unchanged..], Some(&restored.hard_state))?;
        self.wal.sync()?;
        Ok(Forced { commit_in_log: LogIndex(self.commit_in_log), commit: LogIndex(commit) })
    }
}

/// Whether `entry` removes the member `own`, and is not known to be committed. A forced start
/// cancels such an entry, which would leave no member.
fn is_pending_removal(entry: &Entry, own: MemberId, commit: u64) -> bool {
    let removes_own = |change: ConfChange| {
        change.r#type() == ConfChangeType::ConfChangeRemoveNode && change.node_id() == own.get()
    };
    entry.index() > commit
        && entry.r#type() == EntryType::EntryConfChange
        && proto::decode(entry.data()).is_ok_and(removes_own)
}

/// The members of the cluster that `own` is leaving, after `entries` are applied. Fails if `own`
/// was removed or is a learner. `state` is `None` if there is no database yet.
fn members_to_leave<'a>(
    own: MemberId,
    state: Option<&Store>,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Result<BTreeSet<MemberId>, StartError> {
    if state.is_some_and(|store| store.handle().is_removed(own)) {
        return Err(StartError::Removed(own));
    }
    let members = members_after(state, BTreeSet::new(), entries)?;
    if members.get(&own) == Some(&true) {
        return Err(StartError::Learner(own));
    }
    Ok(members.into_keys().collect())
}

/// The members after `entries` are applied to `state` or, without a state, to `founders`. The
/// value is true for a learner. As in etcd's forced start, every change counts, even one that would
/// be rejected; [`Recorded::members_at`] gives the members that applying yields.
pub(crate) fn members_after<'a>(
    state: Option<&Store>,
    founders: BTreeSet<MemberId>,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Result<BTreeMap<MemberId, bool>, StartError> {
    let mut members: BTreeMap<_, _> = founders.into_iter().map(|id| (id, false)).collect();
    let mut applied = LogIndex(0);
    if let Some(store) = state {
        let shared = store.handle();
        members.clear();
        members.extend(shared.members().into_iter().map(|member| (member.id, member.is_learner)));
        applied = store.applied().0;
    }
    let changes = entries.into_iter().filter(|entry| {
        entry.index() > applied.get() && entry.r#type() == EntryType::EntryConfChange
    });
    for entry in changes {
        let change: ConfChange = proto::decode(entry.data()).map_err(StartError::ConfChange)?;
        let id = MemberId(change.node_id());
        match change.r#type() {
            ConfChangeType::ConfChangeAddNode => {
                members.insert(id, false);
            }
            ConfChangeType::ConfChangeAddLearnerNode => {
                members.entry(id).or_insert(true);
            }
            ConfChangeType::ConfChangeRemoveNode => {
                members.remove(&id);
            }
            ConfChangeType::ConfChangeUpdateNode => {}
        }
    }
    Ok(members)
}

/// The entries that leave `own` as the only member. If `own` is not a member yet it is added first,
/// because a cluster needs a voter.
fn removal_entries(
    own: MemberId,
    members: &BTreeSet<MemberId>,
    term: u64,
    commit: u64,
) -> Vec<Entry> {
    let added = (!members.contains(&own)).then(|| {
        // etcd uses the same placeholder URL. The operator updates it later.
        let peer_urls = vec!["http://localhost:2380".to_owned()];
        let member = Member { id: own, peer_urls, ..Member::default() };
        (ConfChangeType::ConfChangeAddNode, own, Some(member.to_json().into()))
    });
    let others = members.iter().filter(|id| **id != own);
    let removed = others.map(|id| (ConfChangeType::ConfChangeRemoveNode, *id, None));
    let change = |(at, (kind, id, context)): (usize, (ConfChangeType, MemberId, Option<Bytes>))| {
        let change = ConfChange {
            r#type: Some(kind.into()),
            node_id: Some(id.get()),
            context,
            ..ConfChange::default()
        };
        Entry {
            r#type: Some(EntryType::EntryConfChange.into()),
            term: Some(term),
            index: Some(commit + 1 + at as u64),
            data: Some(change.encode_to_vec().into()),
        }
    };
    added.into_iter().chain(removed).enumerate().map(change).collect()
}
