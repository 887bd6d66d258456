//! Applies the remaining log entries to a database, as a member would.
//!
//! *Invariants.* The revisions equal those of the old cluster, because applying is deterministic.
//! Changes are committed in bounded batches. A dry run has no database to commit to, so it holds
//! all changes in memory.

use base::{LogIndex, Moment};
use cli::bar::{Bar, Unit};
use cli::failure::Outcome;
use proto::etcdserverpb::AlarmMember;
use proto::raftpb::Entry;
use storage::bolt::{Database, View};
use store::{Member, Store, StoreOptions};

use crate::fail;
use crate::files::damage;
use crate::snapshot::VERSION_MAX;

/// The state after all entries are applied.
#[derive(Debug)]
pub(super) struct End {
    /// The newest revision.
    pub(super) revision: i64,
    /// The revision after the last entry that is known to be committed.
    pub(super) certain: i64,
    /// The members of the old cluster.
    pub(super) members: Vec<Member>,
    /// The active alarms.
    pub(super) alarms: Vec<AlarmMember>,
}

/// Applies `tail` to the state in `view`, and commits the result to `database` if one is given.
/// `certain` is the last entry that is known to be committed.
pub(super) fn apply(
    view: View,
    mut database: Option<&mut Database>,
    tail: &[Entry],
    certain: LogIndex,
) -> Outcome<End> {
    // The quota is a member's setting, not replicated state, so none applies here.
    let options =
        StoreOptions { quota_bytes: None, server_version: VERSION_MAX, ..StoreOptions::default() };
    let now = Moment::from_nanos(0);
    let mut store = Store::open(view, options, now).map_err(fail)?;
    let shared = store.handle();
    let mut certain_revision = shared.revision();
    let progress = Bar::delayed("Applying the log", tail.len() as u64, Unit::Pieces);
    for entry in tail {
        store.apply(entry, now).map_err(|error| fail(error.finding()))?;
        progress.add(1);
        if entry.index() <= certain.get() {
            certain_revision = shared.revision();
        }
        if let Some(database) = &mut database {
            store.commit_if_full(database).map_err(damage)?;
        }
    }
    database.map_or(Ok(()), |database| store.commit_to(database)).map_err(damage)?;
    Ok(End {
        revision: shared.revision().0,
        certain: certain_revision.0,
        members: shared.members(),
        alarms: shared.alarms(),
    })
}
