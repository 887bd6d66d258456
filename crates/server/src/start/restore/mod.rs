//! Founds a cluster from a snapshot or a continuous backup (`--restore-from`).
//!
//! ```text
//!  no listed member has data ─► read the source ─► all have the same ─► publish ─► ordinary start
//! ```
//!
//! *Invariants.* A directory with data is never changed. The future of [`run`] may be dropped at
//! any point, just as the process may crash.
//!
//! *Absent.* Decisions (`node::join`), and the order of writes (`worker::staging`).

mod later;
mod progress;
mod source;
mod stage;
mod write_behind;

use std::sync::Arc;

use backup::choice::format_time;
use config::{Config, Restore};
use discovery::survey::settings;
use node::join::{Joiner, Outcome, Record, Step};
use node::start::{Decision, Directory, decide};
use storage::disk::Real;
use tokio::sync::oneshot;
use tokio::time::sleep;
use worker::join_record;
use worker::staging::Staging;

use crate::ports::peer_port::PeerPort;
use crate::settings::data_dir;
use crate::settings::refusal::Refusal;
use crate::settings::start_error::{StartError, classify};
use crate::start::auto_join::wait_log::WaitLog;
use crate::start::auto_join::{ask_listed, file_error, fresh_rng, listed};
use crate::start::startup;
use later::Rereads;

const WAITING: &str = "restore: waiting for the other members";

/// Restores the directory, unless an earlier start has. Afterwards the member has a complete WAL.
pub(crate) async fn run(
    config: &Config,
    client: &peer::Client,
    port: &PeerPort,
    has_wal: bool,
) -> Result<(), StartError> {
    let listed = listed(config)?;
    let staging = Staging {
        disk: Arc::new(Real),
        dir: data_dir::of(config),
        files: startup::files(config),
        settings: settings(config, &listed),
        source: describe(&config.restore),
    };
    if has_wal {
        check_restored(&staging)?;
    } else {
        listed.check_founding(config).map_err(classify(StartError::Discovery))?;
        let (mut earlier, mut rereads) =
            (staging.agreed().map_err(file_error)?, Rereads::default());
        loop {
            let record = match earlier.take() {
                Some(record) => record,
                None => read_source(config, client, port, &staging).await?,
            };
            if agree(config, client, port, &staging, record, &mut rereads).await? {
                break;
            }
        }
        later::warn(&config.restore, &staging.dir).await;
        let agreed = staging.clone();
        let published = tokio::task::spawn_blocking(move || agreed.publish()).await;
        published.map_err(classify(StartError::System))?.map_err(file_error)?;
        logging::info("restore: founding a new cluster, because all members have the same data")
            .field("initial-cluster", &config.initial_cluster)
            .emit();
    }
    join_record::erase_nonce(&Real, &staging.dir).map_err(file_error)?;
    logging::warn(
        "restore: remove --restore-from once all members are healthy; with it, a member that loses \
         its disk cannot rejoin, and the old data returns if all disks are lost",
    )
    .emit();
    Ok(())
}

/// Identifies the source and the moment. Data directories store this text, so it must not change.
fn describe(flags: &Restore) -> String {
    let parts = [
        Some(flags.from.clone()),
        flags.at_ms.map(|at| format!(" at {}", format_time(at))),
        flags.revision.map(|revision| format!(" at revision {revision}")),
        (!flags.timeline.is_empty()).then(|| format!(" in timeline {}", flags.timeline)),
        flags.bump.map(|bump| format!(" with bump {bump}")),
    ];
    parts.into_iter().flatten().collect()
}

/// Fails unless the directory's data has come from this source.
fn check_restored(Staging { dir, source, .. }: &Staging) -> Result<(), StartError> {
    let from = match join_record::read(&Real, dir).map_err(file_error)?.restore {
        Some(staged) if staged.source == *source => {
            logging::warn(
                "restore: not restoring again, because this directory was restored before; a new \
                 restore needs empty data directories",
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

/// Stages the database once no listed member is seen with data, and so none extends the backup.
async fn read_source(
    config: &Config,
    client: &peer::Client,
    port: &PeerPort,
    staging: &Staging,
) -> Result<Record, StartError> {
    staging.discard().map_err(file_error)?;
    let (settings, unstaged) = (&staging.settings, Record::default());
    let mut wait_log = WaitLog::new(WAITING, settings.election_timeout);
    while let Decision::Wait(reason) = decide(
        Directory::Empty(&unstaged),
        settings,
        &ask_listed(config, client, port, settings).await,
    ) {
        wait_log.report(&reason);
        sleep(settings.election_timeout / 2).await;
    }
    let (config, staging, (wanted, _while_waiting)) =
        (config.clone(), staging.clone(), oneshot::channel::<()>());
    let work =
        tokio::task::spawn_blocking(move || stage::run(&config, &staging, &|| wanted.is_closed()));
    work.await.map_err(classify(StartError::System))?
}

/// Waits until the record names this member as a founder. Returns false if the source must be read
/// again first.
async fn agree(
    config: &Config,
    client: &peer::Client,
    port: &PeerPort,
    Staging { dir, settings, .. }: &Staging,
    record: Record,
    rereads: &mut Rereads,
) -> Result<bool, StartError> {
    let promises = |record: &Record| record.seen.is_some() && settings.members.len() > 1;
    let mut is_promised = promises(&record);
    let (mut joiner, mut step) = Joiner::resume(settings.clone(), record, fresh_rng()?);
    let mut wait_log = WaitLog::new(WAITING, settings.election_timeout);
    loop {
        if rereads.is_due(&step, is_promised, &config.restore, dir).await {
            return Ok(false);
        }
        step = joiner.next(match step {
            Step::Store(record) => {
                is_promised = promises(&record);
                join_record::write(&Real, dir, &record).map_err(file_error)?;
                port.report_join_status(&record.status(settings, None));
                Outcome::Done
            }
            Step::Survey => Outcome::Surveyed(ask_listed(config, client, port, settings).await),
            Step::Pause(pause, waiting) => {
                waiting.iter().for_each(|reason| wait_log.report(reason));
                sleep(pause).await;
                Outcome::Done
            }
            Step::Found => return Ok(true),
            Step::Send(..) | Step::Join(..) => unreachable!("a member that restores never joins"),
        });
    }
}
