//! The checks of a member that starts with data: whether that data belongs to the cluster of the
//! listed members, and whether `--force-new-cluster` is left over.
//!
//! *Invariants.* Nothing here writes to the data directory.

use crate::settings::start_error::StartError;
use base::ClusterId;
use config::Config;
use discovery::auto_join::ask_all;
use member::Member;
use node::join::{Majority, Record, Settings, Survey};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// How long a member waits for a majority of the listed members, in election timeouts. It then
/// starts anyway, because its list may be outdated.
const WAIT_TIMEOUTS_MAX: u32 = 5;

/// The number of surveys per election timeout during that wait.
const SURVEYS_PER_TIMEOUT: u32 = 5;

/// Fails if most listed members belong to another cluster than `own`.
pub(super) async fn check(
    config: &Config,
    client: &peer::Client,
    settings: &Settings,
    own: ClusterId,
) -> Result<Majority, StartError> {
    let is_known = |survey: &Survey| survey.majority(settings, own) != Majority::Unknown;
    let asking = async {
        loop {
            let survey = ask_all(client, settings, config.peer_dial_timeout(), is_known).await;
            match survey.majority(settings, own) {
                Majority::Unknown => sleep(settings.election_timeout / SURVEYS_PER_TIMEOUT).await,
                known => return known,
            }
        }
    };
    match timeout(settings.election_timeout * WAIT_TIMEOUTS_MAX, asking).await {
        Ok(Majority::Other(other)) => Err(StartError::DataDir(format!(
            "data directory {} belongs to cluster {own}, but most members of --initial-cluster \
             form cluster {other}: start the member with its correct --data-dir, or stop the \
             others if they have lost their data. Keep this directory, which may hold the only \
             copy; if their data is right, move it aside so that the member joins again",
            config.data_dir
        ))),
        majority => Ok(majority.unwrap_or(Majority::Unknown)),
    }
}

/// Repeats the check until the member has reached its cluster, because the others may start later.
pub(super) async fn keep_checking(
    member: Member,
    config: Config,
    settings: Settings,
    failed: mpsc::Sender<String>,
) {
    let Some(client) = member.peers() else { return };
    let pause = settings.election_timeout * WAIT_TIMEOUTS_MAX;
    while timeout(pause, member.published()).await.is_err() {
        if let Err(error) = check(&config, &client, &settings, member.cluster_id()).await {
            drop(failed.try_send(error.to_string()));
            return;
        }
    }
}

/// Whether `--force-new-cluster` takes effect. The others rejoin without an operator, so nothing
/// prompts the operator to remove the flag.
pub(super) fn forces(config: &Config, has_wal: bool, record: &Record, majority: Majority) -> bool {
    if !config.force_new_cluster {
        return false;
    }
    let reason = if !has_wal || record.nonce.is_some() {
        "this member has no data"
    } else if record.had_force_flag {
        "the previous start had the flag too"
    } else if majority == Majority::Own {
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
