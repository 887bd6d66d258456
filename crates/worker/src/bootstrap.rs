//! Creates the data directory of a new member, and opens an existing one: ours or etcd's.
//!
//! ```text
//!  create: metadata, one conf change a member ─► wal      (which makes the member an existing one)
//!  join:   metadata alone ─► wal                          (the cluster's leader sends the rest)
//!  open:   wal snapshots ─► all is read, checked ─► wal, durable ─► database (or a received one
//!          in its files) ─► store
//!  alone:  uncommitted entries dropped, the other members removed ─► wal
//! ```
//!
//! *Invariants.*
//! 1. Every first member writes the same entries, byte for byte, without having talked to another.
//! 3. What cannot be opened is left as it was: everything is read and checked before the first
//!    change.
//! 4. A database gets its name only when the log that belongs to it is durable: what was read of it
//!    may be in the page cache only.
//!
//! *Absent.* Asking the members of a running cluster for this one's identity (crate `server`);
//! threads.
//!
//! *Contract.* `server/etcdserver/bootstrap.go`, `server/storage/util.go` and
//! `server/etcdserver/api/membership/member.go` of etcd v3.7.

use std::collections::BTreeSet;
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
pub use crate::found::check_new;
use crate::found::{Found, check_database, check_log, last_entry};
use crate::old::{Inspection, V2Data, V2Source};
use crate::old_members::OldMembers;

/// Why a member cannot start. One line.
#[derive(Debug, Error)]
pub enum StartError {
    /// The directory cannot be created or read.
    #[error("{}: cannot {action}: {source}", path.display())]
    Directory {
        /// The path.
        path: PathBuf,
        /// The operation.
        action: &'static str,
        /// The error of the system.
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
    /// The state in it cannot be served.
    #[error(transparent)]
    State(#[from] store::OpenError),
    /// A change of the members in the log cannot be read.
    #[error("write-ahead log: a change of the members is not etcd's: {0}")]
    ConfChange(proto::DecodeError),
    /// The log has no metadata of a member.
    #[error("write-ahead log: the metadata record is not etcd's: {0}")]
    Metadata(proto::DecodeError),
    /// The database is older than the snapshot that the log begins with, and the one received with
    /// it is missing.
    #[error(
        "failed to find database snapshot file (snap: snapshot file doesn't exist): the database \
         has entry {database}, the newest snapshot is at {snapshot}"
    )]
    DatabaseBehind {
        /// The last entry that the database has.
        database: LogIndex,
        /// Where the log begins.
        snapshot: LogIndex,
    },
    /// The database has entries that the log does not have any more. New entries would get their
    /// indexes, and be skipped as applied: etcd goes on like that, and loses writes.
    #[error(
        "write-ahead log: {}: it ends at entry {last}, but the database has entry {database}: the \
         end of the log is lost; {REMEDY}",
        dir.display(),
        REMEDY = storage::REMEDY
    )]
    LogBehind {
        /// Where the log is.
        dir: PathBuf,
        /// Its last entry, or the snapshot that it begins with.
        last: LogIndex,
        /// The last entry that the database has.
        database: LogIndex,
    },
    /// The snapshot of an older etcd cannot be read, and it may have keys of users.
    #[error("snapshots: {}: {what}; {REMEDY}", path.display(), REMEDY = storage::REMEDY)]
    OldSnapshot {
        /// The file.
        path: PathBuf,
        /// The reason.
        what: String,
    },
    /// A request in the log of an older etcd cannot be applied.
    #[error("write-ahead log: {0}")]
    OldRequest(String),
    /// An older etcd has left keys that would not be served.
    #[error(
        "{0} has keys of the v2 API ({census}), which would be lost: start with --enable-v2 to \
         serve them, or make them keys of v3 by `quorate utl v2-to-v3 --data-dir {0}`",
        dir.display()
    )]
    KeysNotServed {
        /// The data directory.
        dir: PathBuf,
        /// The member's files.
        census: Census,
    },
    /// The same, and other members have theirs.
    #[error(
        "{0} has keys of the v2 API ({census}) and is of a cluster of several members, who could \
         take them up each in another state: stop all of them, start this one with \
         --force-new-cluster, and add the others again with empty directories",
        dir.display()
    )]
    KeysOfSeveral {
        /// The data directory.
        dir: PathBuf,
        /// The member's files.
        census: Census,
    },
    /// These other members may run an etcd that cannot apply the entries of this one. The caller
    /// asks them for their versions, and opens the directory again as [`Role::Member`].
    #[error("the cluster may have members of etcd 3.4 or older")]
    PeersUnconfirmed(Vec<Member>),
    /// The log needs what is missing.
    #[error("write-ahead log: {0}")]
    Entry(#[from] store::Fatal),
    /// The database does not know the member whose log this is, although it has the entry that
    /// added that member.
    #[error(
        "database: {}: it is of another cluster than the log: its members are {members}, and the log \
         is of member {own}. Was a restored database copied over the old one? A restored directory \
         is to be used whole; {REMEDY}",
        path.display(),
        REMEDY = storage::REMEDY
    )]
    ForeignDatabase {
        /// The database.
        path: PathBuf,
        /// The members in it.
        members: String,
        /// The member in the log's metadata.
        own: MemberId,
    },
    /// There is the data of a member, but no log.
    #[error(
        "write-ahead log: {}: there is none, but {found} is there: the directory was copied in \
         part, or the log is elsewhere (--wal-dir); {REMEDY}",
        dir.display(),
        REMEDY = storage::REMEDY
    )]
    LogMissing {
        /// Where it should be.
        dir: PathBuf,
        /// The member's files.
        found: String,
    },
    /// There is no member yet, but a part of one.
    #[error(
        "{}: left by a restore that was interrupted, or of one that still goes on; remove it and restore \
         again, or only remove it for a member without data",
        .0.display()
    )]
    Unfinished(PathBuf),
    /// The initial members do not name this one.
    #[error("couldn't find local name \"{0}\" in the initial cluster configuration")]
    NotAMember(String),
    /// Two initial members have the same id.
    #[error("initial cluster names two members with the same peer URLs")]
    DuplicateMember,
    /// The log of a new member ends before its first entries.
    #[error("the log has no entries and the database no members: the directory was left half made")]
    Interrupted,
    /// A member that was removed cannot be the one that remains.
    #[error(
        "member {0} was removed from its cluster: --force-new-cluster cannot make a cluster of it"
    )]
    Removed(MemberId),
    /// Raft refuses the restored state.
    #[error("{0}")]
    Consensus(#[from] raft::ConfigError),
}

