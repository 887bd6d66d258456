//! Loads the in-memory state from a database: the key index, leases, members and alarms.
//!
//! *Contract.* `restore` of `server/storage/mvcc/kvstore.go` of etcd v3.7.

use std::sync::Arc;

use base::mutant;
use base::{LogIndex, Moment, Revision, Term};
use bytes::Bytes;
use proto::leasepb;
use storage::bolt;

use crate::alarm::Alarms;
use crate::auth::Auth;
use crate::backend::{Tables, delete_bytes};
use crate::error::{Damage, OpenError};
use crate::index_build::{BuiltIndex, Join, build_index, in_turn};
use crate::lease::{Attached, Lessor};
use crate::membership::{Membership, read_version};
use crate::mvcc::running::{Ledger, Sum};
use crate::mvcc::{Core, RevKey, View};
use crate::schema;
use crate::store::Store;
use crate::sync::RwLock;
use crate::v2::V2;
use crate::version::Version;

/// The highest valid index or term. No real log reaches it, and it leaves headroom for increments.
const COUNT_MAX: u64 = 1 << 62;

/// The state loaded from a database, from which a store is built.
pub(crate) struct Loaded {
    pub(crate) core: Arc<Core>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) membership: Membership,
    pub(crate) storage_version: Option<Version>,
    pub(crate) alarms: Alarms,
    pub(crate) auth: Auth,
    leases: Vec<leasepb::Lease>,
    /// The lease of each key that has one.
    leased: Attached,
    /// The index and term of the last applied entry.
    pub(crate) applied: (LogIndex, Term),
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(crate) swept: Revision,
    pub(crate) missing_buckets: Vec<&'static [u8]>,
    pub(crate) v2: V2,
}

/// The key index and revisions, rebuilt from bucket `key` and the compaction rows.
struct History {
    core: Arc<Core>,
    puts: Sum,
    leased: Attached,
    revision: Revision,
    compacted: Revision,
    swept: Revision,
}

impl History {
    fn read(tables: &Tables, join: Join) -> Result<Self, Damage> {
        let scheduled = read_compaction(tables, schema::SCHEDULED_COMPACT)?;
        let finished = read_compaction(tables, schema::FINISHED_COMPACT)?;
        let swept = finished.unwrap_or(Revision::NEVER);
        let compacted = scheduled.unwrap_or(Revision::NEVER).max(swept);
        let BuiltIndex { mut index, puts, last, leased } = build_index(&tables.database, join)?;
        let revision = last.max(compacted);
        index.set_compacted(compacted);
        let core = Arc::new(Core { index: RwLock::new(index), ..Core::default() });
        Ok(Self { core, puts, leased, revision, compacted, swept })
    }
}

/// Loads only the keys and their history from a database. Meant for read-only tools.
pub fn history(view: bolt::View) -> Result<View, Damage> {
    let tables = Arc::new(tables_of(&view));
    let read = History::read(&tables, in_turn).map_err(|damage| damage.located(&view))?;
    Ok(View::new(read.core, tables, read.revision, read.compacted, read.swept))
}

impl Loaded {
    /// Loads the entire state. Rejects a database that is newer than `server_version`.
    pub(crate) fn read(
        view: bolt::View,
        server_version: (u64, u64),
        join: Join,
    ) -> Result<Self, OpenError> {
        Self::read_tables(view.clone(), server_version, join).map_err(|error| match error {
            OpenError::Damaged(damage) => OpenError::Damaged(damage.located(&view)),
            other => other,
        })
    }

    fn read_tables(
        view: bolt::View,
        server_version: (u64, u64),
        join: Join,
    ) -> Result<Self, OpenError> {
        let mut tables = Tables::of(view);
        let (membership, storage_version) = read_versions(&tables, server_version)?;
        let applied = read_applied(&tables)?;
        let History { core, puts, leased, revision, compacted, swept } =
            History::read(&tables, join)?;
        tables.exempt_bytes = deletes_at(&tables, swept)?;
        core.index.write().build_timelines(join);
        let ledger = Ledger::load(&tables.database, &core.index.read(), puts, applied.0, swept)?;
        *core.ledger.lock() = Some(ledger);
        let existing = tables.database.buckets()?;
        let is_missing = |bucket: &&[u8]| !existing.iter().any(|existing| existing == bucket);
        if tables.get(schema::AUTH, schema::AUTH_REVISION)?.is_none() {
            let name = schema::name(schema::AUTH_REVISION);
            tables.active.put(schema::AUTH, name, schema::number(1));
        }
        let mut missing_buckets: Vec<_> = schema::BUCKETS.into_iter().filter(is_missing).collect();
        if storage_version.as_ref().is_some_and(Version::is_native) && is_missing(&schema::V2) {
            missing_buckets.push(schema::V2);
        }
        Ok(Self {
            core,
            membership,
            storage_version,
            alarms: Alarms::load(&tables)?,
            auth: Auth::load(&tables)?,
            leases: read_leases(&tables)?,
            leased,
            applied,
            revision,
            compacted,
            swept,
            missing_buckets,
            v2: V2::load(&tables)?,
            tables: Arc::new(tables),
        })
    }

