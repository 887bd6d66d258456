//! Tracks the alarm that this member's quota has raised, and what clients have deleted since.
//!
//! The database has etcd's format, which records neither who raised an alarm nor when. A small file
//! beside it keeps the revision of the alarm across restarts.
//!
//! *Invariants.* Losing that file never removes more history: deletions then count from the start
//! of the process. A file that is left from an earlier alarm does no harm either: an alarm admits
//! no put, so deletions before the last put never count.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use base::Revision;
use node::requests::reclaim::Space;
use store::{ReadError, View};
use telemetry::log;

use crate::core::Core;

/// Without the file, an alarm from before the start is taken for the quota's if the database file
/// has this share of the quota. A directory of etcd never has the file.
const FULL_PERCENT: u64 = 90;

/// The deletions that have been measured.
#[derive(Default)]
struct Deleted {
    /// The revision after which they count: that of the alarm or of a later compaction.
    after: Revision,
    /// The last revision that was measured.
    until: Revision,
    bytes: u64,
}

/// This member's `NOSPACE` alarm, unless a client has raised it.
pub(super) struct QuotaAlarm {
    core: Arc<Core>,
    file: PathBuf,
    /// The revision of an alarm from before this process, while that alarm is active.
    inherited: Option<Revision>,
    /// The revision in the file.
    saved: Option<Revision>,
    deleted: Deleted,
}

impl QuotaAlarm {
    pub(super) fn load(core: Arc<Core>, file: PathBuf) -> Self {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let saved = text.trim().parse().ok().map(Revision);
        let store = &core.store;
        let is_full =
            store.quota().is_some_and(|quota| store.db_size() >= quota / 100 * FULL_PERCENT);
        let inherited = saved.or(is_full.then(|| store.revision()));
        Self { core, file, inherited, saved, deleted: Deleted::default() }
    }

    /// Whether there is an alarm, or something is left of one.
    pub(super) fn needs_update(&self) -> bool {
        self.inherited.or(self.saved).or(self.core.store.quota_alarm()).is_some()
    }

    /// Follows the alarm. Returns the member's space while the alarm is active.
    pub(super) fn update(&mut self) -> Option<Space> {
        let core = Arc::clone(&self.core);
        let (store, view) = (&core.store, core.store.view());
        let is_active = store.has_space_alarm(core.member.id());
        self.inherited = self.inherited.filter(|_| is_active);
        let raised_at = store.quota_alarm().or(self.inherited);
        self.save(raised_at);
        let raised_at = raised_at.filter(|_| is_active)?;
        let deleted_bytes = match core.options.live.is_retention_given() {
            true => 0,
            false => self.measure(&view, raised_at).unwrap_or_else(|error| {
                // This reports damage. After a compaction, the next update measures again.
                drop(core.damage.status(error));
                0
            }),
        };
        let (used_bytes, quota_bytes) = (store.used_bytes(), store.quota());
        Some(Space { used_bytes, quota_bytes, revision: view.revision(), deleted_bytes })
    }

    /// The bytes that a compaction would free of the keys that were deleted since the alarm.
    fn measure(&mut self, view: &View, raised_at: Revision) -> Result<u64, ReadError> {
        let after = raised_at.max(view.compact_revision());
        if after != self.deleted.after {
            self.deleted = Deleted { after, until: after, bytes: 0 };
        }
        let lessor = self.core.store.lessor();
        self.deleted.bytes =
            view.deleted_bytes(self.deleted.until.next(), self.deleted.bytes, lessor)?;
        self.deleted.until = self.deleted.until.max(view.revision());
        Ok(self.deleted.bytes)
    }

    fn save(&mut self, raised_at: Option<Revision>) {
        if std::mem::replace(&mut self.saved, raised_at) == raised_at {
            return;
        }
        let saved = match raised_at {
            Some(revision) => fs::write(&self.file, format!("{}\n", revision.get())),
            None => fs::remove_file(&self.file),
        };
        if let Err(error) = saved
            && error.kind() != io::ErrorKind::NotFound
        {
            log::warn("failed to record the state of the NOSPACE alarm")
                .text("path", &self.file.display())
                .text("error", &error)
                .emit();
        }
    }
}
