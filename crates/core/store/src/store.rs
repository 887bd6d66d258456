//! The writer's side of the store: opens a database, freezes applied changes for a commit,
//! publishes views, and removes compacted rows.
//!
//! ```text
//!  apply(entry) ─► active table ─ freeze() ─► frozen table ─► batch ─► (committed elsewhere)
//!       │                                        ▲                          │
//!       └─► publish(view)                        └──── committed(view) ◄────┘
//! ```
//!
//! *Invariants.*
//! 1. A batch records the index and term of the last entry whose changes it contains.
//! 2. `frozen <= applied`, and there is at most one frozen table.
//! 3. `swept <= compacted <= revision`.
//!
//! *Absent.* Writing to disk while a member runs: the owner of the database commits the batch.
//! Code that applies a log offline lends its database to [`Store::commit_to`].
//!
//! *Contract.* `applySnapshot` of `server/etcdserver/server.go` of etcd v3.7.

use std::sync::Arc;
use std::time::Duration;

use base::mutant;
use base::{LogIndex, MemberId, Moment, Revision, Term};
use bytes::Bytes;
use storage::bolt;

use crate::auth::{AuthState, Tokens};
use crate::backend::{Memtable, Tables};
use crate::error::{Fatal, OpenError};
use crate::index_build::{Join, in_turn};
use crate::lease::Lessor;
use crate::load::Loaded;
use crate::membership::Membership;
use crate::mvcc::compact::{Compaction, SLICE_ROWS_MAX, SliceWork, Swept};
use crate::mvcc::running::{CompactionEnd, Marks, Update};
use crate::mvcc::{Change, Core, View};
use crate::operation::Counts;
use crate::refused_learners::ProposedLearners;
use crate::schema;
use crate::shared::{NO_QUOTA, Shared};
use crate::sync::{AtomicBool, AtomicU64, Mutex, Ordering, RwLock};
use crate::version::Version;
use crate::watch::Hub;

/// [`Store::commit_if_full`] commits at this number of changes, or of bytes.
const OFFLINE_CHANGES_MAX: usize = 20_000;
const OFFLINE_BYTES_MAX: usize = 8 << 20;

/// The default of [`StoreOptions::hashed_bytes_max`]: every database within etcd's default quota.
pub const HASHED_BYTES_MAX: u64 = 2 << 30;

/// The parameters of a store.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// The ID of the member that owns the store.
    pub member: MemberId,
    /// The initial space quota (see [`Shared::set_quota`]). `None` disables the quota.
    pub quota_bytes: Option<u64>,
    /// The minimum lease TTL in seconds; see [`Shared::prepare_request`].
    pub min_lease_ttl: i64,
    /// The number of rows between two pauses of a compaction. No slice has more.
    pub compaction_batch_limit: usize,
    /// The most bytes in use at which a compaction reads all rows, to compute and cache etcd's hash
    /// of them. After a larger compaction, [`View::hash_kv`] answers as etcd does after a restart.
    pub hashed_bytes_max: u64,
    /// The limit on learners; see [`Shared::prepare_change`].
    pub max_learners: usize,
    /// The major and minor etcd version that this server announces.
    pub server_version: (u64, u64),
    /// How long a simple token stays valid after its last use.
    pub auth_token_ttl: Duration,
    /// Whether to skip the ranges in transactions that other members proposed, because no client on
    /// this member waits for their results.
    pub omits_foreign_ranges: bool,
    /// Whether a write that returns many rows is answered with [`crate::Response::Deferred`].
    pub defers_long_rows: bool,
    /// Whether the v2 API is served. If so, the v2 keys of an older etcd are migrated.
    pub enable_v2: bool,
    /// Whether old v2 keys are deleted if the v2 API is not served. Otherwise they block startup.
    pub drops_v2_data: bool,
    /// How reading the database and building the key index are run: in parallel or in sequence.
    pub join: Join,
    /// The largest key index that keeps serving reads while [`Store::replace`] builds the next.
    pub replaced_index_bytes_max: usize,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            member: MemberId::NONE,
            quota_bytes: Some(base::limits::QUOTA_DEFAULT_BYTES),
            min_lease_ttl: 2,
            compaction_batch_limit: 1000,
            hashed_bytes_max: HASHED_BYTES_MAX,
            max_learners: 1,
            server_version: base::etcd::LINE,
            auth_token_ttl: base::limits::TOKEN_TTL_DEFAULT,
            omits_foreign_ranges: false,
            defers_long_rows: false,
            enable_v2: false,
            drops_v2_data: false,
            join: in_turn,
            replaced_index_bytes_max: 32 << 20,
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
    /// Taken when the first batch is built.
    digest_update: Mutex<Option<Update>>,
    /// The `meta` rows with the index and term of the last entry.
    applied: Option<[(Bytes, Bytes); 2]>,
    /// The last entry whose changes are included. Before the commit starts, the WAL must have
    /// synced this entry and a hard state that commits it.
    pub upto: LogIndex,
}