    /// Moves the loaded leases and their attached keys to an empty lessor.
    pub(crate) fn fill(&mut self, lessor: &Lessor, now: Moment) {
        lessor.restore(std::mem::take(&mut self.leases), now);
        mutant!(StartForgetsKeysOfLeases, return);
        lessor.restore_keys(std::mem::take(&mut self.leased));
    }

    /// Creates the initial view of the loaded keys.
    pub(crate) fn first_view(&self) -> View {
        let (core, tables) = (Arc::clone(&self.core), Arc::clone(&self.tables));
        View::new(core, tables, self.revision, self.compacted, self.swept)
    }
}

impl Store {
    /// Reads a database's last applied index (0 if it has none) without opening a store.
    pub fn consistent_index(view: &bolt::View) -> Result<LogIndex, OpenError> {
        Ok(read_applied(&tables_of(view))?.0)
    }

    /// Checks that this server version can serve a received database, and returns the database's
    /// last applied index. Reads only a few rows.
    pub fn inspect(view: &bolt::View, server_version: (u64, u64)) -> Result<LogIndex, OpenError> {
        read_versions(&tables_of(view), server_version)?;
        Self::consistent_index(view)
    }
}

fn tables_of(view: &bolt::View) -> Tables {
    Tables::of(view.clone())
}

/// The database space that the deletes of one revision take.
fn deletes_at(tables: &Tables, revision: Revision) -> Result<u64, Damage> {
    let mut bytes = 0;
    for row in tables.scan(RevKey::first_of(revision.max(Revision(0))), revision) {
        let row = row?;
        bytes += if row.tombstone { delete_bytes(row.bytes.len()) } else { 0 };
    }
    Ok(bytes)
}

fn read_versions(
    tables: &Tables,
    own: (u64, u64),
) -> Result<(Membership, Option<Version>), OpenError> {
    let membership = Membership::load(tables)?;
    let storage_version = read_version(tables, schema::META, schema::STORAGE_VERSION)?;
    let is_above = |version: &&Version| version.pair() > own;
    refuse_newer("cluster", membership.version().filter(is_above), own)?;
    let is_above = |version: &&Version| version.is_above(own);
    refuse_newer("storage", storage_version.as_ref().filter(is_above), own)?;
    Ok((membership, storage_version))
}

fn refuse_newer(
    what: &'static str,
    newer: Option<&Version>,
    own: (u64, u64),
) -> Result<(), OpenError> {
    match newer {
        Some(found) => Err(OpenError::Version {
            what,
            found: found.to_string(),
            own: format!("{}.{}", own.0, own.1),
        }),
        None => Ok(()),
    }
}

fn read_applied(tables: &Tables) -> Result<(LogIndex, Term), Damage> {
    let read = |name: &'static [u8]| match tables.get(schema::META, name)? {
        Some(row) => match schema::read_number(&row) {
            None => Err(Damage::row(schema::META, name, "the value is not an 8-byte number")),
            Some(number) if number > COUNT_MAX => {
                Err(Damage::row(schema::META, name, "the number is too large"))
            }
            Some(number) => Ok(number),
        },
        None => Ok(0),
    };
    Ok((LogIndex(read(schema::CONSISTENT_INDEX)?), Term(read(schema::TERM)?)))
}

fn read_compaction(tables: &Tables, name: &'static [u8]) -> Result<Option<Revision>, Damage> {
    let Some(row) = tables.get(schema::META, name)? else { return Ok(None) };
    let at = schema::read_compaction(&row);
    at.map(Some).ok_or_else(|| Damage::row(schema::META, name, "not a revision"))
}

fn read_leases(tables: &Tables) -> Result<Vec<leasepb::Lease>, Damage> {
    let rows = tables.bucket_rows(schema::LEASE)?;
    let read = |(key, row): (Bytes, Bytes)| {
        proto::decode(row).map_err(|error| Damage::row(schema::LEASE, &key, error.to_string()))
    };
    rows.into_iter().map(read).collect()
}
