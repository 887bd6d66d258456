//! The configuration of a member, and the observer of its events.

use std::sync::Arc;
use std::time::Duration;

use base::{Clock, LeaseId, MemberId};
use node::{CommitPace, DroppedChange, NodeConfig, Relocation};
use proto::membershippb::Attributes;
use proto::raftpb::Entry;
use storage::datadir::DataDir;
use storage::disk::Disk;
use store::v2::Census;
use store::{Applied, Operation, StoreOptions, Swept};
use worker::Saved;
use worker::bootstrap::{self, FileOptions, Forced, Identity, InitialMember, Role, StartError};

use super::threads::restore;
use super::{Network, SERVER_VERSION};

/// How a member is created whose directory has no log. Ignored when there is one.
#[derive(Debug, Clone)]
pub enum Beginning {
    /// It founds a cluster, alone or with others.
    Found {
        /// All founding members.
        members: Vec<InitialMember>,
        /// What keeps clusters with equal URLs apart.
        token: String,
    },
    /// It was added to a cluster that runs.
    Join(Identity),
    /// There is a log.
    Resume,
}

/// The configuration of a member.
#[derive(Debug, Clone)]
pub struct MemberConfig {
    /// The data directory.
    pub dir: DataDir,
    /// Its name.
    pub name: String,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// How it begins when its directory is new.
    pub beginning: Beginning,
    /// Whether it becomes a cluster of its own (`--force-new-cluster`).
    pub force_new_cluster: bool,
    /// Whether all other members are known to be newer than etcd 3.4. Without that, the directory
    /// of an older cluster is refused with [`StartError::PeersUnconfirmed`].
    pub are_peers_confirmed: bool,
    /// How other members are reached; `None` for a member that has none.
    pub network: Option<Network>,
    /// How files are written.
    pub files: FileOptions,
    /// The length of a tick.
    pub heartbeat: Duration,
    /// Ticks without a leader before an election.
    pub election_ticks: u32,
    /// Whether a candidate asks for pre-votes first.
    pub pre_vote: bool,
    /// Whether a leader that is badly off hands leadership over by itself.
    pub hands_over: bool,
    /// Applied entries between two snapshots on disk.
    pub snapshot_count: u64,
    /// Applied entries retained in memory.
    pub catchup_entries: u64,
    /// When changes of the database are committed.
    pub commit_pace: CommitPace,
    /// The space quota; `None` for none.
    pub quota_bytes: Option<u64>,
    /// The largest encoded request.
    pub request_bytes_max: usize,
    /// Rows that one slice of a compaction looks at.
    pub compaction_batch: usize,
    /// The pause between two slices; without one the worker yields between them.
    pub compaction_pause: Option<Duration>,
    /// Old log segments and snapshots that are retained; 0 is no bound.
    pub retained: (usize, usize),
    /// Learners that the cluster may have.
    pub learners_max: usize,
    /// How long a simple token lives after its last use.
    pub token_ttl: Duration,
    /// Whether the v2 API is served.
    pub serves_v2: bool,
    /// Whether the v2 keys of an older etcd are deleted, unless they are served.
    pub drops_v2: bool,
}

impl MemberConfig {
    /// The shortest lease, in seconds: one and a half election timeouts, rounded up.
    pub(super) fn min_lease_ttl(&self) -> i64 {
        let ticks = 3 * self.election_ticks / 2;
        let millis = (self.heartbeat * ticks).as_millis();
        i64::try_from(millis.div_ceil(1000)).unwrap_or(i64::MAX)
    }

    pub(super) fn election(&self) -> Duration {
        self.heartbeat * self.election_ticks
    }

    /// Opens the directory, and creates it before if it is new.
    pub(super) fn open(
        &self,
        disk: &Arc<dyn Disk>,
        clock: &dyn Clock,
        observer: &dyn Observer,
    ) -> Result<bootstrap::Opened, StartError> {
        let (dir, files) = (&self.dir, &self.files);
        match &self.beginning {
            Beginning::Found { members, token } => {
                bootstrap::create(disk, dir, &self.name, members, token, files)?;
            }
            Beginning::Join(identity) => bootstrap::join(disk, dir, *identity, files)?,
            Beginning::Resume => {}
        }
        let options = |identity: Identity| StoreOptions {
            member: identity.member,
            quota_bytes: self.quota_bytes,
            min_lease_ttl: self.min_lease_ttl(),
            compaction_batch: self.compaction_batch,
            learners_max: self.learners_max,
            server_version: SERVER_VERSION,
            token_ttl: self.token_ttl,
            omits_foreign_ranges: true,
            defers_long_rows: true,
            serves_v2: self.serves_v2,
            drops_v2: self.drops_v2,
            join: restore::at_once,
        };
        let role = match (self.force_new_cluster, self.are_peers_confirmed) {
            (true, _) => Role::Leaver,
            (false, true) => Role::Member,
            (false, false) => Role::UnconfirmedMember,
        };
        let mut opened = bootstrap::open(disk, dir, files, options, clock.now(), role)?;
        if let Some(repair) = &opened.repaired {
            observer.wal_repaired(&repair.to_string());
        }
        if let Some(damage) = opened.database.damaged_meta() {
            observer.meta_page_damaged(&damage.finding());
        }
        if let Some(before) = opened.recovered {
            observer.recovered(before.get(), opened.restored.base.index.get());
        }
        if self.force_new_cluster {
            let forced = opened.leave_others()?;
            observer.forced(opened.identity, forced);
        }
        if let Some(census) = opened.dropped_v2() {
            observer.dropping_v2(census);
        }
        if let Some(census) = opened.migrate_v2(clock.now())? {
            observer.took_up(census);
        }
        Ok(opened)
    }

