//! Reads what a database holds into memory: the index, leases, members, alarms.
//!
//! *Contract.* `restore` of `server/storage/mvcc/kvstore.go` of etcd v3.7.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::mutant::{Mutant, is_on};
use base::{LeaseId, LogIndex, Moment, Revision, Term};
use bytes::Bytes;
use proto::leasepb;
use storage::bolt;

use crate::alarm::Alarms;
use crate::auth::Auth;
use crate::backend::Tables;
use crate::error::{Damage, OpenError};
use crate::lease::Lessor;
use crate::membership::{Membership, read_version};
use crate::mvcc::{Core, View};
use crate::restore::{Join, Restored, in_turn, restore};
use crate::schema;
use crate::sync::RwLock;
use crate::v2::V2;
use crate::version::Version;

/// The highest index or term of an entry that is read: others can follow, and no log gets there.
const COUNT_MAX: u64 = 1 << 62;

/// Everything that a store begins with.
pub(crate) struct Loaded {
    pub(crate) core: Arc<Core>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) membership: Membership,
    pub(crate) storage_version: Option<Version>,
    pub(crate) alarms: Alarms,
    pub(crate) auth: Auth,
    leases: Vec<leasepb::Lease>,
    /// Which keys are attached to a lease.
    leased: BTreeMap<Box<[u8]>, LeaseId>,
    /// The last entry, and its term.
    pub(crate) applied: (LogIndex, Term),
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(crate) swept: Revision,
    pub(crate) missing_buckets: Vec<&'static [u8]>,
    pub(crate) v2: V2,
}

/// What the rows of keys and compactions yield.
struct History {
    core: Arc<Core>,
    leased: BTreeMap<Box<[u8]>, LeaseId>,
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
        let Restored { mut index, last, leased } = restore(&tables.database, join)?;
        let revision = last.max(compacted);
        index.set_compacted(compacted);
        let core = Arc::new(Core { index: RwLock::new(index), ..Core::default() });
        Ok(Self { core, leased, revision, compacted, swept })
    }
}

/// The keys and their history in a database, whatever else it has: for tools that only read.
pub fn history(view: bolt::View) -> Result<View, Damage> {
    let tables = Arc::new(over(&view));
    let read = History::read(&tables, in_turn).map_err(|damage| damage.located(&view))?;
    Ok(View::new(read.core, tables, read.revision, read.compacted, read.swept))
}

impl Loaded {
    /// Reads all of it; refuses what a server of that version (major, minor) cannot serve.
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
        let tables = Arc::new(Tables { active: Arc::default(), frozen: None, database: view });
        let (membership, storage_version) = read_versions(&tables, server_version)?;
        let applied = read_applied(&tables)?;
        let History { core, leased, revision, compacted, swept } = History::read(&tables, join)?;
        core.index.write().build_timelines(join);
        let there = tables.database.buckets()?;
        let is_missing = |bucket: &&[u8]| !there.iter().any(|there| there == bucket);
        if tables.plain(schema::AUTH, schema::AUTH_REVISION)?.is_none() {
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
            tables,
        })
    }

    /// Gives the leases, and the keys attached to them, to a lessor that has none.
    pub(crate) fn fill(&self, lessor: &Lessor, now: Moment) {
        lessor.restore(self.leases.clone(), now);
        if is_on(Mutant::StartForgetsKeysOfLeases) {
            return;
        }
        for (key, lease) in &self.leased {
            lessor.attach(*lease, Bytes::copy_from_slice(key));
        }
    }

    /// The first state for readers.
    pub(crate) fn first_view(&self) -> View {
        let (core, tables) = (Arc::clone(&self.core), Arc::clone(&self.tables));
        View::new(core, tables, self.revision, self.compacted, self.swept)
    }
}

/// The last entry that a database has; 0 for none.
pub(crate) fn consistent_index(view: &bolt::View) -> Result<LogIndex, OpenError> {
    Ok(read_applied(&over(view))?.0)
}

/// The same, after a check of a few rows that a server of that version can serve them.
pub(crate) fn inspect(
    view: &bolt::View,
    server_version: (u64, u64),
) -> Result<LogIndex, OpenError> {
    let tables = over(view);
    read_versions(&tables, server_version)?;
    Ok(read_applied(&tables)?.0)
}

fn over(view: &bolt::View) -> Tables {
    Tables { active: Arc::default(), frozen: None, database: view.clone() }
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
    let read = |name: &'static [u8]| match tables.plain(schema::META, name)? {
        Some(row) => match schema::read_number(&row) {
            None => Err(Damage::row(schema::META, name, "not eight bytes")),
            Some(number) if number > COUNT_MAX => {
                Err(Damage::row(schema::META, name, "more than can be counted"))
            }
            Some(number) => Ok(number),
        },
        None => Ok(0),
    };
    Ok((LogIndex(read(schema::CONSISTENT_INDEX)?), Term(read(schema::TERM)?)))
}

fn read_compaction(tables: &Tables, name: &'static [u8]) -> Result<Option<Revision>, Damage> {
    let Some(row) = tables.plain(schema::META, name)? else { return Ok(None) };
    let at = schema::read_compaction(&row);
    at.map(Some).ok_or_else(|| Damage::row(schema::META, name, "not a revision"))
}

fn read_leases(tables: &Tables) -> Result<Vec<leasepb::Lease>, Damage> {
    let rows = tables.plain_rows(schema::LEASE)?;
    let read = |(key, row): (Bytes, Bytes)| {
        proto::decode(row).map_err(|error| Damage::row(schema::LEASE, &key, error.to_string()))
    };
    rows.into_iter().map(read).collect()
}