impl StartError {
    /// Whether the database does not hold what was written to it.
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
    /// The member.
    pub member: MemberId,
    /// The cluster.
    pub cluster: ClusterId,
}

impl Identity {
    /// The record at the head of the log.
    fn metadata(self) -> Bytes {
        let metadata =
            Metadata { node_id: Some(self.member.get()), cluster_id: Some(self.cluster.get()) };
        Bytes::from(metadata.encode_to_vec())
    }
}

/// A member of a new cluster, as configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    /// Its name.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
}

/// How files are written.
#[derive(Debug, Clone, Copy)]
pub struct FileOptions {
    /// The log.
    pub wal: wal::Options,
    /// The database.
    pub database: bolt::Options,
}

/// Everything that a member's disk holds, opened and locked.
pub struct Opened {
    /// Its identity.
    pub identity: Identity,
    /// The log, to append to.
    pub wal: Wal,
    /// The snapshot files.
    pub snapshots: Snapshots,
    /// The database.
    pub database: Database,
    /// The state in it.
    pub store: Store,
    /// The state that raft starts from.
    pub restored: raft::Restored,
    /// A torn end that was cut off the log.
    pub repaired: Option<wal::Repair>,
    /// The last entry of the database that was replaced by a received one at this start: the member
    /// had ended in between.
    pub recovered: Option<LogIndex>,
    /// The database on disk is damaged, and this one empty: nothing may be applied before another
    /// member has lent its own.
    pub damage: Option<String>,
    /// The commit index of the last hard state in the log. The database may have more.
    commit_in_log: u64,
    /// The keys of the v2 API that an older etcd has left.
    pub(crate) v2_data: Option<V2Data>,
}

pub(crate) fn directory(
    path: impl Into<PathBuf>,
    action: &'static str,
) -> impl FnOnce(io::Error) -> StartError {
    let path = path.into();
    move |source| StartError::Directory { path, action, source }
}

