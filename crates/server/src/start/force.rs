//! Keeps a `--force-new-cluster` that was left in the flags from splitting a cluster with
//! `--auto-join`. The others rejoin by themselves, so nothing prompts the operator to remove it.

use discovery::survey::ask_all;
use node::start::{Data, History, Record, Stamps, Survey};
use storage::datadir::DataDir;
use storage::disk::Real;
use tokio::time::{sleep, timeout};
use worker::bootstrap::{read_identity, read_members};
use worker::join_record;

use super::driver::{Driver, file_error};
use super::startup;
use super::witnesses::ROUND_TIMEOUTS;
use crate::settings::start_error::StartError;

/// The number of surveys per election timeout, while the member waits for silent members.
const SURVEYS_PER_TIMEOUT: u32 = 5;

/// Whether the member has the flag, and obeys it.
pub(super) async fn takes_effect(driver: &Driver<'_>, has_wal: bool, record: &Record) -> bool {
    if !driver.config.force_new_cluster || driver.admin.is_none() {
        return driver.config.force_new_cluster;
    }
    let reason = if !has_wal || record.nonce.is_some() {
        "this member has no data"
    } else if record.had_force_flag {
        "the previous start had the flag too"
    } else if has_majority(driver).await == Some(true) {
        "most members are running and have their data"
    } else {
        return true;
    };
    logging::warn(
        "auto-join: ignoring --force-new-cluster; remove the flag, or start once without \
         --auto-join if the quorum is lost for good",
    )
    .field("reason", reason)
    .emit();
    false
}

/// Asks the listed members. `None` if too few answer, or if the directory cannot be read.
async fn has_majority(driver: &Driver<'_>) -> Option<bool> {
    let Driver { config, settings, directory, client, .. } = *driver;
    let identity = read_identity(&Real, directory)?;
    let members = read_members(&Real, directory, &startup::files(config));
    let stamps = Stamps::resume(identity.member, worker::stamps::read(&Real, directory).ok()?);
    let history = History::of(identity.cluster, None, &stamps, &members, None);
    let data = Data { member: identity.member, history, members, removed: Vec::new() };
    let is_known = |survey: &Survey| data.has_majority(settings, survey).is_some();
    let asking = async {
        loop {
            let urls = settings.urls().cloned().collect();
            let survey = ask_all(client, urls, config.peer_dial_timeout(), is_known).await;
            match data.has_majority(settings, &survey) {
                Some(has_majority) => return has_majority,
                None => sleep(settings.election_timeout / SURVEYS_PER_TIMEOUT).await,
            }
        }
    };
    timeout(settings.election_timeout * ROUND_TIMEOUTS, asking).await.ok()
}

/// Stores whether this start has the flag.
pub(super) fn record(directory: &DataDir, had_force_flag: bool) -> Result<(), StartError> {
    let record = join_record::read(&Real, directory).map_err(file_error)?;
    if record.had_force_flag == had_force_flag {
        return Ok(());
    }
    join_record::write(&Real, directory, &Record { had_force_flag, ..record }).map_err(file_error)
}