impl Frozen {
    /// Builds the batch to pass to [`bolt::Database::commit`].
    pub fn batch(&self) -> bolt::Batch {
        self.update_digest(|| ());
        let mut batch = bolt::Batch::default();
        for part in self.table.packed_batches() {
            for (name, row) in part.rows_of(schema::KEY) {
                batch.put(schema::KEY, name.clone(), row.cloned().unwrap_or_default());
            }
        }
        self.complete(batch, || ())
    }

    /// Builds the batches to pass to [`bolt::Database::commit_parts`], and calls `pause` regularly
    /// so that other threads can run. The work is proportional to the changes, so the commit worker
    /// does it instead of the apply worker.
    pub fn parts(&self, pause: fn()) -> impl Iterator<Item = bolt::Batch> {
        self.update_digest(pause);
        let last = std::iter::once_with(move || self.complete(bolt::Batch::default(), pause));
        self.table.packed_batches().chain(last)
    }

    fn update_digest(&self, pause: fn()) {
        let update = self.digest_update.lock().take();
        if let Some(update) = update {
            update.run(self.upto, pause);
        }
    }

    /// Adds all changes except the packed deletes.
    fn complete(&self, mut batch: bolt::Batch, pause: fn()) -> bolt::Batch {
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

    /// Frees the changes in small steps with pauses, unless a reader still holds them.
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
    /// The index and term of the last applied entry.
    pub(crate) applied: (LogIndex, Term),
    /// The operation counts of the entry that is being applied.
    pub(crate) counts: Counts,
    pub(crate) marks: Marks,
    /// The result of the last compaction slice.
    last_slice: (Swept, SliceWork),
    frozen: LogIndex,
    /// The buckets that the next commit creates.
    pub(crate) missing_buckets: Vec<&'static [u8]>,
    /// The buckets that the next commit removes.
    pub(crate) obsolete_buckets: Vec<&'static [u8]>,
    pub(crate) compacted: Revision,
    swept: Revision,
    removing: Option<Compaction>,
    /// A compaction requested while another is in progress. A later request replaces it, because
    /// that removes at least the same rows and neither one's hash would be cached.
    waiting: Option<Revision>,
    /// See [`Self::postpone_events`].
    postpones_events: bool,
    pub(crate) proposed_learners: ProposedLearners,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("applied", &self.applied).field("view", &self.view).finish()
    }
}