/// Creates the directory of a new cluster's member `name`. Does nothing when a member is there.
pub fn create(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    name: &str,
    members: &[InitialMember],
    token: &str,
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
    let founding = first_members(name, members, token);
    if let Some(Interrupted { log, is_opened }) = &interrupted {
        let is_ours =
            founding.as_ref().is_ok_and(|(_, identity)| identity.metadata() == *log.metadata());
        if *is_opened && !is_ours {
            // It was added to a cluster, and waits for the leader.
            return Ok(());
        }
        if members.is_empty() {
            // The discovery service does not return the members a second time.
            return Err(StartError::Interrupted);
        }
    }
    let (all, identity) = founding?;
    let metadata = identity.metadata();
    dir.create(&**disk).map_err(directory(dir.root(), "create the data directory"))?;
    let mut wal = match interrupted {
        // The configured names may differ from those at the first start.
        Some(Interrupted { log, .. }) if *log.metadata() == metadata => log.open(options.wal)?.wal,
        Some(_) => return Err(StartError::Interrupted),
        None => Wal::create(Arc::clone(disk), dir.wal(), metadata, options.wal)?,
    };
    // All of them are committed: they are the same on all members.
    let entries = first_entries(&all);
    let commit = Some(entries.len() as u64);
    let state = HardState { term: Some(FIRST_TERM.0), vote: Some(0), commit };
    wal.append(&entries, Some(&state))?;
    wal.sync()?;
    wal.close()?;
    Ok(())
}

/// The members of a new cluster, by their ids, and which of them is this one.
fn first_members(
    name: &str,
    members: &[InitialMember],
    token: &str,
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
    let identity = Identity { member: own.id, cluster: cluster_id(&ids) };
    Ok((all, identity))
}

/// Creates the directory of a member that was added to a running cluster: its log has its identity,
/// and nothing else. Does nothing when a member is there.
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

/// A directory whose creation was interrupted before its first entries were durable, or that of a
/// member which waits for the leader of the cluster that it was added to.
struct Interrupted {
    log: Locked,
    /// Whether there is a database: then the member has been started, or etcd, which creates that
    /// before the log, was interrupted.
    is_opened: bool,
}

/// Reads it, where no entry is in the database (see [`check_new`]) and none committed in the log.
fn read_interrupted(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    options: &FileOptions,
) -> Result<Option<Interrupted>, StartError> {
    let entry = match last_entry(&**disk, dir, options) {
        // Whoever opens it judges that.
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
    // Entries may be there without the state after them that commits them.
    let is_opened = entry.is_some();
    Ok((log.hard_state().commit() == 0).then_some(Interrupted { log, is_opened }))
}

/// Why a member is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// To take part in its cluster.
    Member,
    /// The same, but the versions of the other members are not known: where they matter, the
    /// directory is refused with [`StartError::PeersUnconfirmed`].
    UnconfirmedMember,
    /// To leave the other members: what [`Opened::leave_others`] would refuse is refused before the
    /// first change.
    Leaver,
    /// To be changed by a tool. No other member can repair its database meanwhile.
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
    let at = wal::snapshots(&**disk, dir.wal())?.pop().unwrap_or_default();
    let files = V2Source { disk, dir, at: &at };
    let (mut found, founders) = match Found::inspect(disk, dir, options, LogIndex(at.index())) {
        Err(StartError::DatabaseBehind { database: LogIndex(0), snapshot }) => {
            let founders = files.founders();
            let behind = StartError::DatabaseBehind { database: LogIndex(0), snapshot };
            (Found::Missing, Some(founders.ok_or(behind)?))
        }
        found => (found?, None),
    };
    let log = Locked::read(Arc::clone(disk), dir.wal(), &at)?;
    let identity = check_log(dir, &log, &at, found.index())?;
    let store = store(identity);
    let mut inspected = found.load(&store, now)?;
    let (found, damage) = damaged::judge(found, role, files, &log, store.learners_max)?;
    if let Some(store) = &inspected {
        check_database(dir, identity.member, store, &log, &at)?;
    }
    let old_members =
        OldMembers::read(files, &log, inspected.as_ref(), identity.member, store.learners_max);
    if let (Some(store), Some(old)) = (&mut inspected, &old_members) {
        store.correct_members(&old.applied);
    }
    if role == Role::Leaver {
        let commit = log.hard_state().commit();
        let entries = log.entries().iter().take_while(|entry| entry.index() <= commit);
        members_to_leave(identity.member, inspected.as_ref(), entries)?;
    }
    let (state, serves_v2, drops_v2) = (inspected.as_ref(), store.serves_v2, store.drops_v2);
    let v2_data = match &damage {
        None => Inspection { files, log: &log, state, role, serves_v2, drops_v2 }.inspect()?,
        // Whatever there was is in the database that comes.
        Some(_) => None,
    };
    if let Some(old) = old_members.as_ref().filter(|_| is_unconfirmed)
        && !old.unconfirmed.is_empty()
    {
        return Err(StartError::PeersUnconfirmed(old.unconfirmed.clone()));
    }
    // Everything is checked; changes begin here.
    let recovered = found.replaces();
    // One that was received is read again under its own name.
    let inspected = inspected.filter(|_| recovered.is_none());
    let wal::Opened { wal, hard_state, entries, repaired, .. } = log.open(options.wal)?;
    let mut database = found.take(disk, dir, options)?;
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
    if let Some(founders) = founders {
        store.found(&founders, Term(at.term()))?;
    }
    dir.remove_leftovers(&**disk).map_err(directory(dir.snap(), "remove leftovers"))?;
    // etcd's tools take a database without its buckets for a broken one.
    if database.view().buckets()?.is_empty()
        && let Some(frozen) = store.freeze()
    {
        store.committed(database.commit(frozen.batch())?);
    }
    // Without any voter the member waits for a leader that knows it: it was added to a cluster.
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
        commit_in_log,
        v2_data,
    })
}

