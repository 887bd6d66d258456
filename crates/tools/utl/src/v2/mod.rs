//! `v2-to-v3` and `native-exit`: the commands that remove the v2 API from a data directory.
//!
//! ```text
//!  open as a member would ─► apply the log, record a snapshot after it ─► one final commit
//! ```
//!
//! *Invariants.*
//! 1. Until the final commit, Quorate can start on the directory with all its data. After the
//!    commit, etcd can too. Running the command again completes a run that was killed.
//! 2. A rejected command changes no byte of the directory. Opening a directory already writes to
//!    it, so each command first runs on an [`Overlay`], which holds all writes in memory.
//!
//! *Absent.* Support for running members: the locks on the log and the database keep the tool out.

mod exit;
mod export;
mod overlay;

use std::sync::Arc;

use base::Moment;
use cli::command::Call;
use cli::failure::Outcome;
use cli::flag::Flag;
use cli::output::print;
use storage::disk::{Disk, Real};
use storage::{bolt, wal};
use store::StoreOptions;
use worker::bootstrap::{self, FileOptions, Identity, Opened, Role, StartError};

use crate::files::{check_exists, data_dir, retry_while_locked};
use crate::snapshot::VERSION_MAX;
use crate::{fail, spinner};

pub(super) use exit::NATIVE_EXIT;
pub(super) use export::V2_TO_V3;
pub use overlay::Overlay;

pub(super) const DATA_DIR: Flag =
    Flag::text("data-dir", "", "Data directory of the stopped member (required)").required();
pub(super) const WAL_DIR: Flag =
    Flag::text("wal-dir", "", "WAL directory of the member, if it is outside the data directory");

/// The time given to the store. Its value does not matter, because no lease expires in a tool.
const START: Moment = Moment::from_nanos(0);

/// Runs `command` on an overlay and, only if that succeeds, on the real disk. Prints the text that
/// the real run returns.
fn try_then_run(call: &Call, command: fn(&Call, Arc<dyn Disk>) -> Outcome<String>) -> Outcome {
    spinner("Checking the directory", || command(call, Arc::new(Overlay::default())))?;
    print(spinner("Converting the directory", || command(call, Arc::new(Real)))?.as_bytes())
}

/// Opens the data directory on `disk` as a starting member would. With `enable_v2`, the v2 keys
/// left by an older etcd are imported instead of rejected.
fn open(call: &Call, disk: &Arc<dyn Disk>, role: Role, enable_v2: bool) -> Outcome<Opened> {
    let dir = data_dir(call.values.text("data-dir"), call.values.text("wal-dir"));
    check_exists(dir.root())?;
    check_exists(dir.wal())?;
    let store = |identity: Identity| StoreOptions {
        member: identity.member,
        quota_bytes: None,
        server_version: VERSION_MAX,
        enable_v2,
        ..StoreOptions::default()
    };
    let open = || bootstrap::open(disk, &dir, &FileOptions::default(), store, START, role);
    retry_while_locked(call, is_locked, open).map_err(fail)
}

fn is_locked(error: &StartError) -> bool {
    matches!(
        error,
        StartError::Log(wal::Error::Locked { .. })
            | StartError::Database(bolt::Error::Locked { .. })
    )
}