impl Store {
    /// Loads the state of a database. An empty database gets its initial rows with the next commit.
    pub fn open(view: bolt::View, options: StoreOptions, now: Moment) -> Result<Self, OpenError> {
        let mut loaded = Loaded::read(view, options.server_version, options.join)?;
        let first = Arc::new(loaded.first_view());
        let lessor = Lessor::default();
        loaded.fill(&lessor, now);
        let shared = Arc::new_cyclic(|store| Shared {
            view: RwLock::new(Arc::clone(&first)),
            lessor,
            hub: Hub::of(store.clone(), first.revision()),
            membership: RwLock::new(loaded.membership),
            alarms: RwLock::new(loaded.alarms),
            auth: AuthState::new(loaded.auth),
            tokens: Tokens::new(options.auth_token_ttl),
            storage_version: RwLock::new(loaded.storage_version),
            v2: Arc::new(loaded.v2),
            min_lease_ttl: options.min_lease_ttl,
            max_learners: options.max_learners,
            quota_bytes: AtomicU64::new(options.quota_bytes.unwrap_or(NO_QUOTA)),
            has_hashing_peer: AtomicBool::new(false),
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
            postpones_events: false,
            proposed_learners: ProposedLearners::default(),
            counts: Counts::default(),
            marks: Marks::default(),
            last_slice: <_>::default(),
        };
        store.begin();
        mutant!(ApplyTwice, store.applied.0.0 = store.applied.0.0.saturating_sub(1));
        Ok(store)
    }

    /// Replaces the state with that of a database received from the leader. Readers see the new
    /// state from now on, and watchers continue from its history.
    ///
    /// A large index is released first, so existing views fail with `Installing`, and the store is
    /// of no use after an error.
    pub fn replace(&mut self, view: bolt::View, now: Moment) -> Result<(), OpenError> {
        self.replace_checked(view, now, || Ok(()))
    }

    /// Like [`Self::replace`], and calls `check` between loading the state and publishing it.
    pub fn replace_checked(
        &mut self,
        view: bolt::View,
        now: Moment,
        check: impl FnOnce() -> Result<(), bolt::Error>,
    ) -> Result<(), OpenError> {
        if self.shared.index_bytes() > self.options.replaced_index_bytes_max {
            // Events may need the index to find previous values.
            self.shared.hub.publish_backlog();
            let keys = self.core.index.write().release();
            drop(keys);
        }
        let mut loaded = Loaded::read(view, self.options.server_version, self.options.join)?;
        check()?;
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
        self.replace_auth(loaded.auth);
        *shared.storage_version.write() = loaded.storage_version;
        shared.v2.replace(loaded.v2);
        // Readers wait during the restart, so leave it no backlog.
        shared.hub.publish_backlog();
        shared.set_view(&first, |hub| {
            hub.keep_view(Arc::clone(&self.view));
            hub.restart(first.revision());
        });
        (self.core, self.tables, self.view) = (loaded.core, loaded.tables, first);
        (self.applied, self.frozen) = (loaded.applied, loaded.applied.0);
        self.missing_buckets = loaded.missing_buckets;
        self.obsolete_buckets.clear();
        (self.compacted, self.swept) = (loaded.compacted, loaded.swept);
        (self.removing, self.waiting) = (None, None);
        self.begin();
        Ok(())
    }

    /// Sets the members of an empty store that stands in for a damaged database until
    /// [`Store::replace`] is called. Writes no rows.
    pub fn assume_members(&mut self, members: Membership) {
        assert!(self.applied.0 == LogIndex(0), "the store must be empty");
        *self.shared.membership.write() = members;
    }

    /// Replaces the members with those that an etcd before 3.6 has in its v2 store at the same
    /// entry. A v2 store without members is ignored.
    pub fn correct_members(&mut self, actual: &Membership) {
        let table = &self.tables.active;
        let mut membership = self.shared.membership.write();
        if actual.members().next().is_some() && membership.correct(actual, table) {
            membership.store_conf_state(table);
        }
    }

    /// Makes all members unstarted, in a state that has applied no entry since its restore.
    pub fn forget_client_urls(&mut self) {
        self.shared.membership.write().forget_client_urls(&self.tables.active);
    }

    /// Sets the term of the last applied entry. etcd 3.4 neither writes nor resets that row.
    pub fn correct_term(&mut self, term: Term) {
        self.applied.1 = term;
    }

    /// Prepares a state that was just loaded for its first entry.
    fn begin(&mut self) {
        self.marks = Marks::default();
        self.follow_cluster_version();
        if self.compacted > self.swept {
            self.removing = Some(Compaction::new(self.compacted, self.swept, false));
        }
    }

    /// The index and term of the last applied entry.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    /// The state that readers share.
    pub fn handle(&self) -> Arc<Shared> {
        Arc::clone(&self.shared)
    }

    /// The number of changes that are waiting to be frozen.
    pub fn changes_pending(&self) -> usize {
        let rows = self.tables.active.len();
        let has_more = self.applied.0 > self.frozen || !self.missing_buckets.is_empty();
        rows.max(usize::from(has_more))
    }

    /// What has been written since the last freeze, in the unit of [`SliceWork::effort`].
    pub fn written_effort(&self) -> usize {
        self.tables.active.written_effort()
    }

    /// The memory used by uncommitted changes.
    pub fn bytes_pending(&self) -> usize {
        self.tables.active.bytes() + self.tables.frozen.as_ref().map_or(0, |table| table.bytes())
    }

    /// Freezes the active table and returns it to be committed. Returns `None` if nothing is
    /// pending or the previous table has not been committed yet.
    pub fn freeze(&mut self) -> Option<Frozen> {
        if self.tables.frozen.is_some() || self.changes_pending() == 0 {
            return None;
        }
        let buckets = std::mem::take(&mut self.missing_buckets);
        let obsolete_buckets = std::mem::take(&mut self.obsolete_buckets);
        let table = Arc::clone(&self.tables.active);
        let (index, term) = self.applied;
        // The applied index is committed in the same batch as the rows. If it were behind them
        // after a crash, entries would be applied twice; if it were ahead, entries would be
        // skipped.
        let applied = (index > LogIndex(0)).then(|| schema::applied(self.covered(), term));
        self.frozen = index;
        let digest_update = Mutex::new(Some(Update {
            core: Arc::clone(&self.core),
            tables: Arc::clone(&self.tables),
            marks: std::mem::take(&mut self.marks),
        }));
        let database = self.tables.database.clone();
        let frozen = Some(Arc::clone(&table));
        let exempt_bytes = self.tables.exempt_bytes;
        self.replace_tables(Tables { active: Arc::default(), frozen, database, exempt_bytes });
        Some(Frozen { buckets, obsolete_buckets, table, digest_update, applied, upto: index })
    }

    /// The index that the next commit records as its consistent index.
    fn covered(&self) -> LogIndex {
        mutant!(IndexLagsBehind, return self.frozen);
        self.applied.0
    }

    /// Switches to `view` after a commit and drops the frozen table, which `view` contains. If no
    /// table was frozen, `view` has the same rows as before, only in different pages.
    pub fn committed(&mut self, view: bolt::View) {
        let swept = self.tables.frozen.as_ref().and_then(|table| *table.exempt_bytes.lock());
        let exempt_bytes = swept.unwrap_or(self.tables.exempt_bytes);
        mutant!(CommitInTwoSteps, {
            let (active, database) =
                (Arc::clone(&self.tables.active), self.tables.database.clone());
            self.replace_tables(Tables { active, frozen: None, database, exempt_bytes });
        });
        let active = Arc::clone(&self.tables.active);
        // Drop the frozen table and switch the database in one view. A reader between two such
        // steps would find the committed rows in neither.
        self.replace_tables(Tables { active, frozen: None, database: view, exempt_bytes });
    }

    /// Commits the pending changes to `database`, in the caller's thread.
    pub fn commit_to(&mut self, database: &mut bolt::Database) -> Result<(), bolt::Error> {
        if let Some(frozen) = self.freeze() {
            self.committed(database.commit(frozen.batch())?);
        }
        Ok(())
    }

    /// Like [`Self::commit_to`], once the changes fill a batch. This bounds the memory of a replay.
    pub fn commit_if_full(&mut self, database: &mut bolt::Database) -> Result<(), bolt::Error> {
        let is_full = self.changes_pending() >= OFFLINE_CHANGES_MAX
            || self.bytes_pending() >= OFFLINE_BYTES_MAX;
        if is_full { self.commit_to(database) } else { Ok(()) }
    }

    fn replace_tables(&mut self, tables: Tables) {
        self.tables = Arc::new(tables);
        self.publish(self.view.revision());
    }

    /// Publishes the state at `revision`.
    pub(crate) fn publish(&mut self, revision: Revision) {
        self.renew_view(revision);
        self.shared.set_view(&self.view, |_| {});
    }

    fn renew_view(&mut self, revision: Revision) {
        assert!(revision >= self.view.revision(), "revisions must not decrease");
        let (core, tables) = (Arc::clone(&self.core), Arc::clone(&self.tables));
        self.view = Arc::new(View::new(core, tables, revision, self.compacted, self.swept));
    }

    /// Publishes the changes of an entry, then notifies the watchers.
    pub(crate) fn publish_changes(&mut self, changes: Vec<Change>, has_more: bool) {
        if changes.is_empty() {
            return;
        }
        self.renew_view(self.view.revision().next());
        self.shared.set_view(&self.view, |hub| hub.publish_later(&self.view, changes, has_more));
        if !self.postpones_events || !self.shared.hub.is_watched() {
            self.shared.hub.shorten_backlog(self.view.revision());
        }
    }

    /// From now on, the caller must have [`Hub::publish_backlog`] called after applying entries.
    pub fn postpone_events(&mut self) {
        self.postpones_events = true;
    }

    /// Starts a compaction that the caller has validated. Later slices remove its rows.
    pub(crate) fn begin_compaction(&mut self, at: Revision) {
        // Events may need the index to find previous values, which this compaction removes.
        self.shared.hub.publish_backlog();
        mutant!(MarkBeforeView, self.core.index.write().set_compacted(at));
        self.compacted = at;
        // Record the compaction before it removes any row. Otherwise, after a crash, old revisions
        // would be served from an incomplete history.
        self.store_compaction(at);
        let is_hashed = self.tables.database.in_use_bytes() <= self.options.hashed_bytes_max
            || self.shared.has_hashing_peer.load(Ordering::Relaxed);
        if !is_hashed {
            // Only newer hashes evict old ones, so these would stay for ever.
            self.core.hashes.clear();
        }
        if self.removing.is_some() {
            self.waiting = Some(at);
        } else {
            self.removing = Some(Compaction::new(at, self.swept, is_hashed));
        }
        let before = Arc::clone(&self.view);
        self.renew_view(before.revision());
        self.shared.set_view(&self.view, |hub| hub.keep_view(before));
        // Mark the index only after publishing the view: a reader that the mark rejects retries
        // with the newest view, which must already have the compaction.
        self.core.index.write().set_compacted(at);
    }

    /// Records the compaction in the database, so that it is resumed after a restart.
    fn store_compaction(&self, at: Revision) {
        mutant!(ForgetCompaction, return);
        let key = schema::name(schema::SCHEDULED_COMPACT);
        self.tables.active.put(schema::META, key, schema::compaction(at));
    }

    /// Whether a compaction has rows to remove.
    pub fn is_compacting(&self) -> bool {
        self.removing.is_some()
    }

    /// The newest compaction that has removed its rows. A physical compaction at or below it can be
    /// answered once the currently pending changes are committed.
    pub fn swept(&self) -> Revision {
        self.swept
    }

    /// The number of rows between two pauses of a compaction.
    pub fn compaction_batch_limit(&self) -> usize {
        self.options.compaction_batch_limit.max(1)
    }

    /// The number of rows that the running compaction has found and not yet removed.
    pub fn rows_to_remove(&self) -> usize {
        self.removing.as_ref().map_or(0, Compaction::rows_left)
    }

    /// How often the running compaction reads a row that it removes.
    pub fn compaction_passes(&self) -> usize {
        self.removing.as_ref().map_or(0, |compaction| compaction.passes)
    }

    /// The result and the work of the last compaction slice.
    pub fn last_slice(&self) -> (Swept, SliceWork) {
        self.last_slice
    }

    /// Runs one bounded slice of the pending compaction, and returns whether work remains. The
    /// removals reach the disk with the next commit.
    pub fn compact_slice(&mut self) -> Result<bool, Fatal> {
        let batch = self.compaction_batch_limit().min(SLICE_ROWS_MAX);
        let Some(compaction) = &mut self.removing else { return Ok(false) };
        let (core, tables) = (&self.core, &self.tables);
        let is_done = compaction.slice(core, tables, batch)?;
        self.last_slice = (compaction.last, compaction.work);
        if !is_done {
            return Ok(true);
        }
        let (at, deletes, removals) = (compaction.at, compaction.deletes, tables.active.removals());
        self.marks.compactions.push(CompactionEnd { at, removals, deletes });
        *tables.active.exempt_bytes.lock() = Some(compaction.retained_delete_bytes);
        let row = schema::compaction(at);
        tables.active.put(schema::META, schema::name(schema::FINISHED_COMPACT), row);
        self.swept = at;
        self.removing = self.waiting.take().map(|next| Compaction::new(next, at, false));
        self.publish(self.view.revision());
        Ok(self.removing.is_some())
    }

    /// Updates the storage version to match the cluster version.
    pub(crate) fn follow_cluster_version(&mut self) {
        let cluster = self.shared.membership.read().version().map(Version::pair);
        let Some((major, minor)) = cluster else { return };
        let mut storage = self.shared.storage_version.write();
        let name = schema::name(schema::STORAGE_VERSION);
        let is_native = storage.as_ref().is_some_and(Version::is_native);
        if !is_native && (major, minor) < FIRST_STORED_VERSION {
            if storage.take().is_some() {
                self.tables.active.delete(schema::META, name);
            }
            return;
        }
        let version = Version::new(major, minor);
        let version = if is_native { version.native() } else { version };
        if storage.as_ref().map(Version::pair) != Some(version.pair()) {
            self.tables.active.put(schema::META, name, version.to_string().into());
            *storage = Some(version);
        }
    }

    /// The active memtable, to which the writer adds its changes.
    pub(crate) fn table(&self) -> &Memtable {
        &self.tables.active
    }
}

/// The first etcd version that records a storage version in the database.
const FIRST_STORED_VERSION: (u64, u64) = (3, 6);
