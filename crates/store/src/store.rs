//! The writer's half of the store: opening a database, freezing what is applied for its commit,
//! publishing views, and removing what compactions drop.
//!
//! ```text
//!  apply(entry) ─► active table ─ freeze() ─► frozen table ─► batch ─► (committed elsewhere)
//!       │                                        ▲                          │
//!       └─► publish(view)                        └──── committed(view) ◄────┘
//! ```
//!
//! *Invariants.*
//! 1. A batch carries the index and term of the last entry whose changes it holds.
//! 2. `frozen <= applied`; one frozen table at most.
//! 3. `swept <= compacted <= revision`.
//!
//! *Absent.* Writing to disk: the batch goes to the owner of the database.
//!
//! *Contract.* `applySnapshot` of `server/etcdserver/server.go` of etcd v3.7.

use std::sync::Arc;
use std::time::Duration;

use base::mutant::{Mutant, is_on};
use base::{LogIndex, MemberId, Moment, Revision, Term};
use bytes::Bytes;
use storage::bolt;

use crate::auth::{AuthState, Tokens};
use crate::backend::{Memtable, Tables};
use crate::error::{Fatal, OpenError};
use crate::lease::Lessor;
use crate::load::{self, Loaded};
use crate::membership::Membership;
use crate::mvcc::compact::{Compaction, Swept};
use crate::mvcc::{Change, Core, View};
use crate::operation::Counts;
use crate::restore::{Join, in_turn};
use crate::schema;
use crate::shared::{NO_QUOTA, Shared};
use crate::sync::{AtomicBool, AtomicU64, RwLock};
use crate::version::Version;
use crate::watch::Hub;

/// The parameters of a store.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// The member whose store it is.
    pub member: MemberId,
    /// The space quota at first ([`Shared::set_quota`]); `None` for none.
    pub quota_bytes: Option<u64>,
    /// The shortest lease, in seconds.
    pub min_lease_ttl: i64,
    /// Rows that one slice of a compaction looks at.
    pub compaction_batch: usize,
    /// Learners that this member lets the cluster have.
    pub learners_max: usize,
    /// Major and minor of the version this server announces.
    pub server_version: (u64, u64),
    /// How long a simple token lives after its last use.
    pub token_ttl: Duration,
    /// Whether transactions that another member proposed leave out what their ranges find: no
    /// caller waits for it here.
    pub omits_foreign_ranges: bool,
    /// Whether a write that returns many rows is answered with [`crate::Response::Deferred`].
    pub defers_long_rows: bool,
    /// Whether the v2 API is served: then the keys that an older etcd has for it are migrated.
    pub serves_v2: bool,
    /// Whether such keys are deleted if the API is not served. Otherwise they prevent the start.
    pub drops_v2: bool,
    /// Reads a database and builds the index of its keys, at the same time where there are threads.
    pub join: Join,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            member: MemberId::NONE,
            quota_bytes: Some(base::limits::QUOTA_DEFAULT_BYTES),
            min_lease_ttl: 2,
            compaction_batch: 1000,
            learners_max: 1,
            server_version: base::etcd::LINE,
            token_ttl: base::limits::TOKEN_TTL_DEFAULT,
            omits_foreign_ranges: false,
            defers_long_rows: false,
            serves_v2: false,
            drops_v2: false,
            join: in_turn,
        }
    }
}

/// Changes that are to be committed together.
#[derive(Debug)]
pub struct Frozen {
    /// Buckets to create.
    buckets: Vec<&'static [u8]>,
    /// Buckets to remove.
    obsolete_buckets: Vec<&'static [u8]>,
    table: Arc<Memtable>,
    /// The rows with index and term of the last entry.
    applied: Option<[(Bytes, Bytes); 2]>,
    /// The last entry whose changes it holds: the log must have synced it, and a hard state that
    /// commits it, before the commit starts.
    pub upto: LogIndex,
}

impl Frozen {
    /// For [`bolt::Database::commit`].
    pub fn batch(&self) -> bolt::Batch {
        self.batch_in_steps(|| ())
    }

    /// The same for the commit worker: it takes time for each change, which must not delay the
    /// apply worker. `pause` is called again and again, so that others can run.
    pub fn batch_in_steps(&self, pause: fn()) -> bolt::Batch {
        let mut batch = bolt::Batch::default();
        for bucket in &self.buckets {
            batch.create_bucket(bucket);
        }
        self.table.to_batch(&mut batch, pause);
        for bucket in &self.obsolete_buckets {
            batch.remove_bucket(bucket);
        }
        for (name, value) in self.applied.iter().flatten() {
            batch.put(schema::META, name.clone(), value.clone());
        }
        batch
    }

