//! Keeps a `--force-new-cluster` that was left in the flags from splitting a cluster.

use std::collections::BTreeSet;

use config::Config;
use discovery::bootstrap::SURVEY_TIMEOUT;
use discovery::peers::readable;
use discovery::survey::ask_all;
use node::start::{Data, History, Record, Settings, Stamps, Survey};
use peer::Client;
use storage::datadir::DataDir;
use storage::disk::Real;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use worker::bootstrap::{Identity, read_identity, read_members};
use worker::join_record;

use super::startup;
use super::witnesses::ROUND_TIMEOUTS;
use crate::settings::data_dir;
use crate::settings::start_error::{StartError, file_error};

/// The number of surveys per election timeout, while the member waits for silent members.
const SURVEYS_PER_TIMEOUT: u32 = 5;

/// Whether the member has the flag, and obeys it. With `--auto-join` the others rejoin by
/// themselves, so nothing prompts the operator to remove the flag.
pub(super) async fn takes_effect(
    config: &Config,
    settings: &Settings,
    client: &Client,
    has_wal: bool,
    record: &Record,
) -> bool {
    if !config.force_new_cluster {
        return false;
    }
    // A member that has lost its data would evict those that have it.
    let stamps = worker::stamps::read(&Real, &data_dir::of(config));
    let is_empty = !has_wal || stamps.is_ok_and(|it| it.is_successor);
    if !config.auto_join.is_enabled {
        if is_empty {
            let remedy = "remove the flag here, and force a member that has the data";
            let line =
                logging::warn("ignoring --force-new-cluster, because this member has no data");
            line.field("remedy", remedy).emit();
        }
        return !is_empty;
    }
    let reason = if is_empty || record.nonce.is_some() {
        "this member has no data"
    } else if record.had_force_flag {
        "the previous start had the flag too"
    } else if has_majority(config, settings, client).await == Some(true) {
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
async fn has_majority(config: &Config, settings: &Settings, client: &Client) -> Option<bool> {
    let directory = &data_dir::of(config);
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

/// Whether a peer says that this member was removed. Once it is forced, it calls no peer again.
pub(super) async fn is_removed(config: &Config, settings: &Settings, client: &Client) -> bool {
    let directory = &data_dir::of(config);
    let Some(Identity { member, cluster }) = read_identity(&Real, directory) else { return false };
    let members = read_members(&Real, directory, &startup::files(config));
    let others = members.iter().filter(|it| it.id != member).flat_map(|it| &it.peer_urls);
    let urls = others.chain(settings.urls()).filter(|url| !settings.own_urls().contains(url));
    let mut asked = JoinSet::new();
    for url in readable(&Vec::from_iter(BTreeSet::from_iter(urls.cloned()))) {
        let client = client.clone();
        asked
            .spawn(async move { client.is_removed(&url, (cluster, member), SURVEY_TIMEOUT).await });
    }
    asked.join_all().await.contains(&true)
}

/// Stores whether this start has the flag.
pub(super) fn record(directory: &DataDir, had_force_flag: bool) -> Result<(), StartError> {
    let record = join_record::read(&Real, directory).map_err(file_error)?;
    if record.had_force_flag == had_force_flag {
        return Ok(());
    }
    join_record::write(&Real, directory, &Record { had_force_flag, ..record }).map_err(file_error)
}
