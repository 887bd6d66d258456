//! Detects and migrates the v2 API keys in the data directory of an etcd before 3.6.
//!
//! ```text
//!  .snap, log ─► v2 store ─┬─ no v2 keys ──────────────────► start normally
//!                          ├─ v2 off, or several members ──► refuse to start
//!                          └─ v2 on, sole member ──► apply the log ─► commit ─► new .snap
//! ```
//!
//! *Invariants.*
//! 1. One commit makes the keys durable and marks the directory so that etcd no longer opens it.
//!    Until then the directory is unchanged.
//! 2. When the member starts, its log begins after the old v2 requests, so no follower gets them.
//!
//! *Absent.* Migrating each member of a cluster separately, because another member may still run
//! etcd or lag behind.

use std::collections::BTreeSet;

use base::Moment;
use proto::raftpb::{Entry, Snapshot, SnapshotMetadata};
use proto::walpb;
use storage::datadir::DataDir;
use storage::snap;
use store::v2::{Census, Old};
use store::{Store, StoreOptions};

use crate::apply::{conf_state, document};
use crate::bootstrap::{Opened, Role, StartError, members_after, restore};
use crate::old_members::cluster_version;
use crate::recorded::{Recorded, replay_v2};

/// The first cluster version that has no keys of the v2 API.
pub const FIRST_WITHOUT_V2: (u64, u64) = (3, 6);

/// The first version whose members have a database.
const FIRST_WITH_DATABASE: (u64, u64) = (3, 0);

/// The size of uncommitted changes that triggers a commit during a migration.
const PENDING_BYTES_MAX: usize = 16 << 20;

/// The data to be migrated.
pub(crate) struct V2Data {
    /// The keys to import; `None` if there are none, or if they are dropped.
    keys: Option<Box<Old>>,
    /// A count of the keys that are dropped instead of imported.
    dropped: Option<Census>,
    /// Whether this is the only member, so that its whole log counts as committed.
    is_alone: bool,
}

/// What a start does with the v2 store of an older etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum V2Fate {
    /// The store has nothing to keep.
    Empty,
    /// The store is imported.
    Imported,
    /// The keys are deleted, as `--v2-deprecation` allows.
    Dropped,
}

impl V2Fate {
    /// Decides for `old`, the store of `dir` after its log. Fails if keys would be lost unasked.
    /// `is_alone` says that the member will be the only one of its cluster.
    pub fn of(
        dir: &DataDir,
        old: &Old,
        is_alone: bool,
        options: &StoreOptions,
    ) -> Result<Self, StartError> {
        let (dir, census) = (dir.root().to_owned(), old.census());
        match options.enable_v2 {
            true if is_alone && old.was_used() => Ok(Self::Imported),
            _ if census.is_empty() => Ok(Self::Empty),
            true => Err(StartError::KeysOfSeveral { dir, census }),
            false if options.drops_v2_data => Ok(Self::Dropped),
            false => Err(StartError::KeysNotServed { dir, census }),
        }
    }
}

/// Whether the v2 store is that of an etcd 2.x, which has no database.
pub(crate) fn predates_databases(old: &Old) -> bool {
    old.membership().version().is_some_and(|version| version.pair() < FIRST_WITH_DATABASE)
}

impl V2Data {
    /// Finds the v2 data to migrate, and fails if it cannot be migrated. Changes nothing. `state`
    /// is `None` if there is no database yet.
    pub(crate) fn find(
        recorded: Recorded<'_>,
        state: Option<&Store>,
        role: Role,
        options: &StoreOptions,
    ) -> Result<Option<Self>, StartError> {
        let entries = &recorded.log.entries;
        let has_requests = entries.iter().any(store::is_of_users);
        let is_native = state.is_some_and(|store| store.handle().is_native());
        // The cluster version is set before the first snapshot. If the database has none, the log
        // is still complete and shows any v2 request.
        let version = state.and_then(cluster_version);
        let is_new = version.map_or(state.is_some(), |version| version >= FIRST_WITHOUT_V2);
        let has_none = is_native || is_new;
        if has_none && !has_requests {
            return Ok(None);
        }
        let mut old = if is_native { Old::default() } else { recorded.snapshot()? };
        if !has_requests && !old.was_used() {
            return Ok(None);
        }
        let founders = old.members().map(|member| member.id).collect();
        let is_alone = members_after(state, founders, entries)?.len() <= 1;
        let without_keys = Self { keys: None, dropped: None, is_alone };
        if is_native {
            return Ok(Some(without_keys));
        }
        // With several members, entries after the local commit index may never be committed.
        let commits_all = is_alone || role == Role::Leaver;
        let commit = if commits_all { u64::MAX } else { recorded.log.hard_state.commit() };
        replay_v2(&mut old, entries, commit)?;
        Ok(match V2Fate::of(recorded.dir, &old, commits_all, options)? {
            V2Fate::Empty => has_requests.then_some(without_keys),
            V2Fate::Imported => Some(Self { keys: Some(Box::new(old)), ..without_keys }),
            V2Fate::Dropped => Some(Self { dropped: Some(old.census()), ..without_keys }),
        })
    }
}