    /// Frees the changes, which takes time for each, too, unless somebody still reads them.
    pub fn free_in_steps(self, pause: fn()) {
        if let Some(table) = Arc::into_inner(self.table) {
            table.free(pause);
        }
    }
}

/// The replicated state, and its only writer.
pub struct Store {
    pub(crate) options: StoreOptions,
    pub(crate) shared: Arc<Shared>,
    core: Arc<Core>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) view: Arc<View>,
    /// The last entry that has changed the state, and its term.
    pub(crate) applied: (LogIndex, Term),
    /// The operations of the entry under way.
    pub(crate) counts: Counts,
    /// The result of the last slice of a removal.
    last_slice: Swept,
    frozen: LogIndex,
    /// Buckets that the next commit is to create.
    pub(crate) missing_buckets: Vec<&'static [u8]>,
    /// Buckets that the next commit is to remove.
    pub(crate) obsolete_buckets: Vec<&'static [u8]>,
    pub(crate) compacted: Revision,
    swept: Revision,
    removing: Option<Compaction>,
    /// Asked for while another is removing. A later one replaces it: it removes no less, and
    /// neither's hash would be remembered.
    waiting: Option<Revision>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("applied", &self.applied).field("view", &self.view).finish()
    }
}

impl Store {
    /// Reads the state of a database; an empty one gets its first rows with the next commit.
    pub fn open(view: bolt::View, options: StoreOptions, now: Moment) -> Result<Self, OpenError> {
        let loaded = Loaded::read(view, options.server_version, options.join)?;
        let first = Arc::new(loaded.first_view());
        let lessor = Lessor::new(options.min_lease_ttl);
        loaded.fill(&lessor, now);
        let shared = Arc::new(Shared {
            view: RwLock::new(Arc::clone(&first)),
            lessor,
            hub: Hub::new(first.revision()),
            membership: RwLock::new(loaded.membership),
            alarms: RwLock::new(loaded.alarms),
            auth: AuthState::new(loaded.auth),
            tokens: Tokens::new(options.token_ttl),
            storage_version: RwLock::new(loaded.storage_version),
            v2: Arc::new(loaded.v2),
            quota_bytes: AtomicU64::new(options.quota_bytes.unwrap_or(NO_QUOTA)),
            ran_short: AtomicBool::new(false),
            quota_alarm: RwLock::new(None),
        });
        let mut store = Self {
            options,
            shared,
            core: loaded.core,
            tables: loaded.tables,
            view: first,
            applied: loaded.applied,
            frozen: loaded.applied.0,
            missing_buckets: loaded.missing_buckets,
            obsolete_buckets: Vec::new(),
            compacted: loaded.compacted,
            swept: loaded.swept,
            removing: None,
            waiting: None,
            counts: Counts::default(),
            last_slice: Swept::Nothing,
        };
        store.begin();
        if is_on(Mutant::ApplyTwice) {
            store.applied.0.0 = store.applied.0.0.saturating_sub(1);
        }
        Ok(store)
    }

    /// Replaces this state by that of another database, received from a leader: readers that share
    /// this store see it from now on. Watchers continue from its history. Views taken before stay
    /// as they are. When the other database cannot be served nothing changes.
    pub fn replace(&mut self, view: bolt::View, now: Moment) -> Result<(), OpenError> {
        let loaded = Loaded::read(view, self.options.server_version, self.options.join)?;
        let first = Arc::new(loaded.first_view());
        if first.revision() < self.view.revision() || loaded.applied.0 < self.applied.0 {
            return Err(OpenError::Backwards {
                entry: loaded.applied.0,
                revision: first.revision(),
                own_entry: self.applied.0,
                own_revision: self.view.revision(),
            });
        }
        let shared = Arc::clone(&self.shared);
        shared.lessor.clear();
        loaded.fill(&shared.lessor, now);
        *shared.membership.write() = loaded.membership;
        *shared.alarms.write() = loaded.alarms;
        shared.auth.read(|earlier| {
            shared.tokens.retain_users(|user| loaded.auth.keeps_tokens(earlier, user));
        });
        shared.auth.write(|auth| *auth = loaded.auth);
        *shared.storage_version.write() = loaded.storage_version;
        shared.v2.replace(loaded.v2);
        *shared.view.write() = Arc::clone(&first);
        shared.hub.restart(first.revision());
        (self.core, self.tables, self.view) = (loaded.core, loaded.tables, first);
        (self.applied, self.frozen) = (loaded.applied, loaded.applied.0);
        self.missing_buckets = loaded.missing_buckets;
        self.obsolete_buckets.clear();
        (self.compacted, self.swept) = (loaded.compacted, loaded.swept);
        (self.removing, self.waiting) = (None, None);
        self.begin();
        Ok(())
    }