/// Raft starts behind the snapshot. The entries after it that the database has were committed, also
/// where the log's last hard state lacks that: a commit index alone is not synced.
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
    /// The commit index in the log.
    pub commit_in_log: LogIndex,
    /// The commit index now.
    pub commit: LogIndex,
    /// Entries after the former one, which are not known to be committed.
    pub discarded: usize,
}

impl Opened {
    /// Makes this member a cluster of its own with all its data (`--force-new-cluster`): drops the
    /// entries that are not committed, and commits the removal of every other member.
    pub fn leave_others(&mut self) -> Result<Forced, StartError> {
        let member = self.identity.member;
        let restored = &mut self.restored;
        // At least what the database has: see `restore`.
        let commit = restored.hard_state.commit();
        let retained = restored.entries.iter().take_while(|entry| entry.index() <= commit).count();
        let others = members_to_leave(member, Some(&self.store), &restored.entries[..retained])?;
        let discarded = restored.entries.len() - retained;
        restored.entries.truncate(retained);
        let term = restored.hard_state.term();
        let entries = removal_entries(member, &others, term, commit);
        let last = commit + entries.len() as u64;
        let commit_in_log = LogIndex(self.commit_in_log);
        let state = HardState { commit: Some(last), ..restored.hard_state };
        self.wal.append(&entries, Some(&state))?;
        self.wal.sync()?;
        restored.entries.extend(entries);
        restored.hard_state = state;
        Ok(Forced { commit_in_log, commit: LogIndex(last), discarded })
    }
}

/// The members of the cluster of `own`, which is to leave it, when these entries are applied. There
/// is no state before the first entry is.
fn members_to_leave<'a>(
    own: MemberId,
    state: Option<&Store>,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Result<BTreeSet<MemberId>, StartError> {
    if state.is_some_and(|store| store.handle().is_removed(own)) {
        return Err(StartError::Removed(own));
    }
    members_after(state, BTreeSet::new(), entries)
}

/// The members when these entries are applied to the state, or, without one, to the initial
/// members.
pub(crate) fn members_after<'a>(
    state: Option<&Store>,
    founders: BTreeSet<MemberId>,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Result<BTreeSet<MemberId>, StartError> {
    let (mut members, mut applied) = (founders, LogIndex(0));
    if let Some(store) = state {
        let shared = store.handle();
        members.clear();
        members.extend(shared.members().into_iter().map(|member| member.id));
        applied = store.applied().0;
    }
    let changes = entries.into_iter().filter(|entry| {
        entry.index() > applied.get() && entry.r#type() == EntryType::EntryConfChange
    });
    for entry in changes {
        let change: ConfChange = proto::decode(entry.data()).map_err(StartError::ConfChange)?;
        let id = MemberId(change.node_id());
        match change.r#type() {
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                members.insert(id);
            }
            ConfChangeType::ConfChangeRemoveNode => {
                members.remove(&id);
            }
            ConfChangeType::ConfChangeUpdateNode => {}
        }
    }
    Ok(members)
}

/// Entries that leave `own` as the only member. It is added first where it is missing: a cluster
/// needs a voter.
fn removal_entries(
    own: MemberId,
    members: &BTreeSet<MemberId>,
    term: u64,
    commit: u64,
) -> Vec<Entry> {
    let added = (!members.contains(&own)).then(|| {
        // etcd's own words: the operator updates the address later.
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
