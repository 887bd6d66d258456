//! The configuration of a member, and the observer of its events.

use std::sync::Arc;
use std::time::Duration;

use base::{Clock, LogIndex, Revision, Term};
use node::requests::lease;
use node::start::Stamp;
use node::{NodeConfig, Priority};
use proto::raftpb::Entry;
use storage::datadir::DataDir;
use storage::disk::Disk;
use store::v2::Census;
use store::{Applied, StoreOptions, Swept};
use worker::Saved;
use worker::bootstrap::{self, FileOptions, Forced, Identity, InitialMember, Role, StartError};
use worker::pump::Report;

use super::Network;
use super::threads::index_build;

/// How a new member gets its cluster. Ignored if the data directory already has a log.
#[derive(Debug, Clone)]
pub enum Beginning {
    /// The member creates a cluster, alone or with other founding members.
    Found {
        /// All founding members.
        members: Vec<InitialMember>,
        /// The cluster token, which gives clusters with the same URLs different IDs.
        token: String,
    },
    /// The member joins a running cluster to which it was added.
    Join(Identity),
    /// The member already has a log and continues from it.
    Resume,
}

/// The configuration of a member.
#[derive(Clone)]
pub struct MemberConfig {
    /// The data directory.
    pub dir: DataDir,
    /// How the member gets its cluster if the data directory is new.
    pub beginning: Beginning,
    /// Whether the member removes all other members and continues alone (`--force-new-cluster`).
    pub force_new_cluster: bool,
    /// Set if the member is configured as one of several: all spellings of its peer URLs. A restore
    /// that lists only some other URL is then rejected.
    pub listed_urls: Option<Vec<String>>,
    /// Whether all other members are known to be newer than etcd 3.4. If not, the data directory of
    /// an older cluster is rejected with [`StartError::PeersUnconfirmed`].
    pub are_peers_confirmed: bool,
    /// The number from which request IDs count up. It must be random: see [`base::RequestIds`].
    pub first_request_id: u64,
    /// The settings for connecting to other members; `None` for a member without a network.
    pub network: Option<Network>,
    /// The options for the write-ahead log and the database.
    pub files: FileOptions,
    /// The options of the node. The member fills in its ID.
    pub node: NodeConfig,
    /// The options of the store. The member fills in its ID and what depends on its threads.
    pub store: StoreOptions,
    /// How much this member is preferred as the leader.
    pub leader_priority: Priority,
    /// The maximum size of an encoded request.
    pub max_request_bytes: usize,
    /// The pause between two compaction batches; with `None` the worker chooses it.
    pub compaction_sleep_interval: Option<Duration>,
    /// How many old log segments to keep; 0 means all.
    pub max_wals: usize,
    /// How many snapshots to keep; 0 means all.
    pub max_snapshots: usize,
}

impl MemberConfig {
    pub(super) fn election(&self) -> Duration {
        self.node.heartbeat * self.node.election_ticks
    }

    /// Opens the data directory, after creating it if the member is new.
    pub(super) fn open(
        &self,
        disk: &Arc<dyn Disk>,
        clock: &dyn Clock,
        observer: &dyn Observer,
    ) -> Result<bootstrap::Opened, StartError> {
        let (dir, files) = (&self.dir, &self.files);
        match &self.beginning {
            Beginning::Found { members, token } => {
                bootstrap::create(disk, dir, &self.node.attributes.name, members, token, files)?;
            }
            Beginning::Join(identity) => bootstrap::join(disk, dir, *identity, files)?,
            Beginning::Resume => {}
        }
        let options = |identity: Identity| StoreOptions {
            member: identity.member,
            min_lease_ttl: lease::minimum_ttl(self.node.heartbeat, self.node.election_ticks),
            omits_foreign_ranges: true,
            defers_long_rows: true,
            join: index_build::run_in_parallel,
            ..self.store.clone()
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
            worker::stamps::fork(&**disk, dir, &opened, Stamp(self.first_request_id))?;
            let forced = opened.leave_others()?;
            worker::contradiction::forget(&**disk, dir)?;
            observer.forced(opened.identity, forced);
        } else if let Some(urls) = &self.listed_urls {
            opened.check_restored_for(dir, urls)?;
        }
        if let Some(census) = opened.dropped_v2() {
            observer.dropping_v2(census);
        } else if self.store.drops_v2_data {
            observer.no_v2_to_drop();
        }
        if let Some(census) = opened.migrate_v2(clock.now())? {
            observer.v2_keys_imported(census);
        }
        Ok(opened)
    }
}

