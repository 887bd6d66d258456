//! Notices that a cluster has had a continuous backup, and that none of its members makes one now.
//!
//! *Invariants.* A member that has seen a backup in its cluster has the file `member/backup-seen`.
//! Only an operator removes that file, and so says that the backup has ended on purpose.

use std::time::Duration;

use config::Config;
use discovery::peers::readable;
use grpc::blocking;
use peer::client::ClientError;
use serde::{Deserialize, Serialize};
use storage::disk::Real;
use storage::side_file::BACKUP_SEEN;
use store::Member;
use tokio::task::JoinSet;

use super::ledger::{Obstacle, Verdict};
use crate::settings::data_dir;

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct Seen {
    /// The name of the first member that was seen with `--backup-to`.
    member: String,
}

pub(super) async fn check(running: &Config, own: &member::Member, members: &[Member]) -> Verdict {
    let dir = data_dir::of(running).member();
    let parent = dir.clone();
    let Ok(Ok(seen)) = blocking(move || BACKUP_SEEN.read::<Option<Seen>>(&Real, &parent)).await
    else {
        return Verdict::Unknown;
    };
    let maker = match running.backup.to.is_empty() {
        true => find_maker(own, members, running.peer_dial_timeout()).await,
        false => Ok(Some(running.name.clone())),
    };
    match (maker, seen.unwrap_or_default()) {
        (Ok(Some(member)), None) => {
            let write = move || BACKUP_SEEN.write(&Real, &dir, &Seen { member });
            // A full disk is reported elsewhere, and the next round tries again.
            let _failed = blocking(write).await;
            Verdict::Clear
        }
        (Ok(Some(_)), _) | (_, None) => Verdict::Clear,
        (Err(Silent), Some(_)) => Verdict::Unknown,
        (Ok(None), Some(Seen { member })) => Verdict::Blocked(Obstacle::new(
            format!(
                "member {member:?} made a continuous backup of this cluster, but no member has \
                 --backup-to now, so new writes are not backed up"
            ),
            format!(
                "set --backup-to on the members, and restart one at a time; if the backup has \
                 ended on purpose, delete the file member/{} in their data directories",
                BACKUP_SEEN.name
            ),
        )),
    }
}

/// A member has not said whether it makes a backup.
struct Silent;

/// The name of another member that has `--backup-to`.
async fn find_maker(
    own: &member::Member,
    members: &[Member],
    within: Duration,
) -> Result<Option<String>, Silent> {
    let (client, mut asked) = (own.peers().ok_or(Silent)?, JoinSet::new());
    // A member that has never started makes no backup.
    for other in members.iter().filter(|it| it.id != own.id() && !it.client_urls.is_empty()) {
        asked.spawn(ask(client.clone(), other.clone(), within));
    }
    let mut result = Ok(None);
    while let Some(answer) = asked.join_next().await {
        match answer.unwrap_or(Err(Silent)) {
            Ok(Some(name)) => return Ok(Some(name)),
            Ok(None) => {}
            Err(silent) => result = Err(silent),
        }
    }
    result
}

async fn ask(
    client: peer::Client,
    other: Member,
    within: Duration,
) -> Result<Option<String>, Silent> {
    for url in readable(&other.peer_urls) {
        match client.backup_status(&url, within).await {
            Ok(json) if crate::features::backup::read_report(&json, other.id).is_some() => {
                return Ok(Some(other.name.clone()));
            }
            // A router answers 404 too, but reports no version.
            Err(ClientError::Refused { status: 404, .. })
                if client.version(&url, within).await.is_ok() =>
            {
                return Ok(None);
            }
            _ => {}
        }
    }
    Err(Silent)
}
