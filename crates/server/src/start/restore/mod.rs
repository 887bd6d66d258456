//! Founds a cluster from a snapshot or a continuous backup (`--restore-from`).
//!
//! ```text
//!  no listed member has data ─► read the source ─► all have the same ─► publish ─► ordinary start
//! ```
//!
//! *Invariants.* A directory with data is never changed.
//!
//! *Absent.* The order of the steps (`node::join`), and the order of writes (`worker::staging`).

mod later;
mod progress;
mod source;
mod stage;
mod write_behind;

use std::sync::Arc;

use backup::choice::format_time;
use config::Config;
use discovery::bootstrap::Bootstrapped;
use member::Beginning;
use node::join::{Record, Settings, Step};
use storage::disk::Real;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use worker::staging::Staging;

use super::startup;
use crate::settings::data_dir;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::{StartError, classify, file_error};
use later::Rereads;

/// The restore of one member.
pub(super) struct Restore<'a> {
    config: &'a Config,
    staging: Staging,
    rereads: Rereads,
}

impl<'a> Restore<'a> {
    /// Returns `None` without the flag.
    pub(super) fn of(config: &'a Config, settings: &Settings) -> Option<Self> {
        let staging = (!config.restore.from.is_empty()).then(|| Staging {
            disk: Arc::new(Real),
            dir: data_dir::of(config),
            files: startup::files(config),
            settings: settings.clone(),
            source: describe(&config.restore),
        })?;
        Some(Self { config, staging, rereads: Rereads::default() })
    }

    /// The record of an earlier start on which the others may count, or else an empty one.
    pub(super) fn resume(&self) -> Result<Record, StartError> {
        let discard = || self.staging.discard().map(|()| Record::default());
        self.staging.agreed().and_then(|it| it.map_or_else(discard, Ok)).map_err(file_error)
    }

    /// Discards the staged data of `record` if the source must be read again instead of `step`.
    pub(super) async fn begins_again(
        &mut self,
        step: &Step,
        record: &Record,
    ) -> Result<bool, StartError> {
        let Staging { dir, settings, .. } = &self.staging;
        let is_promised = record.seen.is_some() && settings.members.len() > 1;
        let is_due = record.restore.is_some()
            && self.rereads.is_due(step, is_promised, &self.config.restore, dir).await;
        if is_due {
            self.staging.discard().map_err(file_error)?;
        }
        Ok(is_due)
    }

    /// Reads the source into a database. Dropping the future cancels that.
    pub(super) async fn stage(&self) -> Result<Record, StartError> {
        let (config, staging) = (self.config.clone(), self.staging.clone());
        let (wanted, _while_waiting) = oneshot::channel::<()>();
        let work = spawn_blocking(move || stage::run(&config, &staging, &|| wanted.is_closed()));
        work.await.map_err(classify(StartError::System))?
    }

    /// Completes the directory, once all founders have the same data.
    pub(super) async fn publish(&self) -> Result<Bootstrapped, StartError> {
        later::warn(&self.config.restore, &self.staging.dir).await;
        let staging = self.staging.clone();
        let published = spawn_blocking(move || staging.publish()).await;
        published.map_err(classify(StartError::System))?.map_err(file_error)?;
        logging::info("restore: founding a new cluster, because all members have the same data")
            .field("initial-cluster", &self.config.initial_cluster)
            .emit();
        Ok(Bootstrapped { beginning: Beginning::Resume, known: Vec::new() })
    }

    /// Fails unless the data of a directory with this record has come from this source.
    pub(super) fn check_restored(&self, record: &Record) -> Result<(), StartError> {
        let Staging { dir, source, .. } = &self.staging;
        let from = match &record.restore {
            Some(staged) if staged.source == *source => {
                logging::warn(
                    "restore: not restoring again, because this directory was restored before; a \
                     new restore needs empty data directories",
                )
                .text("restored", &staged.content)
                .emit();
                return Ok(());
            }
            Some(staged) if !staged.source.is_empty() => {
                format!(" that was restored from {}", staged.source)
            }
            _ => String::new(),
        };
        let member = dir.member();
        let mut paths = member.display().to_string();
        if !dir.wal().starts_with(&member) {
            paths += &format!(" and {}", dir.wal().display());
        }
        Err(Refusal::RestoreOverData { from, paths }.into())
    }

    pub(super) fn warn_of_flag() {
        logging::warn(
            "restore: remove --restore-from once all members are healthy; with it, a member that \
             loses its disk cannot rejoin, and the old data returns if all disks are lost",
        )
        .emit();
    }
}

/// Identifies the source and the moment. Data directories store this text, so it must not change.
fn describe(flags: &config::Restore) -> String {
    let parts = [
        Some(flags.from.clone()),
        flags.at_ms.map(|at| format!(" at {}", format_time(at))),
        flags.revision.map(|revision| format!(" at revision {revision}")),
        (!flags.timeline.is_empty()).then(|| format!(" in timeline {}", flags.timeline)),
        flags.bump.map(|bump| format!(" with bump {bump}")),
    ];
    parts.into_iter().flatten().collect()
}