/// Receives events from the member's threads, for logs and metrics. The methods must not block.
pub trait Observer: Send + Sync {
    /// A batch of entries was written to the log and synced.
    fn wal_synced(&self, took: Duration);
    /// The database was committed.
    fn database_committed(&self, took: Duration);
    /// Whether reads of the database often wait for the disk.
    fn are_reads_cold(&self) -> bool {
        false
    }
    /// An entry was applied.
    fn applied(&self, applied: &Applied, entry: &Entry, took: Duration);
    /// A batch of entries or a snapshot was applied. `position` has the index and the term of its
    /// last entry, and the revision after it.
    fn batch_applied(&self, _position: (LogIndex, Term, Revision), _begun_unix_ms: u64) {}
    /// The file of a raft snapshot was saved to disk.
    fn snapshot_saved(&self, saved: Saved);
    /// The snapshot at `index` was recorded in the log, so that a restart can begin there.
    fn snapshot_recorded(&self, _index: LogIndex) {}
    /// This many old WAL and snapshot files wait for their removal.
    fn obsolete_files(&self, _files: usize) {}
    /// A database received from another member was saved to disk.
    fn database_received(&self, _took: Duration) {}
    /// A compaction finished one batch of rows.
    fn slice_swept(&self, _swept: Swept, _took: Duration) {}
    /// The node has an event for operators.
    fn report(&self, _report: Report) {}
    /// The leader sent `count` heartbeats late, the latest of them by `exceeded`.
    fn heartbeats_late(&self, _count: u64, _exceeded: Duration) {}
    /// The system has woken the thread that runs raft `delay` after its timer.
    fn woke_late(&self, _delay: Duration) {}
    /// A long compaction has found `rows_left` rows that it has yet to remove.
    fn compaction_continues(&self, _revision: i64, _rows_left: usize, _took: Duration) {}
    /// A compaction has removed its rows.
    fn compaction_finished(&self, revision: i64, took: Duration);
    /// A torn write was truncated from the end of the log.
    fn wal_repaired(&self, what: &str);
    /// One of the database's two meta pages is corrupt, and the other was used.
    fn meta_page_damaged(&self, what: &str);
    /// A snapshot is about to replace all state.
    fn installing(&self, _index: u64, _term: u64) {}
    /// The snapshot has replaced all state.
    fn installed(&self, _index: u64, _term: u64, _took: Duration) {}
    /// Startup finished installing a database that was received before the last exit.
    fn recovered(&self, _before: u64, _snapshot: u64) {}
    /// `--force-new-cluster` has removed all other members.
    fn forced(&self, _identity: Identity, _what: Forced) {}
    /// The v2 keys of an older etcd were imported.
    fn v2_keys_imported(&self, _what: Census) {}
    /// The v2 keys of an older etcd are about to be deleted.
    fn dropping_v2(&self, _what: Census) {}
    /// The member was asked to delete the v2 keys of an older etcd, but deletes none.
    fn no_v2_to_drop(&self) {}
    /// Something happened on the connection to another member.
    fn peer_event(&self, _event: &peer::Event) {}
    /// Messages from other members were dropped; `count` is the total since startup.
    fn messages_dropped(&self, _count: u64) {}
    /// Whether peer events of this level are logged.
    fn wants_peer_events(&self, _level: peer::Level) -> bool {
        false
    }
}
