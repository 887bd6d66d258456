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

/// What a start does about the flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Force {
    Unset,
    Obeyed,
    /// Ignored, until a start lacks the flag or `--auto-join`.
    Ignored,
    /// The flag has acted or met an empty member. It is ignored until a start lacks it.
    Used,
}

/// Decides about the flag, and logs why it is ignored. With `--auto-join` the others rejoin by
/// themselves, so nothing prompts the operator to remove the flag.
pub(super) async fn decide(
    config: &Config,
    settings: &Settings,
    client: &Client,
    has_wal: bool,
    record: &Record,
) -> Force {
    if !config.force_new_cluster {
        return Force::Unset;
    }
    // A member that has lost its data would evict those that have it.
    let stamps = worker::stamps::read(&Real, &data_dir::of(config));
    let is_empty = !has_wal || stamps.is_ok_and(|it| it.is_successor);
    let joins = config.auto_join.is_enabled;
    let repeated = "the previous start had the flag too";
    let unjoined =
        "remove the flag, or start once without --auto-join if the quorum is lost for good";
    let (force, reason, remedy) = if is_empty || joins && record.nonce.is_some() {
        let remedy = "remove the flag here, and force a member that has the data";
        (Force::Used, "this member has no data", remedy)
    } else if record.is_force_used {
        let remedy = "remove the flag; if the quorum is lost for good, start this member once \
                      without the flag, and then again with it";
        (Force::Used, repeated, remedy)
    } else if joins && record.had_force_flag {
        (Force::Ignored, repeated, unjoined)
    } else if joins && has_majority(config, settings, client).await == Some(true) {
        (Force::Ignored, "most members are running and have their data", unjoined)
    } else {
        return Force::Obeyed;
    };
    let line = logging::warn("ignoring --force-new-cluster");
    line.field("reason", reason).field("remedy", remedy).emit();
    force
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

/// Stores the decision. A flag that is obeyed is stored only once it has acted, as `Used`.
pub(super) fn record(directory: &DataDir, force: Force) -> Result<(), StartError> {
    // A start that needs the other fields has already failed if they cannot be read.
    let stored = join_record::read(&Real, directory).unwrap_or_default();
    let had_force_flag = matches!(force, Force::Ignored | Force::Used);
    let record = Record { had_force_flag, is_force_used: force == Force::Used, ..stored.clone() };
    if record == stored {
        return Ok(());
    }
    join_record::write(&Real, directory, &record).map_err(file_error)
}