    /// Gives the members to an empty state that stands in for a damaged one until
    /// [`Store::replace`]. No row is written.
    pub fn assume_members(&mut self, members: Membership) {
        assert!(self.applied.0 == LogIndex(0), "there is a state already");
        *self.shared.membership.write() = members;
    }

    /// Whether [`Store::replace`] would accept a database received from a leader, and the last
    /// entry it has. Reads a few rows only.
    pub fn inspect(view: &bolt::View, server_version: (u64, u64)) -> Result<LogIndex, OpenError> {
        load::inspect(view, server_version)
    }

    /// Replaces the members with those that an etcd before 3.6 has in its v2 store at the same
    /// entry. A v2 store without members is ignored.
    pub fn correct_members(&mut self, actual: &Membership) {
        let table = &self.tables.active;
        let mut membership = self.shared.membership.write();
        if actual.members().next().is_some() && membership.correct(actual, table) {
            let row = serde_json::to_vec(&membership.conf_state()).expect("numbers are valid JSON");
            table.put(schema::META, schema::name(schema::CONF_STATE), row.into());
        }
    }

    /// Prepares a state that was just loaded for its first entry.
    fn begin(&mut self) {
        self.follow_cluster_version();
        if self.compacted > self.swept {
            self.removing = Some(Compaction::new(self.compacted, self.swept, false));
        }
    }

    /// The last entry that a database has, without opening a store on it; 0 for none.
    pub fn consistent_index(view: &bolt::View) -> Result<LogIndex, OpenError> {
        load::consistent_index(view)
    }

    /// The last entry that is in the state, and its term.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    /// The state that readers share.
    pub fn handle(&self) -> Arc<Shared> {
        Arc::clone(&self.shared)
    }

    /// How many changes wait to be frozen.
    pub fn changes_pending(&self) -> usize {
        let rows = self.tables.active.len();
        let has_more = self.applied.0 > self.frozen || !self.missing_buckets.is_empty();
        rows.max(usize::from(has_more))
    }

    /// The memory that changes not yet committed take.
    pub fn bytes_pending(&self) -> usize {
        self.tables.active.bytes() + self.tables.frozen.as_ref().map_or(0, |table| table.bytes())
    }

    /// Whether a frozen table waits for its commit.
    pub fn is_committing(&self) -> bool {
        self.tables.frozen.is_some()
    }

    /// Closes the active table and hands it out to be committed. `None` when nothing is pending
    /// or the table before is not committed yet.
    pub fn freeze(&mut self) -> Option<Frozen> {
        if self.is_committing() || self.changes_pending() == 0 {
            return None;
        }
        let buckets = std::mem::take(&mut self.missing_buckets);
        let obsolete_buckets = std::mem::take(&mut self.obsolete_buckets);
        let table = Arc::clone(&self.tables.active);
        let (index, term) = self.applied;
        let applied = (index > LogIndex(0)).then(|| schema::applied(self.covered(), term));
        self.frozen = index;
        let database = self.tables.database.clone();
        let frozen = Some(Arc::clone(&table));
        self.replace_tables(Tables { active: Arc::default(), frozen, database });
        Some(Frozen { buckets, obsolete_buckets, table, applied, upto: index })
    }

    /// The last entry whose changes a commit now has.
    fn covered(&self) -> LogIndex {
        if is_on(Mutant::IndexLagsBehind) { self.frozen } else { self.applied.0 }
    }

    /// `view` is the database now, and has the frozen table, if there is one. Without one its rows
    /// are those of the view before: only their pages are others.
    pub fn committed(&mut self, view: bolt::View) {
        if is_on(Mutant::CommitInTwoSteps) {
            let (active, database) =
                (Arc::clone(&self.tables.active), self.tables.database.clone());
            self.replace_tables(Tables { active, frozen: None, database });
        }
        let active = Arc::clone(&self.tables.active);
        self.replace_tables(Tables { active, frozen: None, database: view });
    }

