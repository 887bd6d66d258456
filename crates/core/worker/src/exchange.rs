//! The data that the apply worker and the commit worker pass directly to each other.
//!
//! *Invariants.* The node allows one commit at a time, so a slot is empty whenever it is filled.

use base::{LogIndex, Term};
use parking_lot::Mutex;
use proto::raftpb::ConfState;
use storage::bolt;
use storage::snap::Document;
use store::Frozen;

/// The state at the index where changes were frozen.
#[derive(Debug)]
pub(crate) struct FrozenState {
    /// The frozen changes; `None` if the database is already up to date.
    pub(crate) frozen: Option<Frozen>,
    /// The term of the last entry applied.
    pub(crate) term: Term,
    /// The membership document for a snapshot.
    pub(crate) document: Document,
    /// The voters and learners.
    pub(crate) conf_state: ConfState,
}

/// The slots through which the two workers exchange frozen changes, views and databases.
#[derive(Debug, Default)]
pub struct Exchange {
    frozen: Mutex<Option<FrozenState>>,
    committed: Mutex<Option<bolt::View>>,
    /// One view for each snapshot that the node wants to send.
    snapshots: Mutex<Vec<(LogIndex, bolt::View)>>,
    /// A received database, which replaces the one that the commit worker has.
    installed: Mutex<Option<bolt::Database>>,
}

impl Exchange {
    pub(crate) fn put_frozen(&self, frozen: FrozenState) {
        let before = self.frozen.lock().replace(frozen);
        assert!(
            before.is_none_or(|before| before.frozen.is_none()),
            "frozen changes were never committed"
        );
    }

    pub(crate) fn take_frozen(&self) -> Option<FrozenState> {
        self.frozen.lock().take()
    }

    pub(crate) fn put_committed(&self, view: bolt::View) {
        let before = self.committed.lock().replace(view);
        assert!(before.is_none(), "a committed view was never published");
    }

    pub(crate) fn take_committed(&self) -> Option<bolt::View> {
        self.committed.lock().take()
    }

    pub(crate) fn put_snapshot_view(&self, index: LogIndex, view: bolt::View) {
        self.snapshots.lock().push((index, view));
    }

    /// Takes the view of the database at exactly `index`, for one [`node::SendSnapshot`]. The
    /// database cannot reuse the view's pages while it waits here.
    pub fn take_snapshot_view(&self, index: LogIndex) -> Option<bolt::View> {
        let mut snapshots = self.snapshots.lock();
        let at = snapshots.iter().position(|(of, _)| *of == index)?;
        Some(snapshots.swap_remove(at).1)
    }

    pub(crate) fn put_installed(&self, database: bolt::Database) {
        // The slot may still be full if there was no commit between two installations.
        self.installed.lock().replace(database);
        // Changes that were frozen earlier belong to the replaced state.
        self.frozen.lock().take();
    }

    pub(crate) fn take_installed(&self) -> Option<bolt::Database> {
        self.installed.lock().take()
    }
}