impl Opened {
    /// Applies the committed entries and writes a snapshot, so that they are never replayed. This
    /// is for tools whose output must not contain Quorate's own entries. Any v2 keys are migrated.
    pub fn settle(&mut self, now: Moment) -> Result<(), StartError> {
        if self.v2_data.is_none() {
            let entries = &self.restored.entries;
            let members = members_after(Some(&self.store), BTreeSet::new(), entries)?;
            self.v2_data = Some(V2Data { keys: None, dropped: None, is_alone: members.len() <= 1 });
        }
        self.migrate_v2(now).map(drop)
    }

    /// The v2 keys of an older etcd that are not migrated yet.
    pub fn old_keys(&self) -> Option<&Old> {
        self.v2_data.as_ref().and_then(|v2_data| v2_data.keys.as_deref())
    }

    /// The keys that [`Opened::migrate_v2`] will delete.
    pub fn dropped_v2(&self) -> Option<Census> {
        self.v2_data.as_ref()?.dropped
    }

    /// Commits the store's pending changes to the database.
    pub fn commit(&mut self) -> Result<(), StartError> {
        Ok(self.store.commit_to(&mut self.database)?)
    }

    /// Migrates the v2 keys of an older etcd, and returns their count. Call this before the member
    /// starts, and after [`Opened::leave_others`].
    pub fn migrate_v2(&mut self, now: Moment) -> Result<Option<Census>, StartError> {
        let Some(v2_data) = &self.v2_data else { return Ok(None) };
        let base = self.restored.base;
        if v2_data.is_alone && self.restored.entries.is_empty() {
            // The last snapshot file holds the old keys. Add an empty entry, so that the new
            // snapshot gets another index and file name.
            let term = Some(self.restored.hard_state.term().max(base.term.get()));
            let index = Some(base.index.next().get());
            self.restored.entries.push(Entry { term, index, ..Entry::default() });
            self.restored.hard_state.term = term;
            self.wal.append(&self.restored.entries, None)?;
        }
        self.catch_up(now)?;
        let keys = self.v2_data.take().and_then(|v2_data| v2_data.keys);
        let (entries, state) = (&self.restored.entries, self.restored.hard_state);
        let mut census = None;
        if let Some(mut old) = keys {
            replay_v2(&mut old, entries, state.commit())?;
            census = Some(old.census());
            self.store.import(*old);
        }
        self.commit()?;
        // Write a snapshot only at a new index, so that the existing file is not overwritten.
        if self.store.applied().0 > base.index {
            let at = self.save_snapshot()?;
            let rest = std::mem::take(&mut self.restored.entries);
            let rest = rest.into_iter().filter(|entry| entry.index() > at.index()).collect();
            let members = self.store.handle().conf_state();
            self.restored = restore(&at, self.store.applied().0, members, state, rest);
        }
        Ok(census)
    }

    /// Applies the committed entries to the state in memory.
    pub fn catch_up(&mut self, now: Moment) -> Result<(), StartError> {
        let entries = std::mem::take(&mut self.restored.entries);
        let state = &mut self.restored.hard_state;
        if self.v2_data.as_ref().is_some_and(|v2_data| v2_data.is_alone)
            && let Some(last) = entries.last()
        {
            state.commit = Some(state.commit().max(last.index()));
        }
        let commit = state.commit();
        // Sync the commit index first: the database must never be ahead of it.
        self.wal.append(&[], Some(state))?;
        self.wal.sync()?;
        for entry in entries.iter().take_while(|entry| entry.index() <= commit) {
            self.apply(entry, now)?;
        }
        self.restored.entries = entries;
        Ok(())
    }

    /// Applies an entry that the database does not have yet.
    fn apply(&mut self, entry: &Entry, now: Moment) -> Result<(), StartError> {
        if entry.index() <= self.store.applied().0.get() {
            return Ok(());
        }
        let is_done = store::is_of_users(entry);
        // A v2 request takes effect in the v2 store, so apply an empty entry in its place.
        let empty = is_done.then(|| Entry { data: None, ..entry.clone() });
        self.store.apply(empty.as_ref().unwrap_or(entry), now)?;
        if self.store.bytes_pending() > PENDING_BYTES_MAX {
            self.commit()?;
        }
        Ok(())
    }

    /// Writes a snapshot at the last applied entry, which must already be in the database.
    fn save_snapshot(&mut self) -> Result<walpb::Snapshot, StartError> {
        let (index, term) = self.store.applied();
        let shared = self.store.handle();
        let conf_state = Some(conf_state(&shared));
        let (index, term) = (Some(index.get()), Some(term.get()));
        let metadata = SnapshotMetadata { conf_state: conf_state.clone(), index, term };
        let data = snap::document(&document(&shared, self.store.applied().0));
        self.snapshots.save(&Snapshot { data: Some(data), metadata: Some(metadata) })?;
        let record = walpb::Snapshot { index, term, conf_state };
        self.wal.save_snapshot(&record)?;
        self.wal.sync()?;
        Ok(record)
    }
}