    fn replace_tables(&mut self, tables: Tables) {
        self.tables = Arc::new(tables);
        self.publish(self.view.revision());
    }

    /// Publishes the state at `revision`.
    pub(crate) fn publish(&mut self, revision: Revision) {
        assert!(revision >= self.view.revision(), "revisions do not go back");
        let (core, tables) = (Arc::clone(&self.core), Arc::clone(&self.tables));
        self.view = Arc::new(View::new(core, tables, revision, self.compacted, self.swept));
        *self.shared.view.write() = Arc::clone(&self.view);
    }

    /// Publishes the changes of an entry, then notifies the watchers.
    pub(crate) fn publish_changes(&mut self, changes: &[Change]) {
        if changes.is_empty() {
            return;
        }
        self.publish(self.view.revision().next());
        self.shared.hub.publish(&self.view, changes);
    }

    /// Notes a compaction, which the caller has checked; its rows go in later slices.
    pub(crate) fn begin_compaction(&mut self, at: Revision) {
        if is_on(Mutant::MarkBeforeView) {
            self.core.index.write().set_compacted(at);
        }
        let previous = std::mem::replace(&mut self.compacted, at);
        self.store_compaction(at);
        if self.removing.is_some() {
            self.waiting = Some(at);
        } else {
            self.removing = Some(Compaction::new(at, previous, previous == self.swept));
        }
        self.publish(self.view.revision());
        // After the view that has it: a reader that is refused because of the mark looks for that
        // view.
        self.core.index.write().set_compacted(at);
    }

    /// Lets the next process go on with a compaction that this one does not finish.
    fn store_compaction(&self, at: Revision) {
        if is_on(Mutant::ForgetCompaction) {
            return;
        }
        let key = schema::name(schema::SCHEDULED_COMPACT);
        self.tables.active.put(schema::META, key, schema::compaction(at));
    }

    /// Whether a compaction has rows to remove.
    pub fn is_compacting(&self) -> bool {
        self.removing.is_some()
    }

    /// The newest compaction that has removed its rows. An answer to a physical compaction at or
    /// below it is due once what is pending now has been committed.
    pub fn swept(&self) -> Revision {
        self.swept
    }

    /// The result of the last slice of a removal.
    pub fn last_slice(&self) -> Swept {
        self.last_slice
    }

    /// Does one bounded slice of the removal that compactions left to do. False when nothing is
    /// left; what was removed is on disk after the next commit.
    pub fn compact_slice(&mut self) -> Result<bool, Fatal> {
        let Some(compaction) = &mut self.removing else { return Ok(false) };
        let batch = self.options.compaction_batch.max(1);
        let (core, tables) = (&self.core, &self.tables);
        let done = compaction.slice(core, tables, &tables.active, batch)?;
        self.last_slice = compaction.last;
        let Some((hash, is_complete)) = done else { return Ok(true) };
        let at = compaction.at;
        if is_complete {
            core.hashes.store(hash);
        }
        let row = schema::compaction(at);
        tables.active.put(schema::META, schema::name(schema::FINISHED_COMPACT), row);
        self.swept = at;
        self.removing = self.waiting.take().map(|next| Compaction::new(next, at, false));
        self.publish(self.view.revision());
        Ok(self.removing.is_some())
    }

    /// Updates the storage version to that of the cluster.
    pub(crate) fn follow_cluster_version(&mut self) {
        let cluster = self.shared.membership.read().version().map(Version::pair);
        let Some((major, minor)) = cluster else { return };
        let mut storage = self.shared.storage_version.write();
        let name = schema::name(schema::STORAGE_VERSION);
        if storage.as_ref().is_some_and(Version::is_native) {
            let version = Version::new(major, minor).native();
            if storage.as_ref().map(Version::pair) != Some(version.pair()) {
                self.tables.active.put(schema::META, name, version.to_string().into());
                *storage = Some(version);
            }
        } else if (major, minor) < FIRST_STORED_VERSION {
            if storage.take().is_some() {
                self.tables.active.delete(schema::META, name);
            }
        } else if storage.as_ref().map(Version::pair) != Some((major, minor)) {
            let version = Version::new(major, minor);
            self.tables.active.put(schema::META, name, version.to_string().into());
            *storage = Some(version);
        }
    }
}

/// Below it, databases have no version.
pub(crate) const FIRST_STORED_VERSION: (u64, u64) = (3, 6);

/// The active table, for the writer.
impl Store {
    pub(crate) fn table(&self) -> &Memtable {
        &self.tables.active
    }
}