    pub(super) fn node(&self, member: MemberId, clock: &dyn Clock) -> NodeConfig {
        let attributes =
            Attributes { name: self.name.clone(), client_urls: self.client_urls.clone() };
        NodeConfig {
            member,
            attributes,
            heartbeat: self.heartbeat,
            election_ticks: self.election_ticks,
            pre_vote: self.pre_vote,
            hands_over: self.hands_over,
            snapshot_count: self.snapshot_count,
            catchup_entries: self.catchup_entries,
            commit_pace: self.commit_pace,
            server_version: SERVER_VERSION,
            // Raft adds the member's id, so that founders who start in the same millisecond draw
            // different times.
            seed: clock.unix_ms(),
        }
    }
}

/// Receives the events of the member's threads, for logs and metrics. Must be quick.
pub trait Observer: Send + Sync {
    /// The log was synced, and before that the waiting entries were written.
    fn wal_synced(&self, took: Duration);
    /// The database was committed.
    fn database_committed(&self, took: Duration);
    /// An entry is applied.
    fn applied(&self, applied: &Applied, entry: &Entry, took: Duration);
    /// A snapshot is on disk.
    fn snapshot_saved(&self, saved: Saved);
    /// A database that another member sends is on disk.
    fn database_received(&self, _took: Duration) {}
    /// One slice of a compaction is done.
    fn slice_swept(&self, _swept: Swept, _took: Duration) {}
    /// A request that this member made by itself is applied.
    fn own_request(&self, _operation: Operation, _took: Duration) {}
    /// This member leads, and has proposed to revoke an expired lease.
    fn lease_expired(&self, _lease: LeaseId) {}
    /// A change of the members that another member asked for was dropped.
    fn change_dropped(&self, _dropped: DroppedChange) {}
    /// So many heartbeats of this leader left too late, and by how much.
    fn heartbeats_late(&self, _count: u64, _exceeded: Duration) {}
    /// A compaction has removed its rows.
    fn compaction_finished(&self, revision: i64, took: Duration);
    /// Raft logs a line.
    fn consensus_line(&self, _line: &raft::LogLine) {}
    /// Another member's log lacks what that member has acknowledged.
    fn log_lost(&self, _lost: &raft::Lost) {}
    /// Another member leads, or none.
    fn leader_changed(&self, leader: MemberId, term: u64);
    /// This member led, its disk did not answer, and it asked another member to lead.
    fn disk_stalled(&self) {}
    /// This member led, and asked another one to lead that is nearer to a quorum.
    fn relocated(&self, _relocation: &Relocation) {}
    /// The database is damaged, and another member is asked for its own.
    fn damaged(&self, _what: &str) {}
    /// Another member's database has replaced the damaged one; the last entry that it has.
    fn repaired(&self, _index: u64) {}
    /// A torn end was cut off the log.
    fn wal_repaired(&self, what: &str);
    /// One of the two meta pages of the database is damaged; the other was used.
    fn meta_page_damaged(&self, what: &str);
    /// A snapshot is about to replace all state.
    fn installing(&self, _index: u64, _term: u64) {}
    /// The snapshot has replaced all state.
    fn installed(&self, _index: u64, _term: u64, _took: Duration) {}
    /// A database that was received before the last end was installed at this start.
    fn recovered(&self, _before: u64, _snapshot: u64) {}
    /// The member was made a cluster of its own.
    fn forced(&self, _identity: Identity, _what: Forced) {}
    /// The keys that an older etcd had for the v2 API are migrated.
    fn took_up(&self, _what: Census) {}
    /// The v2 keys of an older etcd are about to be deleted.
    fn dropping_v2(&self, _what: Census) {}
    /// An event of the connection with another member.
    fn peer_event(&self, _event: &peer::Event) {}
    /// The number of messages of other members that were dropped since the start.
    fn messages_dropped(&self, _count: u64) {}
    /// Whether events of that level are logged.
    fn wants_peer_events(&self, _level: peer::Level) -> bool {
        false
    }
}
